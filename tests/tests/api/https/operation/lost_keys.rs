//! Commands that meet a lost or damaged file of API keys.

use std::fs;
use std::path::{Path, PathBuf};

use cmtp_tests::{OutputExt, reserve_port};
use serde_json::{Value, json};

use super::super::{Public, add_key, with};

#[test]
fn a_restore_admits_no_key_whose_removal_it_cannot_rule_out() {
    // [LOG-30]
    let losses: [fn(&Path); 3] = [
        |file| fs::write(file, "[{").unwrap(),
        |file| fs::remove_file(file).unwrap(),
        |file| fs::remove_dir_all(file.parent().unwrap()).unwrap(),
    ];
    for lose in losses {
        let (mut public, leaked) = with_a_key_removed_since_the_backup();
        lose(&key_file(&public));
        // The file of the first restore knows no more than the backup.
        for _ in 0..2 {
            let restored = restore(&public, &[]);
            assert_eq!(restored["knows_removals"], false, "{restored}");
            assert_eq!(restored["dropped_api_keys"], json!(["shop/ada", "shop/leaked"]));
            assert!(restored["warnings"].to_string().contains("--keep-api-keys"), "{restored}");
        }
        assert_eq!(statuses(&mut public, &leaked), [401, 401]);
        let restored = restore(&public, &["--keep-api-keys"]);
        assert!(restored["warnings"].to_string().contains("shop/ada, shop/leaked"), "{restored}");
        assert_eq!(statuses(&mut public, &leaked), [200, 200]);
    }
}

#[test]
fn an_intact_file_decides_even_without_its_journal_and_against_the_flag() {
    // [LOG-30]
    for flags in [&[][..], &["--keep-api-keys"]] {
        let (mut public, leaked) = with_a_key_removed_since_the_backup();
        fs::remove_dir_all(public.scene.node.data().join("journal")).unwrap();
        assert_eq!(restore(&public, flags)["removed_api_keys"], json!(["shop/leaked"]));
        assert_eq!(statuses(&mut public, &leaked), [200, 401]);
    }
}

#[test]
fn a_restore_onto_an_empty_disk_needs_a_choice_about_the_keys() {
    // [LOG-30]
    let (mut public, leaked) = with_a_key_removed_since_the_backup();
    fs::remove_dir_all(public.scene.node.data()).unwrap();
    let backup = public.scene.home.file("backup").display().to_string();
    let error = public.scene.node.cmtpd(&["restore", &backup]).exited(1).err();
    assert!(error.contains("--drop-api-keys"), "{error}");
    restore(&public, &["--drop-api-keys"]);
    // [DOR-49]
    let reused = public.scene.node.cmtpd(&["api-key", "add", "leaked", "--for", "shop"]);
    assert!(reused.exited(1).err().contains("--same-user"));
    assert_eq!(statuses(&mut public, &leaked), [401, 401]);
    let restored = restore(&public, &["--keep-api-keys"]);
    assert!(restored["warnings"].to_string().contains("shop/ada, shop/leaked"), "{restored}");
    public.scene.node.cmtpd(&["api-key", "remove", "leaked", "--for", "shop"]).succeeded();
    assert_eq!(statuses(&mut public, &leaked), [200, 401]);
}

#[test]
fn a_restore_reserves_the_names_of_an_api_whose_first_key_is_newer_than_the_backup() {
    // [LOG-30] [DOR-49]
    for has_api in [true, false] {
        let (mut public, _) = with_a_key_removed_since_the_backup();
        let directory = public.scene.home.file("backup").join("doors/shop");
        fs::remove_dir_all(&directory).unwrap();
        if has_api {
            fs::create_dir(&directory).unwrap();
        }
        for _ in 0..2 {
            assert_eq!(restore(&public, &[])["api_keys"], json!([]));
            for name in ["ada", "leaked"] {
                let reused = public.scene.node.cmtpd(&["api-key", "add", name, "--for", "shop"]);
                assert!(reused.exited(1).err().contains("--same-user"), "{has_api} {name}");
            }
        }
        let key = add_key(&public.scene.node, &["ada", "--same-user"]);
        assert_eq!(statuses(&mut public, &key), [401, 200]);
    }
}

#[test]
fn no_command_takes_a_lost_file_for_an_empty_one() {
    let public = Public::new("");
    public.link(&public.call("GET /"));
    fs::remove_file(key_file(&public)).unwrap();
    let backup = public.scene.home.file("backup").display().to_string();
    let address = format!("127.0.0.1:{}", reserve_port());
    let commands: [(&[&str], i32, &str); 6] = [
        (&["backup", &backup], 0, "no usable copy of some API keys"),
        (&["api-key", "list"], 0, "is missing"),
        (&["api-key", "remove", "ada"], 1, "is missing"),
        (&["cluster", "init", "--address", &address], 1, "is missing"),
        (&["api-key", "add", "a b"], 1, "invalid name"),
        (&["api-key", "add", "bob"], 0, "all earlier keys count as removed"),
    ];
    for (arguments, code, says) in commands {
        assert!(!key_file(&public).exists(), "before {arguments:?}");
        let error = public.scene.node.cmtpd(arguments).exited(code).err();
        assert!(error.contains(says), "{arguments:?}: {error}");
    }
}

/// Returns a stopped node, and the key `leaked`.
fn with_a_key_removed_since_the_backup() -> (Public, String) {
    let mut public = Public::new("");
    let backup = public.scene.home.file("backup").display().to_string();
    let leaked = add_key(&public.scene.node, &["leaked"]);
    public.link(&public.call("GET /"));
    public.scene.node.cmtpd(&["backup", &backup]).succeeded();
    public.scene.node.cmtpd(&["api-key", "remove", "leaked"]).succeeded();
    public.scene.node.kill();
    (public, leaked)
}

fn restore(public: &Public, flags: &[&str]) -> Value {
    let backup = public.scene.home.file("backup").display().to_string();
    public.scene.node.cmtpd(&[&["restore", &backup, "--json"], flags].concat()).succeeded().json()
}

/// Runs the node for a call with the key of `ada`, and one with `other`.
fn statuses(public: &mut Public, other: &str) -> [u16; 2] {
    public.scene.node.restart();
    let statuses = [&*public.key, other].map(|key| public.send(&with(key, "GET /")).status());
    public.scene.node.kill();
    statuses
}

fn key_file(public: &Public) -> PathBuf {
    public.scene.node.data().join("doors/shop/api-keys.json")
}
