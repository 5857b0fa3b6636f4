//! One run of the maintenance job.

use std::str::FromStr;
use std::time::{Duration, Instant};

use cmtp_base::{HttpClient, HttpLimits, HttpRequest, HttpResponse, ProxyUse};
use cmtp_client_audit::archive::{Archive, ArchiveError};
use cmtp_codec::fleet::{Certificate, NodeState, Roster, RosterNode};
use cmtp_codec::log::log_origin;
use cmtp_server_node::fleet::{Membership, Order, StandingOrder, open_erasures};
use cmtp_server_node::upload::check_key_storage;
use cmtp_server_store::clock::{self, micros};

use crate::fleet::checkpoint::advance;
use crate::fleet::outcome::Outcome;
use crate::fleet::retired::RetiredNode;
use crate::fleet::retired_keys::Turn;
use crate::fleet::roster::Rosters;
use crate::fleet::{Applicant, Fleet, FleetError, FleetKey};

/// The address of every node's HTTP endpoints, such as `{name}.api-pods:9433`.
#[derive(Clone, Debug)]
pub struct NodeAddress(String);

/// The result of a run, one sentence each.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Maintained {
    /// The changes.
    pub done: Vec<String>,
    /// The nodes that could not be certified or maintained.
    pub problems: Vec<String>,
}

impl FromStr for NodeAddress {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let text = text.trim().trim_start_matches("http://").trim_end_matches('/');
        let is_valid = text.contains(NAME) && !text.contains('/');
        is_valid
            .then(|| Self(text.to_owned()))
            .ok_or("expected HOST:PORT with {name} in it, such as {name}.api-pods:9433")
    }
}

impl Fleet {
    /// Certifies new nodes, records every node's checkpoint, and applies erasures and retention to the
    /// archives of retired nodes. Work that takes longer than a minute continues in the next run.
    ///
    /// # Errors
    /// If the storage fails.
    pub fn maintain(
        &self,
        key: &FleetKey,
        address: &NodeAddress,
    ) -> Result<Maintained, FleetError> {
        let deadline = Instant::now() + WORK_TIME;
        self.check_key(key)?;
        let result = self.run(key, address, deadline);
        // [FLT-23] An older copy of the keys can stop the job until a node starts. Erased keys must not wait for that.
        if let Err(FleetError::Archive(ArchiveError::Damaged { .. }) | FleetError::LostRoster(_)) =
            result
        {
            let _or_next_run = self.sweep_all_retired(key, deadline);
        }
        result
    }

    fn sweep_all_retired(&self, key: &FleetKey, deadline: Instant) -> Result<(), FleetError> {
        let roster = self.roster()?;
        let retired =
            Vec::from_iter(roster.nodes.iter().filter(|it| it.state != NodeState::Active));
        let turn = Turn { now: self.storage_time()?, deadline, nodes: retired.len() };
        for listed in retired {
            let _or_next_run = self.sweep_retired(key, listed, turn, true);
        }
        Ok(())
    }

    fn run(
        &self,
        key: &FleetKey,
        address: &NodeAddress,
        deadline: Instant,
    ) -> Result<Maintained, FleetError> {
        let _or_next_run =
            [Archive::NODES, Order::DIRECTORY].map(|it| self.archive.keys.uncover(it));
        let (replacement, storage_time) = (self.prepare(key)?, self.storage_time()?);
        let mut problems = Vec::new();
        let mut result = self.change_roster(key, |roster| {
            let mut result = Maintained::default();
            result.done.extend(replacement.clone());
            problems.clear();
            for listed in roster.nodes.iter_mut().filter(|it| it.state == NodeState::Active) {
                match advance(listed, &self.archive.node(listed.did), None) {
                    Err(error) if error.is_unreadable() => {
                        problems.push(format!("{}: {error}", listed.name));
                    }
                    advanced => _ = advanced?,
                }
            }
            for applicant in self.applicants(roster, storage_time)? {
                match certify(roster, &applicant, key, address) {
                    Ok(done) => {
                        self.adopt_removals(roster, &applicant.report)?;
                        result.done.push(done);
                    }
                    Err(problem) => result
                        .problems
                        .push(format!("{} is not certified: {problem}", applicant.report.name)),
                }
            }
            Ok(result)
        })?;
        let roster = self.roster()?;
        if !roster.nodes.is_empty() {
            key.record_start();
        }
        let mut outcome = Outcome { problems, ..self.outcome(&roster)? };
        let pace = StandingOrder::read(&self.archive, &roster)?.silence;
        // [RET-6] One wrong clock must not destroy anything.
        let now = clock::now().min(storage_time);
        let expired = self.retention.map(|age| now.saturating_sub(micros(age)));
        let retired =
            Vec::from_iter(roster.nodes.iter().filter(|it| it.state != NodeState::Active));
        let mut to_sweep = Vec::new();
        for &listed in &retired {
            let maintain = || {
                let node = RetiredNode::open(self, listed, key)?;
                match node.may_upload(storage_time, pace)? {
                    true => Ok(false),
                    false => {
                        node.maintain(open_erasures(&roster), expired, deadline).map(|()| true)
                    }
                }
            };
            match maintain() {
                Ok(has_ended) => to_sweep.extend(has_ended.then_some((listed, false))),
                Err(error) => {
                    outcome.problems.push(format!("node {}: {error}", listed.certificate.number));
                    to_sweep.push((listed, true));
                }
            }
        }
        // The first pass reads a node's whole archive, so it follows the erasures of all nodes.
        let deadline = deadline.max(Instant::now() + SWEEP_TIME);
        let turn = Turn { now: storage_time, deadline, nodes: retired.len() };
        for (listed, is_damaged) in to_sweep {
            let number = listed.certificate.number;
            match self.sweep_retired(key, listed, turn, is_damaged) {
                Ok(0) => {}
                Ok(objects) => result.done.push(format!(
                    "node {number}: destroyed erased keys again that had come back in {objects} objects"
                )),
                Err(_) if is_damaged => {}
                Err(error) => outcome.problems.push(format!("node {number}: {error}")),
            }
        }
        let closed = self.close_done_erasures(key, &roster, &outcome, storage_time)?;
        result.done.extend(closed.iter().map(ToString::to_string));
        outcome.add(&closed, storage_time);
        self.write_state(key, Outcome::OBJECT, &outcome)?;
        self.delete_unused_orders(&roster, &closed)?;
        result.problems.extend(outcome.problems);
        Ok(result)
    }

