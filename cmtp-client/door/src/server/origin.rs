//! Comparison of web origins (RFC 6454).

use axum::http::uri::Authority;

/// Returns whether two origins, such as `https://api.example.com`, have the same scheme, host and
/// effective port.
///
/// Native WebSocket clients send their own URL, so `ws` counts as `http`, and `wss` as `https`.
pub fn is_same_origin(one: &str, other: &str) -> bool {
    Origin::parse(one).is_some_and(|one| Origin::parse(other) == Some(one))
}

#[derive(PartialEq, Eq)]
struct Origin {
    scheme: String,
    host: String,
    port: Option<u16>,
}

impl Origin {
    fn parse(text: &str) -> Option<Self> {
        if text.len() > LENGTH_MAX {
            return None;
        }
        let text = text.to_ascii_lowercase();
        let (scheme, rest) = text.split_once("://")?;
        let (scheme, default_port) = match scheme {
            "http" | "ws" => ("http", Some(80)),
            "https" | "wss" => ("https", Some(443)),
            other => (other, None),
        };
        let authority: Authority = rest.strip_suffix('/').unwrap_or(rest).parse().ok()?;
        // This also rejects a user name, and a port that the parser ignores.
        let port = match authority.as_str().strip_prefix(authority.host())? {
            "" => default_port,
            port => Some(port.strip_prefix(':')?.parse().ok()?),
        };
        Some(Self { scheme: scheme.to_owned(), host: authority.host().to_owned(), port })
    }
}

/// A scheme, a host name of 253 bytes and a port.
const LENGTH_MAX: usize = 320;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_compare_by_scheme_host_and_effective_port() {
        // [DOR-29]
        let groups: [&[&str]; 6] = [
            &["https://a.test", "HTTPS://A.test:443", "wss://a.test", "wss://a.test:443/"],
            &["http://a.test", "http://a.test:80", "ws://a.test"],
            &["http://a.test:443", "ws://a.test:443"],
            &["https://a.test:8443"],
            &["https://[::1]", "wss://[::1]:443"],
            &["capacitor://a.test"],
        ];
        let all =
            || groups.iter().enumerate().flat_map(|(at, it)| it.iter().map(move |it| (at, it)));
        for (group, one) in all() {
            for (other_group, other) in all() {
                assert_eq!(is_same_origin(one, other), group == other_group, "{one} {other}");
            }
        }
        for invalid in [
            "null",
            "a.test",
            "https://a.test/path",
            "https://a.test:65979",
            "https://a.test:x",
            "https://b.test@a.test",
            "https://a.test@a.test",
            "https://a.test https://b.test",
        ] {
            assert!(
                !is_same_origin(invalid, "https://a.test") && !is_same_origin(invalid, invalid)
            );
        }
    }
}
