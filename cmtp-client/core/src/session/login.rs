//! The client side of the session handshake.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_base::{clock, entropy};
use cmtp_codec::session::{
    self as messages, Ask, Call, Confirm, Consent, GrantName, Hello, Issued, LoginText, Message,
    Parties, Random, Renew, ScopeTexts, Transcript,
};
#[cfg(not(target_arch = "wasm32"))]
use cmtp_codec::team::Join;
use cmtp_codec::{
    DecodeErrorKind, Field, Fqmn, Layer, Pattern, PublicKey, RecoveryCommitment, Revocation,
    Signature,
};
use cmtp_spec::{FieldIndex, KeyUse, binding};

use crate::identity::Identity;
use crate::message::error::CallError;
use crate::message::request::{Draft, PrepareError, PreparedRequest, Request};
use crate::quic::authentication::Authentication;
use crate::quic::error::ConnectError;
use crate::quic::response_reader::ResponseReader;
use crate::quic::wire::Wire;
use crate::session::sessions::difference;
use crate::session::{FleetApproval, LoginError, Session, Sessions};

/// The credentials and the requested scope for a login.
#[derive(Clone, Default)]
pub struct Login {
    /// The maximum scope to request. `None` accepts everything that the node offers.
    pub scope: Option<ScopeTexts>,
    /// The commitment to the persona's recovery key (chapter 21 of the specification).
    pub recovery: Option<RecoveryCommitment>,
    /// Tokens from identity providers (chapter 24 of the specification).
    pub outside: Vec<String>,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("scope", &self.scope)
            .field("recovery", &self.recovery)
            .field("outside", &self.outside.len())
            .finish()
    }
}

/// The terms of a session that a node offers. Display them to the user before consenting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Offer {
    /// The node.
    pub node: PublicKey,
    /// The persona that the session is for.
    pub persona: PublicKey,
    /// The credentials that the node requested, and whether each is required.
    pub asked: Vec<(String, bool)>,
    /// The scope of the session's tokens.
    pub scope: ScopeTexts,
    /// The groups that the node's policies will see.
    pub groups: Vec<String>,
    /// The attributes that the node's policies will see.
    pub attributes: BTreeMap<String, String>,
    /// The lifetime of the grant, in seconds.
    pub grant_seconds: u64,
    /// The lifetime of each token, in seconds.
    pub token_seconds: u64,
}

/// The credentials that a node accepts in a login on one connection.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LoginOptions {
    /// The items that the node requests, with the flows of its identity providers.
    pub asks: Vec<Ask>,
    /// The text that an IRMA wallet must sign for a login on this connection.
    pub text: LoginText,
}

/// A login that waits for consent. Dropping it abandons the login without side effects.
#[derive(Debug)]
pub struct Offered {
    handshake: Handshake,
    offer: Offer,
    /// Whether the login has the token of an identity provider.
    has_provider: bool,
    parties: Parties,
    transcript: Transcript,
    cookie: Vec<u8>,
}

/// Runs session handshakes for one identity on one connection. Its messages carry no token.
#[derive(Clone, Debug)]
pub(crate) struct Handshake {
    pub(crate) wire: Arc<Wire>,
    pub(crate) identity: Arc<Identity>,
    /// The identity's sessions, which also track the clock offsets of nodes.
    pub(crate) sessions: Arc<Sessions>,
    pub(crate) no_token: Arc<Authentication>,
}

impl Handshake {
    /// Asks the node which credentials it accepts.
    pub(crate) async fn options(&self) -> Result<LoginOptions, LoginError> {
        let Called { call, parties, .. } = self.hello().await?;
        Ok(LoginOptions { asks: call.asks, text: LoginText::new(&parties) })
    }

    async fn hello(&self) -> Result<Called, LoginError> {
        let parties = self.parties()?;
        let persona = parties.persona;
        let mut nonce = [0; 32];
        entropy::fill(&mut nonce)?;
        let nonce = Random(nonce);
        let hello = Hello { versions: VERSIONS.to_vec(), persona, nonce }.to_bytes();
        let transcript = Transcript::START.then(&hello);
        let reply = self.send(binding::SESSION_HELLO, hello, None, None).await?;
        let transcript = transcript.then(&reply.body);
        let cookie = self.check(&reply, &parties, transcript)?;
        let call = Call::from_bytes(&reply.body)?;
        // [IDY-11] Record the clock offset now: the consent's id is the first one in the node's
        // log.
        let ahead = difference(reply.layer.time, clock::now());
        self.sessions.note_clock(&parties.node, ahead);
        // [SES-7] A client MUST end the handshake if it did not offer `version` or does not trust
        // `node`.
        if !VERSIONS.contains(&call.version) || call.node != parties.node {
            return Err(LoginError::Foreign);
        }
        Ok(Called { call, parties, transcript, cookie })
    }

