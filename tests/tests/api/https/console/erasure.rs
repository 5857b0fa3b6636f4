//! Erased calls, and the looks at them.

use std::fs;
use std::path::Path;

use cmtp_client_audit::summary::{Rows, SummaryKey};
use cmtp_codec::Entry;
use cmtp_tests::clock::Clock;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, files, reserve_port};

use super::super::super::client::Call;
use super::super::super::upstream::Upstream;
use super::super::{CONFIG, add_key, with};
use super::{Console, HOST, SMALL_SEGMENTS, column, full_page, proof_of, request};

/// Returns the key of the first summary, from the keys on the disk, and its last entry.
fn first_key(data: &Path) -> (SummaryKey, [u8; Entry::LENGTH]) {
    let journal = data.join("journal");
    let read = |extension| fs::read(files(&journal, &[extension]).iter().min().unwrap()).unwrap();
    let mut key = SummaryKey::new(0);
    key.add(&read("keys"));
    (key, *read("entries").last_chunk().unwrap())
}

/// Returns the rows of the first summary as text, if the keys on the disk decrypt `file`.
fn decrypted(data: &Path, mut file: Vec<u8>) -> Option<String> {
    let (key, last) = first_key(data);
    Some(format!("{:?}", key.decrypt(&mut file, &last)?))
}

#[test]
fn an_audit_names_a_summary_that_hides_calls() {
    let console = Console::new(SMALL_SEGMENTS);
    console.call_as(&console.key, "GET /hidden");
    console.summarize();
    let node = &console.scene.node;
    let audit = || {
        let data = node.data().to_str().unwrap();
        console.scene.home.cmtp(["audit", "verify", "--pin", &node.did, data]).succeeded().err()
    };
    assert!(!audit().contains("differs from the journal"));
    let path = console.summaries().into_iter().min().unwrap();
    let (key, last) = first_key(node.data());
    fs::write(&path, key.encrypt(&Rows::default(), &last).unwrap()).unwrap();
    assert!(audit().contains(&format!("{} differs from the journal", path.display())));
    fs::remove_file(path).unwrap();
    assert_eq!(console.calls("/shop/calls?path=/hidden").len(), 1);
}

#[test]
fn an_erasure_makes_a_summary_unreadable_even_if_the_node_is_not_running() {
    // [LOK-10] [ERA-9]
    let mut console = Console::new(SMALL_SEGMENTS);
    console.call_as(&console.customer("zoemiller"), "GET /patients/zoemiller");
    console.call_as(&console.key, "GET /kept");
    console.summarize();
    let path = console.summaries().into_iter().min().unwrap();
    let old = fs::read(&path).unwrap();
    assert!(!String::from_utf8_lossy(&old).contains("zoemiller"));
    assert!(
        decrypted(console.scene.node.data(), old.clone()).unwrap().contains("/patients/zoemiller")
    );
    let erased = console.calls("/shop/calls?path=/patients").remove(0);

    console.scene.node.kill();
    console
        .scene
        .node
        .cmtpd(&["erase", "--user", "api_key/zoemiller", "--redact", "--yes"])
        .succeeded();
    assert_eq!(
        (fs::read(&path).unwrap() == old, decrypted(console.scene.node.data(), old)),
        (true, None)
    );
    console.scene.node.restart();
    let page = console.json("/shop/calls?limit=1000");
    assert!(
        !page.to_string().contains("zoemiller") && page.to_string().contains("/kept"),
        "{page}"
    );
    assert_eq!(page["erased"], 1);
    assert_eq!(console.get(&proof_of(&erased)).status(), 410);
    let list = console.get("/shop/calls?format=csv").text();
    assert!(list.ends_with("\"erased and expired calls are never listed\"\r\n"), "{list}");
    let rebuilt = decrypted(console.scene.node.data(), fs::read(&path).unwrap()).unwrap();
    assert!(rebuilt.contains("/kept") && !rebuilt.contains("zoemiller"));
}

#[test]
fn an_expired_call_is_in_no_summary_even_after_a_crash() {
    // [LOK-10]
    let clock = Clock::new();
    let upstream = Upstream::start();
    let data = tempfile::tempdir().unwrap();
    let port = reserve_port();
    let config = CONFIG.replace("UPSTREAM", &upstream.url()).replace("PORT", &port.to_string());
    let retention = "[retention]\nage = \"30d\"\nclock-wait = \"0s\"\n";
    let config = format!("console = \"{HOST}\"\n{config}{SMALL_SEGMENTS}{retention}");
    let mut node = clock.start(data.path(), &config).unwrap();
    let key = add_key(&node, &["ada"]);
    let admin = add_key(&node, &["admin", "--for", "console", "--group", "console"]);
    let send = |call: Call| call.try_to(&format!("127.0.0.1:{port}")).unwrap();
    let link = send(with(&key, "GET /expires")).header("cmtp-proof").to_owned();
    clock.set("+29d");
    for _ in 0..6 {
        send(with(&key, "POST /kept").body(vec![b'.'; 60_000]));
    }
    let summary = until("the segment has a summary", || {
        let files = fs::read_dir(data.path().join("summaries")).ok()?.flatten();
        files
            .filter(|it| it.file_name().to_str().unwrap().starts_with('0'))
            .map(|it| it.path())
            .min()
    });
    let old = fs::read(&summary).unwrap();
    assert!(decrypted(data.path(), old.clone()).unwrap().contains("/expires"));
    let filter = summary.with_extension("filter");
    until("it has a filter", || super::filters::header(data.path(), &filter));
    let old_filter = fs::read(&filter).unwrap();

    clock.set("+31d");
    until("the call expires", || {
        (send(with(&key, &format!("GET {link}"))).status() == 410).then_some(())
    });
    node.kill();
    fs::write(&summary, &old).unwrap();
    assert_eq!(decrypted(data.path(), old), None);
    fs::write(&filter, old_filter).unwrap();
    assert!(super::filters::header(data.path(), &filter).is_none());
    let _node = clock.start(data.path(), &config).unwrap();
    let page = full_page("/shop/calls", |path| send(request(&admin, path))).to_string();
    assert!(
        page.contains("/kept") && !page.contains("/expires") && !page.contains("\"erased\":0"),
        "{page}"
    );
}

