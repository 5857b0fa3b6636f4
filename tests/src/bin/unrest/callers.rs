//! Background callers and their results.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cmtp_client::{Answer, Connection, PreparedRequest};
use cmtp_spec::Status;
use cmtp_tests::load::{Caller, Receipt};
use cmtp_tests::{Node, round_trip};
use futures::StreamExt;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::health::{Health, Subject, lock};
use crate::world::{Disturbance, World};

/// All callers. Each sends one request at a time.
pub(crate) struct Callers {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

struct Shared {
    /// A caller with a valid token.
    caller: Mutex<Arc<Caller>>,
    /// Number of requests served for each caller.
    answered: [AtomicU64; CALLERS],
    is_over: AtomicBool,
    /// The current and the previous disturbance. Either may cause a rejection.
    disturbances: Mutex<(Disturbance, Disturbance)>,
    received: Mutex<Received>,
    /// Write bodies that the NATS service received, with their counts.
    served: Mutex<HashMap<String, u32>>,
    health: Arc<Health>,
}

/// The callers' results.
#[derive(Default)]
pub(crate) struct Received {
    /// Receipts of all writes that State acknowledged.
    pub(crate) state: Vec<Receipt>,
    /// Rejection counts by disturbance and message.
    pub(crate) refused: BTreeMap<(Disturbance, &'static str), u64>,
    /// Rejections that do not name their cause.
    pub(crate) unnamed: BTreeSet<String>,
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wish {
    Write,
    Order,
    Ask,
}

impl Callers {
    /// Starts the callers and a NATS service.
    pub(crate) async fn begin(world: &World, health: &Arc<Health>) -> Self {
        let shared = Arc::new(Shared {
            caller: Mutex::new(Arc::new(Caller::allowed(&world.node, &GRANT))),
            answered: Default::default(),
            is_over: AtomicBool::default(),
            disturbances: Mutex::new((Disturbance::Calm, Disturbance::Calm)),
            received: Mutex::default(),
            served: Mutex::default(),
            health: Arc::clone(health),
        });
        let client = world.client().await;
        for subject in ["ask", "order"] {
            let (client, shared) = (client.clone(), Arc::clone(&shared));
            let mut requests = client.subscribe(subject).await.expect("a subscription");
            round_trip(&client).await;
            tokio::spawn(async move {
                while let Some(request) = requests.next().await {
                    let body = String::from_utf8_lossy(&request.payload).into_owned();
                    *lock(&shared.served).entry(body).or_default() += 1;
                    let reply = request.reply.expect("who asks waits for an answer");
                    // If NATS is down, the reply is lost and the node reports that.
                    let _lost = client.publish(reply, request.payload).await;
                }
            });
        }
        let wishes = [Wish::Write, Wish::Order, Wish::Ask].into_iter().cycle();
        let tasks = wishes
            .take(CALLERS)
            .enumerate()
            .map(|(number, wish)| tokio::spawn(Arc::clone(&shared).call(wish, number)));
        Self { tasks: tasks.collect(), shared }
    }

    /// Returns the number of requests served for each caller.
    pub(crate) fn answered(&self) -> [u64; CALLERS] {
        std::array::from_fn(|number| self.shared.answered[number].load(Ordering::Relaxed))
    }

    /// Records the current disturbance.
    pub(crate) fn during(&self, disturbance: Disturbance) {
        let mut disturbances = lock(&self.shared.disturbances);
        *disturbances = (disturbance, disturbances.0);
    }

    /// Replaces the callers' token before it expires.
    pub(crate) fn renew(&self, node: &Node) {
        let mut caller = lock(&self.shared.caller);
        *caller = Arc::new(caller.renewed(node, &GRANT));
    }

    /// Stops the callers and checks the writes that the NATS service received.
    pub(crate) async fn end(self) -> Received {
        self.shared.is_over.store(true, Ordering::Relaxed);
        for task in self.tasks {
            task.await.expect("no caller panicked");
        }
        let twice: Vec<String> = {
            let (served, order) = (lock(&self.shared.served), format!("{:?} ", Wish::Order));
            let twice =
                served.iter().filter(|(body, times)| body.starts_with(&order) && **times > 1);
            twice.map(|(body, _)| body.clone()).collect()
        };
        assert_eq!(twice, [""; 0], "writes that a service was given twice");
        std::mem::take(&mut lock(&self.shared.received))
    }
}

impl Shared {
    async fn call(self: Arc<Self>, wish: Wish, number: usize) {
        let mut caller = Arc::clone(&lock(&self.caller));
        let mut connection = caller.connect().await;
        for count in 0_usize.. {
            if self.is_over.load(Ordering::Relaxed) {
                return;
            }
            let newest = Arc::clone(&lock(&self.caller));
            if !Arc::ptr_eq(&newest, &caller) {
                caller = newest;
                connection = caller.connect().await;
            }
            let body = format!("{wish:?} {number} {count} {}", "x".repeat(count % 700));
            let target = match wish {
                Wish::Write => format!("0xSW:0x001:{number}"),
                Wish::Order => "0xSW:order:one".to_owned(),
                Wish::Ask => "0xS:ask:one".to_owned(),
            };
            let request = caller.write(&connection, &target, &body);
            if let Some(answer) = self.ask(&connection, &request).await {
                self.answered[number].fetch_add(1, Ordering::Relaxed);
                self.health.set(Subject::Full, false);
                if wish == Wish::Write {
                    lock(&self.received).state.push(Receipt::of(&answer));
                    let value = caller.write(&connection, &format!("0xS:0x001:{number}"), "");
                    if count % 10 == 0
                        && let Some(value) = self.ask(&connection, &value).await
                    {
                        assert_eq!(value.body().unwrap_or_default(), body, "what was written last");
                    }
                } else {
                    assert_eq!(answer.body().unwrap_or_default(), body);
                    assert!(lock(&self.served).contains_key(&body), "{body}: nobody was asked");
                }
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns the response, or `None` if the request is rejected.
    async fn ask(&self, connection: &Connection, request: &PreparedRequest) -> Option<Answer> {
        match connection.send(request).await {
            Ok(answer) if answer.is_success() => {
                let receipt = answer.replay().message.seal.receipt.as_ref();
                self.health.look_at_clocks(receipt.map_or(0, |it| it.statement.time));
                Some(answer)
            }
            Ok(answer) => {
                self.judge(&answer);
                None
            }
            Err(error) => {
                // No disturbance affects the path between a caller and the node.
                panic!("{error} during {:?}", lock(&self.disturbances).0);
            }
        }
    }

    /// Checks that a rejection names its cause.
    fn judge(&self, answer: &Answer) {
        if answer.status() == Status::STORAGE_FULL {
            self.health.set(Subject::Full, true);
        }
        let (now, before) = *lock(&self.disturbances);
        let detail = answer.detail().unwrap_or_default();
        let names = |&&(of, words): &&(Disturbance, &str)| {
            (of == now || of == before) && detail.contains(words)
        };
        let mut received = lock(&self.received);
        match CAUSES.iter().find(names) {
            Some(&cause) => *received.refused.entry(cause).or_default() += 1,
            None => {
                let refusal = format!("{now:?} after {before:?}: {} {detail}", answer.status());
                received.unnamed.insert(refusal);
            }
        }
    }
}

/// The texts by which rejections name each cause.
const CAUSES: [(Disturbance, &str); 10] = [
    (Disturbance::BusGone, "the NATS connection was lost while the request was in flight"),
    // NATS is back, but the service is not yet.
    (Disturbance::BusGone, "no service is listening for this target"),
    (Disturbance::BusGone, "the node is not connected to NATS"),
    (Disturbance::BusGone, "the service did not respond in time"),
    (Disturbance::BusHangs, "the service did not respond in time"),
    (Disturbance::ClockAhead, "and this node's clock says "),
    (Disturbance::ClockBehind, "and this node's clock says "),
    (Disturbance::DiskFull, "journal is full"),
    (Disturbance::DiskFull, "the journal's disk is full"),
    (Disturbance::DiskFull, "than the journal's disk has left"),
];
const CALLERS: usize = 9;
const GRANT: [&str; 4] = ["--read", "0xS:**", "--write", "0xS:**"];
/// Delay between a caller's requests.
const PAUSE: Duration = Duration::from_millis(100);
