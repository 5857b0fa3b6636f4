//! Tests of rotating the keys in a data directory.

use std::{fs, io};

use cmtp_codec::{ListedKey, PublicKey};
use cmtp_server_core::config::{Config, JOURNAL};
use cmtp_server_store::clock;
use cmtp_server_store::journal::last_time;
use cmtp_server_store::node_keys::{NodeKeysError, Passphrase, RootKeyError};
use cmtp_spec::{KeyUse, SECOND, limits};

use super::*;
use crate::Node;

const ROOT_FILE: &str = "node.key";
const ONLINE_FILE: &str = "online.keys";

fn load(data: &Path) -> NodeKeys {
    NodeKeys::load_or_create(data).unwrap()
}

fn all(at_once: bool) -> Rotation {
    Rotation { uses: vec![KeyUse::TLS, KeyUse::TOKEN, KeyUse::LAYER], at_once }
}

fn rotated(data: &Path, rotation: &Rotation, now: u64) -> NodeKeys {
    rotate(data, &RootKey::in_data(data).unwrap(), rotation, now).unwrap();
    load(data)
}

fn current(keys: &NodeKeys, key_use: KeyUse) -> PublicKey {
    match key_use {
        KeyUse::TLS => keys.tls_key(),
        KeyUse::TOKEN => keys.token_key().public(),
        _ => keys.layer_key().public(),
    }
}

fn none() -> io::Result<Passphrase> {
    Err(io::ErrorKind::NotFound.into())
}

#[test]
fn a_replaced_key_expires_and_stays_listed_if_it_sealed() {
    // [NKY-2] [NKY-3]
    let now = clock::now();
    let data = tempfile::tempdir().unwrap();
    let first = load(data.path());
    let second = rotated(data.path(), &all(false), now);
    assert_eq!(second.list().number, first.list().number + 1);
    assert_eq!(second.log_key(0).unwrap(), first.log_key(0).unwrap());
    assert_eq!(second.derived("purpose"), first.derived("purpose"));
    let ends = [
        (KeyUse::TLS, first.tls_key(), limits::KEYS_OVERLAP),
        (KeyUse::TOKEN, first.token_key().public(), limits::TOKEN_LIFETIME_MAX),
        (KeyUse::LAYER, first.layer_key().public(), limits::KEYS_OVERLAP),
    ];
    for (key_use, key, seconds) in ends {
        assert!(second.list().allows(key_use, &key, now + seconds * SECOND - 1), "{key_use:?}");
        assert!(!second.list().allows(key_use, &key, now + seconds * SECOND), "{key_use:?}");
        assert!(second.list().allows(key_use, &current(&second, key_use), now));
    }
    // An expiry is never extended. Expired keys that verify no old data are removed.
    let later = now + 2 * limits::TOKEN_LIFETIME_MAX * SECOND;
    let third = rotated(data.path(), &all(false), later);
    assert!(!third.list().lists(KeyUse::TLS, &first.tls_key()));
    assert!(!third.list().lists(KeyUse::TOKEN, &first.token_key().public()));
    assert!(!third.list().allows(KeyUse::LAYER, &first.layer_key().public(), later));
    assert!(third.list().allows(KeyUse::LAYER, &first.layer_key().public(), now));
    assert_eq!(third.sealers().len(), 3);
}

