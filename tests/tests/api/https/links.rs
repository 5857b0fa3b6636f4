//! The life of a link to a proof.

use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, thread};

use cmtp_codec::journal::scan;
use cmtp_codec::{Digest, LogInclusion, Unverified, Verdict};
use cmtp_spec::{EntryType, FieldIndex, Step};
use cmtp_tests::clock::Clock;
use cmtp_tests::load::entries;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has, reserve_port};

use super::super::client::Call;
use super::super::scene::response_body;
use super::super::upstream::{HOLD, Upstream};
use super::{CONFIG, Public, add_key, authentic, with};

const FAST_LOG: &str = "[log]\ninterval-ms = 100\n";

/// Returns the links of a read, a write, and a finished stream of each kind.
fn links_of_each_kind(public: &Public) -> Vec<String> {
    let mut links = Vec::from(["GET /a", "POST /a"].map(|line| public.link(&public.call(line))));
    for line in ["GET /events", "POST /events"] {
        let (mut stream, link) = public.stream(public.call(line));
        for event in ["data: 1\n\n", "data: 2\n\n"] {
            stream.pass(event);
            public.link(&public.call("GET /between"));
        }
        assert_eq!(
            [public.get(&link).status(), public.get(&format!("{link}?partial")).status()],
            [409, 200]
        );
        stream.upstream.chunk("");
        stream.client.finish().unwrap();
        let body = response_body(&public.scene.layers(public.get(&link).body));
        assert_eq!(body, b"data: 1\n\ndata: 2\n\n");
        links.push(link);
    }
    links
}

#[test]
fn stamping_a_partial_proof_says_that_it_is_incomplete() {
    let public = Public::new("");
    let (mut stream, link) = public.stream(public.call("GET /events"));
    stream.pass("data: 1\n\n");
    let partial = public.get(&format!("{link}?partial")).body;
    let home = cmtp_tests::Home::new();
    let unused = format!("http://127.0.0.1:{}", reserve_port());
    let stamp = |name: &str, content: &[u8]| {
        let file = home.file(name).display().to_string();
        fs::write(&file, content).unwrap();
        home.cmtp(["stamp", &file, "--tsa", &unused])
    };
    let with_keys = public.get(&format!("{link}?partial=keys")).body;
    for (name, content, exit, says) in [
        ("events.cmtp.part", &partial, 5, "incomplete"),
        ("events.cmtp.part", &with_keys, 3, &unused[7..]),
        ("events.cmtp", &with_keys, 3, &unused[7..]),
        ("events.cmtp", &partial, 4, "NAME.cmtp.part"),
    ] {
        let error = stamp(name, content).exited(exit).err();
        assert!(error.contains(says) && !error.contains("damaged"), "{error}");
    }
    stamp("cut.cmtp.part", &partial[..partial.len() - 1]).exited(4);
}

#[test]
fn links_outlast_both_rotations_and_a_rebuilt_index() {
    // [DOR-24] [NKY-12]
    let mut public = Public::new(FAST_LOG);
    let mut links = links_of_each_kind(&public);
    let mut callers = Vec::new();
    for (rotations, flags) in [(1, &[][..]), (2, &["--now"])] {
        until("the log has the last call", || {
            (public.proof(links.last()?).standing != LogInclusion::Promised).then_some(())
        });
        public.scene.node.cmtpd(&[&["keys", "rotate"], flags].concat()).succeeded();
        until("the node switches", || {
            (public.log().matches("switched to a new key").count() == rotations).then_some(())
        });
        links.push(public.link(&public.call("POST /later")));
        callers.push(
            public
                .scene
                .upstream
                .take()
                .iter()
                .map(|it| it.header("cmtp-caller").to_owned())
                .next_back(),
        );
        links.iter().for_each(|link| drop(public.proof(link)));
    }
    assert_ne!(callers[0], callers[1]);
    public.scene.node.kill();
    fs::remove_file(public.scene.node.data().join("index")).unwrap();
    public.scene.node.restart();
    links.iter().for_each(|link| drop(public.proof(link)));
    public.scene.audit();
}

