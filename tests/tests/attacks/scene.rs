//! The attack fixture: a node, a bystander with a session, and a record of the attacks.

use std::collections::{BTreeMap, BTreeSet};
use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use cmtp_codec::session::Issued;
use cmtp_codec::{Link, SigningKey};
use cmtp_spec::{CloseCode, FieldIndex, Remedy, Status, remedies};
use cmtp_tests::load::entries;
use cmtp_tests::notes::refusals;
use cmtp_tests::session::{Persona, fresh_address};
use cmtp_tests::wire::{Answer, Ending, Wire, salt};
use cmtp_tests::{Node, OutputExt};
use futures::FutureExt;
use tokio::time::timeout;

/// The expected outcome of an attack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// Rejected with this status before a token was accepted, and counted under this reason.
    Counted(Status, &'static str),
    /// Rejected with this status after a token was accepted, with its own journal entry.
    Logged(Status),
    /// The stream is reset.
    Reset(CloseCode),
    /// The connection is closed, and this many rejections are counted under this reason.
    Closed(CloseCode, u64, &'static str),
}

/// A node, and a bystander that has a session there during the attacks.
pub struct Scene {
    pub node: Node,
    pub key: SigningKey,
    pub issued: Issued,
    wire: Wire,
    /// Expected rejection counts by reason, with the attacks that caused them.
    counted: BTreeMap<&'static str, (u64, Vec<String>)>,
    /// Expected rejection entries by status, with the attacks that caused them.
    logged: BTreeMap<u16, (u64, Vec<String>)>,
}

impl Scene {
    pub async fn new(config: &str) -> Self {
        Self::with_answer(config, "{}").await
    }

    /// Creates a scene whose node requires this answer to its call.
    pub async fn with_answer(config: &str, answer: &str) -> Self {
        Self::on(Node::start(config), answer).await
    }

    /// Like [`Scene::with_answer`], on a node that is already running.
    pub async fn on(node: Node, answer: &str) -> Self {
        let wire = Wire::connect(&node).await;
        let key = key(42);
        let persona = Persona { wire: &wire, key: &key };
        let issued = persona.session_with(answer.as_bytes()).await;
        Self { node, key, issued, wire, counted: BTreeMap::new(), logged: BTreeMap::new() }
    }

    /// Connects from an unused address.
    pub async fn wire(&self) -> Wire {
        Wire::connect_from(fresh_address(), &self.node).await
    }

    /// Kills and restarts the node, and reconnects the bystander.
    pub async fn kill(&mut self) {
        self.node.kill();
        self.node.restart();
        self.wire = Wire::connect(&self.node).await;
    }

    /// Sends an echo with this token and key on `wire`.
    pub async fn echo(&self, wire: &Wire, token: &str, key: &SigningKey) -> Ending {
        let origin = wire.origin(key, "0xS:echo").with_body(salt(), "hello");
        wire.exchange(&[wire.auth(token, key)], &origin).await
    }

    /// Returns whether the bystander's session is still served.
    async fn serves(&self) -> bool {
        let echoed = self.echo(&self.wire, &self.issued.token, &self.key).await;
        matches!(echoed, Ending::Answer(answer) if answer.status() == Status::OK)
    }

    /// Gives the bystander an operator token, which session settings do not affect.
    pub fn with_operator(mut self) -> Self {
        let to = self.key.public().to_string();
        self.issued.token = self.node.grant(&to, &["--read", "0xS:**"]);
        self
    }

    fn expect(&mut self, fate: Fate, name: &str) {
        let (slot, count) = match fate {
            Fate::Counted(_, reason) => (self.counted.entry(reason).or_default(), 1),
            Fate::Closed(_, count, reason) => (self.counted.entry(reason).or_default(), count),
            Fate::Logged(status) => (self.logged.entry(status.0).or_default(), 1),
            Fate::Reset(_) => return,
        };
        slot.0 += count;
        if slot.1.last().is_none_or(|last| last != name) {
            slot.1.push(name.to_owned());
        }
    }
}

impl Fate {
    fn shown(self) -> String {
        match self {
            Self::Counted(status, reason) => format!("{status} {reason}"),
            Self::Logged(status) => format!("{status} in the journal"),
            Self::Reset(code) => format!("reset 0x{:02x}", code.0),
            Self::Closed(code, count, reason) => format!("close 0x{:02x} {reason} {count}", code.0),
        }
    }
}

/// The key with this seed.
pub fn key(seed: u8) -> SigningKey {
    SigningKey::from_seed(&[seed; 32]).unwrap()
}

/// A record of the attacks and their failures.
#[derive(Default)]
pub struct Attacks {
    names: BTreeSet<String>,
    /// One line per attack.
    rows: Vec<String>,
    failed: Vec<String>,
}

impl Attacks {
    /// Runs an attack, then checks that the node still serves the bystander.
    pub async fn attack(
        &mut self,
        scene: &mut Scene,
        name: &str,
        fate: Fate,
        run: impl Future<Output = Ending>,
    ) {
        self.attack_often(scene, name, &[fate], async { vec![run.await] }).await;
    }

    /// Runs an attack of many attempts. Each must have one of these fates, and at least one must
    /// have the last.
    pub async fn attack_often(
        &mut self,
        scene: &mut Scene,
        name: &str,
        fates: &[Fate],
        run: impl Future<Output = Vec<Ending>>,
    ) {
        let last = *fates.last().expect("a fate");
        self.begin(name);
        // A panic must not hide later attacks.
        match timeout(HANGS, AssertUnwindSafe(run).catch_unwind()).await {
            Ok(Ok(endings)) => {
                let came = endings.iter().filter(|ending| {
                    let faults: Vec<_> = fates.iter().map(|fate| fault(*fate, ending)).collect();
                    let at = faults.iter().position(Option::is_none);
                    let fate = at.map_or(last, |at| fates[at]);
                    scene.expect(fate, name);
                    if at.is_none() {
                        self.failed.push(format!("{name}: wanted {fates:?}, {faults:?}"));
                    }
                    fate == last
                });
                let came = came.count();
                let often = if came > 1 { format!(", {came} times") } else { String::new() };
                self.rows.push(format!("{name:<72} {}{often}", last.shown()));
            }
            Ok(Err(_panic)) => self.failed.push(format!("{name}: it panics")),
            Err(_elapsed) => self.failed.push(format!("{name}: it hangs")),
        }
        match timeout(HANGS, scene.serves()).await {
            Ok(true) => {}
            lost => panic!("after {name} nobody is served: {lost:?}; before: {:?}", self.failed),
        }
    }

    /// Records a fake node's attack on a client. `ended` is the client's error, or a description of
    /// the failure.
    pub fn attack_client(&mut self, name: &str, ended: Result<String, String>) {
        self.begin(name);
        match ended {
            Ok(error) => self.rows.push(format!("{name:<72} client: {error}")),
            Err(fault) => self.failed.push(format!("{name}: {fault}")),
        }
    }

    /// Opens a session at the attacked node, stops the node, and checks its counts.
    pub async fn end(&mut self, scene: Scene) {
        let wire = scene.wire().await;
        let (newcomer, issued) = (key(43), Persona { wire: &wire, key: &key(43) }.session().await);
        let echoed = scene.echo(&wire, &issued.token, &newcomer).await.answer();
        assert_eq!(echoed.status(), Status::OK, "a session is opened after the attacks");
        self.stop(scene).await;
    }

    /// Stops the node and checks its counts.
    pub async fn stop(&mut self, mut scene: Scene) {
        scene.node.signal("TERM");
        // Waiting for the process would keep this side from acknowledging.
        assert_eq!(scene.wire.close_code().await, Some(CloseCode::NO_ERROR));
        assert_eq!(scene.node.wait().code(), Some(0));
        // [JRN-9] Each rejection is counted by reason, [SES-3] without an entry of its own.
        let mut counted = refusals(&scene.node);
        counted.retain(|reason, _| !OF_CONNECTIONS.contains(&reason.as_str()));
        for (reason, (wanted, by)) in &scene.counted {
            let count = counted.remove(*reason).unwrap_or_default();
            if count != *wanted {
                let by = by.join("; ");
                self.failed.push(format!("{reason}: counted {count} and not {wanted}, of: {by}"));
            }
        }
        let others = counted.iter().map(|(it, count)| format!("{it}: counted {count}, by nobody"));
        self.failed.extend(others);
        let mut logged: BTreeMap<u16, u64> = BTreeMap::new();
        for entry in entries(&scene.node).iter().filter(|entry| entry["type"] == "refusal") {
            let status = entry["status"].as_u64().and_then(|it| u16::try_from(it).ok());
            *logged.entry(status.expect("a status")).or_default() += 1;
        }
        let wanted = scene.logged.iter().map(|(status, (count, _))| (*status, *count));
        if logged != wanted.collect() {
            self.failed.push(format!("refusals {logged:?}, and not those of {:?}", scene.logged));
        }
        let check = scene.node.cmtpd(&["journal", "check"]);
        assert!(check.status.success(), "{}", check.out());
    }

    /// Reports each attack, the total and all failures. `least` catches a table that lost rows by
    /// mistake.
    pub fn report(self, least: usize) {
        self.rows.iter().for_each(|row| println!("{row}"));
        println!("{} attacks, {} accepted", self.names.len(), self.failed.len());
        assert!(self.failed.is_empty(), "{}", self.failed.join("\n"));
        assert!(self.names.len() >= least, "only {} attacks ran", self.names.len());
    }

    fn begin(&mut self, name: &str) {
        if !self.names.insert(name.to_owned()) {
            self.failed.push(format!("two attacks are called {name}"));
        }
    }
}

/// Describes how `ending` differs from `fate`, if it does.
fn fault(fate: Fate, ending: &Ending) -> Option<String> {
    match (fate, ending) {
        (Fate::Counted(status, reason), Ending::Answer(answer)) => {
            let differs = |wanted| wanted != sentence(answer);
            told(answer, status).or_else(|| {
                let differs = sentence_for(status, reason).is_some_and(differs);
                differs.then(|| format!("told {:?}", sentence(answer)))
            })
        }
        (Fate::Logged(status), Ending::Answer(answer)) if answer.status() == status => {
            let seal = &answer.replay.message.seal;
            let is_bare = answer.last().data().is_none();
            (seal.unlogged || seal.receipt.is_none() || !is_bare)
                .then(|| "without a receipt, or with more than a refusal".to_owned())
        }
        (Fate::Counted(status, _), Ending::Unverified(got)) if status == *got => None,
        (Fate::Reset(code), Ending::Reset(got)) if code == *got => None,
        (Fate::Closed(code, ..), Ending::Closed(Some(got))) if code == *got => None,
        (_, Ending::Answer(answer)) => Some(format!("got {}", answer.status())),
        (_, other) => Some(format!("got {other:?}")),
    }
}

/// Describes any fault in the response to an attack that was rejected before a token was accepted.
fn told(answer: &Answer, status: Status) -> Option<String> {
    if answer.status() != status {
        return Some(format!("got {}", answer.status()));
    }
    let message = &answer.replay.message;
    // [SES-3] [ADM-11] `unlogged` and no R0.
    if !message.seal.unlogged || message.seal.receipt.is_some() {
        return Some("with a receipt".to_owned());
    }
    // Only the origin and the admit layer: nothing was served and nothing is leaked.
    let fields = || answer.last().fields().map(|field| field.name.as_str());
    let mut secrets = fields().filter(|name| name.starts_with(SECRETS));
    let is_bare = answer.last().data().is_none() && secrets.next().is_none();
    let layers = message.links.iter().filter_map(Link::layer).count();
    (!is_bare || layers != 2).then(|| "with more than a refusal".to_owned())
}

/// Returns the machine-readable remedy and the human-readable message.
fn sentence(answer: &Answer) -> (&str, &str) {
    (answer.remedy(), answer.last().text(FieldIndex::DETAIL).unwrap_or_default())
}

/// [STA-3] Returns the remedy and message that all reasons of a kind share. Returns `None` for a
/// faulty origin, which is no secret.
fn sentence_for(status: Status, reason: &str) -> Option<(&'static str, &'static str)> {
    let is_session = reason.starts_with("session-") || reason.starts_with("outside-");
    let (remedy, detail) = match (status, reason) {
        (_, "session-origin") => return None,
        (_, "no-token") => (None, NO_SESSION),
        (_, "unknown-digest") => {
            (Some(remedies::RESEND_TOKEN), "that token was not sent on this connection")
        }
        (_, "session-auth") => (None, "a handshake must not include a token"),
        (_, "session-version") => (None, "no common handshake version"),
        (_, "session-closed") => {
            (None, "sessions are disabled on this node; ask its operator for a token")
        }
        (Status::TOKEN_INVALID, _) if is_session => {
            (Some(remedies::CREATE_IDENTITY), "no session; restart the handshake")
        }
        (Status::TOKEN_INVALID, _) => (None, "the token is not accepted; get a new one"),
        (Status::BAD_REQUEST, _) => (None, "invalid handshake message"),
        (Status::TOO_MANY_REQUESTS, _) => (None, "too many handshakes from this address"),
        _ => (None, ""),
    };
    let remedy = remedy.or(status.remedy()).map_or("", |Remedy(word)| word);
    Some((remedy, detail))
}

const NO_SESSION: &str =
    "no session: log in (cmtp login URL); if you have no identity, create one first (cmtp id new)";
/// Reasons for failed connections, which no attack here targets.
const OF_CONNECTIONS: [&str; 4] = ["alpn", "handshake", "address-not-validated", "no-place"];
/// Prefix of the handshake's field names.
const SECRETS: &str = "session-";
/// A timeout far longer than any attack takes, so that a hanging attack fails by name.
const HANGS: Duration = Duration::from_secs(60);
