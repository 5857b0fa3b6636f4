//! Offline verification of a saved exchange, for the Python and Node.js packages.

pub(crate) mod packed;

use bytes::Bytes;
use cmtp_codec::fleet::Pin;
use cmtp_codec::{Layer, Message, Name, PublicKey, Replay};
use cmtp_spec::FieldIndex;
use serde_json::{Value, json};
use uuid::Uuid;

use crate::expected::{Asked, ExpectedBody, ExpectedHeader, ExpectedRequest, Mismatch};
use crate::input::Input;
use crate::report::{Exchange, ProofVerdict, Report};
use crate::value;
use crate::verdict::{Expectations, evaluate};

/// The expectations for [`verify_proof`], as a user gives them. They mirror `cmtp verify`.
#[derive(Clone, Debug, Default)]
pub struct ProofOptions {
    /// The DID of the node that must have signed the exchange, or the ID of its fleet.
    pub node: String,
    /// The DID of the peer that must have served it. `asked` is then at that peer.
    pub peer: Option<String>,
    /// The node's latest key list, which may mark the signing key as compromised, or the fleet's roster.
    pub key_list: Option<Vec<u8>>,
    /// The target, or an API with its path. The options below need it.
    pub asked: Option<String>,
    /// The HTTP method.
    pub method: Option<String>,
    /// The request's body.
    pub data: Option<Vec<u8>>,
    /// The request's fields or HTTP headers.
    pub fields: Vec<(String, String)>,
    /// The request's message id.
    pub id: Option<String>,
    /// The caller's DID.
    pub by: Option<String>,
}

/// The content of an authentic exchange. Text is not escaped.
#[derive(Clone, Debug)]
pub struct ProofSummary {
    /// An object with `node`, `caller`, `peer`, `user`, `target`, `args`, `id`, `time`, `status`,
    /// `is_cut`, `caveats`, `api`, `method`, `path` and `query`. A member is null if it is absent or
    /// withheld.
    pub json: Value,
    /// The request's body. For a duplex call it is the input, if the file has all of it.
    pub request: Option<Bytes>,
    /// The response's body.
    pub body: Option<Bytes>,
}

/// An error from [`verify_proof`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct ProofError {
    /// The category.
    pub reason: ProofFault,
    /// The cause.
    pub message: String,
}

/// The category of a [`ProofError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ProofFault {
    /// An option is invalid.
    Usage,
    /// The file is damaged, or is from another node.
    Invalid,
    /// All checks pass, but the node or the peer does not vouch for the file.
    NotAuthentic,
    /// The file is authentic, but is the response to another request.
    Mismatch,
    /// The file has a part that only a newer version can verify.
    NeedsNewerVersion,
}

impl ProofFault {
    /// Returns the name that the packages show.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Usage => "usage",
            Self::Invalid => "invalid",
            Self::NotAuthentic => "not-authentic",
            Self::Mismatch => "mismatch",
            Self::NeedsNewerVersion => "needs-newer-version",
        }
    }

    fn because(self, cause: impl ToString) -> ProofError {
        ProofError { reason: self, message: cause.to_string() }
    }
}

/// Verifies a saved exchange, and returns its content.
///
/// # Errors
/// [`ProofError`] unless the file is authentic and meets all of `options`.
pub fn verify_proof(file: Vec<u8>, options: &ProofOptions) -> Result<ProofSummary, ProofError> {
    let pin: Pin = options.node.trim().parse().map_err(|error| usage("node", error))?;
    let peer = options.peer.as_deref().map(|peer| did("peer", peer)).transpose()?;
    let mut expected = Expectations::of(pin);
    if options.key_list.clone().is_some_and(|list| !expected.add_key_list(list.into())) {
        return Err(usage("key list", format!("expected one signed by {pin}")));
    }
    let request = Description::read(options, peer)?;
    let check = |replay: &Replay| match &request {
        Some(it) => it.check(replay, options),
        None => Ok(()),
    };
    let expected = Expectations { peer, request: Some(&check), ..expected };
    let Report { verdict, exchange } = evaluate(file, &expected);
    Err(match (&verdict, exchange) {
        (ProofVerdict::Authentic, Some(exchange)) if let Some(node) = exchange.node => {
            return Ok(exchange.summary(node, peer));
        }
        (ProofVerdict::Invalid { fault, .. }, _) => ProofFault::Invalid.because(fault),
        (ProofVerdict::NeedsNewerVersion(_), _) => ProofFault::NeedsNewerVersion.because(verdict),
        (ProofVerdict::Mismatch(_), _) => ProofFault::Mismatch.because(verdict),
        _ => ProofFault::NotAuthentic.because(verdict),
    })
}

