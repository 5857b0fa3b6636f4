//! Groups that share the events of a channel: normal use, and crashes of members and nodes. See
//! `cmtp-spec/spec/29-events.md`.

mod backlog;
mod commits;
mod members;
mod removal;

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::process::Output;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cmtp_client::{Channel, Event, Events, Group, Request};
use cmtp_codec::{Field, Fqmn};
use cmtp_tests::jetstream::Shop;
use cmtp_tests::load::Caller;
use cmtp_tests::{Home, Node, OutputExt, Running, size, size_from};
use futures::StreamExt;
use futures::future::join_all;
use serde_json::Value;

struct Scene {
    node: Node,
    home: Home,
    token: String,
}

impl Scene {
    fn new() -> Self {
        Self::on(Node::start(""))
    }

    fn on(node: Node) -> Self {
        let home = Home::new();
        let token = node.grant(&home.did, &["--read", "0xE:**", "--write", "0xE:**"]);
        Self { node, home, token }
    }

    fn run(&self, command: &str, arguments: &[&str]) -> Output {
        let url = self.node.url("orders");
        let command = command.split(' ').chain([url.as_str()]).chain(arguments.iter().copied());
        self.home.cmtp(command.chain(["--token", &self.token]))
    }

    /// Returns the output of a command that must succeed.
    fn says(&self, command: &str, arguments: &[&str]) -> String {
        let output = self.run(command, arguments);
        assert!(output.status.success(), "{command} {arguments:?}: {}", output.err());
        output.out().trim_end().to_owned()
    }

    /// Returns the number of remaining events and dead letters of each group.
    fn groups(&self) -> BTreeMap<String, (u64, u64)> {
        let list: Value = serde_json::from_str(&self.says("group list", &["--json"])).unwrap();
        let groups = list["groups"].as_array().unwrap().iter();
        let number = |group: &Value, name: &str| group[name].as_u64().unwrap();
        let group = |it: &Value| {
            (it["group"].as_str().unwrap().to_owned(), (number(it, "left"), number(it, "dead")))
        };
        groups.map(group).collect()
    }
}

#[test]
fn a_command_processes_the_events_of_a_group() {
    let mut scene = Scene::new();
    for order in ["tea", "glass", "rice", "poison"] {
        scene.says("pub", &[order]);
    }
    let member = |run: &str, more: &[&str]| {
        let work = ["--group", "billing", "--run", run, "--tries", "2"];
        scene.says("sub", &[&work[..], more].concat())
    };
    let bill = "read order; [ $order != poison ] && echo $CMTP_EVENT $order || { echo it is bad >&2; false; }";
    assert_eq!(member(bill, &["--count", "3"]), "1 tea\n2 glass\n3 rice");
    // The event is redelivered, then becomes a dead letter.
    assert_eq!(member(bill, &["--count", "2"]), "");
    assert_eq!(scene.says("group dead", &["billing"]), "4 poison (it is bad)");
    // Another group, without a command, gets all events.
    assert_eq!(scene.says("sub", &["--group", "stock", "--count", "3"]), "tea\nglass\nrice");
    let expected = [("billing".to_owned(), (0, 1)), ("stock".to_owned(), (1, 0))];
    assert_eq!(scene.groups(), BTreeMap::from(expected.clone()));
    // Recover from disk, then from the journal alone.
    scene.node.kill();
    scene.node.restart();
    assert_eq!(scene.groups(), BTreeMap::from(expected.clone()));
    scene.node.kill();
    fs::remove_file(scene.node.data().join("index")).unwrap();
    scene.node.restart();
    assert_eq!(scene.groups(), BTreeMap::from(expected));
    assert_eq!(scene.says("group dead", &["billing"]), "4 poison (it is bad)");

    scene.says("group retry", &["billing", "4"]);
    assert_eq!(scene.says("sub", &["--group", "billing", "--count", "1"]), "poison");
    scene.says("group seek", &["billing", "3"]);
    assert_eq!(scene.says("sub", &["--group", "billing", "--count", "2"]), "rice\npoison");
    assert_eq!(scene.groups()["billing"], (0, 0));
    // A member that claims more events than `--count` releases the rest.
    scene.says("group seek", &["billing", "1"]);
    let some = ["--group", "billing", "--concurrency", "4", "--count", "2"];
    assert_eq!(scene.says("sub", &some), "tea\nglass");
    assert_eq!(scene.says("sub", &some), "rice\npoison");
    // Seeking by time works too.
    scene.says("group seek", &["billing", "1h"]);
    assert_eq!(scene.groups()["billing"], (4, 0));
    assert_eq!(scene.says("sub", &["--from", "1h", "--count", "1"]), "tea");
    scene.says("group seek", &["billing", "2999-01-01T00:00Z"]);
    assert_eq!(scene.groups()["billing"], (0, 0));
    for (arguments, says) in [
        (&["seek", "billing", "9"][..], "the newest event is 4"),
        (&["drop", "billing", "5"], "is not published yet"),
        (&["drop", "no group", "1"], "invalid group name"),
    ] {
        let output = scene.run(&format!("group {}", arguments[0]), &arguments[1..]);
        assert!(output.err().contains(says), "{arguments:?}: {}", output.err());
    }
}