#[test]
fn every_link_that_a_client_got_outlasts_a_kill_under_load() {
    // [DOR-21]
    let mut public = Public::new("[journal]\nmode = \"async\"\nsegment-bytes = 262144\n");
    let links = Mutex::new(Vec::new());
    let mut streams = Vec::new();
    for round in 1..=cmtp_tests::size(2, 20) {
        streams.push(public.stream(public.call("POST /events")));
        let (address, key) = (&public.door.address, &public.key);
        thread::scope(|scope| {
            for line in ["GET /a", "POST /a"].repeat(4) {
                let links = &links;
                scope.spawn(move || {
                    while let Ok(response) = with(key, line).try_to(address) {
                        links.lock().unwrap().push(response.header("cmtp-proof").to_owned());
                    }
                });
            }
            until("there is load", || (links.lock().unwrap().len() > 100 * round).then_some(()));
            public.scene.node.kill();
        });
        public.scene.node.restart();
    }
    links.into_inner().unwrap().iter().for_each(|link| drop(public.proof(link)));
    for (_, link) in streams {
        assert_eq!(public.proof(&link).message.links.last().unwrap().step(), Step::SEGMENT);
    }
    public.scene.audit();
}

#[test]
fn a_restore_keeps_keys_and_earlier_links_and_accepts_writes() {
    // [DOR-24]
    let mut public = Public::new(FAST_LOG);
    let (kept, backup) = (links_of_each_kind(&public), public.scene.home.file("backup"));
    public.scene.node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    let lost: Vec<_> = (0..8).map(|_| public.link(&public.call("GET /lost"))).collect();
    public.scene.node.kill();
    public.scene.node.cmtpd(&["restore", backup.to_str().unwrap()]).succeeded();
    public.scene.node.restart();
    until("the log names the key", || public.log().contains("keys=\"ada\"").then_some(()));
    // These take the entries that the lost links name.
    for _ in 0..8 {
        public.proof(&public.link(&public.call("POST /new")));
    }
    for gone in lost.iter().map(|link| public.get(link)) {
        assert!(gone.status() == 410 && !gone.text().contains("erased"), "{gone}");
    }
    for link in kept {
        until("the proof is from the old log", || {
            (public.proof(&link).standing != LogInclusion::Promised).then_some(())
        });
    }
}

#[test]
fn a_restore_revives_no_removed_key_and_no_erased_call() {
    // [LOG-30]
    let mut public = Public::new(FAST_LOG);
    let (bob, backup) = (add_key(&public.scene.node, &["bob"]), public.scene.home.file("backup"));
    let erased = public.link(&public.call("POST /a").body("private"));
    add_key(&public.scene.node, &["cy"]);
    public.scene.node.cmtpd(&["api-key", "remove", "cy"]).succeeded();
    public.scene.node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    public.scene.node.cmtpd(&["api-key", "remove", "bob"]).succeeded();
    add_key(&public.scene.node, &["bob", "--same-user"]);
    add_key(&public.scene.node, &["eve"]);
    public.scene.node.cmtpd(&ERASE_ADA).succeeded();
    // The second time, only the data that the first has replaced knows.
    for _ in 0..2 {
        public.scene.node.kill();
        let said =
            public.scene.node.cmtpd(&["restore", backup.to_str().unwrap()]).succeeded().out();
        assert!(said.contains("/bob\n") && said.contains("still apply"), "{said}");
        public.scene.node.restart();
        assert_eq!(public.send(&with(&bob, "GET /a")).status(), 401);
        // [DOR-49]
        for name in ["bob", "cy", "eve"] {
            public.scene.node.cmtpd(&["api-key", "add", name]).exited(1);
        }
        assert!(!said.contains("/-"), "{said}");
        assert_eq!(public.get(&erased).status(), 410);
        assert!(!public.scene.journal_has("private"));
    }
}

