//! The copy that `cmtpd restore --test` makes.

use cmtp_tests::witness::until;
use cmtp_tests::{Node, OutputExt, reserve_port};

use super::super::client::Call;
use super::{CONFIG, Public, add_key, with};

#[test]
fn a_rehearsal_serves_calls_but_no_evidence() {
    // [ARC-17]
    let real = Public::new("");
    let (node, home) = (&real.scene.node, &real.scene.home);
    let bob = add_key(node, &["bob"]);
    let old_link = real.link(&with(&bob, "POST /a"));
    home.cmtp(["call", &node.url("0xSW:shop:a"), "--data", "x"]).succeeded();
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
    until("the copy has a checkpoint", || data.join("log/1/checkpoint").exists().then_some(()));
    let status =
        |path: &str| Call::new(&format!("GET {path}")).try_to(&monitoring).unwrap().status();
    assert_eq!(["/healthz", "/log/1/checkpoint"].map(status), [200, 404]);
    // One caller has a session in the backup, and the other logs in.
    for caller in [home, &copy.scene.home] {
        let url = copy.scene.node.url("0xSW:shop:a");
        let said = caller.cmtp(["call", &url, "--pin", &node.did, "--data", "x"]).both();
        assert!(said.contains(NO_PROOFS), "{said}");
    }
    assert_eq!(copy.scene.upstream.take().len(), 1);
    copy.scene.node.cmtpd(&["status"]).succeeded();
    home.cmtp(["call", &node.url("0xSW:shop:a"), "--data", "x"]).succeeded();
}

const NO_PROOFS: &str = "gives no proofs";
