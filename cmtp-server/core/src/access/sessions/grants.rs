//! The table of grants and revocations, rebuilt from the journal at startup.

use std::collections::{BTreeSet, HashMap};
use std::fmt::Write;
use std::net::IpAddr;
use std::ops::Bound;
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use cmtp_codec::PublicKey;
use cmtp_codec::session::GrantName;
use cmtp_codec::team::{Change, Team, TeamEntry, user_key};
use cmtp_server_store::clock::Micros;
use cmtp_server_store::clock::steady::{ClockReading, SteadyClock};
use cmtp_server_store::share::holders::Holders;
use cmtp_spec::{SECOND, limits};
use quick_cache::sync::Cache;

use crate::access::sessions::commitments::Commitments;
use crate::access::sessions::{SessionFault, StoredGrant};

/// Active grants and revocations.
#[derive(Debug, Default)]
pub struct Grants {
    limits: GrantLimits,
    grants: HashMap<GrantName, ActiveGrant>,
    holders: Holders,
    /// Grants ordered by end time, for expiry.
    ends: BTreeSet<(u64, GrantName)>,
    /// Ended grants, remembered so that a retried consent can't reactivate them.
    ended: HashMap<GrantName, u64>,
    /// Revoked operator tokens, each with the time by which it must have expired.
    tokens: HashMap<String, u64>,
    /// Personas that have a grant or were revoked recently.
    personas: HashMap<PublicKey, PersonaState>,
    /// Persona revocations, ordered by the time at which everything they cover has expired, in
    /// microseconds since 1970.
    persona_revocations: BTreeSet<(u64, PublicKey)>,
    pub(crate) commitments: Commitments,
    pub team: Team,
    /// The clock for dropping entries. One wrong reading must not undo a revocation or end every
    /// session.
    clock: Option<SteadyClock>,
}

/// Capacity limits of the table.
#[derive(Clone, Copy, Debug)]
pub struct GrantLimits {
    pub grants: u64,
    /// Maximum number of personas with a recovery commitment.
    pub personas: u64,
}

impl Default for GrantLimits {
    fn default() -> Self {
        Self { grants: limits::GRANTS_MAX, personas: limits::PERSONAS_MAX }
    }
}

/// An active grant.
#[derive(Debug)]
struct ActiveGrant {
    grant: Arc<StoredGrant>,
    index: Index,
    /// Source address of the consent, or `None` if the grant was restored from the journal.
    address: Option<IpAddr>,
}

/// A grant as listed for the operator, with the source address of its consent.
pub(crate) type ListedGrant = (GrantName, Arc<StoredGrant>, Option<IpAddr>);

/// The index of a journal entry. Journal order takes precedence over the order of application.
type Index = u64;

/// A persona's grants and revocation state.
#[derive(Clone, Debug, Default)]
struct PersonaState {
    grants: BTreeSet<GrantName>,
    /// Tokens issued up to this time are rejected, in microseconds since 1970.
    revoked_to: u64,
    /// Offers made up to this time are rejected. Set before the revocation is journalled, so that
    /// no consent can race past it.
    withdrawn_to: u64,
    /// The journal entry that last revoked its grants.
    ended_by: Option<Index>,
}

/// The subject of a revocation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Revoked {
    Grant(GrantName),
    /// An operator token, and the time by which it must have expired.
    Token(String, u64),
    /// Everything issued to a persona up to the given time.
    Persona(PublicKey, u64),
    /// A persona, revoked permanently with its recovery key.
    Stolen(PublicKey),
}

impl Grants {
    /// Sets the capacity limits.
    pub fn with_limits(self, limits: GrantLimits) -> Self {
        Self { limits, ..self }
    }

    /// Returns the grant if it is active.
    pub(crate) fn find(&self, name: GrantName, now: u64) -> Option<Arc<StoredGrant>> {
        let grant = &self.grants.get(&name)?.grant;
        (!grant.is_expired(now)).then(|| Arc::clone(grant))
    }

    /// Returns whether the grant is known, even if it has ended.
    pub(crate) fn has(&self, name: GrantName) -> bool {
        self.grants.contains_key(&name) || self.ended.contains_key(&name)
    }

