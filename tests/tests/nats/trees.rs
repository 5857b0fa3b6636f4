//! Random trees of inner calls, while the node, NATS and the services are killed.
//!
//! `CMTP_ROUNDS` sets the number of faults, and `CMTP_SEED` selects them and the trees.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cmtp_client::{Channel, Request};
use cmtp_codec::Fqmn;
use cmtp_spec::EntryFlags;
use cmtp_tests::load::{Caller, check};
use cmtp_tests::random::Random;
use cmtp_tests::{Home, NatsServer, Node, OutputExt, reserve_port, size_from, until};
use futures::future::join_all;
use serde_json::Value;
use tokio::task::block_in_place;

use super::faults::{Told, over_http, told_over_quic};
use super::planned::{Order, Plan, Planned, Reply, Run, Script};

/// Each API, its further settings, and the APIs that it calls.
///
/// Callers reach `shop` over QUIC, and `web` over HTTP. `mail` times out before its parent does.
const APIS: [(&str, &str, &[&str]); 5] = [
    ("shop", "", &["stock", "billing", "mail"]),
    ("web", "public = ['*']\ntimeout-ms = 1000", &["stock", "billing", "mail"]),
    ("stock", "", &["billing", "mail"]),
    ("billing", "", &["stock"]),
    ("mail", "timeout-ms = 200", &[]),
];
const ORDERS: [Order; 12] = [
    Order::InTurn,
    Order::InTurn,
    Order::InTurn,
    Order::InTurn,
    Order::AtOnce,
    Order::AtOnce,
    Order::AtOnce,
    Order::ReplyDuring,
    Order::ReplyDuring,
    Order::ReplyDuring,
    Order::ReplyFirst,
    Order::Late,
];
const REPLIES: [Reply; 12] = [
    Reply::Done,
    Reply::Done,
    Reply::Done,
    Reply::Done,
    Reply::Slow,
    Reply::Slow,
    Reply::Failure,
    Reply::Refusal("409"),
    Reply::Refusal("409"),
    Reply::Refusal("429"),
    Reply::NoResponders,
    Reply::Silence,
];
const FAULTS: [Fault; 4] = [Fault::KillNode, Fault::KillNats, Fault::KillServices, Fault::StopNode];

#[derive(Clone, Copy, Debug)]
enum Fault {
    KillNode,
    KillNats,
    KillServices,
    StopNode,
}

#[tokio::test(flavor = "multi_thread")]
async fn each_inner_write_has_an_entry_and_no_parent_denies_it() {
    // [JRN-2] [INR-11] [INR-13] [INR-14] [INR-17] [INR-18] [INR-31]
    let seed: u64 = size_from("CMTP_SEED", 0x5eed_7ee5, 0x5eed_7ee5);
    let rounds = size_from("CMTP_ROUNDS", 0, 32).max(FAULTS.len());
    println!("seed {seed}");
    let mut random = Random(seed);
    let mut servers = Servers::start().await;
    let callers = Callers::new(&servers);

    // These trees do not depend on the seed, so that each check has a case.
    let refusal = Reply::Refusal("409");
    let refuses = |reply| write("shop", refusal, vec![write("stock", reply, vec![])]);
    callers.repeat(&refuses(refusal), &Told::NoEffect).await;
    callers.repeat(&refuses(Reply::Done), &Told::Unknown).await;
    let early = Plan { order: Order::ReplyDuring, ..refuses(Reply::Slow) };
    callers.repeat(&early, &Told::Unknown).await;

    let mut faults = Vec::new();
    for _ in 0..rounds {
        if faults.is_empty() {
            faults = FAULTS.to_vec();
        }
        let fault = faults.swap_remove(random.below(faults.len()));
        println!("{fault:?}");
        // Each step has its own generator, so that a further attempt changes no later step.
        let mut calm = Random(1 + random.below(usize::MAX) as u64);
        let mut rough = Random(1 + random.below(usize::MAX) as u64);
        let mut inner_writes = 0;
        patiently("random trees make inner writes", async |patience| {
            inner_writes += callers.send_random(&mut calm, patience).await;
            inner_writes >= 4
        })
        .await;
        patiently("the fault interrupts a tree", async |patience| {
            let trees = callers.send_random(&mut rough, patience);
            tokio::join!(trees, servers.interrupt(&callers, fault, patience)).1
        })
        .await;
        let read = Plan { kind: "read", ..write("billing", Reply::Done, vec![]) };
        let children = vec![read, write("billing", Reply::Done, vec![])];
        let order = write("shop", Reply::Done, vec![write("stock", Reply::Done, children)]);
        callers.repeat(&order, &Told::Success("done".into())).await;
    }

    block_in_place(|| servers.node.stop());
    check_callers(&servers.script, &callers.told.borrow());
    check_journal(&servers.script, &check(&servers.node, &[], 0));
    check_audit(&servers.node);
}

