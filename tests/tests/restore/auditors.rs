//! Witnesses and auditors of a node that is restored.

use std::fs;
use std::path::Path;
use std::process::Output;
use std::time::UNIX_EPOCH;

use cmtp_codec::log::parse_log_origin;
use cmtp_tests::witness::{Site, Witness, until};
use cmtp_tests::{Fixture, Home, Node, OutputExt, Verdict, copy};

use super::{FAST_LOG, back_up, copy_back, path, prove, renew, restore, save, stop};

fn audit(home: &Home, node: &Node, options: &[&str]) -> Output {
    home.cmtp([&["audit", "verify", path(node.data()), "--pin", &node.did], options].concat())
}

/// Waits until a restore would get a new log number, which is the time in seconds.
fn next_second() {
    let second = || UNIX_EPOCH.elapsed().unwrap().as_secs();
    let before = second();
    until("a second has passed", || (second() > before).then_some(()));
}

/// Starts a node with a witness, and writes the policy that requires the witness to `policy`.
fn witnessed(site: &Site, policy: &Path) -> (Fixture, Witness) {
    let witness = Witness::start(&format!("log {}\n", site.log_key(0)));
    fs::write(policy, format!("witness w {}\nquorum w\n", witness.key)).unwrap();
    let mut fixture =
        Fixture { node: site.start(&[&witness], &[]), home: Home::new(), token: String::new() };
    renew(&mut fixture);
    (fixture, witness)
}

fn call_witnessed(fixture: &Fixture, policy: &Path, options: &[&str]) -> Output {
    fixture.call(
        "0xS:echo",
        &[&["--receipt", "witnessed", "--witnesses", path(policy)], options].concat(),
    )
}

#[test]
fn a_witness_cosigns_a_new_log_only_if_it_loses_nothing_or_is_accepted() {
    // [LOG-28]
    let site = Site::new();
    let policy = site.folder.path().join("policy");
    let (mut fixture, mut witness) = witnessed(&site, &policy);
    call_witnessed(&fixture, &policy, &[]).succeeded();
    let operator = Home::empty();
    let backup = back_up(&fixture.node, &operator, "backup");
    restore(&mut fixture.node, &backup);
    call_witnessed(&fixture, &policy, &[]).succeeded();

    // This restore loses the witnessed call above. The second must not reuse the log's number.
    let mut origins = Vec::new();
    for _ in 0..2 {
        stop(&mut fixture.node);
        copy_back(&fixture.node, &backup);
        fixture.node.restart();
        fixture.home = Home::new();
        renew(&mut fixture);
        // The new log grows beyond the size that the witness knows.
        (0..3).for_each(|_| drop(save(&fixture, "filler")));
        call_witnessed(&fixture, &policy, &["--timeout", "2"]).exited(4);
        let output =
            audit(&Home::empty(), &fixture.node, &["--witnesses", path(&policy), "--json"]);
        assert!(output.exited(4).out().contains("not a quorum"));
        origins.push(output.json()["log"].as_str().unwrap().to_owned());
    }
    assert_ne!(origins[0], origins[1]);

    // [AUD-25] The backup's checkpoint has the cosignature, but says nothing of the restore.
    let archive = fixture.home.file("archive");
    fixture.home.cmtp(["audit", "export", path(fixture.node.data()), path(&archive)]).succeeded();
    fs::remove_dir_all(archive.join("log")).unwrap();
    copy(&backup.join("log"), &archive.join("log"));
    let options = ["--pin", &fixture.node.did, "--witnesses", path(&policy)];
    let output = Home::empty().cmtp([&["audit", "verify", path(&archive)], &options[..]].concat());
    assert!(output.exited(4).both().contains("no witness has cosigned the restore"));

    let (_, number) = parse_log_origin(&origins[1]).unwrap();
    let accepted = format!("log {}\nlog {}\nquorum none\n", site.log_key(0), site.log_key(number));
    witness.kill();
    fs::write(witness.folder.path().join("policy"), accepted).unwrap();
    witness.restart();
    call_witnessed(&fixture, &policy, &[]).succeeded();
}

#[test]
fn prove_does_not_discard_cosignatures() {
    let site = Site::new();
    let [policy, file] = ["policy", "proof.cmtp"].map(|name| site.folder.path().join(name));
    let (fixture, mut witness) = witnessed(&site, &policy);
    call_witnessed(&fixture, &policy, &["--save", path(&file)]).succeeded();
    witness.kill();
    save(&fixture, "later");
    prove(&fixture, &file).succeeded();
    fixture.home.cmtp(["verify", path(&file), "--witnesses", path(&policy)]).succeeded();
}

