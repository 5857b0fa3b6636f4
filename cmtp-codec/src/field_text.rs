//! Request fields as a user types them.

use cmtp_spec::{FieldIndex, FieldKind, JournalMode, binding};
use data_encoding::HEXLOWER_PERMISSIVE;

use crate::field::{Field, Name};
use crate::key::PublicKey;

/// Builds a field from text. CMTP's own fields use their display form: a number, a DID or hex
/// digits.
///
/// # Errors
/// [`BadField`] if the text does not fit the field.
pub fn parse(name: &Name, value: &str) -> Result<Field, BadField> {
    let value = encode(name, value).map_err(|cause| BadField(format!("{name}: {cause}")))?;
    Field::new(name.as_str(), value).map_err(BadField::new)
}

/// Formats a field as `name: value`, with the value as [`parse`] reads it.
pub fn format(field: &Field) -> String {
    let value = &field.value[..];
    let value = match kind(&field.name) {
        FieldKind::Number | FieldKind::Time => {
            value.try_into().map(u64::from_be_bytes).unwrap_or_default().to_string()
        }
        FieldKind::Key => PublicKey(value.try_into().unwrap_or_default()).to_string(),
        FieldKind::Digest => HEXLOWER_PERMISSIVE.encode(value),
        _ => String::from_utf8_lossy(value).into_owned(),
    };
    format!("{}: {value}", field.name)
}

/// Returns the kind of value that a field has. Only CMTP's own fields have another kind than bytes.
pub fn kind(name: &Name) -> FieldKind {
    let own = name.index().and_then(FieldIndex::field).filter(cmtp_spec::Field::is_own);
    own.map_or(FieldKind::Bytes, |own| own.kind)
}

/// Splits a URL's path into target and query. A `?` in arguments or at the end starts no query.
pub fn split_query(path: &str) -> (&str, Option<&str>) {
    let target = path.split(":[").next().unwrap_or_default();
    let split = target.find('?').and_then(|at| Some((&path[..at], path.get(at + 1..)?)));
    split
        .filter(|(_, query)| !query.is_empty())
        .map_or((path, None), |(path, query)| (path, Some(query)))
}

/// Returns the fields that carry the method and the query to an HTTP service.
///
/// # Errors
/// [`BadField`] if one of them is too long.
pub fn method_and_query(method: Option<&str>, query: Option<&str>) -> Result<Vec<Field>, BadField> {
    // [HTP-1]
    let all = [(binding::HTTP_METHOD, method), (binding::HTTP_QUERY, query)];
    let present = all.into_iter().filter_map(|(name, value)| Some((name, value?)));
    present.map(|(name, value)| Field::new(name, value.to_owned()).map_err(BadField::new)).collect()
}

/// The error for text that is not a valid field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadField(String);

impl BadField {
    /// Creates an error with the text of `cause`.
    pub fn new(cause: impl ToString) -> Self {
        Self(cause.to_string())
    }
}

fn encode(name: &Name, value: &str) -> Result<Vec<u8>, String> {
    Ok(match kind(name) {
        FieldKind::Number | FieldKind::Time => {
            let number = value.parse::<u64>();
            let number = number.map_err(|_other| format!("{value:?}: expected a whole number"))?;
            number.to_be_bytes().to_vec()
        }
        FieldKind::Key => value.parse::<PublicKey>().map_err(|error| error.to_string())?.0.to_vec(),
        FieldKind::Digest => match HEXLOWER_PERMISSIVE.decode(value.as_bytes()) {
            Ok(digest) if digest.len() == 32 => digest,
            Ok(_) => return Err("a digest has 64 digits".to_owned()),
            Err(_other) => return Err("expected hexadecimal digits".to_owned()),
        },
        FieldKind::Mode => {
            vec![JournalMode::from_name(value).ok_or("a journal mode is none, async or wal")?.0]
        }
        _ => value.as_bytes().to_vec(),
    })
}
