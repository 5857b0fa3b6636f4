//! A seeded mix of calls, retries, backups, rotations, restores and audits.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Output;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_client::{
    Channel, Client, ClientConfig, Expectations, Identity, PreparedRequest, ProofVerdict, Request,
    Trust, evaluate,
};
use cmtp_codec::{Digest, Fqmn, KeyList, Verified};
use cmtp_tests::mesh::Counter;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, size};

use super::{FAST_LOG, back_up, copy_back, path, stop};

struct Model {
    node: Node,
    counter: Counter,
    identity: Arc<Identity>,
    auditor: Home,
    /// Every write that was sent, by its number.
    writes: Vec<PreparedRequest>,
    proofs: Vec<Bytes>,
    lists: Vec<Arc<Verified<KeyList>>>,
    /// The writes in the node's journal.
    journal: BTreeSet<usize>,
    backups: Vec<(PathBuf, BTreeSet<usize>)>,
    /// The writes that the auditor has seen since it last accepted a loss.
    audited: BTreeSet<usize>,
    has_theft: bool,
}

impl Model {
    fn start() -> Self {
        let counter = Counter::start();
        Self {
            node: Node::start(&(FAST_LOG.to_owned() + &counter.routes(""))),
            counter,
            identity: Arc::new(Identity::from_seed(&[7; 32]).unwrap()),
            auditor: Home::empty(),
            writes: Vec::new(),
            proofs: Vec::new(),
            lists: Vec::new(),
            journal: BTreeSet::new(),
            backups: Vec::new(),
            audited: BTreeSet::new(),
            has_theft: false,
        }
    }

    /// Sends a new write, which must succeed, and then every earlier one again.
    async fn write(&mut self) {
        let grant = ["--read", "0xS:**", "--write", "0xS:**"];
        let token = Some(self.node.grant(&self.identity.did().to_string(), &grant));
        let client =
            Client::new(ClientConfig { token, ..ClientConfig::new(Arc::clone(&self.identity)) });
        let (host, port) = self.node.address.split_once(':').unwrap();
        let channel = Channel::new(client.unwrap(), host, port.parse().unwrap(), Trust::FirstUse);
        let number = self.writes.len();
        let request = Request::new(Fqmn::parse("0xSW:pay").unwrap()).body(number.to_string());
        let request = channel.prepare(request.valid_for(Duration::from_secs(1800))).await.unwrap();
        let answer = channel.send_once(&request).await.unwrap();
        assert!(answer.is_success(), "{} {:?}", answer.status(), answer.detail());
        self.journal.insert(number);
        self.proofs.push(answer.to_saved().to_stored());
        self.lists.push(channel.connect().await.unwrap().keys());
        self.writes.push(request);
        for (number, request) in self.writes.iter().enumerate() {
            let again = channel.send_once(request).await;
            assert_eq!(self.counter.count(&number.to_string()), 1, "write {number}: {again:?}");
        }
        channel.close().await;
    }

    fn rotate(&mut self, is_theft: bool) {
        stop(&mut self.node);
        self.node.cmtpd(&["keys", "rotate", "--now"][..2 + usize::from(is_theft)]).succeeded();
        self.has_theft |= is_theft;
        self.node.restart();
    }

    /// Restores a backup: with the command over the old data, on a new disk, or by hand.
    fn restore(&mut self, backup: usize, way: usize) {
        let Some((backup, journal)) = self.backups.get(backup % self.backups.len().max(1)) else {
            return;
        };
        stop(&mut self.node);
        match way {
            0 => {}
            1 => fs::remove_dir_all(self.node.data()).unwrap(),
            _ => copy_back(&self.node, backup),
        }
        if way < 2 {
            self.node.cmtpd(&["restore", path(backup)]).succeeded();
        }
        self.journal = journal.clone();
        self.node.restart();
    }

    fn audit(&mut self) {
        let data = path(self.node.data());
        let run =
            |home: &Home| home.cmtp(["audit", "verify", data, "--pin", &self.node.did, "--json"]);
        until("a checkpoint covers the journal", || {
            let counts = &run(&Home::empty()).json()["counts"];
            (counts["logged"] == counts["entries"]).then_some(())
        });
        let output = run(&self.auditor);
        if !self.audited.is_subset(&self.journal) {
            output.exited(4);
        }
        // A restore by hand can bring back a stolen key. If no other key has signed, the audit stores nothing.
        let is_stolen = |output: &Output| {
            let report = output.json();
            report["gaps"]["stolen-key"]["count"] == report["counts"]["entries"]
        };
        if is_stolen(&output) && output.status.code() == Some(5) {
            return;
        }
        if !output.status.success() {
            for finding in output.json()["findings"].as_array().unwrap() {
                assert!(
                    ["lost", "other-root", "shrunk"].contains(&finding["kind"].as_str().unwrap()),
                    "{finding}"
                );
            }
            self.auditor.cmtp(["audit", "accept", &self.node.did]).succeeded();
            let again = run(&self.auditor);
            if is_stolen(&again) {
                again.exited(5);
                self.audited.clear();
                return;
            }
            again.succeeded();
        }
        self.audited.clone_from(&self.journal);
    }

    /// Verifies every proof as a stranger, under each key list, and under all of them.
    fn verify(&self) {
        let known = self.lists.chunks(1).chain([&[], &self.lists[..]]);
        for (lists, proof) in known.flat_map(|lists| self.proofs.iter().map(move |it| (lists, it)))
        {
            let mut expected = Expectations::of_node(self.node.did.parse().unwrap());
            expected.key_lists = lists.to_vec();
            match evaluate(proof.clone(), &expected).verdict {
                ProofVerdict::Authentic => {}
                ProofVerdict::Consistent(cause) => {
                    // A restore by hand brings back a key that another list has ended.
                    assert!(
                        !lists.is_empty()
                            && (self.has_theft || cause.to_string().contains("conflict")),
                        "{cause}"
                    );
                }
                verdict => panic!("{verdict}"),
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn restores_keep_proofs_valid_run_no_write_twice_and_hide_no_loss() {
    // [RCP-17] [IDM-12] [AUD-23]
    for seed in 0..size(2, 40) {
        let mut model = Model::start();
        model.write().await;
        for step in 0..24 {
            let dice = Digest::of(format!("{seed} {step}").as_bytes()).0.map(usize::from);
            println!("seed {seed}, step {step}: {:?}", [dice[0] % 10, dice[1], dice[2] % 3]);
            match if step == 0 { 0 } else { dice[0] % 10 } {
                0 | 1 => {
                    let backup = back_up(&model.node, &model.auditor, &format!("backup-{step}"));
                    model.backups.push((backup, model.journal.clone()));
                }
                2 => model.rotate(false),
                3 => model.rotate(true),
                4..=6 => model.restore(dice[1], dice[2] % 3),
                _ => model.audit(),
            }
            model.write().await;
        }
        model.audit();
        model.verify();
    }
}
