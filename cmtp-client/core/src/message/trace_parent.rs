//! The header `traceparent` of W3C Trace Context.

use std::fmt;

/// A span's place in a trace.
///
/// It also names the listener's span to the node in the same process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace, which is not 0.
    pub trace_id: u128,
    /// The span, which is not 0.
    pub span_id: u64,
    /// The lowest bit says whether the span is sampled.
    pub flags: u8,
}

impl TraceParent {
    /// The name of the header.
    pub const HEADER: &str = "traceparent";

    /// Parses the header's value. Of a version after 00, only the known fields are read.
    pub fn parse(value: &str) -> Option<Self> {
        let mut parts = value.split('-');
        let mut number = |digits: usize| {
            let is_digit = |it: u8| matches!(it, b'0'..=b'9' | b'a'..=b'f');
            let part = parts.next().filter(|it| it.len() == digits && it.bytes().all(is_digit))?;
            u128::from_str_radix(part, 16).ok()
        };
        let version = number(2)?;
        let trace_id = number(32)?;
        let span_id = u64::try_from(number(16)?).ok()?;
        let flags = u8::try_from(number(2)?).ok()?;
        let is_valid_version = if version == 0 { parts.next().is_none() } else { version != 0xff };
        let is_valid = is_valid_version && trace_id != 0 && span_id != 0;
        is_valid.then_some(Self { trace_id, span_id, flags })
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, self.flags)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_valid_value_is_read() {
        let valid = "00-0af7651916cd43dd8448eb211c80319c-00ad6b7169203331-01";
        let later = format!("01{}-a secret", &valid[2..]);
        for value in [valid, later.as_str()] {
            assert_eq!(TraceParent::parse(value).map(|it| it.to_string()).as_deref(), Some(valid));
        }
        for value in [
            String::new(),
            valid[..54].to_owned(),
            valid.to_uppercase(),
            format!("{valid}-00"),
            format!("{valid}0"),
            format!("ff{}", &valid[2..]),
            valid.replace("-0af7", "-+af7"),
            valid.replace("00ad6b7169203331", &"0".repeat(16)),
            valid.replace("0af7651916cd43dd8448eb211c80319c", &"0".repeat(32)),
        ] {
            assert_eq!(TraceParent::parse(&value), None, "{value}");
        }
    }
}
