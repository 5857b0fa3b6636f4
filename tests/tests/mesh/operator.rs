//! The operator's side of the mesh: `cmtpd peer`, routes for peers, monitoring and the demo.

use std::fs;
use std::os::unix::fs::{MetadataExt, chown, symlink};
use std::path::Path;
use std::process::{Command, Output};

use cmtp_tests::help::run;
use cmtp_tests::http::{Service, get};
use cmtp_tests::network::Network;
use cmtp_tests::witness::until;
use cmtp_tests::{
    Home, NatsServer, Node, OutputExt, assert_has, files, python, reserve_port, root, round_trip,
};
use futures::StreamExt;
use serde_json::{Value, json};

use crate::sdk::nats::Packages;

/// Runs `cmtpd` for a node. No argument contains a space.
fn cmtpd(node: &Node, line: &str) -> Output {
    node.cmtpd(&line.split(' ').collect::<Vec<_>>())
}

/// Returns the output of `peer list --json`.
fn peers(node: &Node) -> Vec<Value> {
    let output = cmtpd(node, "peer list --json");
    output.succeeded();
    let lines = output.out();
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn wait_for_link(node: &Node, state: &str) {
    until(&format!("the link is {state}"), || (peers(node)[0]["link"] == state).then_some(()));
}

/// Sets up two nodes and a buyer with the commands of docs/quic/mesh.md. Returns the buyer, and
/// the output of the bank's `peer add`.
fn connect(shop: &Node, bank: &Node, rights: &str) -> (Home, String) {
    let served = cmtpd(bank, &format!("peer add shop {} {rights} --group buyers", shop.did))
        .succeeded()
        .both();
    let url = format!("cmtp://{}@{}", bank.did, bank.address);
    let called = cmtpd(shop, &format!("peer add bank {url} --callers buyers --vouch buyers"))
        .succeeded()
        .both();
    assert_has(&called, &["the node has applied the change", "log in again"]);
    let ada = Home::new();
    cmtpd(shop, &format!("member add ada {} --group buyers", ada.did)).succeeded();
    ada.cmtp(["login", &format!("cmtp://{}@{}", shop.did, shop.address), "--yes"]).succeeded();
    wait_for_link(shop, "up");
    (ada, served)
}

#[test]
fn a_payment_between_two_machines_verifies_under_both_dids() {
    // [MSH-14] [MSH-27]
    let Some(mut network) = Network::enter() else { return };
    let (directory, machines) =
        (tempfile::tempdir().unwrap(), [network.attach(), network.attach()]);
    let secret = directory.path().join("greeter.secret");
    fs::write(&secret, "0123456789abcdef".repeat(2)).unwrap();
    // The service listens on the bank's loopback address, which only the bank's node can reach.
    let mut service = Command::new("env");
    service.args(network.prefix(machines[1])).arg(python().get_program());
    let _service = Service::start(
        service.arg(root().join("cmtp-client/examples/http_service.py")).arg(&secret),
    );
    let example = fs::read_to_string(root().join("cmtp-server/examples/mesh.toml")).unwrap();
    let routes = example.replace("greeter.secret", secret.to_str().unwrap());
    let start = |name: &str, machine: u64, config: &str| {
        let listen = format!("{}:4433", Network::address(machine));
        Node::start_at(&directory.path().join(name), config, &listen, network.prefix(machine))
    };
    let (mut shop, mut bank) =
        (start("shop", machines[0], ""), start("bank", machines[1], &routes));
    let (ada, added) = connect(&shop, &bank, "--write 0xS:greeter");
    assert!(!added.contains("warning"), "{added}");

    // The service responds with the peer only if the node's signature covers it.
    let file = ada.file("paid.cmtp");
    let (path, url) = (file.to_str().unwrap(), format!("{}/@bank/0xSW:greeter", shop.address));
    let paid = ada.cmtp(["call", &url, "--data", "120 CHF", "--save", path]).succeeded().both();
    assert_has(&paid, &[&format!("Hello, {} of {}!", ada.did, shop.did)]);

    shop.kill();
    bank.kill();
    let verify =
        |peer: &str| Home::empty().cmtp(["verify", path, "--pin", &shop.did, "--peer", peer]);
    assert!(verify(&bank.did).succeeded().both().starts_with("authentic"));
    assert!(!verify(&ada.did).status.success());

    // The caller's origin, the shop's forward layer, and the bank's serve layer.
    let saved = fs::read(&file).unwrap();
    for (content, layer) in
        [("120 CHF", "layer 0"), ("[\"buyers\"]", "layer 2"), ("Hello, ", "layer 5")]
    {
        let mut changed = saved.clone();
        let offset = saved.windows(content.len()).position(|it| it == content.as_bytes()).unwrap();
        changed[offset + 2] ^= 1;
        fs::write(&file, changed).unwrap();
        assert_has(&verify(&bank.did).exited(4).both(), &["invalid", layer]);
    }
}

#[tokio::test]
async fn services_learn_the_peer_and_other_routes_reject_it() {
    // [MSH-14] [NAT-23] [HTP-6]
    let (server, shop) = (NatsServer::start(), Node::start(""));
    let echo_headers = "from http.server import *\nclass H(BaseHTTPRequestHandler):\n def do_GET(s):\n  \
        b = str(s.headers).encode(); s.send_response(200); s.send_header('content-length', len(b))\n  \
        s.end_headers(); s.wfile.write(b)\n\
        h = HTTPServer(('127.0.0.1', 0), H); print(h.server_port, flush=True); h.serve_forever()";
    let api = Service::start(python().args(["-c", echo_headers]));
    let bank = Node::start(&format!(
        "bus = \"{}\"\n\
         [[route]]\ntarget = \"0xS:bank:plain\"\nto = \"nats:greeter.hello\"\npeers = true\n\
         [[route]]\ntarget = \"0xS:bank:layered\"\nto = \"nats:orders\"\nactors = [\"{}\"]\n\
         [[route]]\ntarget = \"0xS:bank:closed\"\nto = \"local:echo\"\n\
         [[route]]\napi = \"rates\"\nto = \"http://127.0.0.1:{}\"\nsign = true\npeers = true\n",
        server.url,
        shop.did,
        api.port()
    ));
    // The guide's service, which verifies the caller headers.
    let packages = Packages::new();
    let _greeter = packages.python_greeter(&server, &bank);
    let observer = async_nats::connect(&server.url).await.unwrap();
    let mut requests = observer.subscribe("greeter.hello").await.unwrap();
    round_trip(&observer).await;

    let (ada, added) = connect(&shop, &bank, "--read 0xS:bank:* --read 0xS:rates:**");
    assert_has(
        &added,
        &["route 0xS:bank:closed, which rejects peers; set peers = true", "route 0xS:bank:layered"],
    );
    assert_eq!(added.matches("warning").count(), 2, "{added}");
    let forged = format!("cmtp-peer: {}", ada.did);
    let forward =
        |target: &str| ada.cmtp(["call", &shop.url(&format!("@bank/{target}")), "-H", &forged]);
    let token = bank.grant(&ada.did, &["--read", "0xS:**"]);
    let direct = |target: &str| {
        ada.cmtp(["call", &bank.url(target), "-H", &forged, "--token", &token, "--pin", &bank.did])
    };

    let greeting = format!("Hello, {}!", ada.did);
    for (output, peer) in
        [(forward("0xS:bank:plain"), Some(&*shop.did)), (direct("0xS:bank:plain"), None)]
    {
        assert_has(&output.succeeded().both(), &[&greeting]);
        let headers = requests.next().await.unwrap().headers.unwrap();
        assert_eq!(
            headers.get_all("cmtp-peer").map(|it| it.as_str()).collect::<Vec<_>>(),
            Vec::from_iter(peer)
        );
    }
    let headers = forward("0xS:rates:chf").succeeded().both();
    assert_has(&headers, &[&format!("cmtp-peer: {}\n", shop.did), "\"cmtp-peer\""]);
    assert!(!headers.contains(&forged), "{headers}");
    let headers = direct("0xS:rates:chf").succeeded().both();
    assert!(headers.contains("cmtp-caller") && !headers.contains("cmtp-peer"), "{headers}");

    assert_has(&forward("0xS:bank:layered").exited(1).both(), &["501"]);
    assert_has(&forward("0xS:bank:closed").exited(1).both(), &["403"]);
    direct("0xS:bank:closed").succeeded();
}

#[test]
fn the_peers_key_is_journalled_only_if_true() {
    let home = Home::empty();
    let file = home.file("cmtpd.toml");
    let check = |keys: &str| {
        fs::write(&file, format!("[[route]]\ntarget = \"0xS:a\"\nto = \"nats\"\n{keys}")).unwrap();
        Command::new(cmtp_tests::binary("cmtpd")).arg("check-config").arg(&file).output().unwrap()
    };
    let unset = check("").succeeded().both();
    assert_eq!(check("peers = false").succeeded().both(), unset);
    let set = check("peers = true").succeeded().both();
    assert!(set != unset && set.replace("peers = true\n", "") == unset, "{set}");
    let layered = format!("peers = true\nactors = [\"{}\"]", Home::new().did);
    assert_has(&check(&layered).exited(1).both(), &["a layered NATS service can't serve peers"]);
}

#[test]
fn peers_are_added_replaced_and_removed_while_the_node_is_stopped() {
    let directory = tempfile::tempdir().unwrap();
    let (node, data) = (Node::stopped(directory.path()), directory.path());
    // The commands run as root, and the node's user owns the directory.
    chown(data, Some(12_345), Some(12_345)).unwrap();
    let own = run("cmtpd", &["did", "--data", data.to_str().unwrap()]);
    let [bank, other] = [Home::new().did, Home::new().did];
    let add = |line: String| cmtpd(&node, &format!("peer add {line}"));
    let url = format!("cmtp://{bank}@127.0.0.1:9,[::1]");
    for (line, code, error) in [
        (format!("me {} --read 0xS:a", own.trim()), 1, "own DID"),
        (format!("Bank {bank}"), 2, "lower-case"),
        ("bank cmtp://127.0.0.1".to_owned(), 2, "expected the peer's DID"),
        (format!("bank {url}/0xS:a"), 2, "has no target"),
        (format!("bank {bank} --callers buyers"), 1, "give its URL"),
        (format!("bank {url} --group buyers"), 1, "add --read or --write"),
        (format!("bank {url} --callers did:key:z6"), 2, "--callers"),
        (format!("bank {bank} --write 0xSW:a"), 1, "use --write '0xS:a'"),
        (format!("bank {bank} --read 0xI:**"), 1, "only 0xS"),
        (format!("{} {url} --callers buyers", "b".repeat(60)), 1, "too long"),
    ] {
        assert_has(&add(line).exited(code).both(), &[error]);
    }
    assert!(peers(&node).is_empty() && !data.join("policies").exists());

    let both = format!(
        "bank {url} --callers corp/buyers,{other} --vouch-attribute country --read 0xS:a --journal-max 2MB"
    );
    assert_has(&add(both).succeeded().both(), &["takes effect when the node starts"]);
    let expected = json!({
        "name": "bank", "did": bank, "address": "127.0.0.1:9,[::1]:4433", "callers": ["corp/buyers", other],
        "vouch": [], "vouch_attributes": ["country"], "read": ["0xS:a"], "write": [],
        "journal_max": 2_000_000, "policies": ["permit.cedar"],
        "link": null, "trouble": null, "key_list": null, "open_forwards": null,
    });
    assert_eq!(peers(&node), [expected]);
    let written = files(data, &["toml", "cedar"]);
    assert_eq!(written.len(), 4, "with default.cedar: {written:?}");
    let is_owned = |path: &Path| fs::metadata(path).unwrap().uid() == 12_345;
    assert!(written.iter().all(|file| is_owned(file) && is_owned(file.parent().unwrap())));
    let target = format!("0xPW:{}:0xS:pay", bank.trim_start_matches("did:key:"));
    let explain = |who: &str| cmtpd(&node, &format!("policy explain --target {target} --as {who}"));
    explain(&other).succeeded();
    explain(&format!("{bank} --group corp/buyers")).succeeded();
    explain(&bank).exited(1);
    let by_name = format!("policy explain --target @bank/pay/v1 --write --as {other}");
    assert!(cmtpd(&node, &by_name).succeeded().out().contains(":0xS:pay:v1"));

    // A replacement keeps the operator's own policies, also under a new name.
    fs::write(data.join("peers/bank/mine.cedar"), "forbid (principal, action, resource);").unwrap();
    for line in [format!("bank {other}"), format!("credit {bank}")] {
        assert_has(&add(line).exited(1).both(), &["bank is already a peer", "--replace"]);
    }
    add(format!("credit {bank} --write 0xS:b --replace")).succeeded();
    let [credit] = &peers(&node)[..] else { panic!("expected one peer") };
    assert_eq!((&credit["name"], &credit["read"]), (&json!("credit"), &json!([])));
    assert_eq!(credit["policies"], json!(["mine.cedar", "permit.cedar"]));
    explain(&other).exited(1);

    // The operator's own file is neither replaced nor removed.
    let own_file = data.join("policies/peer-credit.cedar");
    fs::write(&own_file, "// mine").unwrap();
    assert_has(
        &add(format!("credit {url} --callers a --replace")).exited(1).both(),
        &["did not write it"],
    );
    assert_has(&cmtpd(&node, "peer accept credit").exited(1).both(), &["does not call credit"]);
    fs::write(data.join("peers/credit/peer.toml"), "invalid").unwrap();
    cmtpd(&node, "peer remove credit").succeeded();
    assert!(peers(&node).is_empty() && own_file.exists() && !data.join("peers/credit").exists());
    assert_has(&cmtpd(&node, "peer remove credit").exited(1).both(), &["no peer is named credit"]);
}

#[test]
fn root_follows_no_link_among_the_peers_of_another_user() {
    let [directory, outside] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (node, data) = (Node::stopped(directory.path()), directory.path());
    chown(data, Some(12_345), Some(12_345)).unwrap();
    cmtpd(&node, "did").succeeded();
    let add = format!("peer add bank {} --replace --read", Home::new().did);
    cmtpd(&node, &format!("{add} 0xS:a --group buyers")).succeeded();
    let contents = || {
        let found = files(outside.path(), &["toml", "cedar"]).into_iter();
        found.map(|file| fs::read_to_string(file).unwrap()).collect::<Vec<_>>()
    };
    let (moved, replace) = (outside.path().join("moved"), format!("{add} 0xS:b"));
    for name in ["peers/bank/permit.cedar", "peers/bank/peer.toml", "peers/bank", "peers"] {
        let link = data.join(name);
        let moved = moved.with_extension(link.extension().unwrap_or_default());
        fs::rename(&link, &moved).unwrap();
        symlink(&moved, &link).unwrap();
        cmtp_tests::stdout_of(Command::new("chown").args(["-R", "0:0"]).arg(&moved));
        let before = contents();
        // Removing a peer removes a link in its directory, which needs no access to the target.
        let removes_link = name.starts_with("peers/bank/");
        for (command, succeeds) in [(&*replace, false), ("peer remove bank", removes_link)] {
            let output = cmtpd(&node, command);
            if succeeds {
                output.succeeded();
            } else {
                assert_has(&output.exited(1).err(), &["Permission denied", "runs as user 12345"]);
            }
            assert!(!before.is_empty() && contents() == before, "{name}: {command}");
        }
        let _removed = fs::remove_file(&link).and_then(|()| fs::remove_dir_all(data.join("peers")));
        fs::remove_dir_all(&moved).or_else(|_| fs::remove_file(&moved)).unwrap();
        cmtpd(&node, &format!("{add} 0xS:a --group buyers")).succeeded();
    }

    // The owner's own commands follow links.
    fs::rename(data.join("peers"), &moved).unwrap();
    symlink(&moved, data.join("peers")).unwrap();
    chown(data, Some(0), Some(0)).unwrap();
    cmtpd(&node, &replace).succeeded();
    assert!(contents().concat().contains("0xS:b"));
}

#[test]
fn a_peer_that_is_down_is_reported_and_gets_its_keys_by_hand() {
    let (http, policies) = (reserve_port(), tempfile::tempdir().unwrap());
    fs::write(policies.path().join("all.cedar"), "permit (principal, action, resource);").unwrap();
    let shop = Node::start(&format!(
        "[http]\nlisten = \"127.0.0.1:{http}\"\n[policy]\nfolder = {:?}\n[session]\nread = [\"0xS:**\"]",
        policies.path()
    ));
    let mut bank = Node::start("");
    cmtpd(&bank, &format!("peer add shop {} --read 0xS:echo", shop.did)).succeeded();
    // The command has no --config, and learns these settings from the node.
    let added =
        cmtpd(&shop, &format!("peer add bank cmtp://{}@{} --callers a", bank.did, bank.address));
    assert_has(&added.succeeded().both(), &["warning: no session can call bank"]);
    assert!(policies.path().join("peer-bank.cedar").exists());
    wait_for_link(&shop, "up");
    let page = |path: &str| String::from_utf8(get(http, path).unwrap().1).unwrap();
    assert_has(
        &page("/metrics"),
        &[
            "peer_up{peer=\"bank\"} 1",
            "peer_key_list{peer=\"bank\"} 1",
            "peer_open_forwards{peer=\"bank\"} 0",
        ],
    );
    assert_has(
        &cmtpd(&shop, "status").succeeded().both(),
        &["bank: up, key list 1, 0 open writes"],
    );
    assert!(!page("/healthz").contains("bank"));

    let rotate = || cmtpd(&shop, "keys rotate --now").succeeded().both();
    let export = |name: &str| {
        let file = policies.path().join(name);
        fs::write(&file, cmtpd(&shop, "peer keys").stdout).unwrap();
        format!("peer keys {}", file.display())
    };
    rotate();
    until("the bank has list 2", || (peers(&bank)[0]["key_list"] == 2).then_some(()));
    assert_has(&cmtpd(&shop, "peer accept bank").exited(1).both(), &["has seen no fork"]);
    let import_old = export("old.keys");

    bank.signal("TERM");
    bank.wait();
    until("the shop warns", || page("/healthz").contains("peer bank is down").then_some(()));
    assert_has(&page("/metrics"), &["peer_up{peer=\"bank\"} 0"]);
    assert_has(&rotate(), &["may still accept the old keys: bank;"]);

    // [MSH-3]
    let import_new = export("new.keys");
    assert_has(&cmtpd(&bank, &import_new).succeeded().both(), &["imported key list 3 of shop"]);
    assert_has(&cmtpd(&bank, &import_old).exited(1).both(), &["already has list 3"]);
    assert_has(&cmtpd(&shop, &import_new).exited(1).both(), &["not a peer"]);
    assert_has(
        &cmtpd(&shop, "peer remove bank").succeeded().both(),
        &["the node has applied the change"],
    );
    assert!(
        !policies.path().join("peer-bank.cedar").exists() && !page("/healthz").contains("bank")
    );
    bank.restart();
    assert_eq!(peers(&bank)[0]["key_list"], 3);
}

#[test]
fn the_demo_forwards_a_payment() {
    let output = run("cmtpd", &["demo", "--mesh"]);
    assert_has(
        &output,
        &["paid in full, forwarded by did:key:", "It is authentic", "in the bank's response: "],
    );
}