    /// Starts a login with the credentials in `login` and returns the node's offer.
    pub(crate) async fn begin(&self, login: &Login) -> Result<Offered, LoginError> {
        let Called { call, parties, transcript, cookie } = self.hello().await?;
        // [SES-7] A client MUST end the handshake if it lacks a required credential.
        if let Some(ask) = call.asks.iter().find(|ask| ask.required && !login.provides(&ask.what)) {
            return Err(LoginError::Required { what: ask.what.clone() });
        }
        let recovery = login.recovery.map(|it| Random(it.0));
        let (scope, outside) = (login.scope.clone(), login.outside.clone());
        let message = messages::Answer { scope, recovery, outside }.to_bytes();
        let transcript = transcript.then(&message);
        let signature = self.sign(&parties, transcript).await?;
        let target = binding::SESSION_ANSWER;
        let reply = self.send(target, message, Some(signature), Some(cookie)).await?;
        let transcript = transcript.then(&reply.body);
        let cookie = self.check(&reply, &parties, transcript)?;
        let confirm = Confirm::from_bytes(&reply.body)?;
        // [SES-8] The offered scope must not exceed the requested scope.
        if login.scope.as_ref().is_some_and(|wanted| !is_within(&confirm.scope, wanted)) {
            return Err(LoginError::Wider);
        }
        let offer = Offer {
            node: parties.node,
            persona: parties.persona,
            asked: call.asks.into_iter().map(|ask| (ask.what, ask.required)).collect(),
            scope: confirm.scope,
            groups: confirm.groups,
            attributes: confirm.attributes,
            grant_seconds: confirm.grant_seconds,
            token_seconds: confirm.token_seconds,
        };
        let has_provider = !login.outside.is_empty();
        Ok(Offered { handshake: self.clone(), offer, has_provider, parties, transcript, cookie })
    }

    /// Obtains a new token for a grant that has not expired.
    pub(crate) async fn renew(&self, session: &Session) -> Result<Session, LoginError> {
        let parties = self.parties()?;
        let renew = Renew { grant: session.grant }.to_bytes();
        let signature = self.sign(&parties, Transcript::of_renewal(&renew)).await?;
        let reply = self.send(binding::SESSION_RENEW, renew, Some(signature), None).await?;
        let renewed = reply.session(session.grant, &parties)?;
        Ok(Session { again: session.again.clone(), fleet: session.fleet.clone(), ..renewed })
    }

    /// Submits a revocation signed by a recovery key.
    pub(crate) async fn revoke(&self, statement: &Revocation) -> Result<(), LoginError> {
        let body = statement.to_json().into_bytes();
        self.send(binding::SESSION_REVOKE, body, None, None).await.map(drop)
    }

    /// Builds the origin layer of a request to the node.
    pub(crate) async fn prepare(&self, request: Request) -> Result<PreparedRequest, PrepareError> {
        self.draft(request)?.sign(&self.identity).await
    }

    pub(crate) fn draft(&self, request: Request) -> Result<Draft, PrepareError> {
        if self.wire.fleet.is_some() {
            request.check_for_fleet()?;
        }
        let (node, now) = (self.wire.node, clock::now());
        request.draft(&self.identity, node, now, self.sessions.node_time(&node, now))
    }

    async fn sign(
        &self,
        parties: &Parties,
        transcript: Transcript,
    ) -> Result<Signature, CallError> {
        let payload = parties.payload(transcript);
        let signed = self.identity.sign(transcript.signature_use(), &payload).await;
        Ok(signed.map_err(PrepareError::from)?)
    }

    fn parties(&self) -> Result<Parties, ConnectError> {
        let exporter = self.wire.exporter(binding::EXPORTER_LABEL_SESSION)?;
        Ok(Parties { exporter, node: self.wire.node, persona: self.identity.did() })
    }

    /// Sends one message of the handshake.
    async fn send(
        &self,
        name: &'static str,
        body: Vec<u8>,
        signature: Option<Signature>,
        cookie: Option<Vec<u8>>,
    ) -> Result<HandshakeReply, LoginError> {
        let content = Field::bytes(FieldIndex::CONTENT_TYPE, "application/json");
        let mut request = Request::new(target(name)?).field(content).body(body);
        if let Some(signature) = signature {
            request = request.field(messages::signature_field(&signature));
        }
        if let Some(cookie) = cookie {
            request = request.field(messages::cookie_field(cookie));
        }
        // [SES-1] A handshake request MUST be sent without AUTH.
        let request = self.prepare(request).await.map_err(CallError::from)?;
        let response = ResponseReader::call(&self.wire, &request, &self.no_token).await?;
        if !response.is_success() {
            let (status, detail) = (response.status(), response.detail().map(str::to_owned));
            return Err(LoginError::Refused { status, detail });
        }
        let body = response.body().unwrap_or_default();
        let layer = response.status_details().layer.cloned().ok_or(LoginError::Foreign)?;
        Ok(HandshakeReply { body, layer })
    }

    /// [SES-9] Verifies the node's signature before the message is used, and returns the cookie.
    fn check(
        &self,
        reply: &HandshakeReply,
        parties: &Parties,
        transcript: Transcript,
    ) -> Result<Vec<u8>, LoginError> {
        let signature = messages::signature_of(&reply.layer).ok_or(LoginError::Signature)?;
        let (keys, now) = (self.wire.keys(), clock::now());
        let is_good = keys.keys.iter().any(|listed| {
            let is_valid = keys.allows(KeyUse::TOKEN, &listed.key, now);
            is_valid && parties.verify(transcript, &listed.key, &signature).is_ok()
        });
        if !is_good {
            return Err(LoginError::Signature);
        }
        messages::cookie_of(&reply.layer).map(<[u8]>::to_vec).ok_or(LoginError::Foreign)
    }
}

