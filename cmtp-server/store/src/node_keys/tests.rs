//! Tests of creating, upgrading and exporting keys on disk.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use cmtp_codec::SigningKey;
use cmtp_spec::{SECOND, limits};
use data_encoding::HEXLOWER;

use super::*;
use crate::clock;

const SEED: [u8; 32] = [7; 32];

/// Creates a data directory in the format from before online keys existed.
fn legacy_dir() -> tempfile::TempDir {
    let data = tempfile::tempdir().unwrap();
    let text = format!("cmtp-node-key-v0 {}\n", HEXLOWER.encode(&SEED));
    fs::write(data.path().join(root::FILE), text).unwrap();
    data
}

fn load(data: &Path) -> NodeKeys {
    NodeKeys::load_or_create(data).unwrap()
}

fn none() -> io::Result<Passphrase> {
    Err(io::ErrorKind::NotFound.into())
}

#[test]
fn a_new_node_has_a_key_for_each_use_and_reads_them_again() {
    // [NKY-1]
    let data = tempfile::tempdir().unwrap();
    assert!(!NodeKeys::is_in(data.path()));
    let created = load(data.path());
    assert!(NodeKeys::is_in(data.path()));
    let keys: BTreeSet<_> = created.list.keys.iter().map(|listed| listed.key).collect();
    assert_eq!(keys.len(), 4);
    assert!(!keys.contains(&created.public()));
    assert!(created.list.keys.iter().all(|listed| created.is_current(listed)));
    assert_eq!(created.list.number, 1);
    let read = load(data.path());
    assert_eq!(created.list, read.list);
    assert_eq!(created.derived("a new purpose"), read.derived("a new purpose"));
    for file in [root::FILE, online::FILE] {
        let mode = fs::metadata(data.path().join(file)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{file}");
    }
}

#[test]
fn concurrent_first_starts_get_the_same_keys() {
    let data = tempfile::tempdir().unwrap();
    let keys = std::thread::scope(|scope| {
        let threads: Vec<_> = (0..8).map(|_| scope.spawn(|| load(data.path()).list)).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect::<Vec<_>>()
    });
    assert!(keys.iter().all(|list| *list == keys[0]));
}

#[test]
fn a_file_that_holds_no_keys_is_not_overwritten() {
    for file in [root::FILE, online::FILE] {
        let data = legacy_dir();
        fs::write(data.path().join(file), "hello").unwrap();
        NodeKeys::load_or_create(data.path()).unwrap_err();
        assert_eq!(fs::read_to_string(data.path().join(file)).unwrap(), "hello");
    }
}

#[test]
fn a_changed_digit_of_any_key_or_secret_is_noticed() {
    let data = legacy_dir();
    load(data.path());
    let path = data.path().join(online::FILE);
    let text = fs::read_to_string(&path).unwrap();
    for line in text.lines().skip(1) {
        let at = line.find(' ').unwrap() + 9;
        let digit = if &line[at..=at] == "2" { "3" } else { "2" };
        let changed = [&line[..at], digit, &line[at + 1..]].concat();
        fs::write(&path, text.replace(line, &changed)).unwrap();
        assert!(NodeKeys::load(data.path()).is_err(), "{changed}");
    }
}

#[test]
fn upgrading_a_legacy_directory_preserves_old_keys_and_secrets() {
    // [NKY-2] [LOG-21]
    let data = legacy_dir();
    let before = NodeKeys::from_seed(&SEED).unwrap();
    let keys = load(data.path());
    assert_eq!(keys.public(), before.public());
    assert!(keys.list.number > before.list.number);
    // The log continues, and the hashes in the journal still match.
    assert_eq!(keys.log_key(3).unwrap(), before.log_key(3).unwrap());
    for purpose in ["erased State", "erased writes", "stateless reset", "connection ids"] {
        assert_eq!(keys.derived(purpose), before.derived(purpose), "{purpose}");
    }
    assert_ne!(keys.derived("a new purpose"), before.derived("a new purpose"));
    // The root key's old seals remain valid, but its future ones do not.
    let (root, now) = (keys.public(), clock::now());
    assert!(keys.list.allows(KeyUse::LAYER, &root, 1));
    assert!(!keys.list.allows(KeyUse::LAYER, &root, now + limits::KEYS_OVERLAP * SECOND + SECOND));
    assert!(keys.list.allows(KeyUse::TOKEN, &root, now));
    assert!(!keys.list.lists(KeyUse::TLS, &root));
    assert_ne!(keys.layer_key().public(), root);
    assert_eq!(load(data.path()).list, keys.list);
    // After a crash before the online keys were written, the next start creates them.
    fs::remove_file(data.path().join(online::FILE)).unwrap();
    assert_eq!(load(data.path()).list.number, keys.list.number);
}

#[test]
fn a_list_that_the_root_key_did_not_sign_is_rejected() {
    // [NKY-1]
    let data = tempfile::tempdir().unwrap();
    let keys = load(data.path());
    let mut forged = OnlineKeys::load(data.path()).unwrap().unwrap();
    let signer = SigningKey::from_seed(&SEED).unwrap();
    let list = KeyList::sign(&signer, 9, keys.list.keys.clone());
    forged.list = KeyList { root: keys.public(), ..list };
    forged.save(data.path(), cmtp_base::files::Existing::Replace).unwrap();
    let result = NodeKeys::load_or_create(data.path());
    assert!(matches!(result, Err(NodeKeysError::Malformed { .. })));
}

#[test]
fn the_root_key_is_removed_only_after_a_successful_export() {
    let data = legacy_dir();
    load(data.path());
    let taken = data.path().join("taken");
    fs::write(&taken, "mine").unwrap();
    assert!(matches!(RootKey::export(data.path(), &taken, None), Err(RootKeyError::Io { .. })));
    assert_eq!(fs::read_to_string(&taken).unwrap(), "mine");
    RootKey::in_data(data.path()).unwrap();
    let plain = data.path().join("plain");
    RootKey::export(data.path(), &plain, None).unwrap();
    assert_eq!(RootKey::in_file(&plain, none).unwrap().seed(), SEED);
}
