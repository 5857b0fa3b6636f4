//! [WHD-6] The password in a URL.

use std::ops::Range;

use memchr::{memchr, memmem, memrchr};

use crate::secret_fields::escape::Escape;
use crate::secret_fields::{Text, skip_backslashes};

/// Notes the password of the URL whose scheme ends at `colon`, or returns the layer that may hide it.
pub(super) fn read_url(
    text: &Text<'_>,
    colon: usize,
    note: &mut dyn FnMut(Range<usize>),
) -> Option<Escape> {
    match &text.bytes[colon..] {
        [b':', b'/', b'/', ..] => {
            let password = url_password(text.bytes, colon + 3, text.may_be_cut);
            let escape = password.is_none().then(|| url_escape(text.bytes, colon + 3));
            password.into_iter().for_each(note);
            escape?
        }
        // In `\\\&#47;` the backslashes belong to inner layers.
        [b':', slashes @ ..] => Escape::starting(skip_backslashes(slashes)).or(Some(Escape::Json)),
        _ => Escape::before(text.bytes, colon),
    }
}

/// Returns the place of the password in a URL whose authority begins at `start` (RFC 3986 section 3.2).
fn url_password(bytes: &[u8], start: usize, may_be_cut: bool) -> Option<Range<usize>> {
    let authority = authority(bytes, start);
    let is_cut = may_be_cut && start + authority.len() == bytes.len();
    let user = &authority[..memchr(b':', authority)?];
    let rest = &authority[user.len() + 1..];
    // A password may have an unescaped `@`, but a host has none of these separators.
    let first = memchr(b'@', rest).unwrap_or(rest.len());
    let host = rest[first..].split(|it| b",;&|:?".contains(it)).next()?;
    let is_open =
        is_cut && first + host.len() == rest.len() && (first < rest.len() || !is_host(user, rest));
    let length = if is_open { rest.len() } else { first + memrchr(b'@', host)? };
    // In `http://shop:80,ann@example.com` and `http://shop?to=a:b@c` the host has ended.
    let port = rest.iter().take_while(|it| it.is_ascii_digit()).count();
    let has_port =
        (2..=5).contains(&port) && rest.get(port).is_some_and(|it| b",;&|')?#+\\".contains(it));
    let start = start + user.len() + 1;
    (!has_port && is_user(user)).then_some(start..start + length)
}

/// Returns the first escape in that authority, if one may stand for the punctuation of a password.
fn url_escape(bytes: &[u8], start: usize) -> Option<Escape> {
    let authority = authority(bytes, start);
    let escape = Escape::first(authority, authority.len())?;
    AT_SIGNS.iter().any(|it| memmem::find(authority, it.as_bytes()).is_some()).then_some(escape)
}

fn authority(bytes: &[u8], start: usize) -> &[u8] {
    let ends = |it: &u8| it.is_ascii_whitespace() || matches!(it, b'/' | b'"' | b'<' | b'>');
    bytes[start..].split(ends).next().unwrap_or_default()
}

/// Returns whether an authority that is cut after `name:` and `rest` more likely has a port than a password.
fn is_host(name: &[u8], rest: &[u8]) -> bool {
    let is_domain = name.contains(&b'.') && !name.iter().any(|it| b"@%".contains(it));
    name == b"localhost" || is_domain && rest.first().is_some_and(u8::is_ascii_digit)
}

/// Returns whether the text before a colon may be a URL's user, and is not a host with further fields.
fn is_user(text: &[u8]) -> bool {
    // A domain's user and an email address may have these separators too.
    let separator = text.iter().position(|it| b";+".contains(it));
    let has_host = separator.is_some_and(|at| text[..at].contains(&b'.'));
    let is_address = text.iter().any(|it| b"@%".contains(it));
    (is_address || !has_host) && !text.iter().any(|it| b"?#[,&|\\".contains(it))
}

/// Each spelling of `@` has one of these.
const AT_SIGNS: [&str; 4] = ["@", "40", "64", "commat"];
