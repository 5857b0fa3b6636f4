//! Re-evaluation of a node's policy decisions: `cmtp-spec/spec/23-policies.md`, section Audit.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use cmtp_codec::audit::{Auditor, Finding, What};
use cmtp_codec::http::{Attribution, Door, DoorUser, TRUNCATED};
use cmtp_codec::journal::{Commit, Record, read_links};
use cmtp_codec::mesh::{FORWARDED_LAYERS, ForwardedTarget, is_served};
use cmtp_codec::{Digest, Fqmn, Layer, Link, Scope};
use cmtp_policy::{
    Decider, Decision, GrantedBy, Policies, Question, Readings, User, is_judged, is_policy_file,
};
use cmtp_spec::{EntryType, FieldIndex, Opcode, Status, Step, binding};

use crate::error::AuditError;
use crate::indirect_targets::IndirectTargets;
use crate::peer_rights::{PeerRights, vouched};
use crate::policy_sets::PolicySets;
use crate::subjects::Subjects;

/// Re-evaluates policy decisions, using the sets in the journal and any that the auditor supplies.
///
/// A fact that only a missing message could give is unknown, and is no ground for a finding. That
/// applies to the holders of tokens and the names of contracts. All other facts are from entries that
/// are never erased, expired or pruned.
#[derive(Clone, Debug, Default)]
pub struct Decisions {
    sets: PolicySets,
    subjects: Subjects,
    peers: PeerRights,
    indirect: IndirectTargets,
    /// The digests of the sets that have decided a call.
    pub(super) used: BTreeSet<Digest>,
    /// The index after the last commit.
    next: u64,
}

impl Decisions {
    /// Uses only the policy sets in the journal.
    pub fn of_journal() -> Self {
        Self::default()
    }

    /// Also requires that each set of the period is an agreed one. The directory is either one set, or has one
    /// set per subdirectory.
    ///
    /// # Errors
    /// [`AuditError::Policies`] if a set can't be loaded.
    pub fn given(folder: &Path) -> Result<Self, AuditError> {
        let io = |source| AuditError::Io { path: folder.to_owned(), source };
        let (mut is_set, mut directories) = (false, Vec::new());
        for entry in fs::read_dir(folder).map_err(io)? {
            let path = entry.map_err(io)?.path();
            let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
            if path.is_dir() {
                directories.push(path);
            } else {
                is_set |= is_policy_file(&name);
            }
        }
        if is_set || directories.is_empty() {
            directories = vec![folder.to_owned()];
        }
        directories.sort();
        let mut decisions = Self::default();
        for folder in directories {
            let policies = Policies::load(&folder).map_err(AuditError::Policies)?;
            decisions.sets.give(policies);
        }
        Ok(decisions)
    }

    pub(super) fn agreed(&self) -> Vec<cmtp_codec::PolicyFiles> {
        self.sets.given_files()
    }

    /// Checks a commit that the auditor has processed.
    pub(crate) fn check(&mut self, commit: &Commit, auditor: &mut Auditor) {
        for (index, piece) in (commit.first..).zip(&commit.pieces) {
            // [AUD-31] [POL-13] Entries that were pruned, or lost in a restore, may have been any logins.
            let is_restore = piece.entry.entry_type == EntryType::OPENED && index > 0;
            if index > self.next || is_restore {
                self.subjects.learn_gap(piece.entry.time);
            }
            self.next = index + 1;
            if piece.entry.setting() == Some(EntryType::POLICY) {
                self.sets.learn(piece);
            } else if piece.entry.entry_type == EntryType::CONFIG {
                self.indirect.learn_apis(piece);
            } else if piece.entry.entry_type == EntryType::TEAM {
                self.subjects.learn_team(piece);
            } else if piece.entry.entry_type == EntryType::PEERS {
                self.peers.learn(piece);
            } else if piece.entry.entry_type == EntryType::CHANGES {
                self.indirect.learn(piece);
            } else if piece.entry.is_of_message() && piece.begin == index {
                // The first piece has the decision: the origin, admit and resolve layers.
                self.message(index, piece, auditor);
            }
        }
    }

