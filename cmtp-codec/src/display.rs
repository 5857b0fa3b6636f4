//! Short texts for people, which both the client's errors and the views of a proof need.

mod printable;
mod reason_phrase;
mod service_error;

use std::fmt::Display;

pub use self::printable::{PrintableJson, printable};
pub use self::reason_phrase::reason_phrase;
pub use self::service_error::service_error_text;

/// Formats a number with the matching form of a noun: "1 entry", "2 entries".
pub fn count(number: impl Display, singular: &str, plural: &str) -> String {
    let number = number.to_string();
    format!("{number} {}", if number == "1" { singular } else { plural })
}