#[tokio::test]
async fn rotation_tolerates_a_wrong_clock() {
    // [NKY-14]
    let data = tempfile::tempdir().unwrap();
    let first = load(data.path());
    let any_time =
        |listed: &ListedKey| (listed.not_before, listed.not_after) == (0, KeyList::NO_END);
    assert!(first.list().keys.iter().all(any_time), "the first keys are valid at any time");
    Node::open(&Config::new(data.path())).await.unwrap().close();
    let last = last_time(&data.path().join(JOURNAL), &first.public()).unwrap();
    assert!(last > 0);
    // In 1970, and a year ahead.
    for now in [60 * SECOND, last + 365 * 86_400 * SECOND] {
        let (before, keys) = (load(data.path()), rotated(data.path(), &all(false), now));
        assert!(
            keys.list().allows(KeyUse::LAYER, &before.layer_key().public(), last),
            "the past, {now}"
        );
        for key_use in [KeyUse::TLS, KeyUse::TOKEN, KeyUse::LAYER] {
            assert!(
                keys.list().allows(key_use, &current(&keys, key_use), last),
                "{key_use:?}, {now}"
            );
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
    let started = Instant::now();
    let third = rotated(data.path(), &all(true), now + SECOND);
    // The list was signed after waiting for the log.
    let created = now + SECOND + started.elapsed().as_micros() as u64;
    for keys in [&first, &second] {
        assert!(!third.list().lists(KeyUse::TLS, &keys.tls_key()));
        assert!(!third.list().lists(KeyUse::TOKEN, &keys.token_key().public()));
        assert!(third.list().allows(KeyUse::LAYER, &keys.layer_key().public(), now));
        assert!(!third.list().allows(
            KeyUse::LAYER,
            &keys.layer_key().public(),
            created + 2 * SECOND
        ));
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
    assert_eq!(third.list().number, first.list().number + 2);
    assert_eq!(third.list().marks().count(), 1);
    let declared = |keys: &NodeKeys| {
        keys.list().keys.iter().find(|it| it.key_use == KeyUse::MARK).unwrap().not_after
    };
    assert_eq!(declared(&third), declared(&second));
    for keys in [&first, &second] {
        assert!(third.list().is_marked(&keys.layer_key().public()));
    }
    assert!(!third.list().is_marked(&third.layer_key().public()));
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
        rotate(data.path(), &root_key, &rotation, now)
    };
    assert!(matches!(try_to(&[KeyUse::TOKEN, KeyUse::LOG], false), Err(RotateError::Log)));
    assert_eq!(load(data.path()).list(), root.list());
    for _ in 4..limits::KEYS_MAX {
        try_to(&[KeyUse::LAYER], false).unwrap();
    }
    let full = load(data.path());
    assert_eq!(full.list().keys.len() as u64, limits::KEYS_MAX);
    assert!(full.key_list().to_bytes().len() as u64 <= limits::KEYS_FRAME_MAX);
    assert!(matches!(try_to(&[KeyUse::LAYER], false), Err(RotateError::Full { .. })));
    assert!(matches!(try_to(&[KeyUse::TOKEN], false), Err(RotateError::Full { .. })));
    assert_eq!(load(data.path()).list(), full.list());
    // A stolen token key can still be replaced.
    try_to(&[KeyUse::TOKEN, KeyUse::TLS], true).unwrap();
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
    assert!(!data.path().join(ROOT_FILE).exists());
    assert_eq!(load(data.path()).list(), keys.list());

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
    rotate(data.path(), &root, &all(false), now).unwrap();
    assert_eq!(load(data.path()).list().number, keys.list().number + 1);

    // Without the online keys, loading fails and does not create a new node.
    fs::remove_file(data.path().join(ONLINE_FILE)).unwrap();
    let lost = NodeKeys::load_or_create(data.path());
    assert!(matches!(lost, Err(NodeKeysError::Lost { .. })));
}

#[test]
fn only_the_root_key_can_rotate_keys() {
    // [NKY-1]
    let data = tempfile::tempdir().unwrap();
    load(data.path());
    let other = tempfile::tempdir().unwrap();
    load(other.path());
    let stranger = RootKey::in_data(other.path()).unwrap();
    let result = rotate(data.path(), &stranger, &all(false), clock::now());
    assert!(matches!(result, Err(RotateError::OtherRoot { .. })));
}

#[tokio::test]
async fn a_start_adds_the_checksum_that_earlier_releases_did_not_write() {
    let data = tempfile::tempdir().unwrap();
    fs::write(data.path().join(ROOT_FILE), format!("cmtp-node-key-v0 {}\n", "07".repeat(32)))
        .unwrap();
    load(data.path());
    let path = data.path().join(ONLINE_FILE);
    let text = fs::read_to_string(&path).unwrap();
    let earlier = Vec::from_iter(text.lines().filter(|it| !it.ends_with(" checksum")));
    fs::write(&path, earlier.join("\n")).unwrap();
    NodeKeys::load(data.path()).unwrap();
    Node::open(&Config::new(data.path())).await.unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), text);
}
