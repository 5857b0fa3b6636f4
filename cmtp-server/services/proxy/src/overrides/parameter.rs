//! The search for the parameter `_method` in each format. Its time is linear, and it allocates little.

use std::fmt;

use memchr::{memchr_iter, memmem};
use percent_encoding::percent_decode;
use serde::de::{self, Deserialize, Deserializer, IgnoredAny, MapAccess, Visitor};

pub(super) fn is_in_form(form: &[u8]) -> bool {
    let mut decoded = Vec::new();
    // Older versions of Rack and Perl's CGI also split at semicolons.
    let pairs = form.split(|byte| matches!(byte, b'&' | b';')).filter(|it| it.len() >= NAME.len());
    pairs.map(|pair| pair.split(|byte| *byte == b'=').next().unwrap_or(pair)).any(|name| {
        decoded.clear();
        decoded.extend(percent_decode(name).map(|byte| if byte == b'+' { b' ' } else { byte }));
        // ASP.NET decodes `%u005f`.
        is_method(&decoded) || decoded.windows(4).any(|it| it.eq_ignore_ascii_case(b"%u00"))
    })
}

/// Parsers disagree about quotes, escapes and spaces in a part's name, so this ignores them. A name with
/// an encoding of its own (RFC 2231 and RFC 2047) counts as the parameter, unless that is UTF-8.
pub(super) fn is_in_part_name(body: &[u8]) -> bool {
    let mut decoded = Vec::new();
    let mut start = 0;
    memchr_iter(b'=', body).any(|at| {
        let key = body[std::mem::replace(&mut start, at + 1)..at].trim_ascii_end();
        let suffix = key.iter().rev().take_while(|it| matches!(it, b'*' | b'0'..=b'9')).count();
        let (key, suffix) = key.split_at(key.len() - suffix);
        let Some((before, last)) = key.split_last_chunk::<4>() else { return false };
        if !last.eq_ignore_ascii_case(b"name") || suffix.first().is_some_and(|it| *it != b'*') {
            return false;
        }
        let rest = body[at + 1..].trim_ascii_start();
        let is_encoded = match suffix {
            b"" => rest.starts_with(b"\"=?"),
            b"*" => !rest.first_chunk::<6>().is_some_and(|it| it.eq_ignore_ascii_case(b"utf-8'")),
            _continued => true,
        };
        let value = rest.split(|it| b"=;\r\n".contains(it)).next().unwrap_or_default();
        decoded.clear();
        decoded.extend(percent_decode(value).filter(|it| *it != b'\\'));
        is_encoded && before.trim_ascii_end().ends_with(b";")
            || decoded.split(|it| b"\"' \t".contains(it)).any(is_method)
    })
}

/// Returns whether an object at the top level has the member, or `None` if the body is not valid and a
/// lenient parser might find it.
pub(super) fn is_in_json(body: &[u8]) -> Option<bool> {
    let is_name = |at: usize| body[at..].first_chunk().is_some_and(|it: &[u8; 7]| is_member(it));
    let may_have = memchr_iter(b'_', body).any(is_name) || memmem::find(body, b"\\u00").is_some();
    if !may_have || body.trim_ascii_start().starts_with(b"[") {
        return Some(false);
    }
    for object in serde_json::Deserializer::from_slice(body).into_iter() {
        if let Found(true) = object.ok()? {
            return Some(true);
        }
    }
    Some(false)
}

/// PHP reads `.method` and `[method` as `_method`. Express and Rails ignore brackets around it or
/// after it. Slim and ASP.NET accept upper case.
pub(super) fn is_method(name: &[u8]) -> bool {
    let is_plain = |name: &[u8]| match name {
        [mark, rest @ ..] => mark.is_ascii_punctuation() && rest.eq_ignore_ascii_case(&NAME[1..]),
        [] => false,
    };
    // A decoder may drop a byte order mark, and white space of any kind.
    let is_blank = |byte: &&u8| **byte <= b' ' || !byte.is_ascii();
    let name = &name[name.iter().take_while(is_blank).count()..];
    let brackets = name.iter().take_while(|it| b"[]".contains(it)).count();
    let first = name[brackets..].split(|it| b"[]\0".contains(it)).next();
    is_plain(name) || first.is_some_and(is_plain)
}

fn is_member(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(NAME)
}

/// Whether an object has the member, or a member's name is that name.
struct Found(bool);

struct Finder;

impl<'de> Deserialize<'de> for Found {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(Finder)
    }
}

impl<'de> Visitor<'de> for Finder {
    type Value = Found;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_str<E: de::Error>(self, name: &str) -> Result<Found, E> {
        Ok(Found(is_member(name.as_bytes())))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<Found, A::Error> {
        let mut is_found = false;
        while let Some((Found(is_name), IgnoredAny)) = members.next_entry()? {
            is_found |= is_name;
        }
        Ok(Found(is_found))
    }
}

const NAME: &[u8; 7] = b"_method";