/// Returns the body of the response. It is `None` if there is none, or if any part is withheld.
pub fn response_body(message: &Message) -> Option<Bytes> {
    message.response_body()
}

/// The parsed options that describe the request.
struct Description {
    asked: Asked,
    headers: Vec<ExpectedHeader>,
    id: Option<Uuid>,
    by: Option<PublicKey>,
}

impl Description {
    /// Returns `None` without `asked`.
    fn read(options: &ProofOptions, peer: Option<PublicKey>) -> Result<Option<Self>, ProofError> {
        let ProofOptions { asked, method, data, fields, id, by, .. } = options;
        let Some(asked) = asked else {
            let has_text = [method, id, by].iter().any(|option| option.is_some());
            return match has_text || data.is_some() || !fields.is_empty() {
                true => Err(usage("asked", "it is required with method, data, fields, id or by")),
                false => Ok(None),
            };
        };
        let header = |(name, value): &(String, String)| {
            let name = Name::new(name).map_err(|error| usage("fields", error))?;
            Ok(ExpectedHeader { name, value: value.clone() })
        };
        Ok(Some(Self {
            asked: parse_asked(asked, peer)?,
            headers: fields.iter().map(header).collect::<Result<_, ProofError>>()?,
            id: id.as_deref().map(Uuid::parse_str).transpose().map_err(|it| usage("id", it))?,
            by: by.as_deref().map(|by| did("by", by)).transpose()?,
        }))
    }

    fn check(&self, replay: &Replay, options: &ProofOptions) -> Result<(), Mismatch> {
        let method = options.method.as_deref().map(str::to_ascii_uppercase);
        let expected = ExpectedRequest {
            asked: &self.asked,
            method: method.as_deref(),
            body: options.data.as_deref().map(ExpectedBody::of),
            headers: &self.headers,
            id: self.id.map(Uuid::into_bytes),
            callers: self.by.as_slice(),
        };
        expected.check(replay)
    }
}

/// Parses `asked`. Only `peer` identifies a peer, because the name in `@bank/` is local to a node.
fn parse_asked(text: &str, peer: Option<PublicKey>) -> Result<Asked, ProofError> {
    if text.starts_with('@') {
        return Err(usage("asked", "remove the @PEER/ prefix, and pass the peer's DID as peer"));
    }
    let asked = Asked::parse(text).map_err(|error| usage("asked", error))?;
    match peer {
        Some(peer) => asked.at_peer(peer).map_err(|error| usage("asked", error)),
        None => Ok(asked),
    }
}

impl Exchange {
    /// Returns the content, for an exchange that `node` has signed and that `peer` has served.
    pub fn summary(&self, node: PublicKey, peer: Option<PublicKey>) -> ProofSummary {
        let replay = &self.replay;
        let (message, origin) = (&replay.message, replay.message.origin());
        let text = |index| origin.and_then(|origin| origin.text(index));
        let call = self.call();
        let http = call.request;
        let json = json!({
            "node": node.to_string(),
            "caller": message.links.first().map(|link| link.actor().to_string()),
            "peer": peer.map(|peer| peer.to_string()),
            "user": call.user.as_ref().filter(|_| replay.door().is_some()),
            "target": text(FieldIndex::TARGET),
            "args": text(FieldIndex::ARGS),
            "id": origin.and_then(|it| it.fixed(FieldIndex::MESSAGE_ID)).map(value::message_id),
            // The first layer has the caller's clock, and the second the node's.
            "time": message.links.get(1).map(|link| value::time(link.time())),
            "status": message.status().0,
            "is_cut": self.is_cut(),
            "caveats": self.full_caveats(),
            "api": http.map(|it| it.api),
            "method": http.map(|it| it.method),
            "path": http.map(|it| it.path),
            "query": http.and_then(|it| it.query),
        });
        let request = match Input::of(&message.links) {
            Some(input) => input.whole(),
            None => origin.and_then(Layer::data).cloned(),
        };
        ProofSummary { json, request, body: call.response_body().whole() }
    }
}

fn did(option: &str, text: &str) -> Result<PublicKey, ProofError> {
    text.trim().parse::<PublicKey>().map_err(|error| usage(option, error))
}

fn usage(option: &str, cause: impl std::fmt::Display) -> ProofError {
    ProofFault::Usage.because(format!("invalid {option}: {cause}"))
}
