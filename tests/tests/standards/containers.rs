//! The verification of a container, with `cmtp verify` and with the guide's OpenSSL commands.

use std::fs;
use std::process::Command;

use cmtp_tests::authority::Authority;
use cmtp_tests::{OutputExt, assert_has, python, root, stdout_of};
use serde_json::json;

use super::scene::Shop;
use crate::api::client::Call;
use crate::api::upstream::HOLD;

/// Copies the container `argv[1]` to `argv[2]`, after the statement `argv[3]` has changed `files`.
const REPACK: &str = "
import sys, warnings, zipfile
warnings.simplefilter('ignore')
with zipfile.ZipFile(sys.argv[1]) as old, zipfile.ZipFile(sys.argv[2], 'w') as new:
    files = {name: old.read(name) for name in old.namelist()}
    exec(sys.argv[3])
    for name, content in files.items(): new.writestr(name, content)
";

/// Each change, and the error of `cmtp verify`.
const CHANGES: [(&str, &str); 6] = [
    (
        "files['response.bin'], files['sent-by-caller.json'] = files['sent-by-caller.json'], files['response.bin']",
        "is not the file that was signed",
    ),
    ("del files['statement.json']", "lacks statement.json"),
    ("del files['response.bin']", "lacks response.bin"),
    ("files['response.json'] = files['sent-by-caller.json']", "not signed: response.json"),
    ("files['statement.json'] += b' '", "statement.json in the export is not"),
    ("files['META-INF/ASiCManifest.xml'] += b' '", "signature"),
];

/// Changes after which some programs unpack a forged response, or that add a part which is not checked.
const AMBIGUOUS: [&str; 4] = [
    "new.compression = zipfile.ZIP_DEFLATED",
    "new.writestr('response.bin', 'forged')",
    "entry = zipfile.ZipInfo('x'); entry.filename = 'response.bin\\0/'; new.writestr(entry, 'forged')",
    "files['META-INF/timestamp001.tst'] = 'later'",
];

fn exported() -> (Shop, String) {
    let shop = Shop::new(|it| it.timestamp_table() + &it.export_table("bank"));
    shop.export(&shop.order(&shop.door(&[])), "asice", "order.asice").succeeded();
    let container = shop.path("order.asice");
    (shop, container)
}

fn repacked(shop: &Shop, container: &str, change: &str) -> String {
    let copy = shop.path("order.cmtp.asice");
    stdout_of(python().args(["-c", REPACK, container, &copy, change]));
    copy
}

#[test]
fn verify_checks_the_files_the_signer_and_the_timestamp_of_a_container() {
    // [EXP-8]
    let (shop, container) = exported();
    let (roots, stranger) = (shop.authority.file("root.pem"), Authority::start());
    let said = shop.verify(&container, &[]).succeeded().out();
    assert_has(
        &said,
        &["POST shop/orders?tea=1", "claims to be by CN=bank", "timestamp not checked"],
    );
    let said = shop
        .verify(&container, &["--export-roots", &roots, "--tsa-roots", &roots])
        .succeeded()
        .out();
    assert_has(&said, &["exported by CN=bank,O=Example", "says CN=tsa"]);
    assert!(!said.contains("caveats"), "{said}");
    for (option, verdict) in [
        ("--export-roots", "authentic, but the export's signer is not trusted"),
        ("--tsa-roots", "authentic, not timestamped"),
    ] {
        let other = stranger.file("root.pem");
        assert!(shop.verify(&container, &[option, &other]).exited(5).out().starts_with(verdict));
        assert_eq!(
            shop.verify(&container, &[option, &other, "--json"]).exited(5).json()["verdict"],
            verdict
        );
    }

    shop.verify(&repacked(&shop, &container, ""), &[]).succeeded();
    for change in AMBIGUOUS {
        let said = shop.verify(&repacked(&shop, &container, change), &[]).exited(5).out();
        assert_has(&said, &["authentic, but the export was repacked"]);
    }
    for (change, error) in CHANGES {
        let output = shop.verify(&repacked(&shop, &container, change), &["--json"]);
        assert_eq!(output.exited(4).json()["verdict"], "invalid");
        assert_has(&output.err(), &[error]);
    }
}

#[test]
fn the_commands_in_the_guide_reject_swapped_missing_and_added_files() {
    let (shop, container) = exported();
    let guide = fs::read_to_string(root().join("docs/evidence/disputes.md")).unwrap();
    let block = guide.split("```").find(|block| block.contains("openssl cms")).unwrap();
    let commands =
        Vec::from_iter(block.lines().filter_map(|line| line.strip_prefix("$ "))).join("\n");
    fs::create_dir(shop.path("ca")).unwrap();
    fs::copy(shop.authority.file("root.pem"), shop.path("ca/root.pem")).unwrap();
    let passes = |change: &str| {
        repacked(&shop, &container, change);
        let _missing = fs::remove_dir_all(shop.path("export"));
        let mut bash = Command::new("bash");
        let output = bash.args(["-ec", &commands]).current_dir(shop.path("")).output().unwrap();
        assert_eq!(
            output.status.success(),
            output.out().contains("all files are signed"),
            "{}",
            output.both()
        );
        output.status.success()
    };
    assert!(passes(""));
    CHANGES.iter().for_each(|(change, _)| assert!(!passes(change), "{change}"));
}

#[test]
fn a_statement_has_the_method_the_query_and_the_headers_of_every_http_call() {
    // [RCP-19]
    let shop = Shop::new(|it| it.export_table("bank"));
    let statement = |proof: &str| {
        shop.export(proof, "asice", "last.asice").succeeded();
        let _missing = fs::remove_dir_all(shop.path("last"));
        shop.open_container(&shop.path("last.asice"), "last")["predicate"].clone()
    };
    let (proof, token) = (
        shop.path("it.cmtp"),
        shop.node.grant(&shop.home.did, &["--read", "0xS:**", "--write", "0xS:**"]),
    );
    let url = shop.node.url("0xSW:shop:accounts:7?simulate=1");
    shop.home.cmtp(["call", &url, "-X", "DELETE", "--token", &token, "--save", &proof]).succeeded();
    assert_has(&shop.verify(&proof, &[]).succeeded().out(), &["DELETE shop/accounts/7?simulate=1"]);
    let predicate = statement(&proof);
    let facts = ["method", "path", "query", "api_status"].map(|name| &predicate[name]);
    assert_eq!(json!(facts), json!(["DELETE", "/accounts/7", "simulate=1", 200]));

    let door = shop.door(&[]);
    let sent = Call::new("GET /report")
        .header("range", "bytes=9-")
        .header(HOLD, "1")
        .send(&door.address)
        .unwrap();
    shop.upstream.held().respond(206, &[("content-range", "bytes 9-12/13")], b"paid");
    let predicate =
        statement(door.proof(sent.response().unwrap().finish().unwrap().id()).to_str().unwrap());
    assert!(
        predicate["headers"].as_array().unwrap().contains(&json!("range: bytes=9-")),
        "{predicate}"
    );
    assert_has(&predicate["caveats"].to_string(), &["only the range of bytes"]);
}
