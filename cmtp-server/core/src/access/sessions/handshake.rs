//! Validation of handshake messages, and the responses to them.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::session::{
    Answer, Ask, Call, Confirm, Consent, GrantName, Granted, Hello, Issued, LoginText, Message,
    Parties, Random, Renew, SessionTarget, Transcript, cookie_field, granted_field,
    signature_field,
};
use cmtp_codec::{Field, Pattern, PublicKey, RecoveryCommitment, Revocation, Scope, Signature};
use cmtp_server_store::clock::Micros;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{FieldIndex, limits};

use crate::access::issuers::Issuers;
use crate::access::sessions::cookie::Cookie;
use crate::access::sessions::{Revoked, SessionFault, Sessions, StoredGrant};
use crate::access::token::mint;
use crate::config::SessionSettings;

/// A received handshake message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HandshakeMessage<'a> {
    pub(crate) body: &'a [u8],
    pub(crate) signature: Option<Signature>,
    pub(crate) cookie: Option<&'a [u8]>,
    /// The origin's actor.
    pub(crate) actor: PublicKey,
}

/// Handles the handshake messages of one connection.
pub(crate) struct Handshake<'a> {
    pub(crate) sessions: &'a Sessions,
    pub(crate) settings: &'a SessionSettings,
    pub(crate) issuers: &'a Issuers,
    /// The node's current keys.
    pub(crate) keys: &'a NodeKeys,
    /// The connection's TLS exporter value, E_s.
    pub(crate) exporter: [u8; 32],
    /// The client's address.
    pub(crate) address: IpAddr,
    /// Microseconds since 1970.
    pub(crate) now: u64,
}

/// The content of a successful response.
pub(crate) struct HandshakeReply {
    pub(crate) fields: Vec<Field>,
    pub(crate) body: Bytes,
}

/// The result of handling a message.
pub(crate) struct HandshakeOutcome {
    pub(crate) reply: HandshakeReply,
    /// The grant to activate once the response is durable, and the time of its offer in
    /// microseconds since 1970.
    pub(crate) grant: Option<((GrantName, StoredGrant), u64)>,
    /// A revocation that must be durable before the response is.
    pub(crate) revoked: Option<Revoked>,
}

