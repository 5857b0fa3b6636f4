//! Who calls the node all the while, and what becomes of it.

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

/// All callers, each with one request after the other.
pub(crate) struct Callers {
    shared: Arc<Shared>,
    tasks: Vec<JoinHandle<()>>,
}

struct Shared {
    /// With a token that holds.
    caller: Mutex<Arc<Caller>>,
    /// How often each was served.
    answered: [AtomicU64; CALLERS],
    is_over: AtomicBool,
    /// What is disturbed now, and was before: a refusal may be of that.
    disturbances: Mutex<(Disturbance, Disturbance)>,
    received: Mutex<Received>,
    /// Bodies of writes that the service on the bus was given, with how often.
    served: Mutex<HashMap<String, u32>>,
    health: Arc<Health>,
}

/// What came of it.
#[derive(Default)]
pub(crate) struct Received {
    /// Of each write that State acknowledged.
    pub(crate) state: Vec<Receipt>,
    /// Refusals by what was disturbed and what they said, with how often.
    pub(crate) refused: BTreeMap<(Disturbance, &'static str), u64>,
    /// Those that do not name what is the cause.
    pub(crate) unnamed: BTreeSet<String>,
}

/// What a caller asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wish {
    Write,
    Order,
    Ask,
}

impl Callers {
    /// Begins, with a service on the bus that answers.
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
                    // A bus that is gone loses it, and the node says so.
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

    /// How often each was served so far.
    pub(crate) fn answered(&self) -> [u64; CALLERS] {
        std::array::from_fn(|number| self.shared.answered[number].load(Ordering::Relaxed))
    }

    /// What is disturbed from now on.
    pub(crate) fn during(&self, disturbance: Disturbance) {
        let mut disturbances = lock(&self.shared.disturbances);
        *disturbances = (disturbance, disturbances.0);
    }

    /// Gives them a new token, before the old one ends.
    pub(crate) fn renew(&self, node: &Node) {
        let mut caller = lock(&self.shared.caller);
        *caller = Arc::new(caller.renewed(node, &GRANT));
    }

    /// Ends, and checks what the service on the bus was given.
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
                Wish::Write => format!("0xSW:unrest:{number}"),
                Wish::Order => "0xSW:order:one".to_owned(),
                Wish::Ask => "0xS:ask:one".to_owned(),
            };
            let request = caller.write(&connection, &target, &body);
            if let Some(answer) = self.ask(&connection, &request).await {
                self.answered[number].fetch_add(1, Ordering::Relaxed);
                self.health.set(Subject::Full, false);
                if wish == Wish::Write {
                    lock(&self.received).state.push(Receipt::of(&answer));
                    let value = caller.write(&connection, &format!("0xS:unrest:{number}"), "");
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

    /// The answer, where it is no refusal.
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
                // Nothing of this is between a caller and the node.
                panic!("{error} during {:?}", lock(&self.disturbances).0);
            }
        }
    }

    /// A refusal has to name its cause.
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

/// How a refusal names its cause.
const CAUSES: [(Disturbance, &str); 8] = [
    (Disturbance::BusGone, "the bus was lost while the service had the request"),
    // It is back, and its service is not yet.
    (Disturbance::BusGone, "no service answers this target"),
    (Disturbance::BusGone, "the bus is not connected"),
    (Disturbance::BusGone, "the service did not answer in time"),
    (Disturbance::BusHangs, "the service did not answer in time"),
    (Disturbance::ClockAhead, "and this node's clock says "),
    (Disturbance::ClockBehind, "and this node's clock says "),
    (Disturbance::DiskFull, "journal has no room"),
];
const CALLERS: usize = 9;
const GRANT: [&str; 4] = ["--scope", "0xS:**", "--write", "0xS:**"];
/// Between two requests of one caller.
const PAUSE: Duration = Duration::from_millis(100);
