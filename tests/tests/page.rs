//! The pages of `cmtp door --open` and `cmtp audit replay --html`: their verifier, and their
//! behaviour in a browser.

mod console;
pub(crate) mod offline;

use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{ChildStdout, Command, Stdio};

use cmtp_client::{SavedFile, page};
use cmtp_codec::{Digest, PublicKey, Unverified};
use cmtp_tests::cluster::Cluster;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::Service;
use cmtp_tests::witness::{Site, Witness};
use cmtp_tests::{Home, Node, OutputExt, Running, copy, root, stdout_of, until};
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

use crate::api::client::Call;

/// The build of `cmtp-client/browser` that is embedded in `cmtp`.
const VERIFIER: &str = "cmtp-client/browser/verifier.wasm";

#[test]
fn browser_verifier_agrees_with_the_codec_on_each_vector() {
    agrees_with_the_codec(&root().join(VERIFIER));
}

#[test]
fn rebuilt_verifier_agrees_with_the_codec_on_each_vector() {
    let rebuilt = std::env::var_os("CMTP_VERIFIER").expect("run tests/run, which builds it");
    agrees_with_the_codec(Path::new(&rebuilt));
}

fn agrees_with_the_codec(verifier: &Path) {
    let vectors = fs::read(root().join("cmtp-spec/vectors/stored.json")).unwrap();
    let vectors: Value = serde_json::from_slice(&vectors).unwrap();
    let cases = vectors["testGroups"].as_array().unwrap().iter();
    let cases: Vec<_> = cases
        .flat_map(|group| group["tests"].as_array().unwrap())
        .map(|case| {
            let pin = HEXLOWER.decode(case["pin"].as_str().unwrap_or_default().as_bytes()).unwrap();
            let did = PublicKey(pin.try_into().unwrap_or([9; 32])).to_string();
            (did, case["input"].as_str().unwrap())
        })
        .collect();
    let judged = in_node(verifier, &json!(cases));
    assert_eq!(judged.len(), cases.len());
    let mut authentic = 0;
    for ((did, input), judged) in cases.iter().zip(judged) {
        match by_codec(did, &HEXLOWER.decode(input.as_bytes()).unwrap()) {
            // `verdicts::` checks these causes.
            Err(_) if judged["fault"].as_str().is_some_and(|it| it.contains("upgrade it")) => {}
            Err(fault) if fault.contains("the trusted node") || fault.contains("magic bytes") => {
                assert!(judged["fault"].is_string(), "{input}")
            }
            Err(fault) => assert_eq!(judged["fault"], fault, "{input}"),
            Ok(page) => {
                let html = judged["html"].as_str().unwrap_or_else(|| panic!("{judged}\n{input}"));
                assert!(
                    page.contains(html),
                    "renew it: cmtp-client/browser/build --keep\n{html}\n{page}"
                );
                authentic += usize::from(judged["verdict"] == "authentic");
            }
        }
    }
    assert!(authentic > 10, "{authentic} of {}", cases.len());
}

/// Returns the page for a message, or the verification error.
fn by_codec(did: &str, file: &[u8]) -> Result<String, String> {
    let root: PublicKey = did.parse().map_err(|error| format!("the node's DID: {error}"))?;
    let message = Unverified::from_stored(file.to_vec()).map_err(|error| error.to_string())?;
    let replay = message.verify(Some(&root)).map_err(|error| error.to_string())?;
    let id = cmtp_client::json(&replay)["headers"]["request"]["message-id"].clone();
    let name = format!("{}.cmtp", id.as_str().unwrap_or("answer"));
    Ok(page(&replay, Some(&SavedFile { name, digest: Digest::of(file) })))
}

fn in_node(verifier: &Path, cases: &Value) -> Vec<Value> {
    let mut node = Command::new("node")
        .args([&script("verify.mjs"), verifier])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("Debian's package nodejs");
    node.stdin.take().unwrap().write_all(cases.to_string().as_bytes()).unwrap();
    let output = node.wait_with_output().unwrap();
    output.succeeded();
    serde_json::from_slice(&output.stdout).unwrap()
}