impl Handshake<'_> {
    /// Handles a message to one of the targets that need no token.
    pub(crate) fn take(
        &self,
        target: SessionTarget,
        message: HandshakeMessage<'_>,
    ) -> Result<HandshakeOutcome, SessionFault> {
        // [SES-10] A node stores nothing before consent, so these only need `&self`.
        match target {
            SessionTarget::Hello => self.hello(message).map(HandshakeOutcome::reply),
            SessionTarget::Answer => self.answer(message).map(HandshakeOutcome::reply),
            SessionTarget::Consent => self.consent(message),
            SessionTarget::Renew => self.renew(message).map(HandshakeOutcome::reply),
            SessionTarget::Revoke => self.revoke(message),
        }
    }

    fn hello(&self, message: HandshakeMessage<'_>) -> Result<HandshakeReply, SessionFault> {
        let hello = read::<Hello>(message.body)?;
        // [SES-2] The actor of the origin MUST be the persona.
        if hello.persona != message.actor {
            return Err(SessionFault::Persona);
        }
        // [SES-7] A node MUST reject a hello that offers no supported version.
        let version = hello.versions.iter().copied().filter(|it| *it <= VERSION).max();
        let version = version.ok_or(SessionFault::Version)?;
        // [SES-16] A stolen persona is rejected permanently, including its hellos.
        if self.sessions.grants.lock().is_stolen(&hello.persona) {
            return Err(SessionFault::Stolen);
        }
        let mut nonce = [0; 32];
        aws_lc_rs::rand::fill(&mut nonce).map_err(|_no_entropy| SessionFault::Full)?;
        let node = self.keys.public();
        let asks = self.requested_items(version, hello.persona);
        let call = Call { version, node, nonce: Random(nonce), asks };
        let transcript = Transcript::START.then(message.body);
        self.reply_with_cookie(message.actor, transcript, &call, Vec::new())
    }

    /// Lists the items that the node requests from the client.
    fn requested_items(&self, version: u64, persona: PublicKey) -> Vec<Ask> {
        // [SES-23] Version 0 has no flows, and no IRMA providers.
        let text = (version > 0).then(|| LoginText::new(&self.parties(persona)));
        let mut issuers = self.issuers.asks(text.as_ref(), self.now);
        let room = limits::SESSION_ASKS_MAX as usize - 1;
        if issuers.len() > room {
            issuers.sort_by_key(|ask| !ask.has_flow());
            issuers.truncate(room);
        }
        let recovery = Ask::new(RECOVERY.to_owned(), self.settings.require_recovery);
        [recovery].into_iter().chain(issuers).collect()
    }

    fn answer(&self, message: HandshakeMessage<'_>) -> Result<HandshakeReply, SessionFault> {
        let (_, transcript) = self.resume(message, 2)?;
        let answer = read::<Answer>(message.body)?;
        if self.settings.require_recovery && answer.recovery.is_none() {
            return Err(SessionFault::Missing);
        }
        let outside = answer.outside.iter().map(String::as_str);
        let login = LoginText::new(&self.parties(message.actor));
        let attested = self.issuers.verify_login(outside, login, self.now)?;
        // [ISS-23] A grant MUST NOT outlast the limit of a provider that contributed to it.
        let grant_seconds =
            self.settings.grant_seconds.min(attested.grant_seconds.unwrap_or(u64::MAX));
        let scope = match &answer.scope {
            None => self.settings.scope(),
            Some(wanted) => {
                let wanted = wanted.parse().map_err(|_not_a_scope| SessionFault::Scope)?;
                // [SES-8] The offer MUST NOT be wider than the requested scope.
                intersect(&self.settings.scope(), &wanted).ok_or(SessionFault::Scope)?
            }
        };
        let begun = Micros(self.now).seconds();
        let grant = StoredGrant {
            persona: message.actor,
            scope,
            subject: Arc::new(attested.subject),
            recovery: answer.recovery,
            begun,
            ends: begun.saturating_add(grant_seconds),
            token_seconds: self.settings.token_seconds,
        };
        // [TEM-9] A removed user MUST NOT log in with any persona.
        if self.sessions.grants.lock().has_removed(grant.user()) {
            return Err(SessionFault::Removed);
        }
        // Mint a trial token, so that an oversized scope fails before the user consents.
        self.mint(GrantName([0; 16]), &grant, begun, None)?;
        let granted = grant.to_granted();
        let confirm = Confirm {
            scope: granted.scope.clone(),
            groups: granted.groups.clone(),
            attributes: granted.attributes.clone(),
            grant_seconds,
            token_seconds: self.settings.token_seconds,
        };
        self.reply_with_cookie(message.actor, transcript, &confirm, granted.to_bytes())
    }

    fn consent(&self, message: HandshakeMessage<'_>) -> Result<HandshakeOutcome, SessionFault> {
        let (cookie, transcript) = self.resume(message, 4)?;
        read::<Consent>(message.body)?;
        let name = GrantName::of(transcript);
        let granted = read::<Granted>(&cookie.payload).and_then(StoredGrant::from_granted);
        let mut grants = self.sessions.grants.lock();
        if grants.is_stolen(&message.actor) {
            return Err(SessionFault::Stolen);
        }
        // [SES-11] A retried consent MUST NOT create a second grant; it gets the same token.
        let existing =
            grants.check_consent(name, &message.actor, self.address, cookie.created, self.now)?;
        let grant = match existing {
            Some(grant) => (*grant).clone(),
            None => {
                let offered = granted?;
                // [SES-8] The offer must still be within the current settings, whatever the cookie
                // says.
                if !offered.is_within(self.settings) || !offered.is_supported_by(self.issuers) {
                    return Err(SessionFault::Offer);
                }
                if grants.has_removed(offered.user()) {
                    return Err(SessionFault::Removed);
                }
                // The grant starts now, since the user may have taken a while to decide.
                offered.starting_at(Micros(self.now).seconds())
            }
        };
        // [SES-14] Don't accept a recovery commitment that the node has no capacity to track.
        if grant.recovery.is_some() && !grants.may_commit(&message.actor) {
            return Err(SessionFault::Full);
        }
        drop(grants);
        let reply = self.issue(name, &grant, grant.begun, None)?;
        let granted = granted_field(&grant.to_granted());
        let reply = HandshakeReply { fields: [reply.fields, vec![granted]].concat(), ..reply };
        Ok(HandshakeOutcome { reply, grant: Some(((name, grant), cookie.created)), revoked: None })
    }

    fn renew(&self, message: HandshakeMessage<'_>) -> Result<HandshakeReply, SessionFault> {
        let transcript = Transcript::of_renewal(message.body);
        self.verify(message, transcript)?;
        let renew = read::<Renew>(message.body)?;
        let grant = self.sessions.grants.lock().find(renew.grant, self.now);
        // [SES-12] A node MUST reject the renewal of an unknown grant.
        let grant =
            grant.filter(|grant| grant.persona == message.actor).ok_or(SessionFault::Grant)?;
        let now = Micros(self.now).seconds();
        self.issue(renew.grant, &grant, now, Some(now))
    }

    fn revoke(&self, message: HandshakeMessage<'_>) -> Result<HandshakeOutcome, SessionFault> {
        let text =
            std::str::from_utf8(message.body).map_err(|_not_text| SessionFault::Malformed)?;
        let statement = Revocation::from_json(text).map_err(|error| {
            tracing::debug!(%error, "malformed revocation statement");
            SessionFault::Malformed
        })?;
        let persona = statement.persona;
        let is_revoked = self.sessions.grants.lock().is_stolen(&persona);
        // [SES-16] The key must match the persona's first commitment at this node.
        let committed = self.sessions.recovery(&persona).ok_or(SessionFault::Recovery)?;
        let verified = statement.verify(&RecoveryCommitment(committed.0));
        verified.map_err(|_other_key| SessionFault::Recovery)?;
        let body = serde_json::json!({ "persona": persona.to_string() }).to_string();
        let revoked = (!is_revoked).then_some(Revoked::Stolen(persona));
        Ok(HandshakeOutcome { reply: json(Vec::new(), body.into_bytes()), grant: None, revoked })
    }

    /// Builds a signed reply, with the cookie that the client's next message must carry.
    fn reply_with_cookie<M: Message>(
        &self,
        persona: PublicKey,
        transcript: Transcript,
        message: &M,
        payload: Vec<u8>,
    ) -> Result<HandshakeReply, SessionFault> {
        let body = message.to_bytes();
        let transcript = transcript.then(&body);
        let signature = self.parties(persona).sign(transcript, self.keys.token_key());
        let (step, hash) = (transcript.step(), transcript.hash());
        let cookie = Cookie { step, transcript: hash, persona, created: self.now, payload };
        let cookie = self.sessions.cookies.seal(&cookie, &self.exporter);
        let cookie = cookie.ok_or(SessionFault::Full)?;
        // The largest token scope fits. If the groups overflow the cookie, fewer must be sent.
        if cookie.len() as u64 > limits::SESSION_COOKIE_MAX {
            return Err(SessionFault::Scope);
        }
        let fields = vec![signature_field(&signature), cookie_field(cookie)];
        Ok(json(fields, body))
    }

    /// Opens the previous step's cookie, extends its transcript with this message, and verifies the
    /// signature over it.
    fn resume(
        &self,
        message: HandshakeMessage<'_>,
        step: u8,
    ) -> Result<(Cookie, Transcript), SessionFault> {
        let cookie = self.sessions.cookies.open(
            message.cookie,
            &self.exporter,
            &message.actor,
            step,
            self.now,
        )?;
        let transcript = cookie.transcript().then(message.body);
        self.verify(message, transcript)?;
        Ok((cookie, transcript))
    }

    /// [SES-9] Verifies the persona's signature, and that the persona may log in.
    fn verify(
        &self,
        message: HandshakeMessage<'_>,
        transcript: Transcript,
    ) -> Result<(), SessionFault> {
        let signature = message.signature.ok_or(SessionFault::Signature)?;
        self.parties(message.actor)
            .verify(transcript, &message.actor, &signature)
            // The metrics don't distinguish between kinds of bad signature.
            .map_err(|_wrong| SessionFault::Signature)?;
        // [TEM-6] Checked after the signature, so that only the persona learns of its removal.
        if self.sessions.grants.lock().team.is_removed(&message.actor) {
            return Err(SessionFault::Removed);
        }
        Ok(())
    }

    fn parties(&self, persona: PublicKey) -> Parties {
        Parties { exporter: self.exporter, node: self.keys.public(), persona }
    }

    fn issue(
        &self,
        name: GrantName,
        grant: &StoredGrant,
        from: u64,
        number: Option<u64>,
    ) -> Result<HandshakeReply, SessionFault> {
        let token = self.mint(name, grant, from, number)?;
        let issued = Issued { token, grant: name, ends: grant.ends };
        Ok(json(Vec::new(), issued.to_bytes()))
    }

    fn mint(
        &self,
        name: GrantName,
        grant: &StoredGrant,
        from: u64,
        number: Option<u64>,
    ) -> Result<String, SessionFault> {
        // [SES-11] The first token's `jti` is the grant name G; later ones are `G.N`.
        let id = match number {
            None => name.to_string(),
            Some(number) => format!("{name}.{number}"),
        };
        let minted = mint(self.keys, &grant.persona, &grant.scope, from..grant.token_end(from), id);
        // With a valid key, minting can only fail on length.
        minted.map_err(|_too_long| SessionFault::Scope)
    }
}