#[test]
fn an_erasure_selects_the_looks_by_a_user_and_at_them() {
    // [LOK-9]
    let paths = [
        "/shop/calls?user=api_key/zoe",
        "/shop/calls?text=zoe%40example.com",
        "/shop/calls?status=200",
    ];
    let console = Console::new("");
    console.allow("console/shop/my", "api_key/shop");
    let zoe = console.customer("zoe");
    let own = "/shop/my/calls";
    for (options, erased) in [
        (&["--user", "api_key/zoe"][..], &[paths[0], own][..]),
        (&["--user", "api_key/zoe", "--for", "shop"], &[paths[0], own]),
        (&["--user", "api_key/zoe", "--for", "shop", "--since", "1h"], &[paths[0], own]),
        (&["--user", "api_key/zoe", "--text", "shop/calls"], &[paths[0]]),
        (&["--text", "zoe@example.com"], &[paths[1]]),
    ] {
        console.scene.node.cmtpd(&["erase", "--target", "console/shop/**", "--forget", "--yes"]);
        console.call_as(&zoe, "GET /a");
        paths.iter().for_each(|path| drop(console.json(path)));
        console.json_as(&zoe, own);
        console.scene.node.cmtpd(&[&["erase", "--forget", "--yes"], options].concat()).succeeded();
        let looks = console.calls("/console/calls?path=/shop");
        let left = Vec::from_iter(
            column(&looks, "path")
                .into_iter()
                .rev()
                .map(|it| it.replace("proofs/", "").replace('@', "%40")),
        );
        let expected =
            Vec::from_iter(paths.into_iter().chain([own]).filter(|it| !erased.contains(it)));
        assert_eq!(left, expected, "{options:?}");
    }
    console.scene.audit();
}

#[test]
fn an_erasure_keeps_the_looks_of_a_namesake() {
    // [LOK-9]
    let console = Console::new("");
    let node = &console.scene.node;
    let staff = add_key(node, &["zoe", "--for", "console", "--group", "console"]);
    let customer = add_key(node, &["zoe", "--for", "shop"]);
    let erase = |more: &[&str]| {
        node.cmtpd(&[&["erase", "--user", "api_key/zoe", "--forget", "--yes"], more].concat())
    };
    let count = |path: &str| console.calls(path).len();
    for more in [&[][..], &["--since", "1h"]] {
        console.call_as(&customer, "GET /a");
        console.json_as(&staff, "/shop/usage");
        assert!(erase(more).err().contains("--for"));
        erase(&[more, &["--for", "shop"]].concat()).succeeded();
        assert_eq!(
            (count("/shop/calls?path=/a"), count("/console/calls?path=/shop/usage")),
            (0, 1)
        );
        console.call_as(&customer, "GET /a");
        erase(&[more, &["--for", "console"]].concat()).succeeded();
        assert_eq!(
            (count("/shop/calls?path=/a"), count("/console/calls?path=/shop/usage")),
            (1, 0)
        );
    }
}

#[test]
fn a_stalled_download_has_no_call_that_was_erased_meanwhile() {
    // [LOK-11]
    let console = Console::new("");
    console.call_as(&console.customer("zoe"), "GET /patients/zoe");
    let (_stream, _) = console.stream(console.call("GET /patients/open"));
    // More than the sockets can buffer, even compressed.
    let mut noise = vec![0; 12 << 20];
    aws_lc_rs::rand::fill(&mut noise).unwrap();
    console.call_with(console.call("GET /large"), 200, &[], &noise);
    let download =
        super::request(&console.admin, "/shop/proofs").send(&console.door.address).unwrap();
    let mut download = download.response().unwrap();
    let start = download.part().unwrap();
    console.scene.node.cmtpd(&["erase", "--user", "api_key/zoe", "--forget", "--yes"]).succeeded();
    let file = console.scene.home.file("proofs.zip");
    fs::write(&file, [start, download.finish().unwrap().body].concat()).unwrap();
    let read = "import sys, zipfile; z = zipfile.ZipFile(sys.argv[1]); print(len(z.namelist()), z.read('calls.csv').decode())";
    let list = cmtp_tests::stdout_of(cmtp_tests::python().args(["-c", read]).arg(file));
    assert!(
        list.starts_with("2 ") && !list.contains("zoe") && list.contains("/patients/open"),
        "{list}"
    );
    assert!(list.contains("erased and expired calls are never listed"), "{list}");
}
