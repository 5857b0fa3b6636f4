//! Verified responses and their proofs.

use bytes::Bytes;
use cmtp_client::Answer;
use cmtp_spec::FieldIndex;
use cmtp_view::value;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::error::Error;

/// A verified response. Each part is converted only when it is requested.
#[derive(Clone, Debug)]
pub struct Response(pub(crate) Answer);

impl Response {
    /// Returns the status.
    pub fn status(&self) -> u16 {
        self.0.status().0
    }

    /// Returns the body, which is empty if there is none.
    pub fn body(&self) -> Bytes {
        self.0.body().unwrap_or_default()
    }

    /// Returns the names and values of the response's fields, as `cmtp inspect` shows them.
    pub fn fields(&self) -> Vec<(String, String)> {
        let text = |field| match value::json(field) {
            Value::String(text) => text,
            other => other.to_string(),
        };
        self.0.fields().map(|field| (field.name.as_str().to_owned(), text(field))).collect()
    }

    /// Returns the message id, a UUID.
    pub fn id(&self) -> String {
        let origin = self.0.replay().message.origin();
        value::message_id(
            origin.and_then(|it| it.fixed(FieldIndex::MESSAGE_ID)).unwrap_or_default(),
        )
    }

    /// Encodes the exchange as a file that `cmtp verify` reads.
    pub fn proof(&self) -> Vec<u8> {
        self.0.to_saved().to_stored().to_vec()
    }

    pub(crate) fn json<T: DeserializeOwned>(&self) -> Result<T, Error> {
        serde_json::from_slice(&self.body()).map_err(Error::malformed)
    }
}
