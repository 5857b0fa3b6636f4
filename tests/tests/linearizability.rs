//! State is linearizable, even across kills. See `cmtp-spec/spec/27-state.md`.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use cmtp_client::{Answer, Connection, Request, Status};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::FieldIndex;
use cmtp_tests::Node;
use cmtp_tests::load::Caller;
use futures::future::join_all;
use serde_json::{Value, json};
use todc_utils::{Action, History, Specification, WGLChecker};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The model: a node that executes calls sequentially.
struct State;

/// The contents of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Held {
    version: u64,
    value: Option<u64>,
}

/// A call as its caller saw it.
#[derive(Clone, Debug)]
pub(crate) struct Operation {
    call: Call,
    /// `None` if the node died and the caller gave up. The call may or may not have been applied.
    reply: Option<Reply>,
    called: usize,
    answered: usize,
}

#[derive(Clone, Debug)]
enum Call {
    Read(usize),
    /// More than one change is a batch.
    Write(Vec<Change>),
}

#[derive(Clone, Copy, Debug)]
struct Change {
    key: usize,
    /// `None` deletes the key. Each call writes a unique value.
    value: Option<u64>,
    /// `if-state-version`.
    expected: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Reply {
    Found(Held),
    /// The new version of each key.
    Written(Vec<u64>),
    Refused(Status),
}

impl Specification for State {
    type State = [Held; KEYS];
    type Operation = Operation;

    fn init() -> Self::State {
        Self::State::default()
    }