#[test]
fn joining_a_group_needs_write_access_to_it() {
    // [GRP-1]
    let scene = Scene::new();
    scene.says("pub", &["tea"]);
    let url = scene.node.url("orders");
    let join = |arguments: &[&str], more: &[&str]| {
        let token = scene.node.grant(&scene.home.did, arguments);
        let command = ["sub", &url, "--group", "billing", "--count", "1", "--token", &token];
        scene.home.cmtp([&command[..], more].concat())
    };
    let read = ["--read", "0xE:orders"];
    for write in ["0xE:orders", "0xE:orders:stock", "0xE:billing"] {
        let output = join(&[&read[..], &["--write", write]].concat(), &[]);
        assert_eq!(output.status.code(), Some(1), "{write}");
        assert!(output.err().contains("0xEW:orders:billing"), "{}", output.err());
        assert!(output.err().contains("access to that target too"), "{output:?}");
    }
    let token = scene.node.grant(&scene.home.did, &read);
    let output = scene.home.cmtp(["group", "seek", &url, "billing", "1", "--token", &token]);
    assert!(output.err().contains("--write '0xEW:orders:billing'"), "{output:?}");
    // Permission to settle events does not include reading them.
    let output = join(&["--write", "0xE:orders:billing"], &[]);
    assert_eq!((output.status.code(), output.out()), (Some(1), String::new()));
    let output = join(&[&read[..], &["--write", "0xE:orders:billing"]].concat(), &[]);
    assert_eq!(output.out(), "tea\n", "{}", output.err());
}

/// Deliveries and settlements of a group, shared by its members.
#[derive(Default)]
struct Told {
    /// Events that were settled as done or as failed.
    over: HashSet<u64>,
    /// The last event delivered for each key.
    last: HashMap<String, u64>,
}

impl Told {
    /// Records the delivery of an event that is settled immediately.
    fn takes(&mut self, event: &Event) -> u64 {
        let (sequence, key) = (event.sequence(), event.json()["key"].as_str().unwrap().to_owned());
        // An event may be redelivered if the node died before it recorded the settlement.
        if !self.over.contains(&sequence) {
            let before = self.last.insert(key, sequence).unwrap_or_default();
            // [GRP-4] All earlier events with the same key are settled.
            let is_next = before < sequence && (before == 0 || self.over.contains(&before));
            assert!(is_next || before == sequence, "{sequence} came behind {before}");
        }
        sequence
    }
}

fn orders(opcode: &str) -> Fqmn {
    Fqmn::parse(&format!("{opcode}:orders")).unwrap()
}

