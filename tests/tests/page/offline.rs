//! The page of `cmtp verify --page`, in a browser without a network.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use cmtp_codec::{Digest, PublicKey};
use cmtp_tests::cluster::Cluster;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::Service;
use cmtp_tests::mesh::Mesh;
use cmtp_tests::witness::until;
use cmtp_tests::{Fixture, Home, Node, OutputExt, reserve_port, root, stdout_of};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::page::{chat_api, script};

#[test]
fn each_vector_gets_the_verdict_of_cmtp_verify() {
    let (reader, mut cases) = (Home::empty(), Vec::new());
    for (name, kind) in [("stored", "stored"), ("mesh", "forwarded"), ("verdict", "verdict")] {
        let vectors = fs::read(root().join(format!("cmtp-spec/vectors/{name}.json"))).unwrap();
        let vectors: Value = serde_json::from_slice(&vectors).unwrap();
        let groups = vectors["testGroups"].as_array().unwrap();
        let group = groups.iter().find(|it| it["type"] == kind).unwrap();
        let tests = group["tests"].as_array().unwrap();
        let bytes = |hex: &Value| HEXLOWER.decode(hex.as_str().unwrap().as_bytes()).unwrap();
        let did = |hex: &Value| PublicKey(bytes(hex).try_into().unwrap()).to_string();
        for test in tests {
            let file = reader.file(&format!("{name}-{}.cmtp", test["tcId"]));
            fs::write(&file, bytes(&test["input"])).unwrap();
            let node = did(test.get("pin").filter(|it| it.is_string()).unwrap_or(&tests[0]["pin"]));
            cases.push(Case::new(&file, &node, ""));
            if kind == "forwarded" {
                // The first group names the server.
                cases.push(Case::new(&file, &node, &did(&groups[0]["tests"][0]["server"])));
            }
        }
    }
    let shown = compare(&reader, &cases);
    assert!(shown.len() > 400, "{}", shown.len());
    let verdicts: BTreeSet<_> = shown.iter().map(|it| it["verdict"].as_str().unwrap()).collect();
    let all =
        ["authentic", "consistent", "invalid", "needs a newer version", "not signed by the peer"];
    assert_eq!(verdicts, BTreeSet::from(all));
}

#[test]
fn http_proof_shows_the_exchange_and_hostile_text_stays_text() {
    let api = Service::start(Command::new("node").arg(script("offline_api.mjs")));
    let route = format!("[[route]]\napi = \"orders\"\nto = \"http://127.0.0.1:{}\"\n", api.port());
    let (node, home) = (Node::start(&route), Home::new());
    let door = ApiDoor::start(&node, &home, "orders", &[]);
    let post = |path: &str, body: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sS", "--noproxy", "*", "-o", "/dev/null", "-D", "-"]);
        curl.args(["-H", &format!("x-note: {MARKUP}"), "-H", "authorization: Bearer hunter2"]);
        let head = stdout_of(curl.args(["--data-binary", body, &door.url(path)]));
        door.proof(head.lines().find_map(|it| it.strip_prefix("cmtp-message-id: ")).unwrap())
    };
    let hostile = post("/v1/orders?page=2", &format!("{MARKUP} pay \u{202e}021\u{1b}[2J"));
    let json = post("/v1/gzip", r#"{"eur":1,"eur":9007199254740993,"note":"<b>{,}"}"#);
    let long = post("/v1/orders", &"a".repeat(60_000));
    let (part, changed) = (home.file("part.cmtp"), home.file("changed.cmtp"));
    stdout_of(home.command().arg("disclose").arg(&hostile).arg("-o").arg(&part));
    let mut bytes = fs::read(&hostile).unwrap();
    let at = bytes.windows(7).rposition(|it| it == "pay \u{202e}".as_bytes()).unwrap();
    bytes[at] ^= 1;
    fs::write(&changed, bytes).unwrap();

    let reader = Home::empty();
    let files = [&hostile, &json, &long, &part, &changed];
    let mut cases = Vec::from(files.map(|file| Case::new(file, &node.did, "")));
    cases.push(Case::new(&hostile, &home.did, ""));
    let shown = compare(&reader, &cases);
    let body = format!("{MARKUP} pay U+202E021U+001B[2J");
    let parts = ["Authentic", "POST", "orders/v1/orders?page=2", "201 Created", &node.did];
    assert_shows(&shown[0]["text"], &parts);
    assert_shows(&shown[0]["summary"], &[&home.did, &door.address, "API\norders", "Received"]);
    assert_shows(&shown[5]["text"], &["Check the DID", "The file is intact"]);
    assert_shows(&shown[0]["withheld"], &["Nothing was removed", "authorization in the request"]);
    for side in ["request", "response"] {
        assert_shows(&shown[0][side], &[&body, &format!("x-note\n{MARKUP}")]);
        let formatted = "{\n  \"eur\": 1,\n  \"eur\": 9007199254740993,\n  \"note\": \"<b>{,}\"\n}";
        assert_shows(&shown[1][side], &[formatted]);
        assert_shows(&shown[2][side], &["60,000 bytes", "Only the first 50,000 bytes"]);
        assert_shows(&shown[3][side], &["Body withheld"]);
    }
    assert_shows(
        &shown[3]["text"],
        &["The body of the response is withheld", "The body of the response"],
    );
    for invalid in &shown[4..] {
        assert_eq!(invalid["verdict"], "invalid");
        // Neither the content nor the file's own DID is shown.
        let text = invalid["text"].as_str().unwrap();
        assert!(!text.contains("orders") && !text.contains(&node.did), "{text}");
    }

    let mut form = Command::new("node");
    form.arg(script("offline_form.mjs")).arg(reader.file("verify.html")).arg(&hostile);
    stdout_of(form.args([&node.did, &home.did]));
}