    fn message(&mut self, index: u64, piece: &Record, auditor: &mut Auditor) {
        if auditor.blames(index) {
            return auditor.skip_decision(index);
        }
        let links =
            piece.hidden.content(&piece.entry.seal).and_then(|content| read_links(content, 0).ok());
        let Some(links) = links else {
            self.subjects.learn_unreadable(piece);
            return auditor.skip_decision(index);
        };
        self.subjects.learn(&links);
        let admits = links.iter().filter(|it| it.step() == Step::ADMIT);
        self.used.extend(admits.filter_map(|it| it.layer()?.digest(FieldIndex::POLICY_DIGEST)));
        let (evaluation, admit) = if is_served(piece.entry.opcode, links.iter().map(Link::step)) {
            (self.evaluate_served(&links), SERVED_ADMIT)
        } else {
            // [AUD-18] The layers after a forwarder's own record the peer's decisions.
            let own = links.get(..FORWARDED_LAYERS);
            let own = own.filter(|own| own.last().is_some_and(|it| it.step() == Step::FORWARD));
            (self.evaluate(own.unwrap_or(&links)), ADMIT)
        };
        match evaluation {
            Evaluation::NotApplicable => {}
            Evaluation::Incomplete | Evaluation::OlderRule => auditor.skip_decision(index),
            Evaluation::Unknown(what) => {
                auditor.find(Finding { index: Some(index), layer: Some(admit), what });
                auditor.skip_decision(index);
            }
            Evaluation::Decision(found) => {
                if let Some((layer, what)) = found {
                    auditor.find(Finding { index: Some(index), layer: Some(layer), what });
                }
                auditor.decided(1, 0);
            }
        }
    }

    /// [POL-13] Re-evaluates a request that was admitted, or was rejected by policies.
    fn evaluate(&self, links: &[Link]) -> Evaluation {
        let [origin, admit, ..] = links else { return Evaluation::NotApplicable };
        let (Some(origin), Some(admit)) = (origin.layer(), admit.layer()) else {
            return Evaluation::Incomplete;
        };
        let Some(recorded) = Recorded::of(admit) else { return Evaluation::NotApplicable };
        let target = origin.text(FieldIndex::TARGET).and_then(|it| Fqmn::parse_target(it).ok());
        let digest = admit.digest(FieldIndex::POLICY_DIGEST);
        let (target, digest) = match (target, digest) {
            (Some(target), Some(digest)) => (target, digest),
            (Some(target), None) if !is_judged(&target) => return Evaluation::NotApplicable,
            // A node must not escape the audit by leaving out which policies it used.
            _ => return Evaluation::Incomplete,
        };
        let decider = match self.sets.at(digest, admit.time) {
            Ok(decider) => decider,
            Err(what) => return Evaluation::Unknown(what),
        };
        // Older nodes exempted everything under these patterns, not only the exact targets. Skip
        // such a request if it reached no service, and evaluate it otherwise.
        let is_by_pattern = [binding::LOG_PATTERN, binding::SESSION_PATTERN]
            .contains(&admit.text(FieldIndex::POLICIES).unwrap_or_default());
        let is_rejected = links.last().is_some_and(|link| link.status() >= Status::BAD_REQUEST);
        let is_dispatched = links.iter().any(|link| link.step() == Step::DISPATCH);
        if is_by_pattern && is_judged(&target) && is_rejected && !is_dispatched {
            return Evaluation::NotApplicable;
        }
        let token = admit.digest(FieldIndex::TOKEN_DIGEST).unwrap_or(Digest::ZERO);
        let (granted, subject) = self.subjects.of(&token);
        // [POL-13] A missing login had the subject that the node evaluated. The node's listener never logs in.
        let is_listener = Door::of(links).is_some_and(|door| door.is_in_node);
        let is_subject_lost =
            !is_listener && self.subjects.may_mistake(&origin.actor, &token, admit.time);
        let mut first = None;
        for subject in self.subjects.with_team(&origin.actor, &subject, admit.time) {
            let decide = |target: &Fqmn| {
                let principal = origin.actor;
                decider.decide(&Question { principal, subject: &subject, granted, target })
            };
            let evaluation =
                match self.compare(links, &target, &recorded, None, decider.policies(), decide) {
                    passed @ (Evaluation::Decision(None) | Evaluation::OlderRule) => {
                        let is_door = decider.policies().admits_door(&decide(&target), &target);
                        let readings = self.indirect.readings(links, false);
                        match self.peers.check_forward(links, &subject) {
                            Some(_) if is_subject_lost => Evaluation::Incomplete,
                            Some(found) => Evaluation::Decision(Some(found)),
                            None => {
                                match evaluate_user(links, &target, &readings, is_door, &decider) {
                                    Evaluation::Decision(None) => passed,
                                    other => other,
                                }
                            }
                        }
                    }
                    Evaluation::Decision(Some(_)) if is_subject_lost => Evaluation::Incomplete,
                    other => other,
                };
            match evaluation {
                finding @ Evaluation::Decision(Some(_)) => first = first.or(Some(finding)),
                other => return other,
            }
        }
        first.unwrap_or_else(|| {
            let (recorded, judged) =
                (recorded.to_string(), "the caller was removed from the team".to_owned());
            Evaluation::Decision(Some((ADMIT, What::OtherDecision { recorded, judged })))
        })
    }