    /// Returns whether an operator token is revoked.
    pub(crate) fn is_revoked(&self, id: &str, holder: &PublicKey, issued_at: u64) -> bool {
        let of_persona = self
            .personas
            .get(holder)
            .is_some_and(|persona| Micros::from_seconds(issued_at).0 <= persona.revoked_to);
        of_persona || self.tokens.contains_key(id) || self.is_stolen(holder)
    }

    /// Returns whether a persona was revoked permanently.
    pub(crate) fn is_stolen(&self, persona: &PublicKey) -> bool {
        self.commitments.is_stolen(persona)
    }

    /// [TEM-9] Returns whether the operator has removed one of `users`, which spaces separate.
    pub(super) fn has_removed(&self, users: Option<&str>) -> bool {
        // Deriving a key takes microseconds, and this runs for every request.
        let key = |id: &str| USER_KEYS.get_or_insert_with(id, || Ok::<_, ()>(user_key(id)));
        let mut users =
            users.filter(|_| self.team.size() > 0).into_iter().flat_map(|it| it.split(' '));
        users.any(|id| key(id).is_ok_and(|key| self.team.is_removed(&key)))
    }

    /// Returns a persona's active grants, oldest first.
    pub(crate) fn of(&self, persona: &PublicKey, now: u64) -> Vec<(GrantName, Arc<StoredGrant>)> {
        let names = self.personas.get(persona).into_iter().flat_map(|persona| &persona.grants);
        let own = names.filter_map(|name| Some((*name, self.find(*name, now)?)));
        let mut own: Vec<_> = own.collect();
        own.sort_unstable_by_key(|(name, grant)| (grant.begun, *name));
        own
    }

    /// Returns up to `max` active grants after the cursor `after`, ordered by end time and name.
    pub fn page(&self, after: Option<(u64, GrantName)>, now: u64, max: usize) -> Vec<ListedGrant> {
        let range = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
        let listed = self.ends.range(range).filter_map(|(_, name)| {
            let ActiveGrant { grant, address, .. } = self.grants.get(name)?;
            (!grant.is_expired(now)).then(|| (*name, Arc::clone(grant), *address))
        });
        listed.take(max).collect()
    }

    /// Checks whether a consent to an offer made at `offered` may create this grant.
    ///
    /// Returns the existing grant if the consent is a retry, or `None` if the grant is new.
    pub(crate) fn check_consent(
        &mut self,
        name: GrantName,
        persona: &PublicKey,
        address: IpAddr,
        offered: u64,
        now: u64,
    ) -> Result<Option<Arc<StoredGrant>>, SessionFault> {
        let reading = ClockReading { wall: now, monotonic: Instant::now() };
        let clock = self.clock.get_or_insert(SteadyClock::new(0, reading));
        let passed = clock.advance(reading, CLOCK_WAIT);
        self.drop_ended(passed);
        if self.grants.contains_key(&name) {
            return self.find(name, now).map(Some).ok_or(SessionFault::Grant);
        }
        // [SES-11] A retried consent gets 401 if its grant has ended.
        if self.is_withdrawn(persona, offered) || self.ended.contains_key(&name) {
            return Err(SessionFault::Grant);
        }
        if !self.has_capacity(persona, address) {
            self.drop_grants(now);
        }
        if self.has_capacity(persona, address) { Ok(None) } else { Err(SessionFault::Full) }
    }

    /// [SES-14] Limits each holder to as many grants as remain free.
    fn has_capacity(&self, persona: &PublicKey, address: IpAddr) -> bool {
        let free = self.limits.grants.saturating_sub(self.grants.len() as u64);
        self.holders.allow(*persona, Some(address), free)
    }

    /// Returns whether there is capacity to track this persona's recovery commitment.
    pub(crate) fn may_commit(&self, persona: &PublicKey) -> bool {
        self.commitments.len() < self.limits.personas || self.commitments.has(persona)
    }