#[test]
fn an_https_call_has_no_signer_but_the_node() {
    // [DOR-22]
    let api = Service::start(Command::new("node").arg(script("offline_api.mjs")));
    let port = reserve_port();
    let (node, home) = (
        Node::start(&format!(
            "[[route]]\napi = \"orders\"\nto = \"http://127.0.0.1:{}\"\npublic = [\"*\"]\n\
             [https]\nlisten = \"127.0.0.1:{port}\"\nplain = true\n",
            api.port()
        )),
        Home::empty(),
    );
    let key = node.cmtpd(&["api-key", "add", "ada"]).succeeded().out();
    let curl = |path: &str, file: &Path, options: &[&str]| {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--oauth2-bearer", key.trim(), "-o"]).arg(file);
        curl.args(options);
        stdout_of(curl.args([
            "-w",
            "%header{cmtp-proof}",
            &format!("http://127.0.0.1:{port}{path}"),
        ]))
    };
    let proof = home.file("order.cmtp");
    let link = curl("/v1/orders", &home.file("body"), &["-d", "tea", "-H", "x-note: 1"]);
    curl(&link, &proof, &[]);
    let shown = compare(&home, &[Case::new(&proof, &node.did, "")]);
    assert_shows(&shown[0]["text"], &["Only the node attests that the user api_key/ada sent"]);
    assert!(!shown[0]["text"].as_str().unwrap().contains("proxy signed"));
}

#[test]
fn a_duplex_proof_shows_each_side_under_its_own_name() {
    // [DUP-11]
    let (_api, node) = chat_api();
    let home = Home::new();
    let door = ApiDoor::start(&node, &home, "orders", &[]);
    let ids = stdout_of(Command::new("node").arg(script("chat.mjs")).arg(door.port().to_string()));
    let proof =
        |id| until("the proof is complete", || Some(door.proof(id)).filter(|it| it.exists()));
    let mut files: Vec<_> = ids.split_whitespace().map(proof).collect();
    files.push(home.file("part.cmtp"));
    stdout_of(home.command().arg("disclose").arg(&files[0]).arg("-o").arg(&files[3]));
    let cases: Vec<_> = files.iter().map(|file| Case::new(file, &node.did, "")).collect();
    let shown = compare(&Home::empty(), &cases);

    assert_shows(&shown[0]["summary"], &["WEBSOCKET", "101 Switching Protocols"]);
    let caller = ["4 messages", "caller · text", "<img src=x onerror=alert(1)>", "\\u{202e}"];
    assert_shows(&shown[0]["conversation"], &caller);
    let service = ["service · text", "<b>reply</b>", "close 1000", "invalid (reserved bit)"];
    assert_shows(&shown[0]["conversation"], &service);
    let digest = Digest::of(&b"uploaded ".repeat(30_000)).to_string();
    assert_shows(&shown[1]["request"], &["uploaded uploaded", "270000 bytes", &digest]);
    assert_shows(&shown[1]["text"], &["Part of the input is only hashed", "signed by caller"]);
    assert_shows(&shown[1]["response"], &["stored"]);
    assert!(!shown[1]["response"].as_str().unwrap().contains("uploaded"));
    assert_shows(&shown[2]["summary"], &["502 cut"]);
    assert_shows(&shown[2]["text"], &["The call was cut; the node's stated cause: "]);
    assert_shows(&shown[3]["conversation"], &["0 messages", "its body is withheld"]);
}