    /// [AUD-19] Re-evaluates the admit layer that this node added to a peer's request.
    fn evaluate_served(&self, links: &[Link]) -> Evaluation {
        let [origin, _, forward, admit, ..] = links else { return Evaluation::NotApplicable };
        let (Some(origin), Some(forward), Some(admit)) =
            (origin.layer(), forward.layer(), admit.layer())
        else {
            return Evaluation::Incomplete;
        };
        let Some(recorded) = Recorded::of(admit) else { return Evaluation::NotApplicable };
        let field = admit.public.iter().find(|it| it.name.as_str() == binding::PEER_POLICY_DIGEST);
        let peer_digest = field.and_then(|it| it.value.as_ref().try_into().ok()).map(Digest);
        let digests = admit.digest(FieldIndex::POLICY_DIGEST).zip(peer_digest);
        let request = ForwardedTarget::of(origin).zip(origin.key(FieldIndex::AUDIENCE));
        let (Some((digest, peer_digest)), Some((target, peer)), Some(subject)) =
            (digests, request, vouched(forward))
        else {
            return Evaluation::Incomplete;
        };
        // [MSH-12] The digest is zero if the forwarder is no longer a peer.
        if peer_digest == Digest::ZERO && !recorded.is_allowed {
            return Evaluation::NotApplicable;
        }
        let own = match self.sets.at(digest, admit.time) {
            Ok(own) => own,
            Err(what) => return Evaluation::Unknown(what),
        };
        let mut first = None;
        for rights in self.peers.at(&peer, admit.time) {
            if rights.decider.policies().digest() != peer_digest {
                continue;
            }
            let decide = |target: &Fqmn| {
                let (principal, granted) = (origin.actor, GrantedBy::Session);
                own.decide_forwarded(
                    &rights.decider,
                    &Question { principal, subject: &subject, granted, target },
                )
            };
            match self.compare(
                links,
                &target.inner,
                &recorded,
                Some(&rights.scope),
                rights.decider.policies(),
                decide,
            ) {
                finding @ Evaluation::Decision(Some(_)) => first = first.or(Some(finding)),
                other => return other,
            }
        }
        first.unwrap_or_else(|| {
            Evaluation::Unknown(match self.peers.at(&peer, admit.time).next() {
                Some(_) => What::UnknownPolicies(peer_digest),
                None => What::OtherDecision {
                    recorded: recorded.to_string(),
                    judged: "denied: the forwarder is not a peer".to_owned(),
                },
            })
        })
    }

