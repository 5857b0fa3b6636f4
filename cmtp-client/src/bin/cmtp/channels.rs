//! The start of a subscription, as people type it.

use cmtp_client::{Beginning, text};

/// Parses an event number, a time such as `2026-12-24T20:00Z`, or how long ago, such as `2h`.
pub(crate) fn beginning(typed: &str) -> Result<Beginning, String> {
    if let Ok(number) = typed.parse() {
        return Ok(Beginning::Event(number));
    }
    text::time(typed).map(Beginning::Since).map_err(|error| format!("{error}, or an event number"))
}