/// Repeats an attempt with a growing time limit for its calls, which a slow machine will meet at last.
async fn patiently(what: &str, mut attempt: impl AsyncFnMut(Duration) -> bool) {
    let begun = Instant::now();
    until(what, async || attempt(Duration::from_secs(1) + begun.elapsed() / 2).await).await;
}

fn write(api: &'static str, reply: Reply, children: Vec<Plan>) -> Plan {
    Plan { api, kind: "write", order: Order::InTurn, reply, children }
}

fn random_plan(random: &mut Random, api: &'static str, level: usize) -> Plan {
    let kinds = ["read", "read", "unlisted", "unserved"];
    let kinds = if level == 0 { &kinds[..2] } else { &kinds[..] };
    let kind = kinds.get(random.below(12)).copied().unwrap_or("write");
    let callees = APIS.iter().find(|it| it.0 == api).unwrap().2;
    let count = match level {
        _ if callees.is_empty() => 0,
        0 => 1 + random.below(3),
        1 => random.below(3),
        2 => random.below(2),
        _ => 0,
    };
    let mut children = Vec::new();
    for _ in 0..count {
        let callee = callees[random.below(callees.len())];
        children.push(random_plan(random, callee, level + 1));
    }
    let order = ORDERS[random.below(ORDERS.len())];
    Plan { api, kind, order, reply: REPLIES[random.below(REPLIES.len())], children }
}

fn size_of_tree(plan: &Plan) -> usize {
    1 + plan.children.iter().map(size_of_tree).sum::<usize>()
}

struct Servers {
    node: Node,
    nats: NatsServer,
    services: Vec<Planned>,
    script: Arc<Script>,
    port: u16,
}

impl Servers {
    async fn start() -> Self {
        let nats = NatsServer::start();
        let script = Script::new(&nats.url);
        let services = join_all(APIS.map(|it| Planned::start(&script, it.0))).await;
        let port = reserve_port();
        let mut config = format!(
            "bus = '{}'\n[journal]\nsegment-bytes = 262144\n\
             [https]\nlisten = '127.0.0.1:{port}'\nplain = true\nrate = 100000\n",
            nats.url
        );
        for (api, settings, callees) in APIS {
            config += &format!(
                "[[route]]\napi = '{api}'\nto = 'nats:{api}'\n\
                 reads = ['/read/*']\nrefusals = 'no-effect'\n{settings}\n"
            );
            let paths = |api| ["read", "write", "unserved"].map(|kind| format!("{api}/{kind}"));
            if !callees.is_empty() {
                config +=
                    &format!("calls = {:?}\n", Vec::from_iter(callees.iter().flat_map(paths)));
            }
        }
        let node = block_in_place(|| Node::start(&config));
        Self { node, nats, services, script, port }
    }

    /// Causes the fault while three levels of writes are open. Returns `false` if their tree ended too soon.
    async fn interrupt(&mut self, callers: &Callers, fault: Fault, patience: Duration) -> bool {
        let stock = write("stock", Reply::Done, vec![write("billing", Reply::Silence, vec![])]);
        let plan = write("shop", Reply::Refusal("409"), vec![stock]);
        let name = self.script.add(&plan);
        // The request outlasts the restart, so the caller sends it again.
        let patience = if let Fault::KillNode = fault { Duration::from_secs(30) } else { patience };
        let mut call = pin!(callers.send(&name, patience));
        let innermost = format!("{name}-0-0");
        tokio::select! {
            biased;
            _ = &mut call => return false,
            () = self.script.await_run(&innermost) => {}
        }
        match fault {
            Fault::KillNode => block_in_place(|| {
                self.node.kill();
                self.node.restart();
            }),
            Fault::StopNode => block_in_place(|| {
                self.node.stop();
                self.node.restart();
            }),
            Fault::KillNats => block_in_place(|| {
                self.nats.kill();
                self.nats.restart();
            }),
            Fault::KillServices => {
                self.services.clear();
                self.services = join_all(APIS.map(|it| Planned::start(&self.script, it.0))).await;
            }
        }
        assert_eq!(call.await, Told::Unknown, "{name}");
        true
    }
}

struct Callers {
    script: Arc<Script>,
    channel: Channel,
    port: u16,
    key: String,
    /// The name of each tree, and what its caller has learned.
    told: RefCell<Vec<(String, Told)>>,
}

impl Callers {
    fn new(Servers { node, script, port, .. }: &Servers) -> Self {
        let key = node.cmtpd(&["api-key", "add", "ada", "--for", "web"]).succeeded().out();
        Self {
            script: Arc::clone(script),
            channel: Caller::new(node).with_idle_timeout(Duration::from_secs(3)).channel(),
            port: *port,
            key: key.trim().to_owned(),
            told: RefCell::default(),
        }
    }

    async fn send(&self, name: &str, patience: Duration) -> Told {
        let Plan { api, kind, .. } = self.script.plan(name);
        let told = if api == "web" {
            over_http(self.port, &self.key, &format!("{kind}/{name}"), String::new()).await
        } else {
            let opcode = if kind == "read" { "0xS" } else { "0xSW" };
            let target = Fqmn::parse(&format!("{opcode}:{api}:{kind}:{name}")).unwrap();
            told_over_quic(&self.channel, Request::new(target).valid_for(patience)).await
        };
        self.told.borrow_mut().push((name.to_owned(), told.clone()));
        told
    }

