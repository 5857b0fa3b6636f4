//! The parts of gRPC that a proxy must understand (`cmtp-spec/spec/26-http.md`, section *gRPC*).
//!
//! Messages are opaque: nothing here reads Protocol Buffers.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use cmtp_spec::{Status, binding};

use crate::layer::Layer;

/// A gRPC status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code(pub u32);

impl Code {
    /// The call succeeded.
    pub const OK: Self = Self(0);
    /// The call failed, and may have had an effect.
    pub const UNKNOWN: Self = Self(2);

    /// Parses the value of `grpc-status`. Anything but a number is [`Code::UNKNOWN`].
    pub fn parse(value: &[u8]) -> Self {
        let digits = std::str::from_utf8(value).ok().filter(|it| !it.starts_with('+'));
        digits.and_then(|digits| digits.parse().ok()).map_or(Self::UNKNOWN, Self)
    }

    /// Returns the status of the layer that carries this code (`[HTP-27]`).
    pub fn status(self) -> Status {
        self.row().map_or(Status::INTERNAL_ERROR, |(_, status)| Status(status))
    }

    /// Returns the code for an error of a node or a gateway (`[HTP-30]`).
    pub const fn of_rejection(status: Status, is_outcome_unknown: bool) -> Self {
        Self(match status.0 {
            504 => 4,
            // Clients take the other codes to mean that nothing was done, and retry some.
            _ if is_outcome_unknown => Self::UNKNOWN.0,
            400 => 3,
            401 | 511 => 16,
            403 => 7,
            404 | 501 => 12,
            413 | 429 | 431 => 8,
            503 | 507 => 14,
            _ => 13,
        })
    }

    fn row(self) -> Option<(&'static str, u16)> {
        CODES.get(usize::try_from(self.0).ok()?).copied()
    }
}

/// The code's name, or its number if it has none.
impl fmt::Display for Code {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.row() {
            Some((name, _)) => f.write_str(name),
            None => self.0.fmt(f),
        }
    }
}

/// Returns whether a `content-type` is that of gRPC. gRPC-Web is not.
pub fn is_content_type(value: &[u8]) -> bool {
    value.split_at_checked(CONTENT_TYPE.len()).is_some_and(|(start, rest)| {
        start.eq_ignore_ascii_case(CONTENT_TYPE.as_bytes())
            && matches!(rest, [] | [b'+' | b';', ..])
    })
}

/// Returns whether `path` is a method of gRPC's health or reflection service (`[HTP-25]`).
pub fn is_standard_read(path: &str) -> bool {
    matches!(path.strip_prefix("/grpc.health.v1.Health/"), Some("Check" | "List" | "Watch"))
        || is_reflection(path)
}

/// Returns whether `body` is exactly one message with its prefix.
pub fn is_one_message(body: &[u8]) -> bool {
    body.split_first_chunk().is_some_and(|(&[flag, a, b, c, d], message)| {
        flag <= 1 && u32::try_from(message.len()) == Ok(u32::from_be_bytes([a, b, c, d]))
    })
}

/// Returns whether `path` is the method of gRPC's reflection service.
pub fn is_reflection(path: &str) -> bool {
    let version = path.strip_prefix("/grpc.reflection.");
    let version = version.and_then(|it| it.strip_suffix(".ServerReflection/ServerReflectionInfo"));
    matches!(version, Some("v1" | "v1alpha"))
}

/// Parses the value of `grpc-timeout`: one to eight digits and a unit.
pub fn parse_timeout(value: &[u8]) -> Option<Duration> {
    let (unit, digits) = value.split_last()?;
    let (_, unit) = UNITS.into_iter().find(|(letter, _)| letter == unit)?;
    if digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    unit.checked_mul(std::str::from_utf8(digits).ok()?.parse().ok()?)
}

/// Formats a value for `grpc-timeout`, rounded down.
pub fn format_timeout(timeout: Duration) -> String {
    let counts = UNITS.map(|(letter, unit)| (timeout.as_nanos() / unit.as_nanos(), letter));
    let fitting = counts.into_iter().find(|(count, _)| *count <= TIMEOUT_MAX);
    let (count, letter) = fitting.unwrap_or((TIMEOUT_MAX, b'H'));
    // Some servers take zero for no timeout.
    format!("{}{}", count.max(1), char::from(letter))
}

