//! A steady load on one connection, and the provider that each response names.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cmtp_client::{Answer, Connection, Request, Verdict};
use cmtp_codec::{Digest, Field, Fqmn, Link};
use cmtp_spec::{BusAuth, FieldIndex, Status};
use cmtp_tests::until;
use serde_json::{Value, json};
use tokio::task::JoinHandle;

/// The provider that served a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Provider {
    BuiltIn,
    Http,
    /// The service on the NATS server with this number.
    Nats(usize),
    /// A contract with this code.
    Contract(Digest),
}

impl Provider {
    /// Reads the provider from the layers of a response. Returns `None` for an error.
    pub(super) fn of(response: &Answer) -> Option<Self> {
        if !response.is_success() {
            return None;
        }
        let layers = || response.replay().message.links.iter().filter_map(Link::layer);
        let code = layers().find_map(|layer| layer.digest(FieldIndex::CODE_DIGEST));
        Some(match layers().find_map(|layer| layer.octet(FieldIndex::BUS_AUTH)).map(BusAuth) {
            Some(BusAuth::LOOPBACK) => Self::Http,
            // The layers do not name the NATS server, so its service does.
            Some(BusAuth::PLAIN) => {
                Self::Nats(serde_json::from_slice(&response.body().unwrap()).unwrap())
            }
            _ => code.map_or(Self::BuiltIn, Self::Contract),
        })
    }
}

/// A request of the load and its verified response.
pub(super) struct Exchange {
    pub(super) target: &'static str,
    /// Unique for a write, and empty for a read.
    pub(super) body: String,
    pub(super) response: Answer,
}

impl Exchange {
    pub(super) fn is_from(&self, provider: Provider) -> bool {
        Provider::of(&self.response) == Some(provider)
    }
}

/// One worker per target, all on the same connection.
pub(super) struct Load {
    connection: Connection,
    workers: Vec<(Arc<Worker>, JoinHandle<()>)>,
}

/// Sends requests for one target, one at a time.
#[derive(Default)]
struct Worker {
    target: &'static str,
    exchanges: Mutex<Vec<Exchange>>,
    /// The providers that must serve the target, in order.
    expected: Mutex<Vec<Provider>>,
    may_fail: AtomicBool,
    stop: AtomicBool,
}

impl Load {
    pub(super) fn new(connection: &Connection) -> Self {
        Self { connection: connection.clone(), workers: Vec::new() }
    }

    /// Starts workers for targets that `provider` serves.
    pub(super) fn add(&mut self, targets: &[&'static str], provider: Provider) {
        for &target in targets {
            let expected = Mutex::new(vec![provider]);
            let worker = Arc::new(Worker { target, expected, ..Worker::default() });
            let task = tokio::spawn(Arc::clone(&worker).run(self.connection.clone()));
            self.workers.push((worker, task));
        }
    }

    /// Allows the errors of a NATS swap for these targets, and for no others.
    pub(super) fn allow_failures(&self, targets: &[&str]) {
        for (worker, _) in &self.workers {
            worker.may_fail.store(targets.contains(&worker.target), Ordering::SeqCst);
        }
    }

    /// Waits until `provider` serves these targets, and then for [progress](Self::progress).
    pub(super) async fn takeover(&self, targets: &[&str], provider: Provider) {
        for (worker, task) in self.workers.iter().filter(|(it, _)| targets.contains(&it.target)) {
            worker.expected.lock().unwrap().push(provider);
            until(&format!("{provider:?} serves {}", worker.target), async || {
                assert!(!task.is_finished(), "the worker for {} panicked", worker.target);
                worker.exchanges.lock().unwrap().last().is_some_and(|it| it.is_from(provider))
            })
            .await;
        }
        self.progress().await;
    }

    /// Waits until each worker has received [`PROGRESS`] more responses.
    pub(super) async fn progress(&self) {
        let goals: Vec<_> = self.workers.iter().map(|(it, _)| it.count() + PROGRESS).collect();
        for ((worker, task), goal) in self.workers.iter().zip(goals) {
            until(&format!("{} gets responses", worker.target), async || {
                assert!(!task.is_finished(), "the worker for {} panicked", worker.target);
                worker.count() >= goal
            })
            .await;
        }
    }

    /// Stops the workers and returns their exchanges.
    ///
    /// Asserts that no response came from an old provider after one from its successor.
    pub(super) async fn stop(self) -> Vec<Exchange> {
        self.workers.iter().for_each(|(worker, _)| worker.stop.store(true, Ordering::SeqCst));
        let mut all = Vec::new();
        for (worker, task) in self.workers {
            task.await.unwrap();
            let mut exchanges = worker.exchanges.lock().unwrap();
            let mut providers: Vec<_> =
                exchanges.iter().filter_map(|it| Provider::of(&it.response)).collect();
            providers.dedup();
            assert_eq!(providers, *worker.expected.lock().unwrap(), "{}", worker.target);
            all.append(&mut exchanges);
        }
        all
    }
}

impl Worker {
    async fn run(self: Arc<Self>, connection: Connection) {
        let target = self.target;
        let is_write = Fqmn::parse(target).unwrap().is_write();
        while !self.stop.load(Ordering::SeqCst) {
            // The body is also a valid message for the contract.
            let message = json!({ "add": format!("{target} {}", self.count()) });
            let body = if is_write { message.to_string() } else { String::new() };
            let response = connection.call(request(target, body.clone())).await.unwrap();
            assert_eq!(response.verdict(), Verdict::Authentic);
            let is_allowed =
                self.may_fail.load(Ordering::SeqCst) && is_nats_swap_error(&response, is_write);
            let (status, detail) = (response.status(), response.detail());
            assert!(response.is_success() || is_allowed, "{target}: {status} {detail:?}");
            self.exchanges.lock().unwrap().push(Exchange { target, body, response });
            tokio::time::sleep(PAUSE).await;
        }
    }

