//! Tests of creating, upgrading, rotating and exporting keys on disk.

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
use crate::config::Config;
use crate::node::Node;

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

fn all(at_once: bool) -> Rotation {
    Rotation { uses: vec![KeyUse::TLS, KeyUse::TOKEN, KeyUse::LAYER], at_once }
}

fn rotated(data: &Path, rotation: &Rotation, now: u64) -> NodeKeys {
    crate::rotate(data, &RootKey::in_data(data).unwrap(), rotation, now).unwrap();
    load(data)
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

#[tokio::test]
async fn a_changed_digit_of_any_key_or_secret_is_noticed() {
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
    // Earlier releases wrote no checksum.
    let earlier = Vec::from_iter(text.lines().filter(|it| !it.ends_with(" checksum")));
    fs::write(&path, earlier.join("\n")).unwrap();
    NodeKeys::load(data.path()).unwrap();
    Node::open(&Config::new(data.path())).await.unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), text);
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
fn a_replaced_key_expires_and_stays_listed_if_it_sealed() {
    // [NKY-2] [NKY-3]
    let now = clock::now();
    let data = tempfile::tempdir().unwrap();
    let first = load(data.path());
    let second = rotated(data.path(), &all(false), now);
    assert_eq!(second.list.number, first.list.number + 1);
    assert_eq!(second.log_key(0).unwrap(), first.log_key(0).unwrap());
    assert_eq!(second.derived("purpose"), first.derived("purpose"));
    let ends = [
        (KeyUse::TLS, first.tls.public(), limits::KEYS_OVERLAP),
        (KeyUse::TOKEN, first.token.public(), limits::TOKEN_LIFETIME_MAX),
        (KeyUse::LAYER, first.layer.public(), limits::KEYS_OVERLAP),
    ];
    for (key_use, key, seconds) in ends {
        assert!(second.list.allows(key_use, &key, now + seconds * SECOND - 1), "{key_use:?}");
        assert!(!second.list.allows(key_use, &key, now + seconds * SECOND), "{key_use:?}");
        assert!(second.list.allows(key_use, &second.current(key_use), now));
    }
    // An expiry is never extended. Expired keys that verify no old data are removed.
    let later = now + 2 * limits::TOKEN_LIFETIME_MAX * SECOND;
    let third = rotated(data.path(), &all(false), later);
    assert!(!third.list.lists(KeyUse::TLS, &first.tls.public()));
    assert!(!third.list.lists(KeyUse::TOKEN, &first.token.public()));
    assert!(!third.list.allows(KeyUse::LAYER, &first.layer.public(), later));
    assert!(third.list.allows(KeyUse::LAYER, &first.layer.public(), now));
    assert_eq!(third.sealers().len(), 3);
}

#[tokio::test]
async fn rotation_tolerates_a_wrong_clock() {
    // [NKY-14]
    let data = tempfile::tempdir().unwrap();
    let first = load(data.path());
    let any_time =
        |listed: &ListedKey| (listed.not_before, listed.not_after) == (0, KeyList::NO_END);
    assert!(first.list.keys.iter().all(any_time), "the first keys are valid at any time");
    crate::Node::open(&crate::Config::new(data.path())).await.unwrap().close();
    let last = crate::storage::journal::last_time(
        &data.path().join(crate::config::JOURNAL),
        &first.public(),
    )
    .unwrap();
    assert!(last > 0);
    // In 1970, and a year ahead.
    for now in [60 * SECOND, last + 365 * 86_400 * SECOND] {
        let (before, keys) = (load(data.path()), rotated(data.path(), &all(false), now));
        assert!(keys.list.allows(KeyUse::LAYER, &before.layer.public(), last), "the past, {now}");
        for key_use in [KeyUse::TLS, KeyUse::TOKEN, KeyUse::LAYER] {
            assert!(keys.list.allows(key_use, &keys.current(key_use), last), "{key_use:?}, {now}");
        }
    }
}

#[test]
fn a_stolen_key_expires_immediately() {
    // [NKY-3]
    let now = clock::now();
    let data = tempfile::tempdir().unwrap();
    let first = load(data.path());
    let second = rotated(data.path(), &all(false), now);
    let started = std::time::Instant::now();
    let third = rotated(data.path(), &all(true), now + SECOND);
    // The list was signed after waiting for the log.
    let created = now + SECOND + started.elapsed().as_micros() as u64;
    for keys in [&first, &second] {
        assert!(!third.list.lists(KeyUse::TLS, &keys.tls.public()));
        assert!(!third.list.lists(KeyUse::TOKEN, &keys.token.public()));
        assert!(third.list.allows(KeyUse::LAYER, &keys.layer.public(), now));
        assert!(!third.list.allows(KeyUse::LAYER, &keys.layer.public(), created + 2 * SECOND));
    }
}