#[test]
fn an_audit_fails_on_a_known_loss_until_the_auditor_accepts_it() {
    // [AUD-23] [LOG-19]
    let (mut fixture, auditor) = (Fixture::start(FAST_LOG), Home::empty());
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    let did = fixture.node.did.clone();
    for is_declared in [false, true] {
        save(&fixture, "lost");
        until("the audit passes", || {
            audit(&auditor, &fixture.node, &[]).status.success().then_some(())
        });
        next_second();
        if is_declared {
            restore(&mut fixture.node, &backup);
        } else {
            stop(&mut fixture.node);
            copy_back(&fixture.node, &backup);
            fixture.node.restart();
        }
        save(&fixture, "any");
        // The command records the last checkpoint, so even a new auditor learns of the loss.
        let new = audit(&Home::empty(), &fixture.node, &[]);
        assert!(
            new.exited(if is_declared { 4 } else { 5 }).out().contains("restored from a backup")
        );
        for _ in 0..2 {
            let error = audit(&auditor, &fixture.node, &[]).exited(4).both();
            assert!(
                error.contains("lost entries") && error.contains("cmtp audit accept"),
                "{error}"
            );
        }
        auditor.cmtp(["audit", "accept", &did]).succeeded();
        let sound = audit(&auditor, &fixture.node, &[]).succeeded().out();
        assert!(
            sound.contains("restored from a backup") && sound.contains("no witness"),
            "{sound}"
        );
    }
}

#[test]
fn a_restore_gives_no_index_of_the_old_log_to_another_entry() {
    // [LOG-19]
    let mut fixture = Fixture::start(FAST_LOG);
    save(&fixture, "kept");
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    let kept = Verdict::of(&backup, &fixture.node.did, "").count("entries");
    let lost = save(&fixture, "lost");
    restore(&mut fixture.node, &backup);
    let output = audit(&Home::empty(), &fixture.node, &["--json", "--receipt", path(&lost)]);
    let view = output.exited(4).json();
    assert_eq!(view["restores"][0]["index"], kept, "{view:#}");
    let kinds = view["findings"].as_array().unwrap().iter().map(|it| &it["kind"]);
    assert_eq!(Vec::from_iter(kinds), ["lost", "omitted"], "{view:#}");
}

#[test]
fn the_erasures_that_a_restore_repeats_are_no_split_view_and_hide_no_lost_period() {
    // [AUD-26] [LOG-30] [LOK-8]
    let mut fixture = Fixture::start(FAST_LOG);
    let auditor = Home::empty();
    // Their notes take the indexes of the receipt and of the auditor's checkpoint.
    for number in 0..12 {
        fixture.succeeds("put", &format!("0x001:erased:{number}"), &["private"]);
    }
    save(&fixture, "kept");
    let backup = back_up(&fixture.node, &fixture.home, "backup");
    let lost = save(&fixture, "lost");
    until("the audit passes", || {
        audit(&auditor, &fixture.node, &[]).status.success().then_some(())
    });
    fixture.node.cmtpd(&["erase", "--forget", "--yes", "--of", "0xS:0x001:erased"]).succeeded();
    stop(&mut fixture.node);
    let stopped =
        cmtp_view::value::time(UNIX_EPOCH.elapsed().unwrap().as_micros().try_into().unwrap());
    fixture.node.cmtpd(&["restore", path(&backup)]).succeeded();
    for is_started in [false, true] {
        if is_started {
            fixture.node.restart();
        }
        let output = audit(&auditor, &fixture.node, &["--json", "--receipt", path(&lost)]);
        let view = output.exited(4).json();
        let kinds = view["findings"].as_array().unwrap().iter().map(|it| &it["kind"]);
        assert_eq!(Vec::from_iter(kinds), ["lost", "omitted"], "{view:#}");
    }
    let search = ["audit", "search", path(fixture.node.data()), "--until", &stopped];
    let warnings = auditor.cmtp(search).err();
    assert!(warnings.contains("the node was restored"), "{warnings}");
}

#[test]
fn neither_a_call_nor_an_acceptance_hides_a_loss() {
    // [AUD-23]
    let mut fixture = Fixture::start(FAST_LOG);
    let save_known = || {
        save(&fixture, "lost");
        // A caller stores only the checkpoint that it gets when it connects.
        fixture.succeeds("call", "0xS:echo", &[]);
    };
    let backups = ["first", "second"].map(|name| {
        save_known();
        back_up(&fixture.node, &fixture.home, name)
    });
    save_known();
    for backup in [&backups[1], &backups[0]] {
        stop(&mut fixture.node);
        copy_back(&fixture.node, backup);
        fixture.node.restart();
        save(&fixture, "any");
        let error = audit(&fixture.home, &fixture.node, &[]).exited(4).both();
        assert!(error.contains("lost entries"), "{error}");
        fixture.home.cmtp(["audit", "accept", &fixture.node.did]).succeeded();
        next_second();
    }
}

#[test]
fn a_comparison_of_strangers_is_not_a_success() {
    // [AUD-24]
    let [one, other] = [""; 2].map(Fixture::start);
    for fixture in [&one, &other] {
        save(fixture, "any");
    }
    let mut compare = one.home.command();
    compare.args(["audit", "compare"]).args([one.node.data(), other.node.data()]);
    let output = compare.args(["--pin", &one.node.did, "--pin", &other.node.did]).output().unwrap();
    assert!(output.exited(2).out().starts_with("empty"), "{}", output.both());
}