    fn apply(operation: &Operation, before: &Self::State) -> (bool, Self::State) {
        let (reply, after) = operation.call.apply(before);
        let is_valid = operation.reply.as_ref().is_none_or(|seen| *seen == reply);
        (is_valid, if is_valid { after } else { *before })
    }
}

impl Call {
    /// Returns the expected reply and the resulting keys.
    fn apply(&self, before: &[Held; KEYS]) -> (Reply, [Held; KEYS]) {
        let mut keys = *before;
        let reply = match self {
            Self::Read(key) if keys[*key].value.is_none() => Reply::Refused(Status::NOT_FOUND),
            Self::Read(key) => Reply::Found(keys[*key]),
            Self::Write(changes) => match changes.iter().try_for_each(|it| it.apply(&mut keys)) {
                Ok(()) => Reply::Written(changes.iter().map(|it| keys[it.key].version).collect()),
                Err(status) => return (Reply::Refused(status), *before),
            },
        };
        (reply, keys)
    }
}

impl Change {
    fn apply(&self, keys: &mut [Held; KEYS]) -> Result<(), Status> {
        let Held { version, value } = keys[self.key];
        if (value, self.value) == (None, None) {
            return Err(Status::NOT_FOUND);
        }
        if self.expected.is_some_and(|it| it != version && (it, value) != (0, None)) {
            return Err(Status::VERSION_CONFLICT);
        }
        keys[self.key] = Held { version: version + 1, value: self.value };
        Ok(())
    }
}

fn is_linearizable(operations: &[Operation]) -> bool {
    let mut actions = Vec::new();
    for (id, operation) in operations.iter().enumerate() {
        // A read without a response carries no information.
        if operation.reply.is_some() || matches!(operation.call, Call::Write(_)) {
            actions.push((operation.called, (id, Action::Call(operation.clone()))));
            actions.push((operation.answered, (id, Action::Response(operation.clone()))));
        }
    }
    actions.sort_by_key(|(time, _)| *time);
    let actions = actions.into_iter().map(|(_, action)| action).collect();
    WGLChecker::<State>::is_linearizable(History::from_actions(actions))
}

/// Formats a history for debugging.
fn lines(operations: &[Operation]) -> String {
    let mut operations: Vec<_> = operations.iter().collect();
    operations.sort_by_key(|it| it.called);
    let line =
        |it: &Operation| format!("{}..{} {:?} {:?}\n", it.called, it.answered, it.call, it.reply);
    operations.into_iter().map(line).collect()
}

/// Returns the histories of three faulty nodes, each with a different response to one call. Returns
/// `None` if no call would expose the faults.
fn with_faults(
    operations: &[Operation],
    killed: usize,
) -> Option<[(&'static str, Vec<Operation>); 3]> {
    (0..KEYS).find_map(|key| {
        // Find a value from before the kill, a write from after it, and a read later than both.
        let before = operations.iter().filter(|it| it.answered < killed);
        let old = before.filter_map(|it| it.wrote(key)).rfind(|it| it.value.is_some())?;
        let write =
            operations.iter().position(|it| it.called > killed && it.wrote(key).is_some())?;
        let is_later = |it: &Operation| it.called > operations[write].answered;
        let read = operations.iter().position(|it| is_later(it) && it.found(key).is_some())?;
        let version = operations[read].found(key)?.version + 1;
        let but = |place: usize, reply: Reply| {
            let mut operations = operations.to_vec();
            operations[place].reply = Some(reply);
            operations
        };
        Some([
            ("a stale read", but(read, Reply::Found(old))),
            // The next write reuses the lost version.
            ("a lost acknowledgement", but(write, Reply::Written(vec![old.version]))),
            // The old value is back, as a new version.
            ("a write applied twice", but(read, Reply::Found(Held { version, ..old }))),
        ])
    })
}

impl Operation {
    /// Returns the result of this write for `key` alone, as reported to its caller.
    fn wrote(&self, key: usize) -> Option<Held> {
        match (&self.call, &self.reply) {
            (Call::Write(changes), Some(Reply::Written(versions))) => {
                match (&changes[..], &versions[..]) {
                    (&[Change { key: of, value, .. }], &[version]) if of == key => {
                        Some(Held { version, value })
                    }
                    _ => None,
                }
            }
            _ => None,
        }
    }

    /// Returns the value that this operation read at `key`.
    fn found(&self, key: usize) -> Option<Held> {
        match (&self.call, &self.reply) {
            (Call::Read(of), Some(Reply::Found(held))) if *of == key => Some(*held),
            _ => None,
        }
    }
}

impl Call {
    /// Builds the request for this call, with the keys under `above`.
    fn request(&self, above: &str) -> Request {
        let to = |target: String| Request::new(Fqmn::parse(&target).unwrap()).valid_for(PATIENCE);
        let changes = match self {
            Self::Read(key) => return to(format!("0xS:{above}:{key}")),
            Self::Write(changes) => changes,
        };
        if let [Change { key, value, expected }] = changes[..] {
            let condition = expected.map(|it| Field::number(FieldIndex::IF_STATE_VERSION, it));
            let request =
                condition.into_iter().fold(to(format!("0xSW:{above}:{key}")), Request::field);
            return match value {
                Some(value) => request.body(value.to_string()),
                None => request,
            };
        }
        let items = changes.iter().map(|Change { key, value, expected }| {
            json!({
                "key": key.to_string(),
                "value": value.map(|it| it.to_string()),
                "delete": value.is_none(),
                "if_state_version": expected,
            })
        });
        let batch = Field::new("verb", "batch").unwrap();
        to(format!("0xSW:{above}")).field(batch).body(Value::from_iter(items).to_string())
    }

    /// Parses the node's response.
    fn reply(&self, answer: &Answer) -> Reply {
        if !answer.is_success() {
            return Reply::Refused(answer.status());
        }
        let body = || -> Value { serde_json::from_slice(&answer.body().unwrap()).unwrap() };
        match (self, answer.number(FieldIndex::STATE_VERSION)) {
            (Self::Read(_), version) => Reply::Found(Held {
                version: version.unwrap(),
                value: Some(body().as_u64().unwrap()),
            }),
            (Self::Write(_), Some(version)) => Reply::Written(vec![version]),
            (Self::Write(_), None) => {
                let keys = body()["keys"].as_array().unwrap().clone();
                Reply::Written(keys.iter().map(|it| it["version"].as_u64().unwrap()).collect())
            }
        }
    }
}

/// The operations on the keys of one round. Each round has its own keys, so its history is checked
/// independently, starting at the first write.
pub(crate) struct Round {
    number: usize,
    operations: watch::Sender<Vec<Operation>>,
    clock: AtomicUsize,
}

impl Round {
    pub(crate) fn new(number: usize) -> Self {
        Self { number, operations: watch::Sender::default(), clock: AtomicUsize::default() }
    }

    /// Returns a strictly increasing logical time.
    fn now(&self) -> usize {
        self.clock.fetch_add(1, Ordering::SeqCst)
    }

    pub(crate) async fn reached(&self, count: usize) {
        self.operations.subscribe().wait_for(|it| it.len() >= count).await.unwrap();
    }

    /// Starts the concurrent callers.
    pub(crate) fn start(self: &Arc<Self>, caller: &Arc<Caller>) -> Vec<JoinHandle<()>> {
        let work = |worker| tokio::spawn(Arc::clone(self).work(Arc::clone(caller), worker));
        (0..WORKERS).map(work).collect()
    }

    /// Reads the final values, asserts that the history is linearizable, and returns it.
    pub(crate) async fn finish(&self, caller: &Caller) -> Vec<Operation> {
        let mut connection = caller.connect().await;
        for key in 0..KEYS {
            self.call(caller, &mut connection, Call::Read(key), true).await;
        }
        let operations = self.operations.borrow().clone();
        assert!(is_linearizable(&operations), "round {}:\n{}", self.number, lines(&operations));
        operations
    }

    /// Reads keys and changes them, until the round has enough operations.
    async fn work(self: Arc<Self>, caller: Arc<Caller>, worker: usize) {
        let mut connection = caller.connect().await;
        let insists = worker.is_multiple_of(2);
        for number in 0.. {
            if self.operations.borrow().len() >= OPERATIONS {
                return;
            }
            let key = (worker + number) % KEYS;
            let seen = match self.call(&caller, &mut connection, Call::Read(key), insists).await {
                Some(Reply::Found(held)) => held.version,
                _ => 0,
            };
            let value = Some((number * WORKERS + worker) as u64);
            let put = Change { key, value, expected: None };
            let put_if = Change { expected: Some(seen), ..put };
            let remove = Change { value: None, ..put };
            let next = (key + 1) % KEYS;
            let changes = match number % 7 {
                0 | 1 => vec![put],
                2 | 3 => vec![put_if],
                4 => vec![remove],
                5 => vec![put_if, Change { key: next, ..put }],
                _ => vec![put, Change { key: next, ..remove }],
            };
            self.call(&caller, &mut connection, Call::Write(changes), insists).await;
        }
    }

    /// Makes a call and records the result. A caller that insists resends the same bytes until it
    /// gets a response.
    async fn call(
        &self,
        caller: &Caller,
        connection: &mut Connection,
        call: Call,
        insists: bool,
    ) -> Option<Reply> {
        let request = connection.prepare(call.request(&format!("0x001:{}", self.number))).unwrap();
        let called = self.now();
        let answer = loop {
            let answer = if insists {
                caller.insist(connection, &request).await
            } else {
                match connection.send(&request).await {
                    Ok(answer) => answer,
                    Err(error) => {
                        assert!(error.is_retryable(), "{error}");
                        *connection = caller.connect().await;
                        break None;
                    }
                }
            };
            // A node accepts connections before it accepts requests.
            if answer.status() != Status::UNAVAILABLE {
                break Some(answer);
            }
            // This status means that nothing was done, so the history must hold without the call.
            if !insists {
                return None;
            }
        };
        let reply = answer.map(|answer| call.reply(&answer));
        // A call without a response never completes. "Never applied" then equals "applied last".
        let answered = if reply.is_some() { self.now() } else { usize::MAX };
        let operation = Operation { call, reply: reply.clone(), called, answered };
        self.operations.send_modify(|it| it.push(operation));
        reply
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_is_linearizable_across_kills() {
    // [STT-1] [STT-2] [STT-6]
    let kills: usize = std::env::var("CMTP_ROUNDS").map_or(3, |it| it.parse().unwrap());
    let mut node = Node::start("[journal]\nsegment-bytes = 1048576\n");
    let caller = Arc::new(Caller::new(&node).with_idle_timeout(IDLE_TIMEOUT));
    let mut rounds = Vec::new();
    for number in 0..kills {
        let round = Arc::new(Round::new(number));
        let workers = round.start(&caller);
        round.reached(OPERATIONS / 4 + number * 7 % (OPERATIONS / 2)).await;
        node.kill();
        let killed = round.now();
        node.restart();
        join_all(workers).await.into_iter().for_each(Result::unwrap);
        rounds.push((round, killed));
    }
    let (mut count, mut open, mut faults) = (0, 0, 0);
    for (round, killed) in &rounds {
        // Each round's final values also survive the kills of later rounds.
        let operations = round.finish(&caller).await;
        for (fault, operations) in with_faults(&operations, *killed).into_iter().flatten() {
            assert!(!is_linearizable(&operations), "{fault} is not seen:\n{}", lines(&operations));
            faults += 1;
        }
        count += operations.len();
        open += operations.iter().filter(|it| it.reply.is_none()).count();
    }
    assert!(open + caller.interrupted() > 0, "no kill hit a call in flight");
    assert!(faults > 0, "no history had a call that would show a fault");
    println!(
        "{kills} kills, {count} operations, {open} of them without an answer: linearizable; {faults} seeded faults, all found"
    );
}

/// Keys per round: few, so that callers conflict. Batches link them into one history.
const KEYS: usize = 3;
/// Number of concurrent callers. The cost of the check can grow exponentially with it.
const WORKERS: usize = 6;
/// Minimum number of operations per round.
pub(crate) const OPERATIONS: usize = 120;
/// A waiting caller pings the node four times in this period.
const IDLE_TIMEOUT: Duration = Duration::from_secs(4);
/// Longer than a node restart takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(300);
