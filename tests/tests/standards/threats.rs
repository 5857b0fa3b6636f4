//! The rows of `docs/concepts/threats.md`, each by the verdict that its reader gets.

use std::fs;
use std::process::Command;

use cmtp_tests::authority::Authority;
use cmtp_tests::clock::Clock;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, binary, files, root};

use super::scene::{Shop, change, newer_key_list, wait_for_file};

/// The rows whose remedy is no verdict on a file, and the test of each.
const ELSEWHERE: [(&str, &str); 5] = [
    ("Hides or shortens the log", "test_a_missing_or_shortened_log_names_its_node"),
    ("Passes off their own document", "a_caller_gets_no_signature_on_a_document_of_their_own"),
    ("Alters or reuses", "only_the_true_claim_of_its_caller_passes"),
    ("Proxy or CDN", "no_changed_or_missing_byte_of_a_response_goes_unnoticed"),
    ("NATS service | Denies", "no_child_outlives_its_parent"),
];

/// A threat, the file, the options of `cmtp verify`, the verdict and the exit code.
type Row<'a> = (&'a str, &'a str, &'a [&'a [&'a str]], &'a str, i32);

#[test]
fn each_threat_gets_the_verdict_that_the_manual_promises() {
    // [EXP-9] [TSP-7]
    let (mut shop, _witness, policy) =
        Shop::witnessed(|it| it.timestamp_table() + &it.export_table("bank"));
    let backup = shop.path("backup");
    shop.node.cmtpd(&["backup", &backup]).succeeded();
    // An unmodified `cmtpd` declares a theft no earlier than two seconds after its last entry.
    std::thread::sleep(std::time::Duration::from_secs(3));
    let bare = shop.order(&shop.door(&["--keep", &shop.path("bare")]));
    let door = shop.door(&["--tsa", &shop.authority.url(), "--witnesses", &policy]);
    let proof = shop.order(&door);
    wait_for_file(&format!("{proof}.stamp"));
    until("it is witnessed", || {
        shop.verify(&proof, &["--witnesses", &policy]).status.success().then_some(())
    });
    drop(door);
    let export = shop.path("order.asice");
    let altered = shop.path("altered.cmtp");
    shop.export(&proof, "asice", "order.asice").succeeded();
    fs::copy(&bare, &altered).unwrap();
    change(&altered, "two pounds");
    let two_witnesses = shop.path("two.policy");
    let other = cmtp_tests::witness::Witness::start(&shop.site.logs());
    let second = format!("witness other {}\ngroup both all notary other\nquorum both", other.key);
    fs::write(
        &two_witnesses,
        fs::read_to_string(&policy).unwrap().replace("quorum notary", &second),
    )
    .unwrap();

    // The operator declares a theft, and then does so again from a backup, with its clock set back.
    shop.declare_stolen();
    let declared = shop.path("declared");
    fs::copy(newer_key_list(&shop.node, &shop.home), &declared).unwrap();
    shop.node.kill();
    fs::remove_dir_all(shop.node.data()).unwrap();
    let clock = Clock::new();
    clock.set("-1d");
    for arguments in [&["restore", &backup, "--keep-api-keys"][..], &["keys", "rotate", "--now"]] {
        let mut command = Command::new("env");
        command.args(clock.variables()).arg(binary("cmtpd")).args(arguments).arg("--data");
        command.arg(shop.node.data()).output().unwrap().succeeded();
    }
    shop.node.relaunch();
    let backdated = newer_key_list(&shop.node, &shop.home);

    let roots = shop.authority.file("root.pem");
    let stranger = Authority::start();
    let strangers = stranger.file("root.pem");
    let pin = ["--pin", &shop.node.did];
    let times = ["--tsa-roots", &roots];
    let signer = ["--export-roots", &roots];
    let theft = ["--key-list", &declared];
    let false_theft = ["--key-list", &backdated];
    let accepting = ["--tsa-roots", &roots, "--accept-stamped"];
    let rows: [Row; 22] = [
        ("Denies or alters a response", &bare, &[&pin], "authentic", 0),
        ("Drops or rewrites entries", &proof, &[&pin, &["--witnesses", &policy]], "authentic", 0),
        (
            "Shows different logs",
            &bare,
            &[&pin, &["--witnesses", &policy]],
            "authentic, not witnessed",
            5,
        ),
        ("Backdates a call", &bare, &[&pin, &times], "authentic, not timestamped", 5),
        ("Backdates a call", &proof, &[&pin, &times], "authentic", 0),
        ("Declares the signing key stolen", &proof, &[&pin, &theft, &times], "consistent", 5),
        (
            "Declares the signing key stolen",
            &export,
            &[&pin, &theft, &times, &signer],
            "accepted",
            0,
        ),
        ("Backdates that declaration", &proof, &[&pin, &false_theft, &accepting], "consistent", 5),
        (
            "Backdates that declaration",
            &export,
            &[&pin, &false_theft, &times, &signer],
            "accepted",
            0,
        ),
        ("Backdates that declaration", &export, &[&pin, &false_theft, &times], "consistent", 5),
        ("Denies that the node's DID", &export, &[&signer], "accepted", 0),
        ("Denies that the node's DID", &export, &[], "consistent", 5),
        (
            "Denies that the node's DID",
            &export,
            &[&["--export-roots", &strangers]],
            "consistent",
            5,
        ),
        (
            "Denies that the node's DID",
            &export,
            &[&signer, &["--pin", &shop.home.did]],
            "invalid",
            4,
        ),
        ("Alters or invents a response", &altered, &[&pin], "invalid", 4),
        (
            "Denies a request",
            &bare,
            &[&pin, &["--asked", "shop/other", "--by", &shop.home.did]],
            "not the response to this request",
            4,
        ),
        ("Thief of the signing key", &bare, &[&pin, &theft, &accepting], "consistent", 5),
        (
            "Thief of the signing key",
            &export,
            &[&pin, &theft, &signer, &times, &["--accept-stamped=2020-01-01"]],
            "consistent",
            5,
        ),
        (
            "Thief of the log key",
            &bare,
            &[&pin, &["--witnesses", &policy]],
            "authentic, not witnessed",
            5,
        ),
        ("API |", &bare, &[&pin], "authentic", 0),
        (
            "Timestamp authority |",
            &proof,
            &[&pin, &["--tsa-roots", &strangers]],
            "authentic, not timestamped",
            5,
        ),
        (
            "Witness |",
            &proof,
            &[&pin, &["--witnesses", &two_witnesses]],
            "authentic, not witnessed",
            5,
        ),
    ];
    let court = Home::empty();
    for (threat, file, options, verdict, exit) in rows {
        let output = court.cmtp([&["verify", "--json", file][..], &options.concat()].concat());
        let found = (output.json()["verdict"].clone(), output.status.code());
        assert_eq!(found, (verdict.into(), Some(exit)), "{threat} {options:?}: {}", output.both());
    }

    // A reader who relies on their known nodes accepts no other.
    let other = Shop::new(|_| String::new());
    let reader = Home::new();
    let token = other.node.grant(&reader.did, &["--read", "0xS:echo"]);
    reader.cmtp(["call", &other.node.url("0xS:echo"), "--token", &token]).succeeded();
    reader.cmtp(["verify", &export, "--export-roots", &roots]).exited(5);

    let sources = files(&root().join("tests"), &["rs", "py"])
        .into_iter()
        .map(|it| fs::read_to_string(it).unwrap());
    let sources = String::from_iter(sources);
    for (_, test) in ELSEWHERE {
        assert!(sources.contains(&format!(" {test}(")), "{test}");
    }
    let tested = Vec::from_iter(rows.iter().map(|it| it.0).chain(ELSEWHERE.map(|it| it.0)));
    let page = fs::read_to_string(root().join("docs/concepts/threats.md")).unwrap();
    for row in page
        .lines()
        .filter_map(|it| it.strip_prefix("| "))
        .filter(|it| !it.contains("What stops it"))
    {
        assert!(tested.iter().any(|it| row.starts_with(it)), "no test for: {row}");
    }
}
