//! The headers by which a service lets caches store a response (RFC 9111 and RFC 9213).

use axum::http::Method;
use axum::http::header::{self, HeaderMap, HeaderName, HeaderValue};
use cmtp_server_store::clock;
use jiff::fmt::rfc2822::DateTimeParser;

use crate::users::headers::remove_all;

/// The items of all lines of one header, such as `max-age=60`.
struct Directives<'a>(Vec<Directive<'a>>);

#[derive(Clone, Copy)]
struct Directive<'a>(&'a [u8]);

/// Tells caches that the response depends on the door's credentials, which the service may never see.
pub(crate) fn vary_by_user(headers: &mut HeaderMap) {
    let names = HeaderValue::from_static("authorization, proxy-authorization, x-api-key");
    headers.append(header::VARY, names);
}

/// [DOR-13] Returns whether the service asks shared caches to store its response to `method`.
pub(crate) fn is_for_shared_caches(method: &Method, headers: &HeaderMap) -> bool {
    if ![Method::GET, Method::HEAD].contains(method) {
        return false;
    }
    let for_cdn = headers.keys().filter(|name| is_for_cdn(name.as_str()));
    let decisions = for_cdn.filter_map(|name| match name.as_str() {
        ACCEL_EXPIRES => Some(headers.get(name).is_some_and(is_accel_lifetime)),
        _ => Directives::of(headers, name).may_be_shared(None),
    });
    let general = || {
        Directives::of(headers, &header::CACHE_CONTROL).may_be_shared(headers.get(header::EXPIRES))
    };
    decisions.max().or_else(general).unwrap_or(false)
}

/// [DOR-36] Returns whether a shared cache might store the response to `method`. Without a prohibition, it
/// may choose a lifetime itself (RFC 9111, section 4.2.2).
pub(crate) fn might_be_shared(method: &Method, headers: &HeaderMap) -> bool {
    let forbids = |name: &HeaderName| {
        // With a list of names, `private` applies only to those headers.
        let is_prohibition = |it: &Directive<'_>| {
            [&b"private"[..], b"no-store"].iter().any(|word| it.0.eq_ignore_ascii_case(word))
        };
        Directives::of(headers, name).0.iter().any(is_prohibition)
    };
    let mut for_cdn = headers.keys().filter(|name| is_for_cdn(name.as_str()));
    [Method::GET, Method::HEAD].contains(method)
        && !(forbids(&header::CACHE_CONTROL) && for_cdn.all(forbids))
}

/// [DOR-36] Returns whether a shared cache might store the response to a request with `Authorization`. The
/// service must allow that, which `must-revalidate` does too (RFC 9111, section 3.5).
pub(crate) fn might_be_shared_if_authorized(method: &Method, headers: &HeaderMap) -> bool {
    let Directives(all) = Directives::of(headers, &header::CACHE_CONTROL);
    is_for_shared_caches(method, headers)
        || all.iter().any(|it| it.is_any(&["must-revalidate"])) && might_be_shared(method, headers)
}

/// Keeps shared caches from storing a response, which they could give to a caller that no policy
/// permits. The service's rules for private caches stay.
pub(crate) fn make_private(headers: &mut HeaderMap) {
    let Directives(all) = Directives::of(headers, &header::CACHE_CONTROL);
    let kept = all.iter().filter(|it| !it.is_any(&["public", "private", "s-maxage"]));
    let kept: Vec<u8> = kept.flat_map(|it| [b", ", it.0]).flatten().copied().collect();
    let value =
        (!kept.is_empty()).then(|| HeaderValue::try_from([b"private", &kept[..]].concat()).ok());
    // A CDN must still process the includes of a page (ESI).
    let content = Directives::of(headers, &SURROGATE_CONTROL).find(&["content"]);
    let content = content.and_then(|it| HeaderValue::try_from([b"no-store, ", it.0].concat()).ok());
    remove_all(headers, is_for_cdn);
    headers.extend(content.map(|value| (SURROGATE_CONTROL, value)));
    headers.insert(
        header::CACHE_CONTROL,
        value.flatten().unwrap_or(HeaderValue::from_static("private")),
    );
}

