//! `cmtpd upgrade`, and programs from before duplex calls.

use std::fs;
use std::path::Path;
use std::process::Command;

use cmtp_tests::cluster::{Cluster, fails, succeeds};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, Running, reserve_port, stdout_of};

use super::scene::{Api, Duplex, Entrance, handshake};

/// Gives a stopped node the keys file of an earlier release.
pub fn downgrade(node: &Node) {
    let file = node.data().join("online.keys");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace("cmtp-duplex-", "cmtp-")).unwrap();
}

fn is_upgraded(node: &Node) -> bool {
    fs::read_to_string(node.data().join("online.keys")).unwrap().starts_with("cmtp-duplex-")
}

/// Asserts that a WebSocket gets 501 and a large upload 413, with `advice`.
#[track_caller]
fn assert_rejects(entrance: &Entrance, advice: &str) {
    let websocket = entrance.send(&handshake(entrance.call("GET /chat"))).response();
    for (response, status) in
        [(websocket, 501), (entrance.upload(Some(90_000_000)).response(), 413)]
    {
        assert!(response.status() == status && response.text().contains(advice), "{response}");
    }
}

fn door_to(mut command: Command, url: &str, token: &str) -> Entrance {
    command.args(["door", url, "--token", token, "--for", "shop", "--write", "0xS:shop:**"]);
    Entrance { door: ApiDoor::spawn(&mut command), key: None, state: None }
}

#[test]
fn an_existing_node_needs_the_upgrade() {
    // [DUP-22]
    let mut duplex =
        Duplex::new("[[route]]\napi = \"docs\"\nto = \"http://127.0.0.1:1\"\nmethods = [\"GET\"]");
    duplex.node.kill();
    downgrade(&duplex.node);
    duplex.node.restart();
    let (entrances, backup) = (duplex.all(), duplex.home.file("backup"));
    entrances.iter().for_each(|entrance| assert_rejects(entrance, "cmtpd upgrade"));
    succeeds(&duplex.node, &["backup", backup.to_str().unwrap()]);
    succeeds(&duplex.node, &["keys", "rotate"]);

    let listed = duplex.node.cmtpd(&["upgrade", "--dry-run"]).succeeded().err();
    assert!(listed.contains("gain WebSockets: shop\n"), "{listed}");
    assert!(fails(&duplex.node, &["upgrade"]).contains("--yes") && !is_upgraded(&duplex.node));
    succeeds(&duplex.node, &["upgrade", "--yes"]);
    until("the node applies it", || duplex.log().contains("was upgraded").then_some(()));
    // A door trusts its list of routes for a second.
    std::thread::sleep(std::time::Duration::from_secs(1));
    entrances.iter().for_each(|entrance| duplex.api.converse(entrance).exchange());
    succeeds(&duplex.node, &["keys", "rotate", "--now"]);
    assert!(succeeds(&duplex.node, &["upgrade"]).contains("already"));

    let fence = duplex.node.data().join("journal/needs-a-newer-cmtpd.unfinished");
    duplex.node.kill();
    duplex.node.restart();
    assert!(fence.is_dir());
    duplex.node.kill();
    succeeds(&duplex.node, &["restore", backup.to_str().unwrap()]);
    assert!(!is_upgraded(&duplex.node) && !fence.exists());
}

#[test]
fn an_existing_cluster_needs_the_upgrade() {
    // [DUP-22] [CLU-22]
    let (api, home) = (Api::new(), Home::new());
    let mut cluster = Cluster::single_node(&api.config("", 0, ""), None);
    cluster[1].kill();
    downgrade(&cluster[1]);
    cluster[1].restart();
    cluster.init();
    cluster.grow(3);
    let token = cluster.any().grant(&home.did, &["--scope", "0xS:**", "--write", "0xS:**"]);
    let entrance = door_to(home.command(), &cluster.url(""), &token);
    cluster.command(&["cluster", "upgrade"]);
    assert_rejects(&entrance, "cmtpd upgrade");

    let follower = cluster.followers()[0];
    succeeds(&cluster[follower], &["upgrade", "--yes"]);
    for id in cluster.ids() {
        until("each member has the new header", || is_upgraded(&cluster[id]).then_some(()));
    }
    cluster.command(&["keys", "rotate", "--root", &cluster.root()]);
    cluster.command(&["cluster", "transfer"]);
    api.converse(&entrance).exchange();
    cluster.command(&["cluster", "check"]);
    assert!(cluster.ids().into_iter().all(|id| is_upgraded(&cluster[id])));
    stdout_of(
        home.command()
            .args(["audit", "verify", "--pin", &cluster.did])
            .arg(cluster[follower].data()),
    );
}

#[test]
#[ignore = "tests/run https-released"]
fn the_first_release_rejects_duplex_calls_and_their_data() {
    // [DUP-1] [DUP-12] [DUP-22]
    let folder = std::env::var_os("CMTP_RELEASED").expect("tests/run builds it");
    let mut duplex = Duplex::new("");
    let released = |program: &str| {
        let mut command = Command::new(Path::new(&folder).join(program));
        command.env("CMTP_HOME", duplex.home.file("released"));
        command
    };
    let grant = ["--scope", "0xS:**", "--write", "0xS:**"];
    stdout_of(released("cmtp").args(["id", "new", "--no-passphrase"]));
    let did = stdout_of(released("cmtp").args(["id", "show"])).trim().to_owned();
    assert_rejects(
        &door_to(released("cmtp"), &duplex.node.url(""), &duplex.node.grant(&did, &grant)),
        "",
    );

    let (data, address) = (duplex.home.file("old"), format!("127.0.0.1:{}", reserve_port()));
    let mut serve = released("cmtpd");
    serve.args([
        "serve",
        "--listen",
        &address,
        "--api",
        &format!("shop={}", duplex.api.url()),
        "--data",
    ]);
    let _old = Running::start(serve.arg(&data));
    until("the node runs", || {
        released("cmtpd")
            .arg("status")
            .arg("--data")
            .arg(&data)
            .output()
            .unwrap()
            .status
            .success()
            .then_some(())
    });
    let token = stdout_of(
        released("cmtpd")
            .args(["grant", "--to", &duplex.home.did])
            .args(grant)
            .arg("--data")
            .arg(&data),
    );
    assert_rejects(
        &door_to(duplex.home.command(), &format!("cmtp://{address}"), token.trim()),
        "older node",
    );

    let mut upgrade = Command::new(cmtp_tests::binary("cmtpd"));
    let upgraded = upgrade.args(["upgrade", "--yes", "--data"]).arg(&data).output().unwrap();
    assert!(!upgraded.status.success() && upgraded.err().contains("restart it"), "{upgraded:?}");

    let entrance = duplex.own_door();
    let mut conversation = duplex.api.converse(&entrance);
    conversation.exchange();
    drop(conversation.api);
    duplex.proof(&entrance, &conversation.head);
    let verified = released("cmtp")
        .arg("verify")
        .arg(entrance.door.proof(conversation.head.id()))
        .output()
        .unwrap();
    assert!(
        !verified.status.success() && (verified.out() + &verified.err()).contains("version"),
        "{verified:?}"
    );
    duplex.node.kill();
    fs::remove_file(duplex.node.data().join("cmtpd.toml")).unwrap();
    let start = || {
        released("cmtpd").arg("serve").arg("--data").arg(duplex.node.data()).output().unwrap().err()
    };
    assert!(start().contains("online.keys"));
    downgrade(&duplex.node);
    assert!(start().contains("journal: Is a directory"));
}