    /// Invalidates the offers made to a persona up to the time `to`.
    pub(crate) fn withdraw(&mut self, persona: &PublicKey, to: u64) {
        // No token or cookie created by `to` lives longer than this.
        let expiry = to.saturating_add(limits::TOKEN_LIFETIME_MAX * SECOND);
        self.persona_revocations.insert((expiry, *persona));
        let persona = self.personas.entry(*persona).or_default();
        persona.withdrawn_to = persona.withdrawn_to.max(to);
    }

    /// [SES-15] Returns whether a revocation, which may not be journalled yet, covers an offer made
    /// at `offered`.
    pub(crate) fn is_withdrawn(&self, persona: &PublicKey, offered: u64) -> bool {
        self.personas.get(persona).is_some_and(|it| it.withdrawn_to >= offered)
    }

    /// Applies the grant in the journal entry at `index`.
    pub(crate) fn activate(
        &mut self,
        name: GrantName,
        grant: StoredGrant,
        address: Option<IpAddr>,
        index: Index,
    ) {
        if grant.recovery.is_some() {
            self.commitments.insert(&grant.persona, index);
        }
        // [SES-11] A retried consent MUST NOT create a second grant.
        if let Some(active) = self.grants.get_mut(&name) {
            active.index = index.min(active.index);
            return;
        }
        if let Some(until) = self.ended.get_mut(&name) {
            *until = grant.retryable_until();
            return;
        }
        let ended_by = self.personas.get(&grant.persona).and_then(|persona| persona.ended_by);
        let is_blocked = self.is_stolen(&grant.persona)
            || self.team.is_removed(&grant.persona)
            || self.has_removed(grant.user());
        if ended_by <= Some(index) && !is_blocked {
            self.personas.entry(grant.persona).or_default().grants.insert(name);
            self.ends.insert((grant.ends, name));
            self.holders.add(grant.persona, address);
            self.grants.insert(name, ActiveGrant { grant: Arc::new(grant), index, address });
        }
    }

    /// Applies the revocation in the journal entry at `index`.
    pub(crate) fn revoke(&mut self, revoked: &Revoked, index: Index) {
        match revoked {
            Revoked::Grant(name) => self.end(*name),
            Revoked::Token(id, until) => drop(self.tokens.insert(id.clone(), *until)),
            Revoked::Persona(persona, to) => {
                self.withdraw(persona, *to);
                self.end_all(persona, index);
                let persona = self.personas.entry(*persona).or_default();
                persona.revoked_to = persona.revoked_to.max(*to);
            }
            Revoked::Stolen(persona) => {
                // Covers past and future grants.
                self.end_all(persona, Index::MAX);
                self.commitments.revoke(persona);
            }
        }
    }

    /// Applies the `team` entry at `index`.
    pub(crate) fn change_team(&mut self, entry: &TeamEntry, index: Index) {
        // [TEM-6] A removal also revokes, so adding the persona again revives no session or token.
        if entry.change == Change::Remove {
            self.revoke(&Revoked::Persona(entry.key, entry.time), index);
        }
        self.team.apply(entry);
    }

    fn end_all(&mut self, persona: &PublicKey, index: Index) {
        let Some(state) = self.personas.get_mut(persona) else { return };
        state.ended_by = state.ended_by.max(Some(index));
        let before =
            |name: &&GrantName| self.grants.get(name).is_some_and(|active| active.index < index);
        let own: Vec<_> = state.grants.iter().filter(before).copied().collect();
        own.into_iter().for_each(|name| self.end(name));
    }

    pub(super) fn end(&mut self, name: GrantName) {
        let grant = self.remove(name);
        let until = grant.map_or(u64::MAX, |grant| {
            self.ends.remove(&(grant.ends, name));
            grant.retryable_until()
        });
        self.ended.entry(name).or_insert(until);
    }

    fn remove(&mut self, name: GrantName) -> Option<Arc<StoredGrant>> {
        let ActiveGrant { grant, address, .. } = self.grants.remove(&name)?;
        self.holders.remove(grant.persona, address);
        if let Some(persona) = self.personas.get_mut(&grant.persona) {
            persona.grants.remove(&name);
            // [SES-14] A persona without grants needs no entry, unless it was revoked recently.
            if persona.grants.is_empty() && persona.withdrawn_to == 0 {
                self.personas.remove(&grant.persona);
            }
        }
        Some(grant)
    }

