//! The headers and parameters by which a service might replace a request's method or path.

use std::borrow::Cow;
use std::collections::HashMap;
use std::io::Read;

use cmtp_codec::http::{BodyFormat, with_hyphens};
use cmtp_spec::{Status, limits};
use flate2::read::{MultiGzDecoder, ZlibDecoder};
use hyper::header::{CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderName};
use memchr::memmem;
use percent_encoding::percent_decode;
use serde::de::IgnoredAny;
use url::form_urlencoded;

use crate::refusal::Refusal;
use crate::services::upstream::http::request::bad;

/// [HTP-19] Rejects a header by which a service might replace the path or, if `is_method_fixed`,
/// the method.
pub(super) fn check_overrides(headers: &HeaderMap, is_method_fixed: bool) -> Result<(), Refusal> {
    let is_override = |name: &&HeaderName| {
        let name = with_hyphens(name.as_str());
        PATH_OVERRIDES.contains(&&*name) || is_method_fixed && METHOD_OVERRIDES.contains(&&*name)
    };
    match headers.keys().find(is_override) {
        Some(name) => {
            Err(bad(format!("the header {name} would change what was authorized; remove it")))
        }
        None => Ok(()),
    }
}

/// [HTP-19] Rejects the parameter by which Rails, Laravel, Express and others replace the method of a
/// `POST`, and a form or JSON that can't be searched for it. A streamed `body` is `None`.
pub(super) fn check_method_parameter(
    query: &str,
    headers: &HeaderMap,
    body: Option<&[u8]>,
) -> Result<(), Refusal> {
    let mut kinds: Vec<_> = headers
        .get_all(CONTENT_TYPE)
        .iter()
        .map(|it| String::from_utf8_lossy(it.as_bytes()).to_ascii_lowercase())
        .collect();
    kinds.extend(kinds.is_empty().then(String::new));
    let mut is_found = is_in_form(query.as_bytes());
    for kind in kinds.iter().filter(|_| body.is_none_or(|it| !it.is_empty())) {
        let search: fn(&[u8]) -> bool = match BodyFormat::of(kind.as_bytes()) {
            Some(BodyFormat::Form) => is_in_form,
            Some(BodyFormat::Multipart) => is_in_multipart,
            Some(BodyFormat::Json) => is_in_json,
            None => continue,
        };
        // [DUP-16] A node MUST reject input that it would have to search.
        let body = body.ok_or_else(|| {
            let detail = "this route searches forms and JSON for the parameter _method, so it needs them whole and within body-max";
            Refusal::new(Status::BODY_TOO_LARGE, detail)
        })?;
        let is_wide = ["utf-16", "utf-32", "utf-7", "ucs-"].iter().any(|it| kind.contains(it));
        let body = decoded(headers, body).filter(|_| !is_wide).ok_or_else(|| {
            bad("this route can't search the body for the parameter _method; send it as UTF-8, and uncompressed")
        })?;
        is_found |= search(&body);
    }
    match is_found {
        true => Err(bad("the parameter _method would change what was authorized; remove it")),
        false => Ok(()),
    }
}

/// Returns the body without its content coding, unless that is unknown or the result too large.
fn decoded<'a>(headers: &HeaderMap, body: &'a [u8]) -> Option<Cow<'a, [u8]>> {
    let codings: Vec<_> = headers
        .get_all(CONTENT_ENCODING)
        .iter()
        .map(|it| it.as_bytes().to_ascii_lowercase())
        .collect();
    let reader: Box<dyn Read> = match &codings[..] {
        [] => return Some(body.into()),
        [coding] if coding == b"identity" => return Some(body.into()),
        [coding] if coding == b"gzip" => Box::new(MultiGzDecoder::new(body)),
        [coding] if coding == b"deflate" => Box::new(ZlibDecoder::new(body)),
        _ => return None,
    };
    // The work stays in proportion to the bytes that the caller sent.
    let max = limits::BODY_MAX.min(body.len() as u64 * RATIO_MAX);
    let mut plain = Vec::new();
    reader.take(max + 1).read_to_end(&mut plain).ok()?;
    (plain.len() as u64 <= max).then_some(plain.into())
}

fn is_in_form(form: &[u8]) -> bool {
    // Older versions of Rack and Perl's CGI also split at semicolons.
    let mut pairs = form.split(|byte| *byte == b';').flat_map(form_urlencoded::parse);
    pairs.any(|(name, _)| is_method(&name))
}

/// PHP reads `.method` and `[method` as `_method`. Express and Rails ignore brackets around it or
/// after it.
fn is_method(name: &str) -> bool {
    let name = name.trim_start();
    let first = name.trim_start_matches(['[', ']']).split(['[', ']', '\0']).next();
    [Some(name), first].into_iter().flatten().any(|it| with_hyphens(it) == "-method")
}

/// Parsers disagree about quotes, escapes and spaces in a part's name, so this ignores them.
fn is_in_multipart(body: &[u8]) -> bool {
    memchr::memchr_iter(b'=', body).any(|at| {
        let key = body[..at].trim_ascii_end();
        let key = key.strip_suffix(b"*").unwrap_or(key);
        if !key.last_chunk::<4>().is_some_and(|it| it.eq_ignore_ascii_case(b"name")) {
            return false;
        }
        let value = body[at + 1..].trim_ascii_start().split(|it| b"=;\r\n".contains(it)).next();
        let value: Vec<u8> =
            percent_decode(value.unwrap_or_default()).filter(|it| *it != b'\\').collect();
        let mut words = value.split(|it| b"\"' \t".contains(it));
        words.any(|word| word.len() >= "_method".len() && is_method(&String::from_utf8_lossy(word)))
    })
}

fn is_in_json(body: &[u8]) -> bool {
    let may_have =
        memmem::find(body, b"_method").is_some() || memmem::find(body, b"\\u00").is_some();
    if !may_have || body.trim_ascii_start().starts_with(b"[") {
        return false;
    }
    let mut objects =
        serde_json::Deserializer::from_slice(body).into_iter::<HashMap<String, IgnoredAny>>();
    // A lenient parser may find it in what this one rejects.
    objects.any(|object| object.map_or(true, |members| members.contains_key("_method")))
}

/// Maximum ratio of a body's decoded size to its compressed size.
const RATIO_MAX: u64 = 100;
/// gunicorn accepts the last two, with underscores, from a client on its own machine.
const PATH_OVERRIDES: [&str; 4] = ["x-original-url", "x-rewrite-url", "script-name", "path-info"];
const METHOD_OVERRIDES: [&str; 3] =
    ["x-http-method", "x-http-method-override", "x-method-override"];