    /// Compares the decisions in a message with those of `decide`. `scope` is the forwarder's, if
    /// the message is served.
    fn compare(
        &self,
        links: &[Link],
        target: &Fqmn,
        recorded: &Recorded,
        scope: Option<&Scope>,
        permits: &Policies,
        decide: impl Fn(&Fqmn) -> Arc<Decision>,
    ) -> Evaluation {
        let admit = if scope.is_some() { SERVED_ADMIT } else { ADMIT };
        // [MSH-11] The peer's scope MUST cover each target of a forwarded request.
        let outside = |target: &Fqmn| scope?.admit(target).err().map(|_| OUTSIDE_SCOPE.to_owned());
        let denied = |target: &Fqmn| {
            Some(decide(target)).filter(|it| !it.is_allowed).map(|it| it.to_string())
        };
        if let Some(judged) = outside(target) {
            let what = What::OtherDecision { recorded: recorded.to_string(), judged };
            return Evaluation::Decision(recorded.is_allowed.then_some((admit, what)));
        }
        let decision = decide(target);
        if !recorded.matches(&decision) {
            let (recorded, judged) = (recorded.to_string(), decision.to_string());
            return Evaluation::Decision(Some((admit, What::OtherDecision { recorded, judged })));
        }
        let names = (0..).zip(links).filter_map(|(number, link)| Some((number, link.layer()?)));
        let mut names = names.filter(|(_, layer)| layer.step == Step::RESOLVE && !layer.refuses());
        let found = names.find_map(|(number, layer)| {
            let target = Fqmn::parse_target(layer.text(FieldIndex::RESOLVED)?).ok()?;
            let judged = outside(&target).or_else(|| denied(&target))?;
            Some((number, What::DeniedName { target: target.to_string(), judged }))
        });
        if found.is_some() {
            return Evaluation::Decision(found);
        }
        // [POL-13] [HTP-17] [MSH-28] So must each reading of the request.
        let mut resolved =
            links.iter().filter_map(Link::layer).filter_map(|it| it.text(FieldIndex::RESOLVED));
        let last = resolved
            .next_back()
            .filter(|_| !ForwardedTarget::is_opcode(target.opcode()))
            .and_then(|it| Fqmn::parse_target(it).ok());
        let last = last.as_ref().unwrap_or(target);
        let readings = self.indirect.readings(links, scope.is_some());
        // [POL-13] [DOR-40] An opaque path may mean any target.
        if readings.opacity().is_some()
            && let Some(reason) = reason_against_opaque_path(links, permits)
        {
            // Older nodes had fewer rules for paths, and gave such a path an ordinary target.
            if Attribution::of(links).is_none() && !target.target().ends_with(TRUNCATED) {
                return Evaluation::Incomplete;
            }
            let judged = format!("denied: the path may mean any target, and {reason}");
            let what = What::DeniedTarget { target: target.to_string(), judged };
            return Evaluation::Decision(Some((admit, what)));
        }
        let reading = readings.required.iter().find_map(|it| Some((it.clone(), outside(it)?)));
        if let Some((target, judged)) = reading.or_else(|| {
            readings
                .denied_by_every_release(last, permits, &decide)
                .map(|(it, decision)| (it, decision.to_string()))
        }) {
            let what = What::DeniedTarget { target: target.to_string(), judged };
            return Evaluation::Decision(Some((admit, what)));
        }
        let origin = links.first().and_then(Link::layer);
        let Some(indirect) = origin.and_then(|it| self.indirect.targets(target, it, links)) else {
            return Evaluation::Incomplete;
        };
        // [CON-3] Only policies apply to a method under Assembly's opcode if a route led there.
        let is_assembly = |it: &Fqmn| matches!(it.opcode(), Opcode::A | Opcode::AW);
        let may_be_routed = !is_assembly(target);
        // [POL-13] Batch keys, contract methods and a contract's reads MUST be evaluated with the
        // same set.
        let found = indirect.iter().find_map(|target| {
            let outside = outside(target).filter(|_| !(may_be_routed && is_assembly(target)));
            let judged = outside.or_else(|| denied(target))?;
            Some((admit, What::DeniedTarget { target: target.to_string(), judged }))
        });
        if found.is_none() && readings.denied_as_spelled(last, permits, &decide).is_some() {
            return Evaluation::OlderRule;
        }
        Evaluation::Decision(found)
    }
}

/// [DOR-40] Returns why the caller may not have the whole API. A withheld user counts as unchecked.
fn reason_against_opaque_path(links: &[Link], policies: &Policies) -> Option<&'static str> {
    let is_unchecked = |user: DoorUser| User::new(user).is_ok_and(|it| it.is_unchecked());
    if policies.has_forbid() {
        Some("a policy forbids some targets")
    } else if !Door::of(links).is_some_and(|door| door.user.is_none_or(is_unchecked)) {
        Some("the user is not permitted the whole API")
    } else {
        None
    }
}