impl<'a> Directives<'a> {
    fn of(headers: &'a HeaderMap, name: &HeaderName) -> Self {
        let items = headers.get_all(name).into_iter().flat_map(|line| {
            let mut is_quoted = false;
            let mut is_escaped = false;
            line.as_bytes().split(move |byte| {
                is_quoted ^= *byte == b'"' && !is_escaped;
                is_escaped = is_quoted && *byte == b'\\' && !is_escaped;
                *byte == b',' && !is_quoted
            })
        });
        Self(items.map(<[u8]>::trim_ascii).filter(|it| !it.is_empty()).map(Directive).collect())
    }

    /// Returns whether a shared cache may reuse the response, or `None` if nothing here decides that.
    fn may_be_shared(&self, expires: Option<&HeaderValue>) -> Option<bool> {
        if self.find(&["private", "no-store", "no-store-remote", "bypass-cache"]).is_some() {
            return Some(false);
        }
        let lifetime = self.find(&["s-maxage"]).or_else(|| self.find(&["max-age", "cache-maxage"]));
        let lifetime = lifetime.map(Directive::is_positive);
        let is_fresh = lifetime.or_else(|| expires.map(is_in_future));
        let may_be_stale = self.find(&["stale-while-revalidate", "stale-if-error"]).is_some();
        if self.find(&["public", "!no-store"]).is_some() || is_fresh.is_some() && may_be_stale {
            return Some(true);
        }
        // With a list of names, `no-cache` applies only to those headers.
        let must_revalidate = self.0.iter().any(|it| it.0.eq_ignore_ascii_case(b"no-cache"));
        if must_revalidate { Some(false) } else { is_fresh }
    }

    fn find(&self, names: &[&str]) -> Option<Directive<'a>> {
        self.0.iter().copied().find(|it| it.is_any(names))
    }
}

impl Directive<'_> {
    /// In `Surrogate-Control`, a semicolon precedes the name of one cache.
    fn is_any(self, names: &[&str]) -> bool {
        let own = self.0.split(|byte| b"=;".contains(byte)).next().unwrap_or_default().trim_ascii();
        names.iter().any(|name| own.eq_ignore_ascii_case(name.as_bytes()))
    }

    /// Returns whether the value begins with a number above zero.
    fn is_positive(self) -> bool {
        let value = self.0.splitn(2, |byte| *byte == b'=').nth(1).unwrap_or_default();
        is_positive(value.strip_prefix(b"\"").unwrap_or(value))
    }
}

fn is_positive(number: &[u8]) -> bool {
    number.iter().take_while(|it| it.is_ascii_digit()).any(|digit| *digit != b'0')
}

/// An invalid date counts as a past one (RFC 9111, section 5.3).
fn is_in_future(date: &HeaderValue) -> bool {
    let time = DateTimeParser::new().parse_timestamp(date.as_bytes());
    time.is_ok_and(|it| i128::from(it.as_microsecond()) > i128::from(clock::now()))
}

/// nginx takes seconds, or `@` and a time in seconds since 1970.
fn is_accel_lifetime(value: &HeaderValue) -> bool {
    match value.to_str().unwrap_or_default().strip_prefix('@') {
        Some(time) => time.parse().is_ok_and(|time: u64| time > clock::now_seconds()),
        None => is_positive(value.as_bytes()),
    }
}

/// Returns whether a header takes precedence over `Cache-Control` in a CDN or in nginx.
fn is_for_cdn(name: &str) -> bool {
    name.ends_with("-cache-control")
        || ["edge-control", "surrogate-control", ACCEL_EXPIRES].contains(&name)
}