/// Returns the names and values of the trailers in a layer (`[HTP-26]`).
pub fn trailers(layer: &Layer) -> impl Iterator<Item = (&str, Bytes)> {
    let fields = layer.fields().filter(|field| field.name.as_str() == binding::HTTP_TRAILER);
    fields.filter_map(|field| {
        let colon = field.value.windows(2).position(|bytes| bytes == b": ")?;
        Some((std::str::from_utf8(field.value.get(..colon)?).ok()?, field.value.slice(colon + 2..)))
    })
}

/// The media type of gRPC.
pub const CONTENT_TYPE: &str = "application/grpc";
/// The trailer with the status code.
pub const STATUS: &str = "grpc-status";
/// The trailer with the percent-encoded error message.
pub const MESSAGE: &str = "grpc-message";
/// The request header with the time until the caller's deadline.
pub const TIMEOUT: &str = "grpc-timeout";

/// The name and the HTTP status of each code, as in `google.rpc.Code`.
const CODES: [(&str, u16); 17] = [
    ("OK", 200),
    ("CANCELLED", 499),
    ("UNKNOWN", 500),
    ("INVALID_ARGUMENT", 400),
    ("DEADLINE_EXCEEDED", 504),
    ("NOT_FOUND", 404),
    ("ALREADY_EXISTS", 409),
    ("PERMISSION_DENIED", 403),
    ("RESOURCE_EXHAUSTED", 429),
    ("FAILED_PRECONDITION", 400),
    ("ABORTED", 409),
    ("OUT_OF_RANGE", 400),
    ("UNIMPLEMENTED", 501),
    ("INTERNAL", 500),
    ("UNAVAILABLE", 503),
    ("DATA_LOSS", 500),
    ("UNAUTHENTICATED", 401),
];
const UNITS: [(u8, Duration); 6] = [
    (b'n', Duration::from_nanos(1)),
    (b'u', Duration::from_micros(1)),
    (b'm', Duration::from_millis(1)),
    (b'S', Duration::from_secs(1)),
    (b'M', Duration::from_secs(60)),
    (b'H', Duration::from_secs(3600)),
];
const TIMEOUT_MAX: u128 = 99_999_999;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_outcome_gets_no_code_that_denies_an_effect() {
        // [HTP-30]
        for (status, known, unknown) in [
            (400, "INVALID_ARGUMENT", "UNKNOWN"),
            (511, "UNAUTHENTICATED", "UNKNOWN"),
            (404, "UNIMPLEMENTED", "UNKNOWN"),
            (429, "RESOURCE_EXHAUSTED", "UNKNOWN"),
            (502, "INTERNAL", "UNKNOWN"),
            (503, "UNAVAILABLE", "UNKNOWN"),
            (504, "DEADLINE_EXCEEDED", "DEADLINE_EXCEEDED"),
        ] {
            let codes = [false, true].map(|it| Code::of_rejection(Status(status), it).to_string());
            assert_eq!(codes, [known, unknown]);
        }
    }

    #[test]
    fn timeouts_are_read_and_written() {
        // [HTP-28]
        for (text, timeout) in [
            ("1n", Duration::from_nanos(1)),
            ("99999999n", Duration::from_nanos(99_999_999)),
            ("100000u", Duration::from_millis(100)),
            ("100000m", Duration::from_secs(100)),
            ("99999999H", Duration::from_secs(99_999_999 * 3600)),
        ] {
            assert_eq!(parse_timeout(text.as_bytes()), Some(timeout));
            assert_eq!(format_timeout(timeout), text);
        }
        for text in ["", "S", "1", "1s", "+1S", "123456789n", "1.5S"] {
            assert_eq!(parse_timeout(text.as_bytes()), None, "{text}");
        }
        assert_eq!([Duration::ZERO, Duration::MAX].map(format_timeout), ["1n", "99999999H"]);
    }

    #[test]
    fn grpc_web_is_plain_http() {
        for (value, expected) in [
            ("application/grpc", true),
            ("application/grpc+proto", true),
            ("Application/GRPC; x=1", true),
            ("application/grpc-web", false),
            ("application/json", false),
        ] {
            assert_eq!(is_content_type(value.as_bytes()), expected, "{value}");
        }
    }
}