/// [DOR-3] [DOR-5] Compares the kind of an admit layer with `is_door`, and re-evaluates a door's user.
fn evaluate_user(
    links: &[Link],
    target: &Fqmn,
    readings: &Readings,
    is_door: bool,
    decider: &Decider,
) -> Evaluation {
    let finding = |layer, recorded: &str, judged: String| {
        Evaluation::Decision(Some((
            layer,
            What::OtherDecision { recorded: recorded.to_owned(), judged },
        )))
    };
    let kind = |is_door| if is_door { "admitted as a door" } else { "not admitted as a door" };
    if Door::is_admitted(links) != is_door {
        return finding(ADMIT, kind(!is_door), kind(is_door).to_owned());
    }
    let Some(dispatch) = links.get(DISPATCH as usize).filter(|_| is_door) else {
        return Evaluation::Decision(None);
    };
    let (Some(origin), Some(layer)) = (links.first().and_then(Link::layer), dispatch.layer())
    else {
        return Evaluation::Incomplete;
    };
    let ids = layer.literal(binding::USER_POLICIES);
    if layer.refuses() && ids.is_none() {
        return Evaluation::Decision(None);
    }
    // [DOR-4]
    let Some(door) = Door::of(links) else {
        return finding(DISPATCH, "dispatched", "the door has not signed the request".to_owned());
    };
    let Some(user) = door.user.and_then(|user| User::new(user).ok()) else {
        return match origin.withholds_field() {
            true => Evaluation::Incomplete,
            false => finding(DISPATCH, "dispatched", "the door names no valid user".to_owned()),
        };
    };
    if let Some((reading, decision)) =
        readings.denied_by_every_release(target, decider.policies(), |it| {
            decider.decide_user(&user, it)
        })
    {
        let what =
            What::DeniedTarget { target: reading.to_string(), judged: format!("user {decision}") };
        return Evaluation::Decision(Some((DISPATCH, what)));
    }
    let decision = decider.decide_user(&user, target);
    // The node may reject a permitted user for another reason.
    if ids == Some(&decision.named().join(" ")) && (decision.is_allowed || layer.refuses()) {
        let decide = |it: &Fqmn| decider.decide_user(&user, it);
        return match readings.denied_as_spelled(target, decider.policies(), decide) {
            Some(_) => Evaluation::OlderRule,
            None => Evaluation::Decision(None),
        };
    }
    let outcome = if layer.refuses() { "rejected" } else { "allowed" };
    let recorded = format!("user {outcome}: {}", ids.unwrap_or_default());
    finding(DISPATCH, &recorded, format!("user {decision}"))
}

/// The result of re-evaluating a message.
enum Evaluation {
    /// Policies did not decide the request, or the layer does not record their decision.
    NotApplicable,
    /// The message lacks something that the decision depends on.
    Incomplete,
    /// [POL-13] The request breaks only `[HTP-55]`, which older nodes lack.
    OlderRule,
    /// The policy set is unavailable.
    Unknown(What),
    /// The request was evaluated. Has the layer number and the finding, if there is one.
    Decision(Option<(u32, What)>),
}

/// The decision that an admit layer records.
struct Recorded {
    is_allowed: bool,
    policies: Vec<String>,
}

impl Recorded {
    /// Returns `None` if the layer rejects the request for a reason other than policies.
    fn of(admit: &Layer) -> Option<Self> {
        let is_allowed = !admit.refuses();
        let is_by_policies = admit.status == Status::FORBIDDEN;
        if admit.step != Step::ADMIT || !(is_allowed || is_by_policies) {
            return None;
        }
        // [POL-8] The first word is the pattern.
        let mut words = match admit.text(FieldIndex::POLICIES) {
            Some(text) => text.split(' ').map(str::to_owned),
            None if is_allowed => return Some(Self { is_allowed, policies: Vec::new() }),
            None => return None,
        };
        let _pattern = words.next();
        Some(Self { is_allowed, policies: words.collect() })
    }

