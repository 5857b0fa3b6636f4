//! Sessions: issuing tokens to personas, and revoking them. See `cmtp-spec/spec/22-sessions.md`.
//!
//! The node stores nothing about a handshake before consent; the state travels in cookies. Grants
//! and revocations are journalled, and the in-memory table is rebuilt from the journal.

mod commitments;
mod cookie;
mod fault;
mod grants;
mod handshake;
mod replay;
mod stored_grant;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cmtp_base::entropy::{self, NoEntropy};
use cmtp_codec::journal::Record;
use cmtp_codec::session::{GrantName, Message, Random};
use cmtp_codec::team::{Change, MemberState, Naming, Team, TeamEntry};
use cmtp_codec::{Digest, PublicKey};
use cmtp_server_store::clock;
use cmtp_server_store::journal::{Draft, Journal, JournalError};
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::EntryType;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::access::issuers::Issuers;
use crate::access::sessions::commitments::CommitmentLocation;
pub(crate) use crate::access::sessions::cookie::Cookies;
pub use crate::access::sessions::fault::SessionFault;
pub use crate::access::sessions::grants::GrantLimits;
pub use crate::access::sessions::grants::Grants;
pub(crate) use crate::access::sessions::grants::ListedGrant;
pub use crate::access::sessions::grants::Revoked;
pub(crate) use crate::access::sessions::handshake::{
    Handshake, HandshakeMessage, HandshakeOutcome, HandshakeReply,
};
pub use crate::access::sessions::replay::Unreadable;
pub use crate::access::sessions::replay::rows;
pub(crate) use crate::access::sessions::stored_grant::{StoredGrant, grant_of_consent};
use crate::access::token::{Token, TokenKind};
use crate::access::user_calls::UserCalls;

/// A node's grants, revocations and team.
pub struct Sessions {
    journal: Arc<Journal>,
    cookies: Cookies,
    grants: Mutex<Grants>,
    /// Counter of revocations and team changes. Open streams watch it to recheck their
    /// authorization.
    revocations: watch::Sender<u64>,
    /// Counter of team changes. Admissions that are cached or in progress compare it.
    team_version: AtomicU64,
    pub(crate) user_calls: UserCalls,
}

impl Sessions {
    pub fn new(journal: Arc<Journal>, grants: Grants) -> Result<Self, NoEntropy> {
        let (cookies, revocations) = (Cookies::random()?, watch::Sender::new(0));
        let (grants, team_version) = (Mutex::new(grants), AtomicU64::new(0));
        Ok(Self {
            journal,
            cookies,
            grants,
            revocations,
            team_version,
            user_calls: UserCalls::default(),
        })
    }

    /// Returns whether a verified token was revoked or its grant has ended.
    pub(crate) fn is_revoked(&self, token: &Token) -> bool {
        let grants = self.grants.lock();
        // [TEM-6] A node MUST reject all tokens of a removed persona.
        if grants.team.is_removed(&token.holder) {
            return true;
        }
        match token.kind() {
            // [SES-12] A node MUST reject a session token whose grant is unknown, has ended, or
            // belongs to another persona.
            TokenKind::Session(name) => {
                let grant = grants.find(name, clock::now());
                grant.is_none_or(|grant| {
                    grant.persona != token.holder || grants.has_removed(grant.user())
                })
            }
            TokenKind::Operator => grants.is_revoked(token.id(), &token.holder, token.issued_at()),
            TokenKind::Peer => grants.is_stolen(&token.holder),
        }
    }

    /// [TEM-9] Returns whether the operator has removed the user `id` of a shared door.
    pub(crate) fn has_removed(&self, id: &str) -> bool {
        self.grants.lock().has_removed(Some(id))
    }

    /// [DOR-51] Returns the keys of all removed users and personas, in ascending order.
    pub fn removed_keys(&self) -> Vec<PublicKey> {
        let grants = self.grants.lock();
        let removed = grants.team.after(None).filter(|(_, it)| it.state == MemberState::Removed);
        removed.map(|(key, _)| *key).collect()
    }

    /// [ERA-12] Cuts the streams of the user whose id has this digest, and waits up to `timeout` for
    /// their calls in flight. Returns the number that have not ended.
    pub async fn end_calls(&self, user: Digest, timeout: Duration) -> usize {
        let ending = self.user_calls.begin_ending(user);
        self.revocations.send_modify(|count| *count += 1);
        ending.wait(timeout).await
    }

    /// Returns the active grant of a session token, or `None` for an operator token.
    pub(crate) fn grant_of(&self, token: &Token) -> Option<Arc<StoredGrant>> {
        match token.kind() {
            TokenKind::Session(name) => self.grants.lock().find(name, clock::now()),
            TokenKind::Operator | TokenKind::Peer => None,
        }
    }

    /// Returns a receiver that is notified of each later revocation.
    pub(crate) fn revocations(&self) -> watch::Receiver<u64> {
        self.revocations.subscribe()
    }

    /// Activates the grant that a consent created.
    ///
    /// `index` is the consent's durable journal entry, `offered` the time of the offer, and
    /// `address` the source of the consent.
    pub(crate) async fn activate(
        &self,
        name: GrantName,
        grant: StoredGrant,
        offered: u64,
        address: IpAddr,
        index: u64,
    ) -> Result<(), JournalError> {
        let is_withdrawn = self.grants.lock().is_withdrawn(&grant.persona, offered);
        if is_withdrawn {
            // [SES-15] The persona was revoked while the consent was being journalled. The two
            // entries may be in either order.
            self.revoke(Revoked::Grant(name)).await?;
        }
        self.grants.lock().activate(name, grant, Some(address), index);
        Ok(())
    }

