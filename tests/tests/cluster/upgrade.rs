//! The upgrade of a cluster from the last release, as `docs/operations/upgrade.md` describes it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fs};

use cmtp_harness::upstream::Upstream;
use cmtp_tests::cluster::{Cluster, fails, succeeds};
use cmtp_tests::witness::until;
use cmtp_tests::{Home, NatsServer, Node, binary, stdout_of};

use crate::api::client::Call;
use crate::cluster::{CONFIG, User};

const API: &str = "[[route]]\napi = 'shop'\nto = 'UPSTREAM'\npublic = ['*']\n\
                   [https]\nlisten = '127.0.0.1:PORT'\nplain = true\n";
const NEW_ROUTE: &str = "\n[[route]]\napi = 'tea'\nto = 'nats:tea'\ncalls = ['shop']\n";
const INVALID_KEYS: &str = "not a valid online key file";

#[test]
#[ignore = "tests/run cluster-upgrade"]
fn members_are_upgraded_one_at_a_time() {
    // [CLU-22]
    let released = released();
    let upstream = Upstream::start();
    let nats = NatsServer::start();
    let mut scene = Scene::start(&released, &upstream, &nats);

    // An operator can go back until the last member has the new release.
    scene.install(3, &binary("cmtpd"));
    scene.install(3, &released);
    for id in [3, 2] {
        scene.install(id, &binary("cmtpd"));
    }
    scene.assert_new_settings_wait_for_member_1();
    scene.install(1, &binary("cmtpd"));
    until("the level is raised", || (scene.cluster.status()["level"] == 6).then_some(()));
    let root = scene.cluster.root();
    scene.cluster.command(&["member", "add", "ada", &Home::new().did, "--root", &root]);
    let file = scene.with_new_settings();
    scene.cluster.command(&["cluster", "apply", "--yes", "--force", "--config", &file]);
    scene.call_each_member();

    for id in scene.cluster.ids() {
        let mut audit = scene.user.command(&["audit", "verify", "--policies", "journal"]);
        let audit = audit.args(["--pin", &scene.cluster.did]).arg(scene.cluster[id].data());
        let report = stdout_of(audit);
        assert!(report.starts_with("sound"), "member {id}: {report}");
    }

    let backup = scene.cluster.file("backup").display().to_string();
    scene.cluster.command(&["backup", &backup]);
    assert_only_this_release_restores(&backup, &root);
}

#[test]
#[ignore = "tests/run cluster-upgrade"]
fn the_last_release_rejects_the_data_of_an_upgraded_node() {
    // [NKY-17]
    let mut single = Cluster::single_node_of(released(), CONFIG);
    let root = single.root();
    let [before, after] = ["before", "after"].map(|it| single.file(it).display().to_string());
    succeeds(&single[1], &["backup", &before]);
    single.stop(1);
    single[1].program = binary("cmtpd");
    single[1].restart();
    succeeds(&single[1], &["backup", &after]);
    single.stop(1);
    assert_only_this_release_restores(&after, &root);

    single[1].program = released();
    let error = fails(&single[1], &["serve", "--listen", "127.0.0.1:0"]);
    assert!(error.contains(INVALID_KEYS), "{error}");
    // The way back remains open.
    succeeds(&single[1], &["restore", &before, "--root", &root]);
    single[1].restart();
}

fn released() -> PathBuf {
    PathBuf::from(env::var_os("CMTP_RELEASED").expect("tests/run builds it")).join("cmtpd")
}

/// [NKY-17] The last release would skip the differences in the journal, and restore outdated policies.
fn assert_only_this_release_restores(backup: &str, root: &str) {
    let folder = tempfile::tempdir().unwrap();
    let mut node = Node::stopped(folder.path());
    let restore = ["restore", backup, "--root", root];
    node.program = released();
    let error = fails(&node, &restore);
    assert!(error.contains(INVALID_KEYS), "{error}");
    node.program = binary("cmtpd");
    succeeds(&node, &[&restore[..], &["--keep-api-keys"]].concat());
}

/// Three members, with a caller over QUIC and one over HTTPS.
struct Scene {
    cluster: Cluster,
    /// The address of each member's HTTPS listener.
    listeners: BTreeMap<u64, String>,
    user: User,
    api_key: String,
    /// The number of writes to State, which is also the stored value.
    writes: u32,
}

impl Scene {
    fn start(program: &Path, upstream: &Upstream, nats: &NatsServer) -> Self {
        let api = API.replace("UPSTREAM", &upstream.url());
        let config = format!("bus = '{}'\n{CONFIG}{api}", nats.url);
        let first = config.replace("PORT", "0");
        let mut cluster = Cluster::single_node_of(program.to_owned(), &first);
        let api_key = cluster.command(&["api-key", "add", "ada", "--for", "shop"]);
        cluster.init();
        cluster.grow(3);
        let listeners = cluster.restart_with_ports(&config);
        let user = User::new(cluster.any());
        user.body(&cluster.url("0xSW:0x001:writes"), &["--data", "0"]);
        Self { cluster, listeners, user, api_key: api_key.trim().to_owned(), writes: 0 }
    }

    /// Returns a file with a further route, whose settings the last release does not know.
    fn with_new_settings(&self) -> String {
        let config = fs::read_to_string(self.cluster[3].data().join("cmtpd.toml")).unwrap();
        let file = self.cluster.file("new.toml");
        fs::write(&file, config + NEW_ROUTE).unwrap();
        file.display().to_string()
    }

    /// [CLU-31] Only member 1 has the last release. It rejects the settings, or else cannot be asked.
    fn assert_new_settings_wait_for_member_1(&mut self) {
        let file = self.with_new_settings();
        let assert_rejected = |cluster: &Cluster, cause: &str| {
            let apply = ["cluster", "apply", "--yes", "--force", "--config", &file];
            // An election can interrupt the command.
            until(cause, || {
                let error = fails(&cluster[3], &apply);
                eprint!("{error}");
                (error.contains("member 1") && error.contains(cause)).then_some(())
            });
        };
        assert_rejected(&self.cluster, "calls");
        self.cluster.stop(1);
        assert_rejected(&self.cluster, "may run an earlier release");
        self.cluster[1].restart();
        self.call_each_member();
    }

    fn install(&mut self, id: u64, program: &Path) {
        self.cluster.stop(id);
        program.clone_into(&mut self.cluster[id].program);
        self.cluster[id].restart();
        self.call_each_member();
    }

    /// Lets each member lead and serve both callers, and then compares the members' journals.
    fn call_each_member(&mut self) {
        for (id, listener) in &self.listeners {
            self.cluster.command(&["cluster", "transfer", &id.to_string()]);
            let stored = self.user.body(&self.cluster.url("0xS:0x001:writes"), &[]);
            assert_eq!(stored, self.writes.to_string());
            self.writes += 1;
            let write = self.cluster.url("0xSW:0x001:writes");
            self.user.body(&write, &["--data", &self.writes.to_string()]);
            for line in ["GET /orders", "POST /orders"] {
                let bearer = format!("Bearer {}", self.api_key);
                let call = Call::new(line).header("authorization", &bearer);
                until(line, || call.try_to(listener).ok().filter(|it| it.status() == 200));
            }
        }
        self.cluster.command(&["cluster", "check"]);
    }
}
