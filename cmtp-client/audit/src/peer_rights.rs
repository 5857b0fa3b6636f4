//! The scope and policies of each peer over time, from the journal's `peers` entries.

use std::collections::HashMap;
use std::sync::Arc;

use cmtp_codec::audit::What;
use cmtp_codec::journal::Record;
use cmtp_codec::mesh::{FORWARDED_LAYERS, ForwardedTarget, PeerList, PeerSettings};
use cmtp_codec::{Layer, Link, PublicKey, Scope};
use cmtp_policy::{Decider, Policies, Subject};
use cmtp_spec::{SECOND, Step, binding, limits};

/// The recent rights of each peer, oldest first.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerRights(HashMap<PublicKey, Vec<Rights>>);

/// What a peer's callers may do at the audited node.
#[derive(Clone, Debug)]
pub(crate) struct Rights {
    pub(crate) scope: Scope,
    pub(crate) decider: Arc<Decider>,
    settings: PeerSettings,
    /// The time of the entry that changed or removed these rights.
    until: u64,
}

impl PeerRights {
    /// Records a `peers` entry. An invalid list or policy set is reported when a message needs it.
    pub(crate) fn learn(&mut self, record: &Record) {
        let (list, time) = (read_peers(record).unwrap_or_default(), record.entry.time);
        for (did, history) in &mut self.0 {
            for rights in history.iter_mut().filter(|it| it.until == u64::MAX) {
                if list.find(did).is_none_or(|peer| *peer != rights.settings) {
                    rights.until = time;
                }
            }
            history.retain(|it| it.until.saturating_add(limits::ID_WINDOW * SECOND) > time);
        }
        self.0.retain(|_, history| !history.is_empty());
        for peer in list.peers() {
            let history = self.0.entry(peer.did).or_default();
            if history.last().is_none_or(|last| last.until != u64::MAX) {
                history.extend(Rights::of(peer));
            }
        }
    }

    /// [AUD-19] Returns the rights that may have applied to a request admitted at `time`, newest
    /// first. A list takes effect only after its entry is durable.
    pub(crate) fn at(&self, peer: &PublicKey, time: u64) -> impl Iterator<Item = &Rights> {
        let since = time.saturating_sub(limits::TEAM_CHANGE_DELAY * SECOND);
        self.0.get(peer).into_iter().flatten().rev().take_while(move |it| it.until > since)
    }

    /// [POL-18] Checks a forward layer that this node passed, for a caller with `subject`. Returns
    /// the layer's number and the finding, if there is one.
    pub(crate) fn check_forward(&self, links: &[Link], subject: &Subject) -> Option<(u32, What)> {
        let forward = links.get(FORWARDED_LAYERS - 1)?.layer()?;
        let origin = links
            .first()?
            .layer()
            .filter(|_| forward.step == Step::FORWARD && !forward.refuses())?;
        let peer = ForwardedTarget::of(origin)?.peer;
        let claimed = vouched(forward)?;
        // The layer is made after a wait for the link, but the settings are read before it.
        let settings = self.at(&peer, links.get(1)?.time()).map(|rights| &rights.settings);
        let mut open = settings.filter(|it| subject.may_call_peer(&origin.actor, it)).peekable();
        let judged = match open.peek() {
            None => "denied: the peer's settings do not list this caller",
            Some(_) => "denied: the node attests other groups or attributes than its settings give",
        };
        let what =
            What::OtherDecision { recorded: "forwarded".to_owned(), judged: judged.to_owned() };
        open.all(|settings| subject.vouched_to(settings) != claimed)
            .then_some((FORWARDED_LAYERS as u32 - 1, what))
    }
}

impl Rights {
    fn of(peer: &PeerSettings) -> Option<Self> {
        let decider = Arc::new(Decider::new(Policies::of(&peer.policy_files().ok()?).ok()?));
        Some(Self { scope: peer.scope().ok()?, decider, settings: peer.clone(), until: u64::MAX })
    }
}

/// Returns the list of a `peers` entry, unless it is unreadable or invalid.
pub(crate) fn read_peers(record: &Record) -> Option<PeerList> {
    PeerList::from_note(&record.hidden.content(&record.entry.seal)?).ok()
}

/// [MSH-7] Returns the subject that a forward layer attests, unless it is withheld or malformed.
pub(crate) fn vouched(forward: &Layer) -> Option<Subject> {
    let Some(text) = forward.literal(binding::VOUCHED) else {
        return forward.is_complete().then(Subject::default);
    };
    serde_json::from_str(text).ok()
}