#[test]
fn the_erasure_of_a_user_ends_their_streams_and_spares_others() {
    // [ERA-12]
    let public = Public::new("");
    let bob = add_key(&public.scene.node, &["bob"]);
    let bobs = public.link(&with(&bob, "POST /a").body("of bob, who mentions api_key/ada"));
    let mut links = vec![public.link(&public.call("POST /a").body("private"))];
    let ((mut stream, link), (mut kept, _)) =
        (public.stream(public.call("GET /")), public.stream(with(&bob, "GET /")));
    stream.pass("data: private\n\n");
    links.push(link);
    public.scene.node.cmtpd(&ERASE_ADA).succeeded();
    stream.client.assert_broken();
    kept.pass("data: 1\n\n");
    assert!(links.iter().all(|link| public.get(link).status() == 410));
    assert_eq!(public.send(&with(&bob, &format!("GET {bobs}"))).status(), 200);
    assert!(!public.scene.journal_has("private"));
    public.scene.audit();
}

#[test]
fn a_replaced_key_opens_the_links_of_its_user() {
    // [DOR-13] [DOR-49]
    let mut public = Public::new("");
    let earlier = public.link(&public.call("POST /a").body("private"));
    public.key = add_key(&public.scene.node, &["ada", "--next"]);
    public.proof(&earlier);
    public.scene.node.cmtpd(&["api-key", "remove", "ada"]).succeeded();
    public.scene.node.cmtpd(&["api-key", "add", "ada"]).exited(1);
    public.key = add_key(&public.scene.node, &["ada", "--same-user"]);
    public.proof(&earlier);
}

/// Returns the reason that the stream in a proof was cut.
fn cut_because(public: &Public, link: &str) -> String {
    until("the stream has ended", || (public.get(link).status() == 200).then_some(()));
    let proof = public.proof(link);
    let last = proof.message.links.last().unwrap().layer().unwrap();
    last.text(FieldIndex::DETAIL).unwrap().to_owned()
}

#[test]
fn the_proof_of_a_stream_that_the_operator_cut_is_authentic_and_says_so() {
    // [DOR-12] [NKY-12]
    let mut public = Public::new("");
    let open = |public: &Public| ["GET /", "POST /"].map(|line| public.stream(public.call(line)));
    let streams = open(&public);
    public.scene.node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    until("the node switches", || public.log().contains("switched to a new key").then_some(()));
    for (stream, link) in streams {
        stream.client.assert_broken();
        assert!(cut_because(&public, &link).contains("the node has replaced"));
    }
    let streams = open(&public);
    public.key = add_key(&public.scene.node, &["ada", "--next"]);
    public.scene.node.cmtpd(&["api-key", "remove", "ada", "--old"]).succeeded();
    for (stream, link) in streams {
        stream.client.assert_broken();
        assert!(cut_because(&public, &link).contains("the API key was removed"));
    }
    until("the removal is logged", || {
        public.log().contains("an API key is no longer accepted").then_some(())
    });
}

#[test]
fn the_last_calls_of_a_backup_outlast_a_later_theft_and_a_restore() {
    // [NKY-18]
    let mut public = Public::new("[log]\ninterval-ms = 5000\n");
    let backup = public.scene.home.file("backup");
    let links = ["GET /a", "POST /a"].map(|line| public.link(&public.call(line)));
    public.scene.node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    public.scene.node.kill();
    public.scene.node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    public.scene.node.cmtpd(&["restore", backup.to_str().unwrap()]).succeeded();
    public.scene.node.restart();
    for link in links {
        until("the proof is authentic", || {
            let proof = Unverified::from_stored(public.get(&link).body).unwrap();
            let replay = proof.verify(Some(&public.scene.node.did.parse().unwrap())).unwrap();
            (replay.verdict == Verdict::Authentic).then_some(())
        });
    }
}

const ERASE_ADA: [&str; 5] = ["erase", "--forget", "--user", "api_key/ada", "--yes"];

#[test]
fn an_erasure_waits_for_a_call_in_flight_and_leaves_no_trace_of_the_user() {
    // [ERA-12]
    let public = Public::new("");
    let (mut stream, _) = public.stream(public.call("GET /"));
    stream.pass("data: 1\n\n");
    let call = public.call("POST /a").header(HOLD, "1").body("private");
    let sent = call.send(&public.door.address).unwrap();
    let held = public.scene.upstream.held();
    thread::scope(|scope| {
        let erasing = scope.spawn(|| public.scene.node.cmtpd(&ERASE_ADA));
        // The cut shows that the erasure has begun.
        stream.client.assert_broken();
        held.respond(200, &[], b"done");
        erasing.join().unwrap().succeeded();
    });
    let response = sent.response().unwrap();
    assert_eq!(public.get(response.head.header("cmtp-proof")).status(), 410);
    assert!(!public.scene.journal_has("private"));
    assert!(!public.scene.journal_has(&Digest::of(b"api_key/ada").to_string()));
    public.scene.audit();
}