    fn count(&self) -> usize {
        self.exchanges.lock().unwrap().len()
    }
}

/// Whether the manual lists this error for a change of the NATS server.
fn is_nats_swap_error(response: &Answer, is_write: bool) -> bool {
    match response.status() {
        Status::UNAVAILABLE => !response.is_outcome_unknown(),
        Status::BAD_SERVICE_ANSWER => is_write && response.is_outcome_unknown(),
        Status::DEADLINE_EXCEEDED => !is_write || response.is_outcome_unknown(),
        _ => false,
    }
}

/// A single stream of a channel's events. It does not resume if it is interrupted.
pub(super) struct Subscription {
    lines: Arc<Mutex<Vec<u8>>>,
    task: JoinHandle<()>,
}

impl Subscription {
    /// Subscribes from the first event, and waits until the stream delivers data.
    pub(super) async fn open(connection: &Connection, target: &str) -> Self {
        let request = request(target, "").field(Field::new("from", "1").unwrap());
        let mut stream = connection.open(request).await.unwrap();
        let lines = Arc::new(Mutex::new(Vec::new()));
        let received = Arc::clone(&lines);
        let task = tokio::spawn(async move {
            while let Some(chunk) = stream.next().await.unwrap() {
                if chunk.is_sealed() {
                    received.lock().unwrap().extend_from_slice(&chunk.data);
                }
            }
        });
        let subscription = Self { lines, task };
        subscription.wait_for(1).await;
        subscription
    }

    /// Waits for at least `count` events, and returns the data of all that arrived.
    pub(super) async fn close_after(self, count: usize) -> Vec<String> {
        self.wait_for(count).await;
        self.task.abort();
        let lines = self.lines.lock().unwrap();
        let events = serde_json::Deserializer::from_slice(&lines).into_iter::<Value>();
        events.map(|event| event.unwrap()["data"].as_str().unwrap().to_owned()).collect()
    }

    async fn wait_for(&self, count: usize) {
        until("the events arrive", async || {
            assert!(!self.task.is_finished(), "the stream ended");
            self.lines.lock().unwrap().iter().filter(|&&byte| byte == b'\n').count() >= count
        })
        .await;
    }
}

/// Builds a signed request. An empty body is omitted.
pub(super) fn request(target: &str, body: impl Into<Vec<u8>>) -> Request {
    let request = Request::new(Fqmn::parse(target).unwrap()).valid_for(Duration::from_secs(120));
    let body = body.into();
    if body.is_empty() { request } else { request.body(body) }
}

/// Number of responses that each worker must receive between two swaps.
const PROGRESS: usize = 5;
/// Delay between a worker's requests. It only limits the test's CPU use.
const PAUSE: Duration = Duration::from_millis(10);