#[test]
fn a_body_that_the_node_did_not_read_is_not_shown_as_absent() {
    let fixture = Fixture::with_grant("", &["--read", "0xS:echo"]);
    let file = fixture.home.file("rejected.cmtp");
    let arguments = ["--data", "120 CHF", "--save", file.to_str().unwrap()];
    fixture.call("0xSW:0x001:pay", &arguments).exited(1);
    let shown = compare(&Home::empty(), &[Case::new(&file, &fixture.node.did, "")]);
    assert_shows(&shown[0]["request"], &["did not read the body"]);
    assert_shows(&shown[0]["withheld"], &["The request's body is missing"]);
}

#[tokio::test]
async fn forwarded_and_cluster_proofs_get_the_verdict_of_cmtp_verify() {
    let mesh = Mesh::start().await;
    let (shop, bank) = (&mesh.shop.did, &mesh.bank.did);
    let [forwarded, local, logged] = ["forwarded", "local", "logged"].map(|it| mesh.ada.file(it));
    for (target, file) in [("@bank/0xS:echo", &forwarded), ("0xS:echo", &local)] {
        let (url, file) = (mesh.shop.url(target), file.to_str().unwrap());
        mesh.cmtp(&["call", &url, "--data", "120 CHF", "--save", file]).succeeded();
    }
    let cluster = Cluster::start("[log]\ninterval-ms = 100\n", 3);
    let scopes = ["--read", "0xS:**", "--read", "0xI:**", "--write", "0xS:**"];
    let token = cluster.any().grant(&mesh.ada.did, &scopes);
    let mut call = mesh.ada.command();
    call.args(["call", &cluster.url("0xSW:0x001:color"), "--token", &token, "--data", "blue"]);
    stdout_of(call.args(["--retry", "2m", "--receipt", "proof", "--save"]).arg(&logged));

    let cases = [
        Case::new(&forwarded, shop, bank),
        Case::new(&forwarded, shop, ""),
        Case::new(&forwarded, shop, &mesh.ada.did),
        Case::new(&local, shop, bank),
        Case::new(&forwarded, bank, ""),
        Case::new(&logged, &cluster.did, ""),
    ];
    let shown = compare(&Home::empty(), &cases);
    assert_shows(&shown[0]["text"], &["The node and the peer", shop, bank, &mesh.ada.did]);
    assert_shows(&shown[0]["response"], &["120 CHF"]);
    assert_shows(&shown[1]["text"], &["Authentic", "Enter the peer's DID"]);
    assert_shows(&shown[2]["text"], &["the peer did not sign", "Another peer"]);
    assert_shows(&shown[3]["text"], &["the request was not forwarded"]);
    assert_eq!(shown[4]["verdict"], "invalid");
    assert_shows(&shown[5]["text"], &["Authentic", "blue", "Included as entry"]);
}

