//! Session management for authenticated callers: `0xI:session:list` and `0xIW:session:hangup`.

use std::sync::Arc;

use cmtp_codec::PublicKey;
use cmtp_codec::session::GrantName;
use cmtp_codec::token::Claims;
use cmtp_server_core::access::sessions::{Revoked, Sessions};
use cmtp_server_core::service::{Call, Reply, Service, arguments};
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::{SECOND, Status, binding, limits};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::json;

/// The service that lists and revokes sessions.
pub struct SessionService {
    pub sessions: Arc<Sessions>,
    /// The node's root key.
    pub node: PublicKey,
}

impl Service for SessionService {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async move {
            match call.target.target() {
                binding::SESSION_LIST => Ok(self.list(call)),
                binding::SESSION_HANGUP => self.revoke(call).await,
                other => Err(Refusal::not_found(format!("unknown IAM target {other}"))),
            }
        }
        .boxed()
    }
}

impl SessionService {
    fn list(&self, call: &Call<'_>) -> Reply {
        let grants = self.sessions.list(&call.caller);
        let grants = grants.into_iter().map(|(name, grant)| {
            let granted = grant.to_granted();
            json!({
                "grant": name, "begun": grant.begun, "ends": grant.ends, "scope": granted.scope,
                "groups": granted.groups, "attributes": granted.attributes,
            })
        });
        let grants: Vec<_> = grants.collect();
        Reply::ok("application/json", json!({ "grants": grants }).to_string())
    }

    async fn revoke(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let args = arguments(call.args())?;
        let subject = match args.as_slice() {
            [] => call.token_id.to_owned(),
            [serde_json::Value::String(subject)] => subject.clone(),
            _ => return Err(Refusal::bad_request(EXPECTED)),
        };
        let revoked = self.parse_subject(&subject).ok_or_else(|| Refusal::bad_request(EXPECTED))?;
        // [SES-15] A caller may revoke its own sessions, and the node's root key may revoke any.
        // Others get 403.
        if call.caller != self.node && !self.owns(call, &revoked) {
            return Err(Refusal::forbidden("you may not revoke that token or DID"));
        }
        // Spawned, so that a journalled revocation takes effect even if the request is cancelled.
        let sessions = Arc::clone(&self.sessions);
        let revoking = tokio::spawn(async move { sessions.revoke(revoked).await });
        match revoking.await {
            Ok(Ok(())) => {
                Ok(Reply::ok("application/json", json!({ "ended": subject }).to_string()))
            }
            _ => Err(Refusal::new(Status::STORAGE_FULL, "cannot write to the journal")),
        }
    }

    /// Parses the subject of a revocation: a DID, the `jti` of any token of a grant, or the `jti`
    /// of an operator token.
    fn parse_subject(&self, text: &str) -> Option<Revoked> {
        let now = clock::now();
        if let Ok(persona) = text.parse() {
            return Some(Revoked::Persona(persona, now));
        }
        if let Some(name) = GrantName::of_jti(text) {
            return Some(Revoked::Grant(name));
        }
        let is_word = |byte: u8| byte.is_ascii_graphic();
        let is_token = (1..=Claims::ID_MAX).contains(&text.len()) && text.bytes().all(is_word);
        // No token issued so far lives longer than this.
        let until = now.saturating_add(limits::TOKEN_LIFETIME_MAX * SECOND);
        is_token.then(|| Revoked::Token(text.to_owned(), until))
    }

    fn owns(&self, call: &Call<'_>, revoked: &Revoked) -> bool {
        match revoked {
            Revoked::Grant(name) => {
                self.sessions.list(&call.caller).iter().any(|(own, _)| own == name)
            }
            Revoked::Token(id, _) => id == call.token_id,
            Revoked::Persona(persona, _) => *persona == call.caller,
            Revoked::Stolen(_) => false,
        }
    }
}

const EXPECTED: &str =
    "expected no argument (this session ends), or one: the `jti` of a token, or a DID";
