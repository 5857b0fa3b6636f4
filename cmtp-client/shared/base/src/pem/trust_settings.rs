//! The trust settings that OpenSSL appends to a `TRUSTED CERTIFICATE`.
//!
//! ```text
//! CertAux ::= SEQUENCE {
//!     trust       SEQUENCE OF OBJECT IDENTIFIER OPTIONAL,
//!     reject  [0] IMPLICIT SEQUENCE OF OBJECT IDENTIFIER OPTIONAL,
//!     ... }
//! ```

use std::iter;

/// Splits the content of a PEM section into the certificate and its settings, which may be empty.
pub(super) fn split(der: &[u8]) -> (&[u8], &[u8]) {
    let settings = Element::first(der).map(|(_certificate, rest)| rest).unwrap_or_default();
    der.split_at(der.len() - settings.len())
}

/// Whether `settings` let a certificate authenticate servers. Malformed ones do not.
pub(super) fn allow_servers(settings: &[u8]) -> bool {
    if settings.is_empty() {
        return true;
    }
    let Some((Element { tag: SEQUENCE, content }, [])) = Element::first(settings) else {
        return false;
    };
    let lists_servers = |list: &[u8]| {
        Element::all(list).any(|it| it.is_none_or(|it| SERVER_USAGES.contains(&it.content)))
    };
    Element::all(content).all(|field| match field {
        Some(Element { tag: SEQUENCE, content }) => {
            Element::all(content).all(|it| it.is_some()) && lists_servers(content)
        }
        Some(Element { tag: REJECT, content }) => !lists_servers(content),
        other => other.is_some(),
    })
}

/// A DER element of less than 64 KiB.
struct Element<'a> {
    tag: u8,
    content: &'a [u8],
}

impl<'a> Element<'a> {
    /// Returns the element at the start of `der`, and the bytes after it.
    fn first(der: &'a [u8]) -> Option<(Self, &'a [u8])> {
        let (tag, length, rest) = match *der {
            [tag, length @ 0..=0x7f, ref rest @ ..] | [tag, 0x81, length, ref rest @ ..] => {
                (tag, u16::from(length), rest)
            }
            [tag, 0x82, high, low, ref rest @ ..] => (tag, u16::from_be_bytes([high, low]), rest),
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length.into())?;
        Some((Self { tag, content }, rest))
    }

    /// Returns each element of `der`. The last item is `None` if that element is malformed.
    fn all(mut der: &'a [u8]) -> impl Iterator<Item = Option<Self>> {
        iter::from_fn(move || {
            if der.is_empty() {
                return None;
            }
            let (element, rest) = Self::first(der).unzip();
            der = rest.unwrap_or_default();
            Some(element)
        })
    }
}

const SEQUENCE: u8 = 0x30;
const REJECT: u8 = 0xa0;
/// The object identifiers `serverAuth` and `anyExtendedKeyUsage`.
const SERVER_USAGES: [&[u8]; 2] = [&[0x2b, 6, 1, 5, 5, 7, 3, 1], &[0x55, 0x1d, 0x25, 0]];