impl HandshakeOutcome {
    fn reply(reply: HandshakeReply) -> Self {
        Self { reply, grant: None, revoked: None }
    }
}

/// [SES-8] Intersects two scopes by keeping each side's patterns that the other side covers.
///
/// Returns `None` if the result has too many patterns for a token.
fn intersect(own: &Scope, wanted: &Scope) -> Option<Scope> {
    let read = covered(own.read(), wanted.read());
    let mut write = covered(own.write(), wanted.write());
    // [CON-1] Offering `0xA:**` does not include permission to deploy.
    let is_offered =
        |it: &Pattern| own.write().iter().any(|own| own.names_code() && own.includes(it));
    write.retain(|it| !it.names_code() || is_offered(it));
    Scope::new(read, write).ok()
}

fn covered(own: &[Pattern], wanted: &[Pattern]) -> Vec<Pattern> {
    let within = |one: &Pattern, all: &[Pattern]| all.iter().any(|wide| wide.includes(one));
    let mut common: Vec<_> = wanted.iter().filter(|it| within(it, own)).cloned().collect();
    for pattern in own.iter().filter(|it| within(it, wanted)) {
        if !common.contains(pattern) {
            common.push(pattern.clone());
        }
    }
    common
}

fn read<M: Message>(body: &[u8]) -> Result<M, SessionFault> {
    M::from_bytes(body).map_err(|error| {
        tracing::debug!(%error, "malformed handshake message");
        SessionFault::Malformed
    })
}

