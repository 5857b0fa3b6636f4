//! CSV (RFC 4180) that is safe to open in a spreadsheet.

use cmtp_view::printable;
use serde_json::Value;

/// Formats one record, with its line end. Null is an empty cell.
pub fn record(values: &[Value]) -> String {
    let cell = |value: &Value| match value {
        Value::Null => String::new(),
        Value::String(text) => quoted(text),
        number => number.to_string(),
    };
    values.iter().map(cell).collect::<Vec<_>>().join(",") + "\r\n"
}

/// Quotes text, escapes its control characters, and puts an apostrophe before a formula.
///
/// In many locales a spreadsheet splits a line at semicolons, even within these quotes. A formula
/// can therefore also start after a semicolon.
fn quoted(text: &str) -> String {
    let (mut cell, mut is_start) = (String::from('"'), true);
    for character in printable(text).chars() {
        if is_start && FORMULA_STARTS.contains(character) {
            cell.push('\'');
        } else if character == '"' {
            cell.push('"');
        }
        cell.push(character);
        is_start = character == ';' || is_start && (character == '"' || character.is_whitespace());
    }
    cell + "\""
}

/// The characters that start a formula, and their full-width forms.
const FORMULA_STARTS: &str = "=+-@＝＋－＠";

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn no_cell_is_a_formula() {
        for (text, cell) in [
            ("=1+1", "'=1+1"),
            (" @SUM(A1)", " '@SUM(A1)"),
            ("\t=1\r\n\x1b[2J", r"\t=1\r\n\u{1b}[2J"),
        ] {
            assert_eq!(quoted(text), format!("\"{cell}\""));
        }
    }
}