#[test]
fn page_is_reproducible_and_never_replaces_a_proof() {
    let home = Home::empty();
    let run = |line: &str| {
        home.command().current_dir(home.file("")).args(line.split(' ')).output().unwrap()
    };
    let printed = run("verify --page a.html").stdout;
    let digest = Digest::of(&fs::read(home.file("a.html")).unwrap()).to_string();
    assert_eq!(String::from_utf8(printed).unwrap(), format!("{digest}  a.html\n"));
    let view: Value = serde_json::from_slice(&run("verify --page b.html --json").stdout).unwrap();
    assert_eq!(view, json!({ "file": "b.html", "sha256": digest }));

    fs::write(home.file("a.cmtp"), cmtp_spec::binding::STORED_MAGIC).unwrap();
    for (line, cause) in [
        ("verify --page a.cmtp", "this file is a proof"),
        ("verify --page missing/c.html", "there is no directory"),
        ("verify a.cmtp --page c.html", "cannot be used with"),
        ("verify --page c.html --asked 0xS:echo", "cannot be used with"),
        ("verify", "required"),
    ] {
        let Output { status, stderr, .. } = run(line);
        let error = String::from_utf8_lossy(&stderr);
        assert!(status.code() == Some(2) && error.contains(cause), "{line}: {error}");
    }
    assert_eq!(fs::read(home.file("a.cmtp")).unwrap(), cmtp_spec::binding::STORED_MAGIC);
}

/// A file, and the DIDs that its reader enters.
pub(crate) struct Case {
    file: PathBuf,
    node: String,
    /// Empty if no peer is expected.
    peer: String,
}

impl Case {
    pub(crate) fn new(file: &Path, node: &str, peer: &str) -> Self {
        Self { file: file.to_owned(), node: node.to_owned(), peer: peer.to_owned() }
    }
}

/// Asserts that the page and `cmtp verify` agree on each case. Returns what the page shows.
pub(crate) fn compare(reader: &Home, cases: &[Case]) -> Vec<Value> {
    let (page, list) = (reader.file("verify.html"), reader.file("cases.json"));
    stdout_of(reader.command().args(["verify", "--page"]).arg(&page));
    let to_json = |it: &Case| json!({ "file": it.file, "node": it.node, "peer": it.peer });
    fs::write(&list, cases.iter().map(to_json).collect::<Value>().to_string()).unwrap();
    let output =
        Command::new("node").args([&script("offline.mjs"), &page, &list]).output().unwrap();
    output.succeeded();
    let shown: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(shown.len(), cases.len());

    // One process for each pair of DIDs.
    let mut batches = BTreeMap::<_, Vec<_>>::new();
    for (case, shown) in cases.iter().zip(&shown) {
        batches.entry((case.node.as_str(), case.peer.as_str())).or_default().push((case, shown));
    }
    for ((node, peer), batch) in batches {
        let mut verify = reader.command();
        verify.args(["verify", "--json", "--pin", node]);
        if !peer.is_empty() {
            verify.args(["--peer", peer]);
        }
        let output = verify.args(batch.iter().map(|(case, _)| &case.file)).output().unwrap();
        let views = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
        let views: Vec<_> = views.map(Result::unwrap).collect();
        assert_eq!(views.len(), batch.len(), "{}", output.err());
        for ((case, shown), view) in batch.into_iter().zip(views) {
            let reason = view["fault"].as_str().unwrap_or_default();
            let (verdict, reason) = match view["verdict"].as_str().unwrap() {
                "authentic, but not signed by the peer" => ("not signed by the peer", reason),
                // The page has this reason in a sentence.
                "consistent" => ("consistent", ""),
                verdict => (verdict, reason),
            };
            let context = format!("{} with the peer {peer:?}: {shown:#}", case.file.display());
            assert_eq!(shown["verdict"], verdict, "{context}");
            // `cmtp` adds context to the reason.
            let fault = shown["fault"].as_str().unwrap();
            assert!(reason.contains(fault), "{reason}\n{context}");
            let is_explained = ["Check the DID", "Needs a newer version"]
                .iter()
                .any(|it| shown["text"].as_str().unwrap().contains(it));
            assert_eq!(fault.is_empty() && !is_explained, reason.is_empty(), "{context}");
        }
    }
    shown
}

#[track_caller]
fn assert_shows(text: &Value, parts: &[&str]) {
    let text = text.as_str().unwrap();
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

const MARKUP: &str = "</pre></script><img src=x onerror=alert(1)><script>alert(2)</script>&amp;";
