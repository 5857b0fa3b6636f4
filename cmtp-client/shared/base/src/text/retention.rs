//! Sizes and ages that limit how much a program stores.

use std::time::Duration;

use bytesize::ByteSize;

use crate::text::period;

/// Parses a size of at least 1 MB: bytes, or a number with a unit such as `500MB` or `2GiB`.
///
/// # Errors
/// A message with an example.
pub fn size(text: &str) -> Result<u64, &'static str> {
    let mut text = text.trim().to_ascii_lowercase();
    // `1G` is 1 GiB, as for du and systemd. The library would read it as 1 GB.
    if text.ends_with(['k', 'm', 'g', 't']) {
        text.push('i');
    }
    let bytes = text.parse().map(|ByteSize(bytes)| bytes).ok();
    let bytes = bytes.filter(|bytes| (bytesize::MB..bytesize::EB).contains(bytes));
    bytes.ok_or("expected a size of at least 1MB, such as 500MB or 20GiB")
}

/// Parses the age at which files are removed. It must be positive and have a unit.
///
/// # Errors
/// A message with the cause.
pub fn age(text: &str) -> Result<Duration, String> {
    // A bare number would mean seconds, and remove nearly all files.
    if text.trim().parse::<f64>().is_ok() {
        return Err(format!("add a unit, such as {}d", text.trim()));
    }
    let age = period(text).map_err(|error| error.to_string())?;
    if age.is_zero() { Err("expected a positive duration".to_owned()) } else { Ok(age) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_units_such_as_gb_are_decimal() {
        for (text, expected) in [
            ("1000000", Some(1_000_000)),
            ("1GB", Some(1_000_000_000)),
            (" 1.5 mb ", Some(1_500_000)),
            ("1GiB", Some(1 << 30)),
            ("1Gi", Some(1 << 30)),
            ("1G", Some(1 << 30)),
            ("999kB", None),
            ("1,5GB", None),
            ("-1GB", None),
            ("99999999999999TB", None),
        ] {
            assert_eq!(size(text).ok(), expected, "{text}");
        }
    }
}