impl Login {
    fn provides(&self, what: &str) -> bool {
        match what {
            RECOVERY => self.recovery.is_some(),
            // The node determines the issuer of each token.
            _ => what.starts_with(ISSUER) && !self.outside.is_empty(),
        }
    }
}

impl Offered {
    /// Returns the node's offer.
    pub const fn offer(&self) -> &Offer {
        &self.offer
    }

    /// Accepts the offer, which starts the grant.
    ///
    /// # Errors
    /// [`LoginError`].
    pub async fn consent(self) -> Result<Session, LoginError> {
        let Self { handshake, offer, has_provider, parties, transcript, cookie } = self;
        let consent = Consent::GIVEN.to_bytes();
        let transcript = transcript.then(&consent);
        let signature = handshake.sign(&parties, transcript).await?;
        let target = binding::SESSION_CONSENT;
        let reply = handshake.send(target, consent, Some(signature), Some(cookie)).await?;
        let session = reply.session(GrantName::of(transcript), &parties)?;
        // [FLT-28] Without the provider's token, another node would grant something else.
        let until = if has_provider { 0 } else { session.ends };
        let fleet = handshake.wire.fleet.map(|it| FleetApproval::new(it, offer.scope, until));
        Ok(Session { fleet, ..session })
    }
}

/// A handshake after the node's `call` message.
struct Called {
    call: Call,
    parties: Parties,
    transcript: Transcript,
    cookie: Vec<u8>,
}

/// A handshake message from the node.
struct HandshakeReply {
    body: Bytes,
    layer: Layer,
}

impl HandshakeReply {
    /// Parses the reply as a token for `grant`.
    fn session(&self, grant: GrantName, parties: &Parties) -> Result<Session, LoginError> {
        let issued = Issued::from_bytes(&self.body)?;
        if issued.grant != grant {
            return Err(LoginError::Foreign);
        }
        let session = Session::begin(&issued.token, grant, issued.ends).ok_or(LoginError::Token)?;
        // Only the node can verify the token, but the client can check its subject and issuer.
        let (subject, issuer) =
            (session.token.unverified_subject(), session.token.unverified_issuer());
        let is_ours = subject == Some(parties.persona.to_string())
            && issuer == Some(parties.node.to_string());
        if is_ours { Ok(session) } else { Err(LoginError::Token) }
    }
}

/// Builds the request that lists the caller's sessions.
pub(crate) fn list_request() -> Result<Request, CallError> {
    Ok(Request::new(target(binding::SESSION_LIST)?))
}

/// Builds the request that lists the targets that the caller may call.
pub(crate) fn targets_request() -> Result<Request, CallError> {
    Ok(Request::new(target(binding::SESSION_TARGETS)?))
}

/// [SES-22] [DOR-51] Builds an HTTP gateway's request for the routes or the removed users.
pub fn targets_request_with(words: &[&str]) -> Result<Request, CallError> {
    let target = target(binding::SESSION_TARGETS)?.with_words(words.iter().copied());
    Ok(Request::new(
        target.map_err(|_too_long| PrepareError::Layer(DecodeErrorKind::PayloadTooLong))?,
    ))
}

/// Builds the request of [`crate::Connection::hang_up`].
pub(crate) fn hangup_request(what: Option<&str>) -> Result<Request, CallError> {
    let mut target = target(binding::SESSION_HANGUP)?;
    if let Some(what) = what {
        // An argument can only fail by being too long.
        let too_long = |_error| PrepareError::Layer(DecodeErrorKind::PayloadTooLong);
        target = target.with_words([what]).map_err(too_long)?;
    }
    Ok(Request::new(target))
}

/// Builds the request of [`crate::Connection::join`].
#[cfg(not(target_arch = "wasm32"))]
pub(crate) fn join_request(join: &Join) -> Result<Request, CallError> {
    Ok(Request::new(target(binding::SESSION_JOIN)?).body(join.to_bytes()))
}

/// Returns whether `wanted` includes every pattern of `offered`.
fn is_within(offered: &ScopeTexts, wanted: &ScopeTexts) -> bool {
    let (Ok(offered), Ok(wanted)) = (offered.parse(), wanted.parse()) else { return false };
    let within = |offered: &[Pattern], wanted: &[Pattern]| {
        offered.iter().all(|narrow| wanted.iter().any(|wide| wide.includes(narrow)))
    };
    within(offered.read(), wanted.read()) && within(offered.write(), wanted.write())
}

fn target(name: &'static str) -> Result<Fqmn, CallError> {
    // The registry's names are in normal form, so parsing cannot fail.
    Fqmn::parse(name).map_err(|_never| CallError::Lost)
}

const VERSIONS: [u64; 2] = [0, 1];
const RECOVERY: &str = "recovery";
const ISSUER: &str = "issuer:";