const SURROGATE_CONTROL: HeaderName = HeaderName::from_static("surrogate-control");
const ACCEL_EXPIRES: &str = "x-accel-expires";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn headers(lines: &[(&str, &str)]) -> HeaderMap {
        let parse = |(name, value): &(&str, &str)| {
            (name.parse().unwrap(), value.as_bytes().try_into().unwrap())
        };
        lines.iter().map(parse).collect()
    }

    #[test]
    fn every_cache_header_is_read_by_its_value() {
        // [DOR-13]
        for name in ["cache-control", "cdn-cache-control", "surrogate-control", "edge-control"] {
            for (value, expected) in [
                ("max-age=60", true),
                ("Max-Age=\"60\"", true),
                ("public, max-age=0", true),
                ("max-age=0, s-maxage=60", true),
                ("max-age=0, stale-while-revalidate=60", true),
                ("no-cache=\"a, no-store\", max-age=60", true),
                ("x=\"\\\", no-store\", max-age=60", true),
                ("", false),
                ("max-age=0", false),
                ("max-age=60, s-maxage=0", false),
                ("max-age=-1", false),
                ("no-store", false),
                ("No-Cache, max-age=60", false),
                ("public, no-store", false),
                ("private=\"a, public\", max-age=60", false),
                ("x=\"é, public\"", false),
                ("stale-if-error=60", false),
                ("content=\"ESI/1.0\"", false),
            ] {
                let headers = headers(&[(name, value)]);
                assert_eq!(
                    is_for_shared_caches(&Method::GET, &headers),
                    expected,
                    "{name}: {value}"
                );
                assert!(!is_for_shared_caches(&Method::PUT, &headers), "{name}: {value}");
            }
        }
    }

    #[test]
    fn the_most_specific_header_decides() {
        let past = ("expires", "Tue, 01 Jan 1980 00:00:00 GMT");
        let future = ("expires", "Fri, 01 Jan 2100 00:00:00 GMT");
        let control = |value| ("cache-control", value);
        for (lines, expected) in [
            (&[future][..], true),
            (&[past], false),
            (&[("expires", "0")], false),
            (&[control("max-age=0"), future], false),
            (&[control("max-age=60"), past], true),
            (&[control("max-age=60"), control("private")], false),
            (&[control("private"), ("cdn-cache-control", "max-age=60")], true),
            (&[control("public"), ("cdn-cache-control", "no-store")], false),
            (&[control("public"), ("surrogate-control", "content=\"ESI/1.0\"")], true),
            (&[("x-accel-expires", "60"), ("cdn-cache-control", "no-store")], true),
            (&[("x-accel-expires", "0"), future], false),
            (&[("x-accel-expires", "@1000")], false),
            (&[("x-accel-expires", "@4102444800")], true),
            (&[("edge-control", "!no-store, cache-maxage=1h")], true),
        ] {
            assert_eq!(is_for_shared_caches(&Method::GET, &headers(lines)), expected, "{lines:?}");
        }
    }

    #[test]
    fn only_private_caches_may_store_a_response() {
        for (value, expected) in [
            ("Public, max-age=60, s-maxage=600", "private, max-age=60"),
            ("private=\"set-cookie, authorization\", no-store", "private, no-store"),
            ("no-cache=\"a, public\",,x=é", "private, no-cache=\"a, public\", x=é"),
        ] {
            let for_cdn = ["cdn-cache-control", "edge-control", "surrogate-control", ACCEL_EXPIRES];
            let mut all = headers(&for_cdn.map(|name| (name, "max-age=600")));
            all.extend(headers(&[("cache-control", value)]));
            make_private(&mut all);
            assert_eq!(all, headers(&[("cache-control", expected)]));
        }
        let mut all = headers(&[("surrogate-control", "max-age=60, content=\"ESI/1.0\"")]);
        make_private(&mut all);
        assert_eq!(all["surrogate-control"], "no-store, content=\"ESI/1.0\"");
    }
}