#[test]
fn an_erasure_fails_while_a_call_of_the_user_is_unfinished() {
    // [ERA-12]
    let mut public = Public::new("");
    let link = public.link(&public.call("GET /a"));
    let call = public.call("POST /a").header(HOLD, "1").body("private");
    let _sent = call.send(&public.door.address).unwrap();
    let _held = public.scene.upstream.held();
    let fails_with = |public: &Public, text: &str| {
        let output = public.scene.node.cmtpd(&ERASE_ADA);
        assert!(!output.status.success() && output.err().contains(text), "{}", output.err());
    };
    fails_with(&public, "1 call still in flight");
    assert_eq!(public.get(&link).status(), 410);
    public.scene.node.signal("KILL");
    public.scene.node.wait();
    fails_with(&public, "start it so that it closes them");
    public.scene.node.restart();
    public.scene.node.cmtpd(&ERASE_ADA).succeeded();
    assert!(!public.scene.journal_has("private"));
}

/// Makes a call, kills the node, and flips the bits of `mask` in that call's commit, which is the last one.
/// Returns the undamaged commits.
fn damage_last_call(public: &mut Public, mask: u8) -> Vec<u8> {
    // [DOR-43] Otherwise the entry for the key may follow the call.
    let has_key = || entries(&public.scene.node).iter().any(|it| it["type"] == "api-keys");
    until("the key is journalled", || has_key().then_some(()));
    public.link(&public.call("GET /private"));
    let node = &mut public.scene.node;
    node.kill();
    let mut bytes = fs::read(first_wal(node.data())).unwrap();
    let scanned = scan(&bytes.clone().into(), &node.did.parse().unwrap(), 0).unwrap();
    assert_eq!(scanned.commits.last().unwrap().0.pieces[0].entry.entry_type, EntryType::EXCHANGE);
    let good = bytes[..scanned.end as usize].to_vec();
    bytes[good.len() - 200] ^= mask;
    fs::write(first_wal(node.data()), bytes).unwrap();
    good
}

fn first_wal(data: &Path) -> PathBuf {
    data.join(format!("journal/{:020}.wal", 0))
}

#[test]
fn no_reader_misses_a_last_commit_with_a_flipped_bit() {
    // [JRN-7]
    let mut public = Public::new("");
    let good = damage_last_call(&mut public, 0b01);
    let node = &public.scene.node;
    assert_has(&node.cmtpd(&["journal", "check"]).succeeded().out(), &["has a flipped bit"]);
    assert_eq!(entries(node).last().unwrap()["type"], "exchange");
    let backup = public.scene.home.file("backup");
    node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    assert!(fs::read(first_wal(&backup)).unwrap().starts_with(&good));
    assert!(public.scene.journal_has("private"));
    node.cmtpd(&ERASE_ADA).succeeded();
    public.scene.node.restart();
    assert!(!public.scene.journal_has("private"));
    public.scene.audit();
}

#[test]
fn no_reader_misses_a_commit_whose_bit_flips_while_the_node_runs() {
    // [JRN-7]
    let mut public = Public::new("");
    let link = public.link(&public.call("GET /private"));
    let path = first_wal(public.scene.node.data());
    let good = fs::read(&path).unwrap();
    let scanned = scan(&good.clone().into(), &public.scene.node.did.parse().unwrap(), 0).unwrap();
    let file = fs::File::options().write(true).open(&path).unwrap();
    for (_, start) in scanned.commits {
        file.write_all_at(&[good[start as usize + 100] ^ 1], start + 100).unwrap();
    }
    public.link(&public.call("GET /later"));
    public.proof(&link);
    assert!(public.scene.journal_has("private"));
    let backup = public.scene.home.file("backup");
    public.scene.node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    public.scene.node.kill();
    public.scene.node.restart();
    public.proof(&link);
    public.scene.audit();
}