/// Processes some events, then leaves without settling the ones it still has.
async fn member(channel: Channel, group: &str, told: &Mutex<Told>) {
    let says = Group::new(channel.clone(), &orders("0xE"), group).unwrap();
    let mut events = Events::shared(channel, orders("0xE"), group, 200);
    for _ in 0..20 {
        let (mut done, mut poison) = (Vec::new(), Vec::new());
        while done.is_empty() && poison.is_empty() || events.is_at_hand() {
            let event = events.next().await.unwrap().expect("a channel has no end");
            let mut told = told.lock().unwrap();
            let sequence = told.takes(&event);
            if sequence.is_multiple_of(100) { poison.push(sequence) } else { done.push(sequence) }
        }
        told.lock().unwrap().over.extend(done.iter().chain(&poison));
        if !poison.is_empty() {
            assert!(says.bury(&poison, "poison").await.unwrap().is_success());
        }
        if !done.is_empty() {
            assert!(says.ack(&done).await.unwrap().is_success());
        }
    }
}

/// Publishes `count` events from several concurrent tasks.
async fn publish(caller: &Caller, count: u64) {
    let publishers = (0..PUBLISHERS).map(|publisher| {
        let channel = caller.channel();
        tokio::spawn(async move {
            for number in (publisher..count).step_by(PUBLISHERS as usize) {
                let key = Field::new("key", (number % size(50, 500)).to_string()).unwrap();
                let request = Request::new(orders("0xEW")).field(key).body(number.to_string());
                assert!(channel.call(request).await.unwrap().is_success());
            }
        })
    });
    join_all(publishers).await.into_iter().for_each(Result::unwrap);
}

const PUBLISHERS: u64 = 32;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_group_gets_each_event_despite_member_and_node_crashes() {
    // [GRP-2] [GRP-3] [GRP-4]
    let rounds: u64 = size_from("CMTP_ROUNDS", 1, 2);
    let count: u64 = size_from("CMTP_EVENTS", 300, 1_000);
    let mut node = Node::start("");
    let caller = Caller::allowed(&node, &["--read", "0xE:**", "--write", "0xE:**"]);
    let mut shop = Shop::new(&node).await;
    let mut exported = shop.messages("shop.orders").await;
    let _outlet = Running::start(&mut shop.command("export", &node.url("orders"), "shop.orders"));
    let groups = ["billing", "stock", "mail"].map(|name| (name, Arc::<Mutex<Told>>::default()));
    let members = groups.iter().flat_map(|(name, told)| {
        (0..2).map(|_| {
            let (channel, name, told) = (caller.channel(), *name, Arc::clone(told));
            tokio::spawn(async move {
                loop {
                    member(channel.clone(), name, &told).await;
                }
            })
        })
    });
    let members: Vec<_> = members.collect();
    let work = async {
        exported.next().await.expect("the outlet has begun");
        drop(exported);
        for round in 1..=rounds {
            let reached = |(_, told): &(_, Arc<Mutex<Told>>)| {
                told.lock().unwrap().over.len() as u64 >= round * count / (rounds + 1)
            };
            while !groups.iter().all(reached) {
                assert!(members.iter().all(|it| !it.is_finished()));
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            shop.server.kill();
            shop.server.restart();
            node.kill();
            node.restart();
        }
    };
    tokio::join!(publish(&caller, count), work);
    let channel = caller.channel();
    let is_done = async || {
        assert!(members.iter().all(|it| !it.is_finished()));
        let verb = Field::new("verb", "groups").unwrap();
        let answer = channel.call(Request::new(orders("0xE")).field(verb)).await.unwrap();
        let list: Value = serde_json::from_slice(&answer.body().unwrap()).unwrap();
        list["groups"].as_array().unwrap().iter().all(|it| it["left"] == 0)
    };
    while !is_done().await {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    for (name, told) in &groups {
        assert_eq!(told.lock().unwrap().over, (1..=count).collect(), "{name}");
        let mut dead = Vec::new();
        let mut letters = Events::dead_letters(channel.clone(), orders("0xE"), name);
        while let Some(letter) = letters.next().await.unwrap() {
            dead.push(letter.sequence());
        }
        assert_eq!(dead, (1..=count).filter(|it| it.is_multiple_of(100)).collect::<Vec<_>>());
    }
    members.iter().for_each(tokio::task::JoinHandle::abort);
    let mut exported = shop.messages("shop.orders").await;
    for sequence in 1..=count {
        let headers = exported.next().await.unwrap().message.headers.unwrap();
        assert_eq!(headers.get("Cmtp-Sequence").unwrap().as_str(), sequence.to_string());
    }
}
