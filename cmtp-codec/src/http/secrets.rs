//! The SECRETS frame (`cmtp-spec/spec/02-frames.md`).

use std::fmt;

use bytes::{BufMut, Bytes, BytesMut};
use cmtp_spec::{binding, limits};

use crate::cursor::Cursor;
use crate::error::{DecodeError, DecodeErrorKind as Kind};
use crate::field::{Field, Name};
use crate::layer::Layer;
use crate::varint;

/// HTTP headers with credentials. They accompany a layer, but are never hashed or stored.
///
/// `Debug` shows only their names.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secrets {
    headers: Vec<(Name, Bytes)>,
    /// The encoded size of `headers`, in bytes.
    size: usize,
}

impl Secrets {
    /// Adds a header.
    ///
    /// # Errors
    /// [`Kind::BadName`], or [`Kind::LimitExceeded`] if the header does not fit in the frame.
    pub fn push(&mut self, name: &str, value: impl Into<Bytes>) -> Result<(), Kind> {
        let (name, value) = (Name::new(name)?, value.into());
        let sized = |length: usize| varint::length_of(length as u64) + length;
        let size = self.size + sized(name.as_str().len()) + sized(value.len());
        let count = self.headers.len() as u64 + 1;
        // [FRM-21]
        if count > limits::FIELDS_MAX
            || value.len() as u64 > limits::FIELD_VALUE_MAX
            || (varint::length_of(count) + size) as u64 > limits::SECRETS_FRAME_MAX
        {
            return Err(Kind::LimitExceeded);
        }
        self.headers.push((name, value));
        self.size = size;
        Ok(())
    }

    /// Returns whether there are no headers. An empty list is not sent.
    pub const fn is_empty(&self) -> bool {
        self.headers.is_empty()
    }

    /// Returns the names and values, in order.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.headers.iter().map(|(name, value)| (name.as_str(), value))
    }

    /// Returns the field `http-secrets`, which names these headers in their layer.
    pub fn field(&self) -> Field {
        let mut names: Vec<_> = self.iter().map(|(name, _)| name).collect();
        names.sort_unstable();
        names.dedup();
        Field { name: Name::literal(binding::HTTP_SECRETS), value: names.join(",").into() }
    }

    /// Returns the names of the secret headers that accompanied `layer`.
    pub fn named_by(layer: &Layer) -> impl Iterator<Item = &str> {
        let names = layer.literal(binding::HTTP_SECRETS).unwrap_or_default();
        names.split(',').filter(|name| !name.is_empty())
    }

    /// Returns the headers that `layer` names.
    pub fn of_layer<'a>(&'a self, layer: &'a Layer) -> impl Iterator<Item = (&'a str, &'a Bytes)> {
        // [HTP-13] A client MUST ignore those that the serve layer does not name.
        self.iter().filter(|(name, _)| Self::named_by(layer).any(|named| named == *name))
    }

    pub(crate) fn decode(payload: &Bytes, base: u64) -> Result<Self, DecodeError> {
        let mut cursor = Cursor::new(payload, base);
        let mut secrets = Self::default();
        // [FRM-21] SECRETS MUST hold from 1 to `fields-max` headers.
        let count = cursor.bounded(limits::FIELDS_MAX)?;
        if count == 0 {
            return Err(Kind::PayloadTooShort.at(base));
        }
        for _ in 0..count {
            let bad_name = cursor.error(Kind::BadName);
            let name = cursor.sized(limits::FIELD_NAME_MAX)?;
            let name = std::str::from_utf8(cursor.bytes(name)).ok();
            let name = name.filter(|it| !it.bytes().any(|byte| byte.is_ascii_uppercase()));
            let name = name.filter(|it| Name::new(it).is_ok()).ok_or(bad_name)?;
            let value = cursor.sized(limits::FIELD_VALUE_MAX)?;
            secrets.push(name, cursor.slice(value)).map_err(|kind| cursor.error(kind))?;
        }
        cursor.finish()?;
        Ok(secrets)
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        varint::write(self.headers.len() as u64, out);
        for part in self.iter().flat_map(|(name, value)| [name.as_bytes(), value]) {
            varint::write(part.len() as u64, out);
            out.put_slice(part);
        }
    }
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.iter().map(|(name, _)| name)).finish()
    }
}