    /// Forgets the grants that have expired.
    fn drop_grants(&mut self, now: u64) {
        let seconds = Micros(now).seconds();
        while let Some(&(ends, name)) = self.ends.first()
            && ends <= seconds
        {
            self.ends.pop_first();
            let grant = self.remove(name);
            self.ended.extend(grant.map(|grant| (name, grant.retryable_until())));
        }
    }

    /// Drops expired grants, and revocations that cover only expired tokens and offers.
    fn drop_ended(&mut self, now: u64) {
        self.drop_grants(now);
        while let Some(&(expiry, persona)) = self.persona_revocations.first()
            && expiry < now
        {
            self.persona_revocations.pop_first();
            self.forget_revocation(&persona, now);
        }
        self.ended.retain(|_, ends| *ends > Micros(now).seconds());
        self.tokens.retain(|_, until| *until > now);
    }

    fn forget_revocation(&mut self, persona: &PublicKey, now: u64) {
        let Some(state) = self.personas.get_mut(persona) else { return };
        let expiry = state.withdrawn_to.saturating_add(limits::TOKEN_LIFETIME_MAX * SECOND);
        // A later revocation of the same persona extends the period.
        if expiry < now {
            (state.withdrawn_to, state.revoked_to, state.ended_by) = (0, 0, None);
            if state.grants.is_empty() {
                self.personas.remove(persona);
            }
        }
    }
}

impl Revoked {
    /// Formats the content of the revocation's journal entry.
    pub(crate) fn to_line(&self) -> String {
        let mut line = String::new();
        // Writing to a string does not fail.
        let _always = match self {
            Self::Grant(name) => writeln!(line, "grant {name}"),
            Self::Token(id, until) => writeln!(line, "token {id} {until}"),
            Self::Persona(persona, to) => writeln!(line, "persona {persona} {to}"),
            Self::Stolen(persona) => writeln!(line, "stolen {persona}"),
        };
        line
    }

    /// Parses exactly the format that `Revoked::to_line` writes.
    pub fn from_line(line: &str) -> Option<Self> {
        let revoked = Self::read(line)?;
        // [CNV-5] Only the canonical form is valid, but `parse` also accepts a sign or leading
        // zeros.
        (revoked.is_well_formed() && revoked.to_line() == line).then_some(revoked)
    }

    fn read(line: &str) -> Option<Self> {
        let mut words = line.strip_suffix('\n')?.split(' ');
        let (kind, subject, time) = (words.next()?, words.next()?, words.next());
        if words.next().is_some() {
            return None;
        }
        match (kind, time) {
            ("grant", None) => subject.parse().ok().map(Self::Grant),
            ("token", Some(time)) => Some(Self::Token(subject.to_owned(), time.parse().ok()?)),
            ("persona", Some(time)) => {
                Some(Self::Persona(subject.parse().ok()?, time.parse().ok()?))
            }
            ("stolen", None) => subject.parse().ok().map(Self::Stolen),
            _ => None,
        }
    }

    fn is_well_formed(&self) -> bool {
        match self {
            // [CNV-2] A time MUST be below 2^62.
            Self::Token(id, time) => GrantName::of_jti(id).is_none() && *time < TIME_END,
            Self::Persona(_, time) => *time < TIME_END,
            Self::Grant(_) | Self::Stolen(_) => true,
        }
    }
}

const CLOCK_WAIT: Duration = Duration::from_secs(60 * 60);
const TIME_END: u64 = 1 << 62;

