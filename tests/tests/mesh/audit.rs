//! Audits of both nodes' journals, and their comparison.

mod search;
mod simulated;

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Stdio;

use cmtp_codec::{Digest, Field};
use cmtp_spec::{FieldIndex, Status};
use cmtp_tests::mesh::{FORWARDABLE, Mesh, PERMIT_ALL};
use cmtp_tests::modules::module;
use cmtp_tests::{Home, Node, OutputExt, Verdict, copy, until};
use serde_json::{Value, json};

/// The exit code and JSON output of `cmtp audit compare`.
#[derive(Debug)]
struct Compared {
    exit: i32,
    json: Value,
}

impl Compared {
    fn of(folders: [&Path; 2], flags: &[&str]) -> Self {
        let home = Home::empty();
        let mut command = home.command();
        let output = command
            .args(["audit", "compare", "--json"])
            .args(folders)
            .args(flags)
            .output()
            .unwrap();
        let json = serde_json::from_slice(&output.stdout);
        let json = json.unwrap_or_else(|_| json!(output.err()));
        Self { exit: output.status.code().unwrap(), json }
    }

    fn pinned(mesh: &Mesh, folders: [&Path; 2]) -> Self {
        Self::of(folders, &["--pin", &mesh.bank.did, "--pin", &mesh.shop.did])
    }

    fn live(mesh: &Mesh) -> Self {
        Self::pinned(mesh, [mesh.shop.data(), mesh.bank.data()])
    }

    #[track_caller]
    fn count(&self, name: &str) -> u64 {
        let Some(count) = self.json["counts"][name].as_u64() else { panic!("{self:#?}") };
        count
    }

    #[track_caller]
    fn findings(&self) -> Vec<&str> {
        let Some(directions) = self.json["directions"].as_array() else { panic!("{self:#?}") };
        let findings = directions.iter().flat_map(|it| it["findings"].as_array().unwrap());
        findings.map(|it| it["kind"].as_str().unwrap()).collect()
    }
}