#[test]
fn immediate_rotation_can_repeat_before_the_log_grows() {
    // [NKY-12] [RCP-1]
    let now = clock::now();
    let data = tempfile::tempdir().unwrap();
    let first = load(data.path());
    let second = rotated(data.path(), &all(true), now);
    let third = rotated(data.path(), &all(true), now + 10 * SECOND);
    assert_eq!(third.list.number, first.list.number + 2);
    assert_eq!(third.list.marks().count(), 1);
    let declared = |keys: &NodeKeys| {
        keys.list.keys.iter().find(|it| it.key_use == KeyUse::MARK).unwrap().not_after
    };
    assert_eq!(declared(&third), declared(&second));
    for keys in [&first, &second] {
        assert!(third.list.is_marked(&keys.layer.public()));
    }
    assert!(!third.list.is_marked(&third.layer.public()));
}

#[test]
fn rotation_rejects_a_full_list_and_the_log_key() {
    // [NKY-4] [NKY-11]
    let now = clock::now();
    let data = tempfile::tempdir().unwrap();
    let root = load(data.path());
    let root_key = RootKey::in_data(data.path()).unwrap();
    let try_to = |uses: &[KeyUse], at_once| {
        let rotation = Rotation { uses: uses.to_vec(), at_once };
        crate::rotate(data.path(), &root_key, &rotation, now)
    };
    assert!(matches!(try_to(&[KeyUse::TOKEN, KeyUse::LOG], false), Err(RotateError::Log)));
    assert_eq!(load(data.path()).list, root.list);
    for _ in 4..limits::KEYS_MAX {
        try_to(&[KeyUse::LAYER], false).unwrap();
    }
    let full = load(data.path());
    assert_eq!(full.list.keys.len() as u64, limits::KEYS_MAX);
    assert!(full.key_list().to_bytes().len() as u64 <= limits::KEYS_FRAME_MAX);
    assert!(matches!(try_to(&[KeyUse::LAYER], false), Err(RotateError::Full { .. })));
    assert!(matches!(try_to(&[KeyUse::TOKEN], false), Err(RotateError::Full { .. })));
    assert_eq!(load(data.path()).list, full.list);
    // A stolen token key can still be replaced.
    try_to(&[KeyUse::TOKEN, KeyUse::TLS], true).unwrap();
}

#[test]
fn only_the_root_key_can_rotate_keys() {
    // [NKY-1]
    let now = clock::now();
    let data = tempfile::tempdir().unwrap();
    let keys = load(data.path());
    let stranger = RootKey::from_seed(SEED).unwrap();
    let result = crate::rotate(data.path(), &stranger, &all(false), now);
    assert!(matches!(result, Err(RotateError::OtherRoot { .. })));
    // A list that the root key did not sign is rejected too.
    let mut forged = OnlineKeys::load(data.path()).unwrap().unwrap();
    let signer = SigningKey::from_seed(&SEED).unwrap();
    let list = KeyList::sign(&signer, 9, keys.list.keys.clone());
    forged.list = KeyList { root: keys.public(), ..list };
    forged.save(data.path(), cmtp_base::files::Existing::Replace).unwrap();
    let result = NodeKeys::load_or_create(data.path());
    assert!(matches!(result, Err(NodeKeysError::Malformed { .. })));
}

#[test]
fn the_node_runs_without_its_exported_root_key() {
    // [NKY-1]
    let now = clock::now();
    let data = tempfile::tempdir().unwrap();
    let keys = load(data.path());
    let elsewhere = tempfile::tempdir().unwrap();
    let file = elsewhere.path().join("root.key");
    let exported = RootKey::export(data.path(), &file, Some(&"a passphrase".into())).unwrap();
    assert_eq!(exported.public(), keys.public());
    assert!(!data.path().join(root::FILE).exists());
    assert_eq!(load(data.path()).list, keys.list);

    let error = RootKey::in_data(data.path()).unwrap_err().to_string();
    let (did, path) = (keys.public().to_string(), file.display().to_string());
    for part in [did.as_str(), path.as_str(), "--root FILE"] {
        assert!(error.contains(part), "{error}");
    }
    let wrong = RootKey::in_file(&file, || Ok("another".into())).unwrap_err();
    assert!(matches!(wrong, RootKeyError::Locked { .. }), "{wrong}");
    assert!(matches!(RootKey::in_file(&file, none), Err(RootKeyError::NoPassphrase(_))));
    let root = RootKey::in_file(&file, || Ok("a passphrase".into())).unwrap();
    assert_eq!(root.identity().unwrap().did(), keys.public());
    crate::rotate(data.path(), &root, &all(false), now).unwrap();
    assert_eq!(load(data.path()).list.number, keys.list.number + 1);

    // Without the online keys, loading fails and does not create a new node.
    fs::remove_file(data.path().join(online::FILE)).unwrap();
    let lost = NodeKeys::load_or_create(data.path());
    assert!(matches!(lost, Err(NodeKeysError::Lost { .. })));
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