static USER_KEYS: LazyLock<Cache<String, PublicKey>> = LazyLock::new(|| Cache::new(4096));

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::net::Ipv4Addr;
    use std::ops::Range;

    use cmtp_codec::session::Random;
    use cmtp_codec::{Scope, SigningKey};
    use data_encoding::HEXLOWER;
    use serde_json::{Value, json};

    use super::*;

    fn persona(seed: u8) -> PublicKey {
        SigningKey::from_seed(&[seed; 32]).unwrap().public()
    }

    fn grant(seed: u8, begun: u64, ends: u64) -> StoredGrant {
        StoredGrant {
            persona: persona(seed),
            scope: Scope::default(),
            subject: Arc::default(),
            recovery: Some(Random([seed; 32])),
            begun,
            ends,
            token_seconds: 900,
        }
    }

    const A: GrantName = GrantName([1; 16]);
    const B: GrantName = GrantName([2; 16]);
    const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);

    #[test]
    fn grant_is_active_until_expiry_or_revocation() {
        // [SES-12] [SES-11]
        let mut grants = Grants::default();
        grants.activate(A, grant(1, 10, 20), None, 0);
        grants.activate(B, grant(1, 10, 30), None, 0);
        assert!(grants.find(A, 20 * SECOND - 1).is_some() && grants.find(A, 20 * SECOND).is_none());
        assert_eq!(grants.of(&persona(1), 15 * SECOND).len(), 2);
        grants.revoke(&Revoked::Grant(B), 2);
        assert!(grants.find(B, 15 * SECOND).is_none());
        assert_eq!(
            grants.check_consent(B, &persona(1), LOCAL, 16 * SECOND, 16 * SECOND),
            Err(SessionFault::Grant)
        );
        assert!(
            grants
                .check_consent(A, &persona(1), LOCAL, 16 * SECOND, 16 * SECOND)
                .unwrap()
                .is_some()
        );
        // The cookie may outlive the grant.
        let retry = |grants: &mut Grants, at: u64| {
            grants.check_consent(A, &persona(1), LOCAL, 10 * SECOND, at * SECOND)
        };
        assert_eq!(retry(&mut grants, 20), Err(SessionFault::Grant));
        let old = 10 + limits::SESSION_COOKIE_LIFETIME;
        assert_eq!(retry(&mut grants, old - 1), Err(SessionFault::Grant));
        grants.drop_ended((old - 1) * SECOND);
        assert_eq!(grants.ended.len(), 2);
        grants.drop_ended(old * SECOND);
        assert_eq!(retry(&mut grants, old), Ok(None));
        assert!(grants.ended.is_empty());
        grants.revoke(&Revoked::Grant(B), 2);
        grants.activate(B, grant(1, 10, 30), None, 1);
        assert!(grants.find(B, 15 * SECOND).is_none());
    }

    #[test]
    fn login_with_clock_ahead_drops_no_entries() {
        let mut grants = Grants::default();
        grants.activate(A, grant(1, 10, 20), None, 0);
        grants.revoke(&Revoked::Token("id".to_owned(), 900 * SECOND), 1);
        grants.revoke(&Revoked::Persona(persona(2), 12 * SECOND), 2);
        let ahead = 1_000_000 * SECOND;
        assert_eq!(grants.check_consent(B, &persona(3), LOCAL, ahead, ahead), Ok(None));
        assert!(grants.find(A, 15 * SECOND).is_some());
        assert!(grants.is_revoked("id", &persona(1), 10));
        assert!(grants.is_revoked("other", &persona(2), 10));
    }

    #[test]
    fn lists_grants_in_pages() {
        let mut grants = Grants::default();
        // Two end in the same second, and one has expired.
        for (number, ends) in [(1, 20), (2, 30), (3, 30), (4, 40), (5, 9)] {
            grants.activate(GrantName([number; 16]), grant(number, 1, ends), Some(LOCAL), 0);
        }
        let page = |after| grants.page(after, 10 * SECOND, 2);
        let names =
            |page: &[ListedGrant]| page.iter().map(|(name, ..)| name.0[0]).collect::<Vec<_>>();
        let first = page(None);
        assert_eq!(names(&first), [1, 2]);
        assert_eq!((first[0].1.persona, first[0].2), (persona(1), Some(LOCAL)));
        assert_eq!(names(&page(Some((30, GrantName([2; 16]))))), [3, 4]);
        assert!(page(Some((40, GrantName([4; 16])))).is_empty());
    }

    #[test]
    fn revokes_a_persona_temporarily_or_permanently() {
        // [SES-15] [SES-16]
        let mut grants = Grants::default();
        grants.activate(A, grant(1, 10, 90), None, 0);
        grants.activate(B, grant(2, 10, 90), None, 0);
        grants.revoke(&Revoked::Persona(persona(1), 20 * SECOND), 5);
        assert!(grants.find(A, 0).is_none() && grants.find(B, 0).is_some());
        assert!(grants.is_revoked("op.x", &persona(1), 20));
        assert!(!grants.is_revoked("op.x", &persona(1), 21));
        let later = GrantName([3; 16]);
        // A grant journalled before the revocation is revoked, whichever was applied first.
        grants.activate(later, grant(1, 21, 90), None, 4);
        assert!(grants.find(later, 0).is_none());
        grants.activate(later, grant(1, 21, 90), None, 6);
        assert!(grants.find(later, 0).is_some());
        // [SES-15] A consent to an earlier offer is rejected too.
        let other = GrantName([4; 16]);
        let now = 25 * SECOND;
        assert_eq!(
            grants.check_consent(other, &persona(1), LOCAL, 20 * SECOND, now),
            Err(SessionFault::Grant)
        );
        assert_eq!(grants.check_consent(other, &persona(1), LOCAL, 20 * SECOND + 1, now), Ok(None));
        grants.revoke(&Revoked::Stolen(persona(1)), 7);
        assert!(grants.is_stolen(&persona(1)) && grants.find(later, 0).is_none());
        assert!(grants.is_revoked("op.x", &persona(1), 99));
        grants.revoke(&Revoked::Token("op.y".to_owned(), 50 * SECOND), 8);
        assert!(grants.is_revoked("op.y", &persona(2), 30));
    }

    #[test]
    fn enforces_capacity_limits() {
        // [SES-14]
        let capacity = GrantLimits { grants: 64, personas: 12 };
        let mut grants = Grants::default().with_limits(capacity);
        let mut number = 0;
        // Sends consents from one address, cycling through the personas, until one is rejected.
        let mut fill = |grants: &mut Grants, address: &str, personas: Range<u8>| {
            let address = address.parse().unwrap();
            let accepted = personas.cycle().take_while(|&seed| {
                number += 1;
                let name = GrantName([number; 16]);
                let is_accepted = grants.check_consent(name, &persona(seed), address, 1, 1)
                    == Ok(None)
                    && grants.may_commit(&persona(seed));
                if is_accepted {
                    grants.activate(name, grant(seed, 0, 90), Some(address), number.into());
                }
                is_accepted
            });
            accepted.count()
        };
        assert_eq!(fill(&mut grants, "192.0.2.1", 1..9), 32, "as many as remain free");
        assert_eq!(fill(&mut grants, "192.0.2.2", 1..9), 0, "same network");
        assert_eq!(fill(&mut grants, "198.51.100.1", 20..24), 16);
        // The commitment table is full.
        assert_eq!(fill(&mut grants, "203.0.113.4", 40..41), 0);
        assert!(grants.may_commit(&persona(1)) && !grants.may_commit(&persona(40)));
        // No grant was evicted, and a retried consent needs no capacity.
        assert!(grants.find(GrantName([1; 16]), 0).is_some());
        let again = grants.check_consent(GrantName([1; 16]), &persona(1), LOCAL, 1, 1);
        assert!(again.unwrap().is_some());
        assert_eq!(SessionFault::Full.refusal().status, cmtp_spec::Status::UNAVAILABLE);
    }

    #[test]
    fn drops_a_persona_without_grant_or_commitment() {
        // [SES-14]
        let mut grants = Grants::default();
        let uncommitted = StoredGrant { recovery: None, ..grant(1, 10, 90) };
        grants.activate(A, uncommitted, None, 0);
        grants.activate(B, grant(2, 10, 90), None, 1);
        assert_eq!((grants.personas.len(), grants.commitments.len()), (2, 1));
        let check_consent = |grants: &mut Grants, offered: u64, now: u64| {
            grants.check_consent(
                GrantName([3; 16]),
                &persona(1),
                LOCAL,
                offered * SECOND,
                now * SECOND,
            )
        };
        assert_eq!(check_consent(&mut grants, 90, 90), Ok(None));
        grants.drop_ended(90 * SECOND);
        assert_eq!((grants.personas.len(), grants.commitments.len()), (0, 1));
        // A revoked persona is remembered while an earlier token or offer could still be valid.
        grants.revoke(&Revoked::Persona(persona(1), 100 * SECOND), 3);
        let expiry = 100 + limits::TOKEN_LIFETIME_MAX;
        assert_eq!(check_consent(&mut grants, 100, expiry), Err(SessionFault::Grant));
        assert!(grants.is_revoked("op.x", &persona(1), 100));
        grants.drop_ended((expiry + 1) * SECOND);
        assert_eq!(check_consent(&mut grants, expiry, expiry + 1), Ok(None));
        assert_eq!((grants.personas.len(), grants.commitments.len()), (0, 1));
    }

    #[test]
    fn consent_cannot_race_past_a_revocation() {
        // [SES-11] [SES-15]
        let mut grants = Grants::default();
        grants.activate(A, grant(1, 10, 90), None, 1);
        // A retried consent does not count as a later grant.
        grants.activate(A, grant(1, 11, 91), None, 3);
        grants.revoke(&Revoked::Persona(persona(1), 20 * SECOND), 2);
        assert!(grants.find(A, 0).is_none());
        // A revocation that is not yet journalled already invalidates earlier offers.
        grants.withdraw(&persona(2), 20 * SECOND);
        let now = 21 * SECOND;
        assert_eq!(
            grants.check_consent(B, &persona(2), LOCAL, 20 * SECOND, now),
            Err(SessionFault::Grant)
        );
        assert_eq!(grants.check_consent(B, &persona(2), LOCAL, now, now), Ok(None));
        // Operator tokens are unaffected until it is journalled.
        assert!(!grants.is_revoked("op.x", &persona(2), 20));
        // A stolen persona loses all grants, whichever was applied first.
        grants.activate(B, grant(2, 10, 90), None, 9);
        grants.revoke(&Revoked::Stolen(persona(2)), 8);
        assert!(grants.find(B, 0).is_none());
    }

    #[test]
    fn revocation_lines_round_trip() {
        let all = [
            Revoked::Grant(A),
            Revoked::Token("op.x".to_owned(), 7),
            Revoked::Persona(persona(1), 8),
            Revoked::Stolen(persona(2)),
        ];
        for revoked in all {
            assert_eq!(Revoked::from_line(&revoked.to_line()), Some(revoked));
        }
    }

    #[test]
    fn revocation_line_vectors() {
        // [SES-17] cmtp-spec/vectors/revoked.json
        let file = crate::access::sessions::vectors("revoked");
        for test in file["testGroups"][0]["tests"].as_array().unwrap() {
            let hex = test["input"].as_str().unwrap();
            let line = HEXLOWER.decode(hex.as_bytes()).unwrap();
            let read = std::str::from_utf8(&line).ok().and_then(Revoked::from_line);
            let described = read.map(|revoked| describe(&revoked));
            let expected = (test["result"] == "valid").then(|| test.clone());
            for key in ["kind", "grant", "jti", "persona", "time"] {
                let [expected, described] = [&expected, &described]
                    .map(|values| values.as_ref().map(|values| &values[key]));
                assert_eq!(described, expected, "{}: {key}", test["comment"]);
            }
        }
    }

    fn describe(revoked: &Revoked) -> Value {
        let hex = |key: &PublicKey| HEXLOWER.encode(&key.0);
        match revoked {
            Revoked::Grant(name) => json!({ "kind": "grant", "grant": name }),
            Revoked::Token(id, time) => {
                json!({ "kind": "token", "jti": id, "time": number(*time) })
            }
            Revoked::Persona(key, time) => {
                json!({ "kind": "persona", "persona": hex(key), "time": number(*time) })
            }
            Revoked::Stolen(key) => json!({ "kind": "stolen", "persona": hex(key) }),
        }
    }

    /// Encodes a number as the vectors do: as a string from 2^53 up.
    fn number(value: u64) -> Value {
        if value < 1 << 53 { value.into() } else { value.to_string().into() }
    }
}
