//! The ways to the proof of a call: its link, the console, its exports and `cmtp audit show`.

use std::fs;
use std::process::Command;

use cmtp_codec::http::Door;
use cmtp_codec::{LogInclusion, Message, Unverified, Verdict};
use cmtp_spec::{FieldIndex, LayerFlags, Opcode};
use cmtp_tests::authority::Authority;
use cmtp_tests::{Home, Node, OutputExt, binary, files, python, reserve_port, stdout_of};
use cmtp_view::value::message_id;
use data_encoding::BASE64;
use serde_json::Value;

use crate::api::client::Call;
use crate::api::message::Message as Response;

/// A node's console, and its HTTPS listener for the API `shop`.
pub(super) struct Ways {
    console: String,
    listener: String,
    authority: Authority,
    home: Home,
}

impl Ways {
    pub(super) fn new() -> Self {
        let address = || format!("127.0.0.1:{}", reserve_port());
        let authority = Authority::start();
        Self { console: address(), listener: address(), authority, home: Home::new() }
    }

    /// Adds the settings to a node's `config`.
    pub(super) fn configure(&self, config: &str) -> String {
        let Self { console, listener, authority, .. } = self;
        format!(
            "console = \"{console}\"\n{config}[log]\ninterval-ms = 100\n{}\
             [https]\nlisten = \"{listener}\"\nplain = true\nrate = 100000\n",
            authority.export_table("bank")
        )
    }

    /// Checks each way to the proofs of the `calls` over QUIC, and of some calls over HTTPS.
    pub(super) fn check(&self, node: &Node, mut calls: Vec<(&str, Message)>) {
        calls.extend(self.call_over_https(node));
        let token = self.log_in(node);
        let get = |path: &str| send(&self.console, &token, &format!("GET {path}")).body;
        let mut listed = Vec::new();
        for tab in ["shop", "_other"] {
            listed.extend(list(tab, get).into_iter().map(|row| (tab, row)));
            let zip = self.home.file("proofs.zip");
            fs::write(&zip, get(&format!("/{tab}/proofs"))).unwrap();
            stdout_of(python().args(["-m", "zipfile", "-e"]).arg(zip).arg(self.home.file("zip")));
        }
        fs::create_dir(self.home.file("exports")).unwrap();
        for (line, message) in &calls {
            let check = |way: &str, file: Vec<u8>| {
                let proof = authentic(node, file, &format!("{line}: {way}"));
                assert_eq!(proof.seal.hash, message.seal.hash, "{line}: {way}");
                proof
            };
            let id = message_id(message.entry().unwrap().message_id);
            let saved = self.home.file("saved.cmtp");
            let mut show = self.home.command();
            show.args(["audit", "show"]).arg(node.data()).args([&id, "--pin", &node.did]);
            stdout_of(show.arg("--save").arg(&saved));
            let saved = check("audit show", fs::read(saved).unwrap());

            // [LOK-15]
            let target = message.origin().unwrap().text(FieldIndex::TARGET).unwrap();
            let row = listed.iter().find(|(_, row)| row["id"] == *id);
            assert_eq!(row.is_some(), Opcode::of_target(target) != Opcode::I, "{line}");
            let Some((tab, row)) = row else { continue };
            let name = row["name"].as_str().unwrap();
            let user = row["user"].as_str().map(|it| format!("user={it}&")).unwrap_or_default();
            let form = |query: &str| get(&format!("/{tab}/proofs/{name}?{user}{query}"));
            let pane: Value = serde_json::from_slice(&form("format=page")).unwrap();
            assert!(pane["fault"].is_null(), "{line}: {}", pane["fault"]);
            let is_unread = message.links[0].flags().0 & LayerFlags::BODY_UNREAD.0 != 0;
            if is_unread && Door::of(&message.links).is_none() {
                let (header, _) =
                    pane["article"].as_str().unwrap().split_once("</header>").unwrap();
                assert!(header.contains("<dt>Caller</dt>"), "{line}: {header}");
            }
            let in_pane = BASE64.decode(pane["file"]["base64"].as_str().unwrap().as_bytes());
            let in_zip = fs::read(self.home.file(&format!("zip/{name}.cmtp")));
            for (way, file) in
                [("name", form("")), ("pane", in_pane.unwrap()), ("ZIP", in_zip.unwrap())]
            {
                let mut proof = check(way, file);
                // It depends on the latest checkpoint.
                proof.seal.proof.clone_from(&saved.seal.proof);
                assert!(proof == saved, "{line}: {way} differs from audit show");
            }
            let inclusion = String::from_utf8(form("format=tlog-proof")).unwrap();
            assert_is_logged(node, saved, &inclusion, line);
            let export = self.home.file(&format!("exports/{name}.asice"));
            fs::write(export, form("format=asice")).unwrap();
        }
        let mut verify = self.home.command();
        verify.args(["verify", "--pin", &node.did]);
        stdout_of(verify.args(files(&self.home.file("exports"), &["asice"])));
    }

