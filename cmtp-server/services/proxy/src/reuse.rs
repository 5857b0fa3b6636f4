//! The bodies after which an HTTP/1.1 connection may be used again.

use bytes::Bytes;
use cmtp_server_store::share::offload::Offload;
use hyper::Method;
use memchr::{memchr_iter, memchr2_iter, memmem};

/// Runs [`is_harmless`], on another thread if the body is large.
pub(super) async fn allows_reuse(method: &Method, body: &Bytes, offload: &Offload) -> bool {
    if !Offload::is_for(body.len()) {
        return is_harmless(method, body);
    }
    let method = method.clone();
    let body = body.clone();
    let checked = Box::pin(offload.run(body.len(), move || is_harmless(&method, &body))).await;
    checked.unwrap_or(false)
}

/// [HTP-24] Returns whether a service that leaves this body unread, or a part of it, cannot take it for a
/// request. No policy would have authorized that request.
fn is_harmless(method: &Method, body: &[u8]) -> bool {
    let mut line_starts = [0].into_iter().chain(memchr2_iter(b'\n', b'\r', body).map(|at| at + 1));
    let has_version = || {
        memchr_iter(b'/', body).any(|at| {
            body[..at].last_chunk::<4>().is_some_and(|it| it.eq_ignore_ascii_case(b"http"))
        })
    };
    // HTTP/0.9 has no version, and only this method.
    let has_get = || memmem::find_iter(body, b"GET").any(|at| begins_with_space(&body[at + 3..]));
    body.is_empty()
        || METHODS_WITH_BODY.contains(method)
            && !line_starts.any(|at| begins_with_word_and_space(&body[at..]))
            && !has_version()
            && !has_get()
            && !ends_with_word(body)
}

/// Returns whether the last line might become the start of the next request's method.
fn ends_with_word(body: &[u8]) -> bool {
    let (before, word) = body.split_at(body.len() - body.iter().rev().take_while(is_token).count());
    let before = before.iter().rfind(|it| !is_space(it));
    !word.is_empty() && before.is_none_or(|it| b"\r\n".contains(it))
}

fn is_token(byte: &&u8) -> bool {
    byte.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(byte)
}

/// Returns whether a line might have a method and a target. The last line of a body continues with the
/// next request.
fn begins_with_word_and_space(line: &[u8]) -> bool {
    let line = &line[line.iter().take_while(|it| is_space(it)).count()..];
    let word = line.iter().take_while(is_token).count();
    word > 0 && begins_with_space(&line[word..])
}

/// A carriage return alone ends a line for some servers, and a word for others.
fn begins_with_space(rest: &[u8]) -> bool {
    rest.first().is_some_and(|byte| is_space(byte) || *byte == b'\r' && !rest.starts_with(b"\r\n"))
}

/// Returns whether a server may split a line at this byte. Python does at several that are not ASCII.
fn is_space(byte: &u8) -> bool {
    matches!(byte, b' ' | b'\t' | 0x0b | 0x0c | 0x1c..=0x1f | 0x85 | 0xa0)
}

pub(super) const METHODS_WITH_BODY: [Method; 3] = [Method::POST, Method::PUT, Method::PATCH];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ordinary_bodies_are_harmless() {
        for body in [
            "{\"note\": \"please get it to http://a.test\"}\n",
            "{\n  \"a\": [\n    1,\n    true\n  ]\n}",
            "a=1&b=two+words",
            "<order id=\"7\">\r\n  <item name=\"a b\"/>\r\n</order>",
        ] {
            assert!(is_harmless(&Method::POST, body.as_bytes()), "{body}");
            assert!(!is_harmless(&Method::DELETE, body.as_bytes()), "{body}");
        }
    }

    #[test]
    fn no_spelling_of_a_request_line_is_harmless() {
        // [HTP-24]
        let spaces = (0..=u8::MAX).filter(is_space);
        for space in spaces.chain([b'\r']) {
            for before in ["", "\r\n", "{}\n", "{}\r", " ", "\n\t"] {
                for method in ["GET", "get", "M-SEARCH"] {
                    for rest in ["/admin\r\n\r\n", "admin\n", "/admin?", ""] {
                        let line =
                            [before.as_bytes(), method.as_bytes(), &[space], rest.as_bytes()];
                        let body = line.concat();
                        assert!(!is_harmless(&Method::POST, &body), "{}", body.escape_ascii());
                    }
                }
            }
        }
        for start_of_method in ["DE", "{}\r\n PROP"] {
            assert!(!is_harmless(&Method::POST, start_of_method.as_bytes()), "{start_of_method}");
        }
        // The service has read only the start.
        for body in ["{\"a\":1}GET /admin\r\n\r\n", "{\"a\":1}PUT /admin http/1.1\r\n\r\n"] {
            assert!(!is_harmless(&Method::POST, body.as_bytes()), "{body}");
        }
    }
}