    /// Journals a revocation, then applies it.
    pub async fn revoke(&self, revoked: Revoked) -> Result<(), JournalError> {
        if let Revoked::Persona(persona, to) = &revoked {
            self.grants.lock().withdraw(persona, *to);
        }
        // [SES-17] A revocation MUST be durable before the response is sent.
        let note = Draft::note(EntryType::REVOKED, revoked.to_line().as_bytes());
        let recorded = self.journal.record(note.map_err(|_crypto| JournalError::Failed)?).await?;
        self.grants.lock().revoke(&revoked, recorded.index);
        self.revocations.send_modify(|count| *count += 1);
        Ok(())
    }

    /// Journals a change to the team, then applies it. Returns the index of its entry.
    ///
    /// Changes must not run concurrently.
    pub async fn change_team(&self, key: PublicKey, change: Change) -> Result<u64, JournalError> {
        let mut salt = [0; 32];
        entropy::fill(&mut salt).map_err(|_no_entropy| JournalError::Failed)?;
        let entry = TeamEntry { salt: Random(salt), time: clock::now(), key, change };
        if entry.change == Change::Remove {
            self.grants.lock().withdraw(&key, entry.time);
        }
        // [TEM-4] A change MUST be durable before it applies.
        let note = Draft::note(EntryType::TEAM, &entry.to_bytes());
        let recorded = self.journal.record(note.map_err(|_crypto| JournalError::Failed)?).await?;
        self.grants.lock().change_team(&entry, recorded.index);
        self.team_version.fetch_add(1, Ordering::Release);
        self.revocations.send_modify(|count| *count += 1);
        Ok(recorded.index)
    }

    /// Runs `use_team` with the team locked. Every request waits for that lock.
    pub fn with_team<T>(&self, use_team: impl FnOnce(&mut Team) -> T) -> T {
        use_team(&mut self.grants.lock().team)
    }

    /// Returns a number that increases with each change to the team.
    pub(crate) fn team_version(&self) -> u64 {
        self.team_version.load(Ordering::Acquire)
    }

    /// Returns a persona's first recovery commitment. Lookups are rare, so this reads the journal.
    fn recovery(&self, persona: &PublicKey) -> Option<Random> {
        let location = self.grants.lock().commitments.find(persona)?;
        let index = match location {
            CommitmentLocation::Memory(recovery) => return Some(recovery),
            CommitmentLocation::Journal(index) => index,
        };
        let record = self.journal.piece(index);
        let record = record.inspect_err(
            |error| tracing::error!(%error, index, "cannot read a consent from the journal"),
        );
        let (_, grant) = grant_of_consent(&record.ok()?)?;
        // Two personas' hashes collide in about one of 100,000 full tables.
        (grant.persona == *persona).then_some(grant.recovery)?
    }

    /// Prepares for the erasure of the journal entry at `index`: drops the name that it gave, and
    /// preserves its recovery commitment.
    pub fn prepare_erasure(&self, index: u64, record: &Record) {
        if let Some(naming) = Naming::in_record(record) {
            self.grants.lock().team.erase_name(&naming);
        }
        if let Some((_, StoredGrant { persona, recovery: Some(recovery), .. })) =
            grant_of_consent(record)
        {
            self.grants.lock().commitments.preserve(&persona, index, recovery);
        }
    }

    /// [NKY-13] Permanently revokes the node's own personas whose keys may be compromised.
    pub async fn retire(&self, keys: &NodeKeys) -> Result<(), JournalError> {
        for persona in keys.retired_personas() {
            let is_revoked = self.grants.lock().is_stolen(&persona);
            if !is_revoked {
                self.revoke(Revoked::Stolen(persona)).await?;
            }
        }
        Ok(())
    }

    /// [ISS-27] Ends the grants that `issuers` no longer support, and returns them for [`Self::revoke_all`].
    pub fn end_unsupported(&self, issuers: &Issuers) -> Vec<GrantName> {
        let listed = self.page(None, usize::MAX).into_iter();
        let unsupported = listed.filter(|(_, grant, _)| !grant.is_supported_by(issuers));
        let names: Vec<GrantName> = unsupported.map(|(name, ..)| name).collect();
        if names.is_empty() {
            return names;
        }
        for name in &names {
            self.grants.lock().end(*name);
        }
        self.revocations.send_modify(|count| *count += 1);
        tracing::info!(
            sessions = names.len(),
            "ended the sessions that no [[issuer]] supports any more"
        );
        names
    }

    /// Journals the revocation of each of these grants.
    pub async fn revoke_all(&self, names: &[GrantName]) -> Result<(), JournalError> {
        for batch in names.chunks(REVOKED_AT_ONCE) {
            let mut revoking = Vec::new();
            for name in batch {
                revoking.push(self.revoke(Revoked::Grant(*name)));
            }
            try_join_all(revoking).await?;
        }
        Ok(())
    }

    /// Returns a persona's active grants.
    pub fn list(&self, persona: &PublicKey) -> Vec<(GrantName, Arc<StoredGrant>)> {
        self.grants.lock().of(persona, clock::now())
    }

    /// Returns up to `max` active grants after the cursor `after`, ordered by end time and name.
    pub fn page(&self, after: Option<(u64, GrantName)>, max: usize) -> Vec<ListedGrant> {
        self.grants.lock().page(after, clock::now(), max)
    }
}

/// The revocations that may share a commit.
const REVOKED_AT_ONCE: usize = 256;

/// Loads a file of the specification's test vectors.
#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
fn vectors(name: &str) -> serde_json::Value {
    let dir = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../cmtp-spec/vectors");
    let text = std::fs::read(dir.join(name).with_extension("json")).unwrap();
    serde_json::from_slice(&text).unwrap()
}