    /// Returns each call with the proof from its link.
    fn call_over_https(&self, node: &Node) -> Vec<(&'static str, Message)> {
        let key = node.cmtpd(&["api-key", "add", "ada", "--for", "shop"]).succeeded().out();
        let send = |line: &str| send(&self.listener, key.trim(), line);
        let call = |line: &'static str| {
            let proof = send(&format!("GET {}", send(line).header("cmtp-proof")));
            (line, authentic(node, proof.body, line))
        };
        ["GET /ok", "GET /error", "GET /events", "POST /ok", "POST /error", "POST /events"]
            .map(call)
            .into()
    }

    /// Returns the owner's token.
    fn log_in(&self, node: &Node) -> String {
        let mut command = Command::new(binary("cmtpd"));
        let link = stdout_of(command.args(["console", "--data"]).arg(node.data()).env("PATH", ""));
        let login = send(&self.console, link.trim().split_once("#code=").unwrap().1, "POST /login");
        serde_json::from_slice::<Value>(&login.body).unwrap()["token"].as_str().unwrap().to_owned()
    }
}

/// Sends a request, which must succeed unless the API fails it.
fn send(address: &str, token: &str, line: &str) -> Response {
    let call = Call::new(line).header("authorization", &format!("Bearer {token}"));
    let response = call.try_to(address).unwrap();
    assert!(response.status() == 200 || line.ends_with("/error"), "{line}: {response}");
    response
}

/// Returns the calls on all pages of a tab.
fn list(tab: &str, get: impl Fn(&str) -> Vec<u8>) -> Vec<Value> {
    let mut calls = Vec::new();
    let mut query = Some(String::new());
    while let Some(cursor) = query {
        let page: Value = serde_json::from_slice(&get(&format!("/{tab}/calls?{cursor}"))).unwrap();
        calls.extend_from_slice(page["calls"].as_array().unwrap());
        query = page["cursor"].as_str().map(|it| format!("cursor={it}"));
    }
    calls
}

fn authentic(node: &Node, file: Vec<u8>, context: &str) -> Message {
    let file = Unverified::from_stored(file).unwrap_or_else(|error| panic!("{context}: {error}"));
    let replay = file.verify(Some(&node.did.parse().unwrap()));
    let replay = replay.unwrap_or_else(|error| panic!("{context}: {error}"));
    assert_eq!(replay.overall_verdict(), Verdict::Authentic, "{context}");
    replay.into_inner().message
}

/// Checks that `inclusion`, an export in the format `tlog-proof`, is for `message`.
fn assert_is_logged(node: &Node, mut message: Message, inclusion: &str, line: &str) {
    let lines = inclusion.split_inclusive('\n').filter(|it| !it.starts_with("extra "));
    message.seal.proof = Some(String::from_iter(lines).into());
    let replay = Unverified::new(message).verify(Some(&node.did.parse().unwrap()));
    assert!(replay.is_ok_and(|it| matches!(it.standing, LogInclusion::Logged { .. })), "{line}");
}
