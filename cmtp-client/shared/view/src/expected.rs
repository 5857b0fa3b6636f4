//! Checks that an exchange belongs to the request that a user expects.

mod asked;
mod body;
mod fields;
mod response;

use cmtp_codec::input::is_websocket;
use cmtp_codec::{Body, Field, Link, Message, Private, PublicKey, Replay};
use cmtp_spec::{FieldIndex, LayerFlags, binding};

use crate::expected::asked::Meaning;
pub use crate::expected::asked::{Asked, BadAsked};
pub use crate::expected::body::ExpectedBody;
use crate::expected::fields::ExpectedFields;
pub use crate::expected::fields::ExpectedHeader;
pub use crate::expected::response::{ResponseDigest, ResponseMatch};
use crate::field_text::{self, BadField};
use crate::http::HttpRequest;
use crate::value::{message_id, printable};

/// The description of a request. It is complete: a request with any other field does not match.
#[derive(Clone, Copy, Debug)]
pub struct ExpectedRequest<'a> {
    /// The target, or an API with its path.
    pub asked: &'a Asked,
    /// The HTTP method in upper case. The default is `GET`, or `POST` for a write and for a path
    /// with a body.
    pub method: Option<&'a str>,
    /// The body, if there was one. A duplex call always has one: its input. For a WebSocket,
    /// `None` compares only the handshake.
    pub body: Option<ExpectedBody>,
    /// The fields or HTTP headers, except those that clients add by themselves.
    pub headers: &'a [ExpectedHeader],
    /// The message id, if it matters.
    pub id: Option<[u8; 16]>,
    /// The acceptable callers. An empty list accepts anyone.
    pub callers: &'a [PublicKey],
}

impl ExpectedRequest<'_> {
    /// Compares a verified exchange with this request.
    ///
    /// # Errors
    /// [`Mismatch`] names the first difference.
    pub fn check(&self, replay: &Replay) -> Result<(), Mismatch> {
        self.check_message(&replay.message)
    }

    /// Like [`ExpectedRequest::check`], for layers that were verified without a final seal.
    ///
    /// # Errors
    /// [`Mismatch`] names the first difference.
    pub fn check_message(&self, message: &Message) -> Result<(), Mismatch> {
        let origin = message.links.first().and_then(Link::layer);
        let origin = origin.ok_or(Mismatch::Withheld("the request"))?;
        // A withheld field has no name, so it could be any field.
        if origin.private.iter().any(|it| matches!(it, Private::Withheld(_))) {
            return Err(Mismatch::Withheld("a field of the request"));
        }
        let meaning = self.asked.meaning(message, self.path_method())?;
        let api = HttpRequest::with_path(&message.links);
        let target = origin.text(FieldIndex::TARGET).unwrap_or_default();
        match &api {
            _ if target == meaning.target.target() => {}
            Some(request) => return Err(Mismatch::of_request(request)),
            None => {
                return Err(Mismatch::other(format!("the request was for {}", printable(target))));
            }
        }
        let named = self.named_fields(&meaning, api.is_some())?;
        if origin.has(LayerFlags::BODY_UNREAD) {
            return Err(Mismatch::other("the node did not read the request's body"));
        }
        if origin.text(FieldIndex::ARGS) != meaning.target.args() {
            let args = origin.text(FieldIndex::ARGS).map_or_else(|| "none".to_owned(), printable);
            return Err(Mismatch::other(format!("its arguments were {args}")));
        }
        let is_handshake = is_websocket(origin) && origin.body == Body::Absent;
        if self.body.is_some() || !is_handshake {
            body::check(self.body, message)?;
        }
        let (target, has_body) = (&meaning.target, self.body.is_some());
        ExpectedFields { named, target, has_body, api }.check(origin)?;
        let id = origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default();
        if self.id.is_some_and(|expected| expected != id) {
            let cause =
                format!("it responds to a different request, with the id {}", message_id(id));
            return Err(Mismatch::other(cause));
        }
        match self.callers.is_empty() || self.callers.contains(&origin.actor) {
            true => Ok(()),
            false => Err(Mismatch::Caller(origin.actor)),
        }
    }

    /// Returns the fields that the description names.
    fn named_fields(&self, meaning: &Meaning, is_api: bool) -> Result<Vec<Field>, BadField> {
        let headers = self.headers.iter().map(|header| header.field(is_api));
        let mut fields = headers.collect::<Result<Vec<_>, _>>()?;
        let mut method = self.method;
        if let Some(path) = &meaning.path {
            fields.push(Field::new(binding::HTTP_PATH, path.clone()).map_err(BadField::new)?);
            method = method.or(self.header_method().is_none().then(|| self.path_method()));
        }
        fields.extend(field_text::method_and_query(method, meaning.query.as_deref())?);
        Ok(fields)
    }

    /// Returns the method to expect with the path of an API. The default is that of curl.
    fn path_method(&self) -> &str {
        let default = if self.body.is_some() { "POST" } else { "GET" };
        self.method.or(self.header_method()).unwrap_or(default)
    }

    fn header_method(&self) -> Option<&str> {
        let header = self.headers.iter().find(|it| it.name.as_str() == binding::HTTP_METHOD)?;
        Some(&header.value)
    }
}

/// A difference between an exchange and an [`ExpectedRequest`]. Its message is safe for a terminal.
///
/// The enum is exhaustive, so that each verifier can add its own advice to every case.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Mismatch {
    /// The request to an API had another method, path or query.
    #[error("the request was {request}")]
    HttpRequest {
        /// The request line, escaped.
        request: String,
        /// The method that would match.
        method: String,
        /// The [`Asked`] that would match.
        asked: String,
    },
    /// The request had fields that the description lacks.
    #[error("the request had more {noun}s: {}", printable(&fields.join(", ")))]
    MoreFields {
        /// `header` for an API, and otherwise `field`.
        noun: &'static str,
        /// Each as `name: value`.
        fields: Vec<String>,
    },
    /// The description has a secret header with this name.
    #[error("the header {0} was sent, but its value is not part of the evidence")]
    SecretHeader(String),
    /// The request had this caller.
    #[error("the caller was {0}")]
    Caller(PublicKey),
    /// A field of the description can't be part of this exchange.
    #[error(transparent)]
    Field(#[from] BadField),
    /// The file lacks this part, which the comparison needs.
    #[error("the file withholds {0}")]
    Withheld(&'static str),
    /// Any other difference.
    #[error("{0}")]
    Other(String),
}

impl Mismatch {
    /// Returns whether the file lacks a part that the comparison needs, so the request may be the same.
    pub const fn is_withheld(&self) -> bool {
        matches!(self, Self::Withheld(_))
    }

    fn other(cause: impl Into<String>) -> Self {
        Self::Other(cause.into())
    }

    fn of_request(request: &HttpRequest<'_>) -> Self {
        Self::HttpRequest {
            request: request.to_string(),
            method: request.method.to_owned(),
            asked: format!("{}{}", request.api, request.path_and_query()),
        }
    }
}
