//! The copy that `cmtpd restore --test` makes.

use std::fs;

use cmtp_tests::witness::until;
use cmtp_tests::{Node, OutputExt, reserve_port};

use super::super::client::Call;
use super::super::scene::Scene;
use super::{CONFIG, Public, add_key, with};

#[test]
fn a_rehearsal_serves_calls_but_no_evidence() {
    // [ARC-17]
    let real = Public::new("");
    let Scene { node, home, .. } = &real.scene;
    let bob = add_key(node, &["bob"]);
    let old_link = real.link(&with(&bob, "POST /a"));
    let token = node.grant(&home.did, &["--write", "0xSW:shop:**"]);
    let call_to = |node: &Node| {
        home.cmtp(["call", &node.url("0xSW:shop:a"), "--token", &token, "--data", "x"])
    };
    call_to(node).succeeded();
    // The copy gets a key of this name when it starts.
    node.cmtpd(&["api-key", "remove", "ada"]).succeeded();
    let [backup, data] = ["backup", "copy"].map(|name| home.file(name));
    node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    let restore = ["restore", backup.to_str().unwrap(), "--test"];
    let said = Node::stopped(&data).cmtpd(&restore).succeeded().both();
    assert!(said.contains("gives no proofs") && !said.contains("repeat each"), "{said}");

    let monitoring = format!("127.0.0.1:{}", reserve_port());
    let config = format!("{CONFIG}[http]\nlisten = {monitoring:?}\n");
    let copy = Public::with_config(&config, Some(&data));
    let new_link = copy.link(&with(&bob, "POST /a"));
    let evidence = format!("POST /.cmtp/proof?node={}&args=%5B%22keys%22%5D", node.did);
    for call in [
        with(&bob, &format!("GET {old_link}")),
        with(&bob, &format!("GET {new_link}")),
        with(&bob, &format!("GET {new_link}?format=tlog-proof")),
        with(&bob, &evidence),
        with(&bob, "GET /a").header("cmtp-proof", &format!("inline; nonce={}", "0".repeat(32))),
    ] {
        let response = copy.send(&call);
        assert!(response.status() == 403 && response.text().contains(NO_PROOFS), "{response}");
    }
    let checkpoint = until("the copy has a checkpoint", || {
        let logs = fs::read_dir(data.join("log")).ok()?;
        let numbers = logs.filter_map(|it| it.unwrap().file_name().to_str()?.parse::<u32>().ok());
        let path = format!("/log/{}/checkpoint", numbers.max()?);
        data.join(&path[1..]).exists().then_some(path)
    });
    let status =
        |path: &str| Call::new(&format!("GET {path}")).try_to(&monitoring).unwrap().status();
    assert_eq!(["/healthz", &checkpoint].map(status), [200, 404]);
    for output in [call_to(&copy.scene.node), home.cmtp(["login", &copy.scene.node.url("")])] {
        assert!(output.both().contains(NO_PROOFS), "{}", output.both());
    }
    assert_eq!(copy.scene.upstream.take().len(), 1);
    copy.scene.node.cmtpd(&["status"]).succeeded();
    call_to(node).succeeded();
}

const NO_PROOFS: &str = "gives no proofs";