    /// Sends copies of a tree, until all calls of one have run and its caller is told `expected`.
    async fn repeat(&self, plan: &Plan, expected: &Told) {
        patiently(&format!("{expected:?} for {plan:?}"), async |patience| {
            let name = self.script.add(plan);
            self.send(&name, patience).await == *expected
                && self.script.runs_from(&name).len() >= size_of_tree(plan)
        })
        .await;
    }

    /// Sends several trees at once, and returns the number of their inner writes that took effect.
    async fn send_random(&self, random: &mut Random, patience: Duration) -> usize {
        let apis = ["shop", "web"].repeat(4);
        let names = apis.into_iter().map(|api| self.script.add(&random_plan(random, api, 0)));
        let names = Vec::from_iter(names);
        join_all(names.iter().map(|name| self.send(name, patience))).await;
        let runs = names.iter().flat_map(|name| self.script.runs_from(name));
        runs.filter(|it| it.has_effect && !it.ancestors.is_empty()).count()
    }
}

/// Checks what each caller was told, and that its retries have repeated no effect.
fn check_callers(script: &Script, told: &[(String, Told)]) {
    for (name, told) in told {
        let runs = script.runs_from(name);
        let effects = Vec::from_iter(runs.iter().filter(|it| it.has_effect).map(|it| &it.name));
        let is_true = match told {
            Told::Success(_) => runs.iter().any(|it| it.name == *name),
            Told::NoEffect => effects.is_empty(),
            Told::Unknown => true,
        };
        let plan = script.plan(name);
        assert!(is_true, "{name} got {told:?} after {effects:?}: {plan:#?}");
        let distinct = BTreeSet::from_iter(&effects).len();
        assert_eq!(distinct, effects.len(), "a write ran twice in {effects:?}: {plan:#?}");
    }
}

/// Compares the journal with the services' own record.
fn check_journal(script: &Script, entries: &[Value]) {
    let mut by_id = BTreeMap::<&str, Vec<&Value>>::new();
    for entry in entries {
        by_id.entry(entry["message_id"].as_str().unwrap()).or_default().push(entry);
    }
    let of_type = |id: &str, name: &str| -> Vec<&Value> {
        by_id.get(id).into_iter().flatten().copied().filter(|it| it["type"] == name).collect()
    };
    let index = |entry: &Value| entry["index"].as_u64().unwrap();
    let has =
        |entry: &Value, flag: EntryFlags| entry["flags"].as_u64().unwrap() & u64::from(flag.0) != 0;

    let runs = script.runs();
    let writes: Vec<&Run> = runs.iter().filter(|it| it.kind != "read").collect();
    for run in &writes {
        let tree = script.plan(run.name.split('-').next().unwrap());
        let case = format!("{run:?} of {tree:#?}");
        assert_ne!(run.kind, "unlisted", "{case}");
        // A caller may send its ID again after an attempt without effect.
        let intents = of_type(&run.id, "intent");
        let count = writes.iter().filter(|it| it.id == run.id).count();
        assert!(intents.len() >= count, "a write ran without an intent: {case}");
        assert_eq!(of_type(&run.id, "outcome").len(), intents.len(), "{case}");

        let begin = index(intents[intents.len() - 1]);
        let outcome = |id: &str| of_type(id, "outcome").into_iter().find(|it| index(it) > begin);
        let own = outcome(&run.id).unwrap();
        assert!(!(run.has_effect && has(own, EntryFlags::NO_EFFECT)), "{own} denies {case}");
        for id in &run.ancestors {
            let has_begun = of_type(id, "intent").into_iter().any(|it| index(it) < begin);
            assert!(has_begun, "{id} has no intent above {case}");
            let above = outcome(id).unwrap_or_else(|| panic!("{id} ended before {case}"));
            let is_denied = run.has_effect && has(above, EntryFlags::NO_EFFECT);
            assert!(!is_denied, "{above} denies {case}");
            // After a crash, the node closes the open writes in any order.
            let has_waited = index(above) > index(own) || has(above, EntryFlags::OUTCOME_UNKNOWN);
            assert!(has_waited, "{above} precedes {own}: {case}");
        }
    }
    let inner = writes.iter().filter(|it| !it.ancestors.is_empty()).count();
    println!("{} runs, {inner} of them inner writes, and {} entries", runs.len(), entries.len());
}

fn check_audit(node: &Node) {
    let data = node.data().to_str().unwrap();
    let options = ["--pin", &node.did, "--policies", "journal", "--json"];
    let output = Home::empty().cmtp(["audit", "verify", data].into_iter().chain(options));
    let report = output.succeeded().json();
    assert_eq!(report["verdict"], "sound", "{report:#}");
    assert_eq!(report["counts"]["findings"], 0, "{report:#}");
    assert_eq!(report["counts"]["open"], 0, "{report:#}");
}
