//! Lookup of a token's holder by the token's digest, from the sessions in the journal.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use cmtp_codec::journal::{Record, read_links};
use cmtp_codec::session::{GrantName, Issued, Message, SessionTarget, granted_of};
use cmtp_codec::team::{Team, TeamEntry};
use cmtp_codec::{Digest, Layer, Link, PublicKey};
use cmtp_policy::{GrantedBy, Subject};
use cmtp_spec::{FieldIndex, Opcode, SECOND, Step, binding, limits};

/// The subjects of tokens.
///
/// A session's tokens appear in the responses to its consent and renewals, with the groups and
/// attributes of its grant. Any other token is from the operator, and has an empty subject, unless a
/// message that is gone may have issued it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subjects {
    empty: Arc<Subject>,
    grants: HashMap<GrantName, Arc<Subject>>,
    /// Subjects by token digest. It is `None` if the grant's consent is gone.
    tokens: HashMap<Digest, Option<Arc<Subject>>>,
    /// The latest time at which a message that is gone may have issued a token, by its sender. The
    /// sender is `None` if that is gone too.
    lost_logins: HashMap<Option<PublicKey>, u64>,
    team: Team,
    /// The earlier groups of each persona, oldest first, with the time of their replacement.
    replaced: HashMap<PublicKey, Vec<(TeamGroups, u64)>>,
}

/// A persona's groups in the team, or `None` while it is removed.
type TeamGroups = Option<BTreeSet<String>>;

impl Subjects {
    /// Records a `team` entry.
    pub(crate) fn learn_team(&mut self, record: &Record) {
        let Some(entry) = TeamEntry::read(record) else { return };
        let groups = self.team_groups(&entry.key);
        self.replaced.entry(entry.key).or_default().push((groups, record.entry.time));
        self.team.apply(&entry);
    }

    /// [TEM-7] Returns `subject` with each set of team groups that may have applied to a request
    /// admitted at `time`, newest first. There is none if the persona was removed.
    pub(crate) fn with_team(
        &self,
        persona: &PublicKey,
        subject: &Arc<Subject>,
        time: u64,
    ) -> impl Iterator<Item = Arc<Subject>> {
        let since = time.saturating_sub(limits::TEAM_CHANGE_DELAY * SECOND);
        let earlier = self.replaced.get(persona).into_iter().flatten().rev();
        let earlier = earlier.take_while(move |(_, until)| *until > since).map(|it| it.0.clone());
        [self.team_groups(persona)].into_iter().chain(earlier).flatten().map(|groups| {
            let mut subject = Arc::clone(subject);
            if !groups.is_empty() {
                Arc::make_mut(&mut subject).groups.extend(groups);
            }
            subject
        })
    }

    fn team_groups(&self, persona: &PublicKey) -> TeamGroups {
        (!self.team.is_removed(persona))
            .then(|| self.team.groups(persona).cloned().unwrap_or_default())
    }

    /// Records the token that a message issued, if any.
    pub(crate) fn learn(&mut self, message: &[Link]) {
        let layers = || message.iter().filter_map(Link::layer);
        let target = layers().next().and_then(|origin| origin.text(FieldIndex::TARGET));
        let issues_token = matches!(
            target.and_then(SessionTarget::of),
            Some(SessionTarget::Consent | SessionTarget::Renew)
        );
        let serve = layers().find(|layer| layer.step == Step::SERVE);
        if let Some(serve) = serve.filter(|_| issues_token) {
            self.add_token(serve);
        }
    }

    /// Records a message whose content is erased or withheld.
    pub(crate) fn learn_unreadable(&mut self, record: &Record) {
        let opcodes = [binding::SESSION_CONSENT, binding::SESSION_RENEW].map(Opcode::of_target);
        if !opcodes.contains(&record.entry.opcode) {
            return;
        }
        let cores = record.hidden.cores(&record.entry.seal).and_then(|it| read_links(it, 0).ok());
        let sender = cores.as_ref().and_then(|cores| cores.first()).map(Link::actor);
        self.lose_login(sender, record.entry.time);
    }

    /// Records that the journal lacks messages up to `time`, because of pruning or a restore.
    pub(crate) fn learn_gap(&mut self, time: u64) {
        self.lose_login(None, time);
    }

    fn lose_login(&mut self, sender: Option<PublicKey>, time: u64) {
        let latest = self.lost_logins.entry(sender).or_default();
        *latest = time.max(*latest);
    }

    /// [POL-13] Returns whether [`Subjects::of`] may take a session's token for the operator's, in a
    /// request of `persona` that was admitted at `time`.
    pub(crate) fn may_mistake(&self, persona: &PublicKey, token: &Digest, time: u64) -> bool {
        if let Some(subject) = self.tokens.get(token) {
            return subject.is_none();
        }
        let lost = self.lost_logins.get(&None).max(self.lost_logins.get(&Some(*persona)));
        lost.is_some_and(|issued| time <= issued.saturating_add(LOST_TOKEN_LIFETIME))
    }

    fn add_token(&mut self, serve: &Layer) {
        let issued = serve.data().map(|body| Issued::from_bytes(body));
        let Some(Ok(issued)) = issued else { return };
        if let Some(granted) = granted_of(serve) {
            let groups = granted.groups.into_iter().collect();
            let subject = Subject { groups, attributes: granted.attributes };
            self.grants.insert(issued.grant, Arc::new(subject));
        }
        let subject = self.grants.get(&issued.grant).cloned();
        // In a complete journal, every grant has its consent.
        if subject.is_some() || !self.lost_logins.is_empty() {
            self.tokens.insert(Digest::of(issued.token.as_bytes()), subject);
        }
    }

    /// Returns the source of a token and the subject of its holder.
    pub(crate) fn of(&self, token: &Digest) -> (GrantedBy, Arc<Subject>) {
        match self.tokens.get(token).and_then(Option::as_ref) {
            Some(subject) => (GrantedBy::Session, Arc::clone(subject)),
            None => (GrantedBy::Operator, Arc::clone(&self.empty)),
        }
    }
}

/// The time for which a token may be accepted after its entry. Both times may be skewed.
const LOST_TOKEN_LIFETIME: u64 = (limits::TOKEN_LIFETIME_MAX + 2 * limits::CLOCK_SKEW_MAX) * SECOND;