#[test]
fn browser_shows_each_call_and_flags_tampering() {
    let (node, home) = (Node::start(""), Home::new());
    log_in(&node, &home);
    Browsing::begin("browse.mjs", &home, &node.url(""), &[]).end();
}

#[test]
fn browser_shows_the_log_state_names_and_channels() {
    let site = Site::new();
    let witness = Witness::start(&site.logs());
    let (node, home) = (site.start(&[&witness], &[]), Home::new());
    let all = "--read 0xS:** --read 0xR:** --read 0xE:alarms:** --write 0xS:** --write 0xR:** --write 0xE:**";
    let token = node.grant(&home.did, &all.split(' ').collect::<Vec<_>>());
    let writes = ["--write", "0xS:**", "--write", "0xR:**", "--write", "0xE:**", "--token", &token];
    Browsing::begin("views.mjs", &home, &node.url(""), &writes).end();
}

#[test]
fn browser_filters_the_calls_of_an_api_and_survives_a_reload() {
    let (api, home) = (orders_api(), Home::new());
    let node = Node::start(&orders_route(&api));
    let token = node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let options = ["--for", "orders", "--write", "0xS:orders:**", "--token", &token];
    // The page begins with the stored calls, except those of another node.
    for node in [&node, &Node::start(&orders_route(&api))] {
        let call = Call::new("PATCH /v1/customers?name=Zo%C3%AB+M%C3%BCller&status=204");
        call.body("email=zoe%40example.com").to(&ApiDoor::start(node, &home, "orders", &[]));
    }
    let mut browsing = Browsing::begin("calls.mjs", &home, &node.url(""), &options);
    browsing.wait_for("read");
    node.signal("TERM");
    browsing.end();
}

#[test]
fn browser_shows_a_conversation_and_an_upload() {
    let (api, node) = chat_api();
    let home = Home::new();
    let token = node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    let options = ["--for", "orders", "--write", "0xS:orders:**", "--token", &token];
    Browsing::begin("conversation.mjs", &home, &node.url(""), &options).end();
    drop(api);
}

#[test]
fn browser_shows_which_members_of_a_cluster_cosigned() {
    let (mut cluster, home) = (Cluster::start("[log]\ninterval-ms = 100\n", 3), Home::new());
    let token = cluster.any().grant(&home.did, &["--read", "0xS:**", "--read", "0xC:witnesses"]);
    let mut browsing =
        Browsing::begin("cluster.mjs", &home, &cluster.url(""), &["--token", &token]);
    browsing.wait_for("complete");
    cluster.stop(3);
    browsing.go_on();
    browsing.end();
}

#[test]
fn html_report_embeds_its_proof_and_claims_no_verdict() {
    let (api, home) = (orders_api(), Home::new());
    let node = Node::start(&orders_route(&api));
    let (door, report) = (ApiDoor::start(&node, &home, "orders", &[]), home.file("order.html"));
    let body = concat!(
        r#"{"eur":1,"eur":9007199254740993,"tags":[{ },[],null],"note":"<img src=x>\"{,}"#,
        "\u{202e}\"}"
    );
    let mut curl = Command::new("curl");
    curl.args(["-sS", "--noproxy", "*", "-o", "/dev/null", "-D", "-", "-X", "PATCH"]);
    let head = stdout_of(curl.args(["--data-binary", body, &door.url("/v1/orders/8")]));
    let proof =
        door.proof(head.lines().find_map(|it| it.strip_prefix("cmtp-message-id: ")).unwrap());
    stdout_of(home.command().args(["audit", "replay"]).arg(&proof).arg("--html").arg(&report));
    stdout_of(Command::new("node").arg(script("report.mjs")).arg(&report).arg(&proof));

    // A reader may paste the page's command into a shell.
    let named = home.file("a;touch b;.cmtp");
    fs::copy(&proof, &named).unwrap();
    stdout_of(home.command().args(["audit", "replay"]).arg(&named).arg("--html").arg(&report));
    assert!(fs::read_to_string(&report).unwrap().contains("cmtp verify proof.cmtp --pin"));
}