    /// Stores the secret of the links, and checks that a first roster replaces no other. Returns a sentence
    /// if the roster's object was missing or older.
    fn prepare(&self, key: &FleetKey) -> Result<Option<String>, FleetError> {
        let Rosters { newest, is_replaced, offered, .. } = self.rosters()?;
        let secret = self.archive.keys.get_signed(Membership::LINK_SECRET)?;
        if newest.is_none() {
            for did in Archive::dids_in(&self.archive.records)? {
                let list = match self.archive.node(did).key_list() {
                    Err(ArchiveError::Damaged { .. }) => None,
                    read => read?,
                };
                if list.is_some_and(|list| Certificate::of(&list).is_some()) {
                    let what = "the roster of its nodes and its copy are missing; start the nodes, which have copies, or put back the newest version";
                    return Err(self.archive.records.damaged("", what).into());
                }
            }
        }
        if secret.is_none_or(|it| it.bytes[..] != key.link_secret()) {
            check_key_storage(&self.archive.keys.below("fleet"))?;
            self.archive.keys.put(Membership::LINK_SECRET, key.link_secret().to_vec())?;
        }
        if newest.is_none() {
            self.start_roster(key)?;
        }
        let Some(newest) = newest.filter(|_| is_replaced) else { return Ok(None) };
        let names =
            Vec::from_iter(offered.iter().filter_map(|(did, copy)| Some(&*copy.find(did)?.name)));
        let offers = if names.is_empty() { "no node".to_owned() } else { names.join(", ") };
        Ok(Some(format!(
            "the roster was missing or older; continued from its copy with number {} (offers from {offers})",
            newest.number
        )))
    }
}

/// [FLT-12] Adds `applicant` to `roster`, if the host of its name confirms its DID. Anyone who can write to
/// the bucket can write a report.
fn certify(
    roster: &mut Roster,
    applicant: &Applicant,
    key: &FleetKey,
    address: &NodeAddress,
) -> Result<String, String> {
    let Applicant { did, report } = applicant;
    let name = &report.name;
    // [FLT-18] The first node of a lost roster would serve blocked users.
    if roster.nodes.is_empty() {
        key.check_new()?;
    }
    if roster.nodes.iter().any(|it| it.name == *name && it.state == NodeState::Active) {
        return Err(format!(
            "another node has its name; if that one has lost its volume, run: cmtpd fleet retire {name}"
        ));
    }
    let url = format!("http://{}/log/{}/checkpoint", address.0.replace(NAME, name), report.log);
    let limits = HttpLimits { timeout: CONFIRM_TIME, body_max: CHECKPOINT_MAX };
    let response =
        HttpClient::new("cmtpd", ProxyUse::Never).send_blocking(HttpRequest::get(&url), limits);
    let body =
        response.and_then(HttpResponse::into_body).map_err(|error| format!("{url}: {error}"))?;
    if String::from_utf8_lossy(&body).lines().next() != Some(&log_origin(did, report.log)) {
        return Err(format!("{url} is not that of {did}"));
    }
    let number = u32::try_from(roster.nodes.len() + 1).map_err(|error| error.to_string())?;
    roster.nodes.push(RosterNode {
        name: name.clone(),
        did: *did,
        state: NodeState::Active,
        since: clock::now(),
        certificate: Certificate::sign(key.signer(), did, number),
        checkpoint: None,
    });
    Ok(format!("certified {name} as node {number}: {did}"))
}

const NAME: &str = "{name}";
/// Less than the minute between two runs.
const WORK_TIME: Duration = Duration::from_secs(45);
/// The time for the keys of retired nodes, after erasures have taken all the rest.
const SWEEP_TIME: Duration = Duration::from_secs(5);
const CONFIRM_TIME: Duration = Duration::from_secs(3);
const CHECKPOINT_MAX: u64 = 1 << 20;
