//! Calls that were erased after the backup, between the restore and the node's start.

use std::fs;
use std::path::Path;
use std::process::Output;

use cmtp_codec::journal::Record;
use cmtp_journal::removals;
use cmtp_tests::cluster::{Cluster, succeeds};
use cmtp_tests::load::pieces;
use cmtp_tests::{Fixture, Home, Node, OutputExt};

use super::{back_up, path, save, stop};

/// Small files keep the search of their bytes quick.
const CONFIG: &str = "[log]\ninterval-ms = 20\n[journal]\nsegment-bytes = 262144\n";
/// A part of the call's target, and its value.
const SECRET: &str = "erased-secret";

/// Stores the secret, and returns the index and the record of that call.
fn put_secret(fixture: &Fixture) -> (usize, Record) {
    fixture.succeeds("put", &format!("0x001:{SECRET}"), &[SECRET]);
    let has_secret = |(_, it): &(usize, Record)| {
        it.hidden.content(&it.entry.seal).is_some_and(|it| contains(&it, SECRET.as_bytes()))
    };
    pieces(&fixture.node).into_iter().enumerate().find(has_secret).unwrap()
}

fn contains(bytes: &[u8], part: &[u8]) -> bool {
    bytes.windows(part.len()).any(|it| it == part)
}

fn is_on_disk(file: &Path, part: &[u8]) -> bool {
    match fs::read_dir(file) {
        Ok(files) => files.flatten().any(|it| is_on_disk(&it.path(), part)),
        Err(_) => contains(&fs::read(file).unwrap_or_default(), part),
    }
}

/// Runs each command that reads the call at `entry` of `data`. Returns whether it has revealed the secret.
fn read(data: &Path, entry: usize, did: &str) -> [(&'static str, bool, Output); 5] {
    let home = Home::empty();
    let entry = entry.to_string();
    let [proof, archive, keys] = ["proof.cmtp", "archive", "keys"].map(|it| home.file(it));
    let printed = |name, output: Output| (name, output.out().contains(SECRET), output);
    let unmask = Node::stopped(data).cmtpd(&["unmask", &entry, "--save", path(&proof)]);
    let export =
        home.cmtp(["audit", "export", path(data), path(&archive), "--with-keys", path(&keys)]);
    let exported = home.cmtp(["audit", "entries", path(&archive), "--keys", path(&keys)]);
    [
        printed("search", home.cmtp(["audit", "search", path(data)])),
        printed("entries", home.cmtp(["audit", "entries", path(data)])),
        printed("show", home.cmtp(["audit", "show", path(data), &entry, "--pin", did])),
        ("unmask", is_on_disk(&proof, SECRET.as_bytes()), unmask),
        ("export", exported.out().contains(SECRET), export),
    ]
}

#[test]
fn a_restore_leaves_no_erased_call_readable() {
    // [LOG-30] [ERA-3] [AUD-26]
    let mut fixture = Fixture::start(CONFIG);
    let (entry, record) = put_secret(&fixture);
    // An export ends at the checkpoint.
    save(&fixture, "kept");
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    let target = format!("0xS:0x001:{SECRET}");
    fixture.node.cmtpd(&["erase", "--forget", "--yes", "--of", &target]).succeeded();
    stop(&mut fixture.node);
    let data = fixture.node.data().to_owned();
    let (first_key, second_key) = record.hidden.keys.0.split_at(32);
    for (name, is_revealed, output) in read(&backup, entry, &fixture.node.did) {
        assert!(is_revealed, "{name}: {output:?}");
    }
    assert!(is_on_disk(&backup, first_key) && is_on_disk(&backup, second_key));
    // The second restore knows the erasure only from the result of the first.
    for _ in 0..2 {
        let restored = fixture.node.cmtpd(&["restore", path(&backup), "--json"]).succeeded().json();
        for (name, is_revealed, output) in read(&data, entry, &fixture.node.did) {
            assert!(!is_revealed, "{name}: {output:?}");
            assert!(output.status.success() || ["show", "unmask"].contains(&name), "{output:?}");
        }
        for part in [first_key, second_key, SECRET.as_bytes()] {
            assert!(!is_on_disk(&data, part));
        }
        fs::remove_dir_all(restored["replaced"].as_str().unwrap()).unwrap();
    }
    fixture.node.restart();
    assert!(fixture.run("get", &format!("0x001:{SECRET}"), &[]).exited(1).err().contains("410"));
}

#[test]
fn the_restore_of_a_member_leaves_no_erased_call_readable() {
    // [LOG-30] [ERA-9]
    let mut cluster = Cluster::start("", 1);
    let home = Home::new();
    let root = cluster.root();
    let rights = ["--read", "0xS:**", "--write", "0xS:**"];
    let token = cluster.any().grant(&home.did, &rights);
    let url = cluster.url(&format!("0xSW:0x001:{SECRET}"));
    home.cmtp(["call", &url, "--token", &token, "--data", SECRET, "--retry", "1m"]).succeeded();
    let backup = back_up(cluster.any(), &home, "backup");
    let target = format!("0xS:0x001:{SECRET}");
    succeeds(&cluster[1], &["erase", "--forget", "--yes", "--root", &root, "--of", &target]);
    cluster.stop(1);
    let restored = succeeds(&cluster[1], &["restore", path(&backup), "--root", &root]);
    assert!(!restored.contains("erased call"), "{restored}");
    let data = cluster[1].data();
    let search = |source: &Path| home.cmtp(["audit", "search", path(source)]).succeeded().out();
    assert!(search(&backup).contains(SECRET) && !search(data).contains(SECRET));
    assert!(!data.join("index").exists());
    let node = Node::start_in(data, "", &[]);
    let token = node.grant(&home.did, &rights);
    let get = ["get", &node.url(&format!("0x001:{SECRET}")), "--token", &token];
    assert!(home.cmtp(get).exited(1).err().contains("410"));
}

#[test]
fn no_command_reads_a_journal_while_an_erasure_waits_for_the_start() {
    // [LOG-30]
    let mut fixture = Fixture::start(CONFIG);
    let (entry, record) = put_secret(&fixture);
    let proof = save(&fixture, "kept");
    stop(&mut fixture.node);
    let data = fixture.node.data().to_owned();
    let did = fixture.node.did.clone();
    // A restore leaves such a line for a call that was in flight.
    fs::write(data.join(removals::NAME), format!("forgotten {}", record.entry.seal)).unwrap();
    let advice = "until the restored node starts";
    for (name, is_revealed, output) in read(&data, entry, &did) {
        assert!(!is_revealed && !output.status.success(), "{name}: {output:?}");
        assert!(output.err().contains(advice), "{name}: {output:?}");
    }
    let replay =
        ["audit", "replay", path(&proof), "--pin", &did, "--execute", "--archive", path(&data)];
    assert!(fixture.home.cmtp(replay).exited(2).err().contains(advice));
    fixture.node.restart();
    for (name, is_revealed, output) in read(&data, entry, &did) {
        assert!(!is_revealed && !output.err().contains(advice), "{name}: {output:?}");
    }
}