#[test]
fn a_damaged_entry_is_not_served_as_a_proof() {
    // [JRN-24]
    let mut public = Public::new("");
    let links = ["GET /a", "GET /b", "GET /c"].map(|line| public.link(&public.call(line)));
    let calls = entries(&public.scene.node).into_iter().filter(|it| it["type"] == "exchange");
    let calls = Vec::from_iter(calls.map(|it| it["index"].as_u64().unwrap()));
    // An erasure moves the log, so that the entries have their own file.
    let node = &mut public.scene.node;
    node.cmtpd(&["erase", "--forget", "--yes", &calls[calls.len() - 1].to_string()]).succeeded();
    let path = first_wal(node.data()).with_extension("entries");
    let intact = fs::read(&path).unwrap();
    // The type, the opcode, the flags, the status, the layers, the time, the ID and the seal.
    for offset in [1, 3, 5, 7, 11, 19, 20, 40] {
        let mut damaged = intact.clone();
        damaged[calls[calls.len() - 3] as usize * 68 + offset] ^= 1;
        fs::write(&path, damaged).unwrap();
        assert!(public.get(&links[0]).status() >= 500, "{offset}");
        public.proof(&links[1]);
    }
    let node = &mut public.scene.node;
    node.await_log("00000000000000000000.entries is damaged");
    node.stop();
    node.cmtpd(&["journal", "check", "--repair"]).succeeded();
    node.restart();
    public.proof(&links[0]);
}

#[test]
fn a_link_tells_a_zeroed_key_from_an_erased_one() {
    // [JRN-24]
    let public = Public::new("");
    let links = ["GET /a", "GET /b", "GET /c"].map(|line| public.link(&public.call(line)));
    let node = &public.scene.node;
    let calls = entries(node).into_iter().filter(|it| it["type"] == "exchange");
    let calls = Vec::from_iter(calls.map(|it| it["index"].as_u64().unwrap()));
    let [.., zeroed, _, erased] = calls[..] else { panic!("{calls:?}") };
    node.cmtpd(&["erase", "--redact", "--yes", &erased.to_string()]).succeeded();
    let path = first_wal(node.data()).with_extension("keys");
    let intact = fs::read(&path).unwrap();
    for part in [0..32, 32..64, 0..64] {
        let mut damaged = intact.clone();
        damaged[zeroed as usize * 64..][part].fill(0);
        fs::write(&path, damaged).unwrap();
        assert_eq!(links.each_ref().map(|it| public.get(it).status()), [503, 200, 410]);
    }
    node.await_log("00000000000000000000.keys is damaged");
    // Without a copy, an erasure is the way to accept the loss.
    node.cmtpd(&["erase", "--forget", "--yes", &zeroed.to_string()]).succeeded();
    assert_eq!(public.get(&links[0]).status(), 410);
}

#[test]
fn an_erasure_is_incomplete_until_a_start_discards_a_damaged_last_commit() {
    // [JRN-7]
    let mut public = Public::new("");
    let good = damage_last_call(&mut public, 0b11);
    let node = &mut public.scene.node;
    for more in [&["--dry-run"][..], &[]] {
        let output = node.cmtpd(&[&ERASE_ADA[..], more].concat());
        assert_has(&output.exited(1).err(), &["start it so that it closes them"]);
    }
    node.restart();
    let ciphertext = &good[good.len() - 180..][..32];
    assert!(
        !fs::read(first_wal(node.data())).unwrap()[..good.len()]
            .windows(32)
            .any(|it| it == ciphertext)
    );
}

#[test]
fn an_erasure_does_not_mix_up_keys_of_one_name() {
    let other = "[[route]]\napi = \"bank\"\nto = \"UPSTREAM\"\npublic = [\"bank.test\"]\n";
    let public = Public::with_config(&format!("{other}{CONFIG}"), None);
    let key = add_key(&public.scene.node, &["ada", "--for", "bank"]);
    let at_bank = |line: &str| with(&key, line).header("host", "bank.test");
    let (shops, banks) = (public.link(&public.call("GET /a")), public.link(&at_bank("GET /a")));
    let unclear = public.scene.node.cmtpd(&ERASE_ADA);
    assert!(!unclear.status.success() && unclear.err().contains("--for: bank, shop"));
    assert_eq!(public.get(&shops).status(), 200);
    public.scene.node.cmtpd(&[&ERASE_ADA[..], &["--for", "shop"]].concat()).succeeded();
    assert_eq!(public.get(&shops).status(), 410);
    assert_eq!(public.send(&at_bank(&format!("GET {banks}"))).status(), 200);
}