fn json(mut fields: Vec<Field>, body: Vec<u8>) -> HandshakeReply {
    fields.push(Field::bytes(FieldIndex::CONTENT_TYPE, "application/json"));
    HandshakeReply { fields, body: Bytes::from(body) }
}

/// The highest version of the handshake.
const VERSION: u64 = 1;
/// Name under which a call message requests the recovery commitment.
const RECOVERY: &str = "recovery";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn scope_offer_vectors() {
        // [SES-8] cmtp-spec/vectors/scope.json
        let file = crate::access::sessions::vectors("scope");
        let groups = file["testGroups"].as_array().unwrap().iter();
        let tests = groups.filter(|group| group["type"] == "offer");
        for test in tests.flat_map(|group| group["tests"].as_array().unwrap()) {
            let (own, wanted) = (patterns(&test["own"]), patterns(&test["wanted"]));
            let sides = [own, wanted].map(|side| Scope::new(side.clone(), side).unwrap());
            let offered = intersect(&sides[0], &sides[1]).unwrap();
            for form in [offered.read(), offered.write()] {
                let mut form: Vec<_> = form.iter().map(Pattern::to_string).collect();
                form.sort();
                assert_eq!(Value::from(form), test["offered"], "{}", test["comment"]);
            }
        }
    }

    #[test]
    fn intersection_can_exceed_the_pattern_limit() {
        let texts = |wide: &str, name: &str| -> Vec<_> {
            let narrow = (0..40).map(|number| format!("0xS:{name}:{number}"));
            narrow.chain([format!("0xS:{wide}:**")]).collect()
        };
        let scope = |texts: Vec<String>| {
            let patterns = texts.iter().map(|text| Pattern::parse(text).unwrap()).collect();
            Scope::new(patterns, Vec::new()).unwrap()
        };
        // Each side's last pattern covers 40 of the other's.
        assert_eq!(intersect(&scope(texts("a", "b")), &scope(texts("b", "a"))), None);
    }

    fn patterns(texts: &Value) -> Vec<Pattern> {
        let texts = texts.as_array().unwrap().iter();
        texts.map(|text| Pattern::parse(text.as_str().unwrap()).unwrap()).collect()
    }
}