#[test]
fn a_log_that_lost_entries_raises_an_alarm_on_every_view() {
    let (data, backup) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (mut node, home) = (Node::start_in(data.path(), "", &[]), Home::new());
    log_in(&node, &home);
    node.kill();
    copy(data.path(), backup.path());
    node.restart();
    let mut browsing = Browsing::begin("alarm.mjs", &home, &node.url(""), &[]);
    browsing.wait_for("grown");
    node.kill();
    fs::remove_dir_all(data.path()).unwrap();
    copy(backup.path(), data.path());
    node.restart();
    browsing.go_on();
    browsing.end();
}

#[tokio::test]
async fn the_browser_gets_the_link_from_a_private_file() {
    let (node, home) = (Node::start(""), Home::new());
    log_in(&node, &home);
    let (opener, arguments) = (home.file("xdg-open"), home.file("xdg-open.arguments"));
    fs::write(&opener, "#!/bin/sh\necho \"$@\" >\"$0.arguments\"\n").unwrap();
    fs::set_permissions(&opener, fs::Permissions::from_mode(0o700)).unwrap();
    let mut door = home.command();
    door.args(["door", &node.url(""), "--open"]).env("PATH", home.file(""));
    let mut door = Running::start(door.stdout(Stdio::null()));
    let opened = || fs::read_to_string(&arguments).unwrap_or_default();
    until("the browser is started", async || opened().ends_with('\n')).await;
    let file = home.file("door/socket.cmtp-open.html");
    assert_eq!(Path::new(opened().trim()), file);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);
    let browser = Command::new("node").arg(script("launch.mjs")).arg(&file).status();
    assert!(browser.unwrap().success());
    assert!(door.interrupt().success() && !file.exists());
}

fn orders_api() -> Service {
    Service::start(Command::new("node").arg(script("orders_api.mjs")))
}

/// Starts `chat_api.mjs`, and a node that stores only the start of its upload.
fn chat_api() -> (Service, Node) {
    let api = Service::start(Command::new("node").arg(script("chat_api.mjs")));
    let config = format!("body-max = 100000\n{}store-max = 200000\n", orders_route(&api));
    (api, Node::start(&config))
}

fn orders_route(api: &Service) -> String {
    format!("[[route]]\napi = \"orders\"\nto = \"http://127.0.0.1:{}\"\n", api.port())
}

fn log_in(node: &Node, home: &Home) {
    let login = home.cmtp(["login", &node.url(""), "--yes"]);
    login.succeeded();
}

/// A door that serves its page, and a scripted browser.
struct Browsing {
    script: Running,
    _door: Running,
    said: Lines<BufReader<ChildStdout>>,
}

impl Browsing {
    /// Starts the door, then the script with the page's link and the door's socket.
    fn begin(name: &str, home: &Home, url: &str, arguments: &[&str]) -> Self {
        let socket = home.file("door/socket");
        let mut door = home
            .command()
            .args(["door", url, "--open", "--socket"])
            .arg(&socket)
            .args(arguments)
            // Keep the door from opening a browser of its own.
            .env("PATH", "")
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(door.stdout.take().unwrap()).lines().map(Result::unwrap);
        let link = lines.find_map(|line| Some(line.get(line.find("http://127")?..)?.to_owned()));
        // Drain further output until the process exits.
        std::thread::spawn(move || lines.for_each(drop));
        let mut script = Command::new("node")
            .args([&script(name), Path::new(&link.unwrap()), &socket])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("Debian's package nodejs");
        let said = BufReader::new(script.stdout.take().unwrap()).lines();
        Self { script: script.into(), _door: door.into(), said }
    }

    /// Waits until the script prints `line`.
    fn wait_for(&mut self, line: &str) {
        assert_eq!(self.said.next().expect("it ended before").unwrap(), line);
    }

    /// Resumes a waiting script.
    fn go_on(&mut self) {
        self.script.stdin.as_mut().unwrap().write_all(b"\n").unwrap();
    }

    /// Waits until the script has passed all its checks.
    fn end(mut self) {
        assert!(self.script.wait().unwrap().success(), "what is missing stands above");
    }
}

fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/page").join(name)
}