    fn matches(&self, decision: &Decision) -> bool {
        self.is_allowed == decision.is_allowed && self.policies == decision.named()
    }
}

impl std::fmt::Display for Recorded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { is_allowed, policies } = self;
        Decision { is_allowed: *is_allowed, policies: policies.clone() }.fmt(f)
    }
}

/// The admit layer's number.
const ADMIT: u32 = 1;
/// The number of the server's admit layer in a served message.
const SERVED_ADMIT: u32 = 3;
const OUTSIDE_SCOPE: &str = "denied: outside the peer's scope";
/// The dispatch layer's number in a door's message, which resolves no name.
const DISPATCH: u32 = 2;

#[cfg(all(test, feature = "cedar"))]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::http::DoorUser;
    use cmtp_codec::{Field, PolicyFiles, PublicKey, Salt};
    use cmtp_spec::{ConnectionKind, LayerFlags};

    use super::*;

    #[test]
    fn a_wrong_decision_on_a_door_or_its_user_is_a_finding() {
        // [DOR-3] [DOR-5] [POL-13]
        let mut files = PolicyFiles::default();
        files
            .insert("a.cedar", r#"permit (principal == Persona::"c/ada", action, resource);"#)
            .unwrap();
        let decider = Decider::new(Policies::of(&files).unwrap());
        let (target, salt) = (Fqmn::parse("0xS:shop").unwrap(), Salt([0; 16]));
        let layer = |step| Layer::new(step, PublicKey([7; 32]), 0, salt);
        let (door, direct) = (ConnectionKind::DOOR, ConnectionKind::DIRECT);
        for (kind, is_door, user, status, ids, finding) in [
            (door, true, Some("ada"), 0, Some("a#0"), None),
            (door, true, Some("bob"), 403, Some(""), None),
            (door, true, None, 403, None, None),
            (door, false, Some("ada"), 0, Some("a#0"), Some(ADMIT)),
            (direct, true, Some("ada"), 0, None, Some(ADMIT)),
            (door, true, Some("bob"), 0, Some(""), Some(DISPATCH)),
            (door, true, Some("ada"), 403, Some(""), Some(DISPATCH)),
            (door, true, Some("ada"), 0, None, Some(DISPATCH)),
            (door, true, None, 0, Some("a#0"), Some(DISPATCH)),
        ] {
            let user = user.map(|name| DoorUser::of("c", name).field().unwrap());
            let origin = Layer { flags: LayerFlags::SIGNED, ..layer(Step::ORIGIN) };
            let origin = user.into_iter().fold(origin, |it, user| it.with_private(salt, user));
            let admit =
                layer(Step::ADMIT).with_public(Field::octet(FieldIndex::CONNECTION_KIND, kind.0));
            let ids = ids.map(|ids| Field::new(binding::USER_POLICIES, ids).unwrap());
            let dispatch = layer(Step::DISPATCH).with_status(Status(status));
            let links = [origin, admit, ids.into_iter().fold(dispatch, Layer::with_public)]
                .map(Link::Layer);
            let Evaluation::Decision(found) =
                evaluate_user(&links, &target, &Readings::default(), is_door, &decider)
            else {
                unreachable!("nothing is withheld");
            };
            assert_eq!(found.map(|(layer, _)| layer), finding, "{links:?}");
        }

        // [DOR-4] [DOR-21] Only the listener's read may be dispatched without a signature.
        for (in_node, is_sound) in [("true", true), ("false", false)] {
            let user = DoorUser::of("c", "ada").field().unwrap();
            let admit = layer(Step::ADMIT)
                .with_public(Field::octet(FieldIndex::CONNECTION_KIND, door.0))
                .with_public(Field::new(binding::DOOR_IN_NODE, in_node).unwrap());
            let ids = Field::new(binding::USER_POLICIES, "a#0").unwrap();
            let origin = layer(Step::ORIGIN).with_private(salt, user);
            let links = [origin, admit, layer(Step::DISPATCH).with_public(ids)].map(Link::Layer);
            let found = evaluate_user(&links, &target, &Readings::default(), true, &decider);
            assert_eq!(matches!(found, Evaluation::Decision(None)), is_sound, "{in_node}");
        }
    }
}
