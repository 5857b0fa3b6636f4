//! Parsing of `-H 'name: value'`.

use anyhow::{anyhow, ensure};
use cmtp_client::text;
use cmtp_codec::{Field, Name};
use cmtp_spec::FieldKind;
use cmtp_view::field_text;

/// Parses `name: value`. CMTP's own fields use their display form: a number, a DID or hex digits.
pub(crate) fn field(text: &str) -> anyhow::Result<Field> {
    let (name, value) = split(text)?;
    if name.index().is_none() {
        check_spelling(name.as_str())?;
    }
    // One string, because clap does not print an error's causes.
    let value = unquoted(&name, value).map_err(|error| anyhow!("{name}: {error}"))?;
    Ok(field_text::parse(&name, value)?)
}

/// Splits `name: value`.
pub(crate) fn split(text: &str) -> anyhow::Result<(Name, &str)> {
    let (name, value) = text
        .split_once(':')
        .ok_or_else(|| anyhow!("expected NAME: VALUE, such as 'accept: text/plain'"))?;
    Ok((Name::new(name.trim())?, value.trim()))
}

/// Removes the quotes from a number, a DID or a digest, and explains common mistakes in them.
pub(crate) fn unquoted<'a>(name: &Name, value: &'a str) -> anyhow::Result<&'a str> {
    match field_text::kind(name) {
        FieldKind::Number | FieldKind::Time => text::number(value).map(drop)?,
        FieldKind::Key => text::did(value).map(drop)?,
        FieldKind::Digest => {}
        _ => return Ok(value),
    }
    Ok(text::value(value))
}

/// Rejects a misspelled `if-state-version`, which would make the write unconditional.
fn check_spelling(name: &str) -> anyhow::Result<()> {
    let letters: String = name.chars().filter(char::is_ascii_alphanumeric).collect();
    ensure!(
        !CONDITION.contains(&letters.as_str()),
        "{name}: unknown field; the condition is spelled if-state-version"
    );
    // Only a warning, because a service may read these.
    if HTTP_CONDITIONS.contains(&name) {
        eprintln!(
            "cmtp: State ignores {name} and writes unconditionally; its condition is \
             if-state-version"
        );
    }
    Ok(())
}

/// Common misspellings of `if-state-version`, without punctuation.
const CONDITION: [&str; 4] = ["ifstateversion", "ifversion", "ifstate", "ifstatevers"];
const HTTP_CONDITIONS: [&str; 4] =
    ["if-match", "if-none-match", "if-modified-since", "if-unmodified-since"];

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[test]
    fn fields_are_typed_as_they_are_shown() {
        let table = [
            ("Accept: text/plain", "accept", b"text/plain".to_vec()),
            ("x-time:12:30", "x-time", b"12:30".to_vec()),
            ("if-state-version: 7", "if-state-version", 7_u64.to_be_bytes().to_vec()),
            ("if-state-version: \"7\"", "if-state-version", 7_u64.to_be_bytes().to_vec()),
            ("If-Match: 7", "if-match", b"7".to_vec()),
            ("journal: wal", "journal", vec![2]),
            ("x: ", "x", Vec::new()),
        ];
        for (text, name, value) in table {
            let field = field(text).unwrap();
            assert_eq!((field.name.as_str(), &field.value[..]), (name, &value[..]), "{text}");
        }
        for text in ["accept", "a b: c", ": c", "if-state-version: x", "journal: fast"] {
            assert!(field(text).is_err(), "{text}");
        }
        for (text, expected) in [
            ("if_state_version: 99", "is spelled if-state-version"),
            ("IfStateVersion: 99", "is spelled if-state-version"),
            ("if-version: 99", "if-state-version"),
            ("if-state-version: 1,000", "if-state-version: \"1,000\": expected a whole number"),
            ("journal: fast", "journal: a journal mode is"),
        ] {
            let message = field(text).unwrap_err().to_string();
            assert!(message.contains(expected), "{message}");
        }
    }
}