#[tokio::test]
async fn both_journals_are_sound_and_agree() {
    // [AUD-18] [AUD-19] [AUD-20] [MSH-16]
    let mesh = Mesh::start().await;
    let forbid = r#"forbid (principal, action, resource in Fqmn::"0xS:0x001:secret");"#;
    let rights = r#"read = ["0xS:**", "0xE:**", "0xR:**"]
        write = ["0xS:0x001", "0xS:0x001:**", "0xE:**", "0xR:**"]"#;
    mesh.grant_shop(rights, &format!("{PERMIT_ALL}\n{forbid}"));
    mesh.until_status("0xS:0x001:secret", Status::FORBIDDEN).await;
    let before = Compared::live(&mesh).count("matched");

    let put = |key: &str| mesh.request(&format!("0xSW:{key}")).body("blue");
    let batch = mesh.request("0xSW:0x001").field(Field::new("verb", "batch").unwrap());
    let calls = [
        (put("0x001:color"), 201),
        (put("0x001:color"), 200),
        (put("0x001:color").field(Field::number(FieldIndex::IF_STATE_VERSION, 1)), 412),
        (batch.body(r#"[{"key":"color","value":"red"},{"key":"size","value":"4"}]"#), 200),
        (mesh.request("0xRW:register:hello.mcom:0xS:echo"), 201),
        (mesh.request("0xR:hello.mcom").body("hi"), 200),
        (mesh.request("0xEW:news").body("first"), 201),
        (mesh.request("0xS:0x001:color"), 200),
        (put("0x001:secret"), 403),
        (put("0x002:color"), 403),
    ];
    let count = calls.len() as u64;
    for (number, (request, status)) in calls.into_iter().enumerate() {
        assert_eq!(mesh.send(request).await.status().0, status, "call {number}");
    }
    follow_and_leave(&mesh, "0xE:news");
    until("the stream has ended", async || Compared::live(&mesh).count("pending") == 0).await;
    assert_eq!(Compared::live(&mesh).count("matched"), before + count + 1);

    // The shop itself rejects a caller that it does not list.
    mesh.list_bank(&format!("callers = [\"{}\"]", mesh.ada.did));
    mesh.until_status("0xS:echo", Status::FORBIDDEN).await;
    assert_eq!(mesh.send(put("0x001:color")).await.status(), Status::FORBIDDEN);

    for node in [&mesh.shop, &mesh.bank] {
        let audit = audit(node, "");
        assert_eq!(audit.count("decisions-not-checked"), 0, "{audit:?}");
        assert!(audit.count("decisions") > count && audit.count("signed-by-forwarder") > count);
    }
    // Four writes to State, a name and an event are recomputed at the bank, and none at the shop.
    let recomputed =
        |node: &Node| Verdict::of(node.data(), &node.did, "--decide").count("decisions");
    assert_eq!((recomputed(&mesh.shop), recomputed(&mesh.bank)), (0, 6));

    let compared = Compared::live(&mesh);
    assert_eq!((compared.exit, &compared.json["verdict"]), (0, &json!("sound")), "{compared:#?}");
    let reversed = Compared::pinned(&mesh, [mesh.bank.data(), mesh.shop.data()]);
    assert_eq!(reversed.json["directions"][1], compared.json["directions"][0]);

    let data = mesh.bank.data().to_str().unwrap();
    let rows = mesh.cmtp(&["audit", "entries", data, "--peer", "shop", "--opcode", "0xEW"]).stdout;
    assert!(String::from_utf8_lossy(&rows).ends_with("@shop 0xEW:news\n"), "{rows:?}");
}

#[tokio::test]
async fn a_forwarded_contract_call_is_executed_again_from_the_servers_journal() {
    // [AUD-17] [AUD-18] [AUD-10]
    let mesh = Mesh::start().await;
    let write = r#"write = ["0xA:**", "0xA:code:**"]"#;
    mesh.grant_shop(&format!("read = {FORWARDABLE}\n{write}"), PERMIT_ALL);
    let code = module("", "");
    until("the shop may deploy", async || {
        mesh.send(mesh.request("0xAW:code:deploy").body(code.clone())).await.status().0 < 400
    })
    .await;
    let settings = json!({ "code": Digest::of(&code).to_string() }).to_string();
    let created = mesh.send(mesh.request("0xAW:code:instantiate:plain").body(settings)).await;
    assert!(created.status().0 < 400, "{created:?}");
    let (url, file) = (mesh.shop.url(&mesh.target("0xAW:plain:run")), mesh.ada.file("run.cmtp"));
    let file = file.to_str().unwrap();
    let called = mesh.cmtp(&["call", &url, "--data", r#"{"run":{}}"#, "--save", file]);
    called.succeeded();

    for (node, executed) in [(&mesh.shop, 0), (&mesh.bank, 3)] {
        let audit = audit(node, &format!("--receipt {file}"));
        assert_eq!((audit.count("executed"), audit.count("receipts")), (executed, 1), "{audit:?}");
    }
    let data = mesh.bank.data().to_str().unwrap();
    let replayed = mesh.cmtp(&["audit", "replay", file, "--execute", "--archive", data]);
    replayed.succeeded();
}

#[tokio::test]
async fn compare_names_the_call_that_one_journal_lacks() {
    // [AUD-20] [AUD-21]
    let mut mesh = Mesh::start().await;
    let folder = tempfile::tempdir().unwrap();
    let [old_shop, old_bank] = ["shop", "bank"].map(|name| folder.path().join(name));
    for (node, old) in [(&mut mesh.shop, &old_shop), (&mut mesh.bank, &old_bank)] {
        node.kill();
        copy(node.data(), old);
        node.restart();
    }
    mesh.until_status("0xS:echo", Status::OK).await;
    let paid = mesh.send(mesh.request("0xSW:0x001:paid").body("1")).await;
    let index = paid.replay().forwarding().unwrap().seal.unwrap().receipt.index().unwrap();

    // A copy that merely ends earlier contradicts nothing.
    for folders in [[&old_shop, mesh.bank.data()], [mesh.shop.data(), &old_bank]] {
        let compared = Compared::pinned(&mesh, folders);
        assert!(compared.exit == 0 && compared.count("pending") > 0, "{compared:#?}");
    }
    let assert_lacks = |compared: Compared, kind: &str| {
        let findings = compared.json["directions"][0]["findings"].as_array().cloned();
        let is_it = |it: &Value| it["kind"] == kind && it["server_index"] == index;
        assert!(
            compared.exit == 4 && findings.unwrap_or_default().iter().any(is_it),
            "{compared:#?}"
        );
    };

    // The bank continues from its copy, and reuses the index of the payment.
    let config = fs::read_to_string(old_bank.join("cmtpd.toml")).unwrap();
    let other_bank = Node::start_in(&old_bank, &config, &[]);
    let token = other_bank.grant(&mesh.ada.did, &["--read", "0xS:**"]);
    until("the other bank has passed that index", async || {
        let url = other_bank.url("0xS:echo");
        Home::cmtp(&mesh.ada, ["call", &url, "--token", &token]);
        Verdict::of(&old_bank, &mesh.bank.did, "").count("entries") > index
    })
    .await;
    let compared = Compared::pinned(&mesh, [mesh.shop.data(), &old_bank]);
    let findings = compared.json["directions"][0]["findings"].as_array().unwrap();
    let lost = findings.iter().find(|it| it["server_index"] == index).unwrap();
    assert_eq!(lost["target"], "0xSW:0x001:paid");
    assert!(lost["message_id"].is_string() && lost["time"].is_string(), "{lost}");
    assert_lacks(compared, "server-lacks");

    // The shop continues from its copy, and gets a later receipt.
    mesh.shop.kill();
    fs::remove_dir_all(mesh.shop.data()).unwrap();
    copy(&old_shop, mesh.shop.data());
    mesh.shop.restart();
    let url = mesh.shop.url(&mesh.target("0xS:echo"));
    until("the shop forwards", async || mesh.cmtp(&["call", &url]).status.success()).await;
    let compared = Compared::live(&mesh);
    assert!(
        compared.findings() == ["forwarder-lacks"] && compared.count("reads-at-server-only") > 0
    );
    assert_lacks(compared, "forwarder-lacks");
}

#[tokio::test]
async fn archives_with_erased_calls_still_agree() {
    // [AUD-20] [AUD-21]
    let mut mesh = Mesh::start().await;
    let before = Compared::live(&mesh).count("matched");
    for node in [&mesh.shop, &mesh.bank] {
        for degree in ["--redact", "--forget"] {
            let answer = mesh.send(mesh.request("0xSW:0x001:color").body("blue")).await;
            let own = answer.replay().message.seal.hash;
            let served = answer.replay().forwarding().unwrap().seal.unwrap().hash;
            let seal = if node.did == mesh.shop.did { own } else { served };
            let erased = node.cmtpd(&["erase", degree, &seal.to_string(), "--yes"]);
            erased.succeeded();
        }
    }
    let files = ["shop", "shop.keys", "bank", "bank.keys"].map(|name| mesh.ada.file(name));
    let [shop, shop_keys, bank, bank_keys] = files.each_ref().map(|it| it.to_str().unwrap());
    for (node, archive, keys) in
        [(&mut mesh.shop, shop, shop_keys), (&mut mesh.bank, bank, bank_keys)]
    {
        // A node signs a last checkpoint when it stops.
        node.signal("TERM");
        node.wait();
        let data = node.data().to_str().unwrap();
        let exported = mesh.ada.cmtp(["audit", "export", data, archive, "--with-keys", keys]);
        exported.succeeded();
    }
    let compare = |flags: &[&str]| Compared::of([Path::new(shop), Path::new(bank)], flags);
    let keys = ["--keys", bank_keys, "--keys", shop_keys];
    let compared = compare(&keys);
    assert_eq!(
        (compared.exit, &compared.json["verdict"]),
        (5, &json!("consistent")),
        "{compared:#?}"
    );
    assert_eq!((compared.count("matched"), compared.count("erased")), (before + 2, 2));
    // [AUD-24]
    let direction = &compared.json["directions"][0];
    assert_eq!(direction["counts"]["erased-at-server"], 1, "{compared:#?}");
    assert_eq!(direction["caveats"].as_array().map(Vec::len), Some(2), "{compared:#?}");

    let without_keys = compare(&keys[..2]);
    assert!(without_keys.exit == 2 && without_keys.json.to_string().contains("--keys"));
    assert_eq!(compare(&[&keys[..], &["--pin", &mesh.ada.did]].concat()).exit, 4);
    assert_eq!(Compared::of([Path::new(shop); 2], &keys).exit, 2);

    let entries = files[2].join("journal/00000000000000000000.entries");
    let mut bytes = fs::read(&entries).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(entries, bytes).unwrap();
    let damaged = compare(&keys);
    assert!(damaged.exit == 4 && damaged.json.to_string().contains("audit verify"), "{damaged:?}");
}

/// Runs every check of `cmtp audit verify`, and expects the verdict `sound`.
#[track_caller]
fn audit(node: &Node, flags: &str) -> Verdict {
    let flags = format!("--policies journal --decide --execute {flags}");
    let audit = Verdict::of(node.data(), &node.did, &flags);
    audit.assert_sound();
    assert_eq!(audit.unchecked(), [""; 0]);
    audit
}

/// Follows a channel of the bank as Ada until its first event, so that the shop cuts the stream.
fn follow_and_leave(mesh: &Mesh, channel: &str) {
    let url = mesh.shop.url(&mesh.target(channel));
    let mut command = mesh.ada.command();
    command.args(["call", &url, "--token", &mesh.token, "-H", "from: 1"]).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let event = lines.next().unwrap().unwrap();
    assert!(event.contains("first"), "{event}");
    cmtp_tests::signal(child.id(), "INT");
    child.wait().unwrap();
}