#[test]
fn reading_a_proof_counts_against_the_daily_bytes_even_if_it_is_not_sent() {
    let public = Public::new("daily-bytes = 2500000\n");
    let link = public.link(&public.call("POST /a").body(vec![b'x'; 1_000_000]));
    let statuses = [(); 3].map(|()| public.send(&public.call(&format!("HEAD {link}"))).status());
    assert_eq!((statuses[0], statuses[2]), (200, 429));
    // [DOR-13] The rest of a link is a credential.
    let (id, secret) = link.split_at("/.cmtp/".len() + 32);
    until("the error is logged", || public.log().contains(&format!("429 HEAD {id}")).then_some(()));
    public.assert_log_lacks(secret);
}

#[test]
fn a_link_lasts_as_long_as_its_message() {
    // [DOR-24]
    let (clock, upstream, data, port) =
        (Clock::new(), Upstream::start(), tempfile::tempdir().unwrap(), reserve_port());
    let config = CONFIG.replace("UPSTREAM", &upstream.url()).replace("PORT", &port.to_string());
    let retention =
        "[journal]\nsegment-bytes = 262144\n[retention]\nage = \"30d\"\nclock-wait = \"0s\"\n";
    let node = clock.start(data.path(), &[&config, FAST_LOG, retention].concat()).unwrap();
    let key = add_key(&node, &["ada"]);
    let get = |path: &str| {
        with(&key, &format!("GET {path}")).try_to(&format!("127.0.0.1:{port}")).unwrap()
    };
    let link = get("/old").header("cmtp-proof").to_owned();
    let home = cmtp_tests::Home::new();
    let saved = home.file("own.cmtp").display().to_string();
    let origin = format!("http://localhost:{port}");
    home.cmtp(["call", &format!("{origin}/own"), "--token", &key, "--save", &saved]).succeeded();
    clock.set("+29d");
    let later = get("/later").header("cmtp-proof").to_owned();
    authentic(&node.did, get(&link));
    clock.set("+31d");
    until("the message expires", || (get(&link).status() == 410).then_some(()));
    authentic(&node.did, get(&later));
    // [INL-10] The log still has the entry of a caller's own copy.
    home.cmtp(["prove", &saved, &origin, "--token", &key]).succeeded();
}

#[test]
fn a_browser_may_follow_a_link_from_another_site_with_a_password() {
    // [DOR-20]
    let public = Public::new("");
    let link = public.link(&public.call("POST /a").body("<script>1</script>"));
    let password =
        format!("Basic {}", data_encoding::BASE64.encode(format!(":{}", public.key).as_bytes()));
    let from_page = |path: &str, destination| {
        let headers = [
            ("authorization", &*password),
            ("sec-fetch-site", "cross-site"),
            ("accept", "text/html"),
        ];
        public.send(
            &Call::new(&format!("GET {path}"))
                .headers(&headers)
                .header("sec-fetch-dest", destination),
        )
    };
    let page = from_page(&link, "document");
    assert!(
        page.header("content-security-policy").contains("sandbox")
            && page.text().contains("&lt;script")
    );
    assert_eq!(
        [from_page(&link, "script").status(), from_page("/a", "document").status()],
        [403; 2]
    );
}

#[test]
fn an_erasure_of_a_user_with_a_filter_covers_their_open_calls() {
    // [ERA-12]
    let public = Public::new("");
    let (_stream, link) = public.stream(public.call("GET /events?for=ida@example.com"));
    let erase = |more: &[&str]| {
        let filter = ["erase", "--forget", "--text", "ida@example.com", "--yes"];
        public.scene.node.cmtpd(&[&filter, more].concat())
    };
    assert!(erase(&[]).exited(1).err().contains("still in flight"));
    erase(&["--user", "api_key/ada"]).succeeded();
    assert_eq!(public.get(&link).status(), 410);
}
