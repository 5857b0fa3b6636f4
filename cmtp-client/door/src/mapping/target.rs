//! Parsing of a request path, such as `/0xS:echo` or `/greeter.mcom`, as a target.

use std::borrow::Cow;

use cmtp_client_core::{PeerRef, PeerRefError};
use cmtp_codec::{Fqmn, FqmnError, encode_segment};
use percent_encoding::percent_decode_str;

/// Like [`read`], for a path that may start with `/@peer/`.
pub(super) fn read_with_peer(path: &str) -> Result<(Option<PeerRef>, Fqmn), BadPath> {
    let (head, _args) = split_args(path);
    match PeerRef::split(head.strip_prefix('/').unwrap_or_default())? {
        // The slash after the peer starts the path of the inner target.
        (Some(peer), target) => Ok((Some(peer), read(&path[head.len() - target.len() - 1..])?)),
        (None, _) => Ok((None, read(path)?)),
    }
}

/// Parses the target and its optional arguments, a trailing JSON array.
///
/// Each element is percent-decoded once. A path that another server could interpret differently is
/// rejected, not normalized.
pub(super) fn read(path: &str) -> Result<Fqmn, BadPath> {
    let text = path.strip_prefix('/').filter(|it| !it.is_empty()).ok_or(BadPath::Empty)?;
    let (target, args) = split_args(text);
    let first = target.split(':').next().unwrap_or_default();
    if has_encoded(first, b":") {
        // The result of applying `encodeURIComponent` to a whole target.
        return Err(BadPath::EncodedColon(decode(text)?.into_owned()));
    }
    let elements: Vec<_> = target.split(':').map(element).collect::<Result<_, _>>()?;
    let target = Fqmn::from_sugar(&elements.join(":"))?;
    match args {
        Some(args) => Ok(target.with_args(&decode(args)?)?),
        None => Ok(target),
    }
}

/// Splits off the arguments, which start at the first element that starts with `[`.
fn split_args(text: &str) -> (&str, Option<&str>) {
    let begins = |at: usize| {
        let rest = &text.as_bytes()[at + 1..];
        rest.starts_with(b"[") || rest.get(..3).is_some_and(|it| it.eq_ignore_ascii_case(b"%5B"))
    };
    let colon = text.match_indices(':').map(|(at, _)| at).find(|&at| begins(at));
    colon.map_or((text, None), |at| (&text[..at], Some(&text[at + 1..])))
}

/// Converts an element to its normal form.
fn element(raw: &str) -> Result<String, BadPath> {
    if has_encoded(raw, br"/\%") || raw.contains('\\') {
        return Err(BadPath::Separator);
    }
    let text = decode(raw)?;
    if text.contains(char::is_control) {
        return Err(BadPath::Control);
    }
    if text.split('/').any(|part| [".", ".."].contains(&part)) {
        return Err(BadPath::DotSegment);
    }
    if text.contains("//") {
        return Err(BadPath::EmptySegment);
    }
    Ok(encode_segment(&text).into_owned())
}

fn decode(raw: &str) -> Result<Cow<'_, str>, BadPath> {
    let is_digit = |at: usize| raw.as_bytes().get(at).is_some_and(u8::is_ascii_hexdigit);
    if raw.match_indices('%').any(|(at, _)| !is_digit(at + 1) || !is_digit(at + 2)) {
        return Err(BadPath::Encoding);
    }
    percent_decode_str(raw).decode_utf8().map_err(|_other| BadPath::Encoding)
}

/// Whether `raw` contains one of `bytes` in percent-encoded form.
fn has_encoded(raw: &str, bytes: &[u8]) -> bool {
    let is_one = |code: &str| u8::from_str_radix(code, 16).is_ok_and(|it| bytes.contains(&it));
    raw.match_indices('%').any(|(at, _)| raw.get(at + 1..at + 3).is_some_and(is_one))
}

/// A path that is not a valid target.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BadPath {
    #[error("the path has no target; request one such as /0xS:echo (cmtp ls URL lists them)")]
    Empty,
    #[error("the colons between elements must not be percent-encoded; use /{0}")]
    EncodedColon(String),
    #[error(
        r"the path has an encoded /, \ or %, which servers interpret differently; use another name"
    )]
    Separator,
    #[error("the path has a control character; remove it")]
    Control,
    #[error("the path has a . or .. segment; specify the target directly")]
    DotSegment,
    #[error("the path contains //; use a single slash")]
    EmptySegment,
    #[error("the path is not percent-encoded UTF-8; write %25 for a literal %")]
    Encoding,
    #[error("invalid target: {0}")]
    Target(#[from] FqmnError),
    #[error(transparent)]
    Peer(#[from] PeerRefError),
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn paths_name_targets() {
        for (path, target) in [
            ("/0xS:echo", "0xS:echo"),
            ("/greeter.mcom", "0xR:greeter.mcom"),
            ("/0xS:%65cho", "0xS:echo"),
            ("/0xS:0x001:two%20words", "0xS:0x001:two%20words"),
            ("/0xS:0x001:a%3Ab", "0xS:0x001:a%3Ab"),
            ("/0xS:0x001:a/b", "0xS:0x001:a/b"),
            ("/0xS:0x001:...", "0xS:0x001:..."),
            (r#"/0xS:hello:["Ada/../"]"#, r#"0xS:hello:["Ada/../"]"#),
            ("/0xS:hello:%5B%22Ada%22%5D", r#"0xS:hello:["Ada"]"#),
        ] {
            assert_eq!(read(path).unwrap().to_string(), target, "{path}");
        }
    }

    #[test]
    fn ambiguous_paths_are_rejected() {
        for (path, fault) in [
            ("/", BadPath::Empty),
            ("*", BadPath::Empty),
            ("/0xS%3Aecho", BadPath::EncodedColon("0xS:echo".to_owned())),
            ("/0xS:files:../admin", BadPath::DotSegment),
            ("/0xS:files:%2e%2E:admin", BadPath::DotSegment),
            ("/0xS:files:a/./b", BadPath::DotSegment),
            ("/0xS:files:a%2Fb", BadPath::Separator),
            ("/0xS:files:a%5cb", BadPath::Separator),
            (r"/0xS:files:a\b", BadPath::Separator),
            ("/0xS:files:%252e", BadPath::Separator),
            ("/0xS:files:a//b", BadPath::EmptySegment),
            ("/0xS:files:a%00", BadPath::Control),
            ("/0xS:files:a%0d%0ab", BadPath::Control),
            ("/0xS:files:%ff", BadPath::Encoding),
            ("/0xS:files:%zz", BadPath::Encoding),
            ("/0xS:files:%e", BadPath::Encoding),
        ] {
            assert_eq!(read(path).unwrap_err(), fault, "{path}");
        }
        for path in ["/0xS::a", "/0xS", "/0xS:a:[1", "/0xQ:a"] {
            assert!(matches!(read(path), Err(BadPath::Target(_))), "{path}");
        }
    }
}
