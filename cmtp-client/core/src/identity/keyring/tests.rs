//! Tests of keyring files in both versions, with and without a passphrase.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;

use super::*;

fn no_passphrase(path: &Path) -> Result<Passphrase, KeyringError> {
    Err(KeyringError::NoPassphrase { path: path.to_owned() })
}

fn passphrase(text: &str) -> Passphrase {
    Passphrase::new(text.to_owned()).unwrap()
}

fn load(home: &Home) -> Result<Option<Keyring>, KeyringError> {
    Keyring::load(home, no_passphrase)
}

fn dids(keyring: &Keyring) -> Vec<PublicKey> {
    keyring.personas().iter().map(Persona::did).collect()
}

#[test]
fn keyring_is_stored_and_not_overwritten_by_accident() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path().join("deep").join("home"));
    assert!(load(&home).unwrap().is_none());
    let mut made = Keyring::create(&home, None, Existing::Keep).unwrap();
    made.add("work".parse().unwrap()).unwrap();
    made.set_default("work").unwrap();
    made.save(&home).unwrap();
    let loaded = load(&home).unwrap().unwrap();
    assert_eq!(dids(&made), dids(&loaded));
    assert_eq!(loaded.persona(None).unwrap().name().as_str(), "work");
    assert_eq!(loaded.identity(None).unwrap().did(), dids(&loaded)[1]);
    assert_eq!(loaded.identity(Some("main")).unwrap().did(), dids(&loaded)[0]);

    let again = Keyring::create(&home, None, Existing::Keep).unwrap_err();
    assert!(matches!(again, KeyringError::Exists { .. }));
    assert_eq!(dids(&load(&home).unwrap().unwrap()), dids(&made));
    // [IDY-1] Every root is unique.
    let replaced = Keyring::create(&home, None, Existing::Replace).unwrap();
    assert_ne!(dids(&replaced)[0], dids(&made)[0]);
    // A concurrent write by another process is not overwritten.
    assert!(matches!(made.save(&home).unwrap_err(), KeyringError::Changed { .. }));
    assert_eq!(dids(&load(&home).unwrap().unwrap()), dids(&replaced));
    let mut names: Vec<_> =
        fs::read_dir(home.file("")).unwrap().map(|it| it.unwrap().file_name()).collect();
    names.sort();
    assert_eq!(names, ["identity", "lock"]);
}

#[test]
fn old_file_loads_and_is_upgraded_only_on_change() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path());
    let old = format!("cmtp-identity-v0 {}\n", "11".repeat(32));
    write_whole(&home.file(FILE), old.as_bytes(), Existing::Keep).unwrap();
    let mut keyring = load(&home).unwrap().unwrap();
    let did = Identity::from_seed(&[0x11; 32]).unwrap().did();
    assert_eq!(keyring.identity(None).unwrap().did(), did);
    assert_eq!(keyring.identity(Some("default")).unwrap().did(), did);
    assert_eq!(keyring.personas()[0].number(), None);
    assert!(matches!(keyring.words().unwrap_err(), KeyringError::NoRoot));
    let name = || "work".parse().unwrap();
    assert!(matches!(keyring.add(name()).unwrap_err(), KeyringError::NoRoot));
    assert!(matches!(keyring.recovery("default"), Err(KeyringError::NoRecovery { .. })));
    assert_eq!(fs::read_to_string(home.file(FILE)).unwrap(), old);

    keyring.protect(Some(passphrase("x")));
    keyring.save(&home).unwrap();
    assert!(matches!(load(&home).unwrap_err(), KeyringError::NoPassphrase { .. }));
    let read = Keyring::load(&home, |_| Ok(passphrase("x"))).unwrap().unwrap();
    assert_eq!(dids(&read), [did]);
}

#[test]
fn passphrase_encrypts_the_whole_file() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path());
    let made = Keyring::create(&home, Some(passphrase("open sesame")), Existing::Keep);
    let made = made.unwrap();
    let bytes = fs::read(home.file(FILE)).unwrap();
    assert!(bytes.starts_with(b"-----BEGIN AGE ENCRYPTED FILE-----\n"));
    let mut read = Keyring::load(&home, |_| Ok(passphrase("open sesame"))).unwrap().unwrap();
    assert_eq!(dids(&read), dids(&made));
    // It stays encrypted when it changes.
    read.add("work".parse().unwrap()).unwrap();
    read.save(&home).unwrap();
    let error = Keyring::load(&home, |_| Ok(passphrase("open barley"))).unwrap_err();
    let message = error.to_string();
    assert!(matches!(error, KeyringError::WrongPassphrase { .. }), "{message}");
    assert!(message.contains("identity") && message.contains("CMTP_PASSPHRASE"), "{message}");
    let message = load(&home).unwrap_err().to_string();
    assert!(message.contains("set CMTP_PASSPHRASE"), "{message}");
    let mut read = Keyring::load(&home, |_| Ok(passphrase("open sesame"))).unwrap().unwrap();
    assert_eq!(read.personas().len(), 2);
    read.protect(None);
    read.save(&home).unwrap();
    assert_eq!(dids(&load(&home).unwrap().unwrap()), dids(&read));
}

#[test]
fn excessive_work_factor_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path());
    Keyring::create(&home, Some(passphrase("x")), Existing::Keep).unwrap();
    let sealed = fs::read_to_string(home.file(FILE)).unwrap();
    let body: String = sealed.lines().filter(|line| !line.starts_with('-')).collect();
    let text = data_encoding::BASE64.decode(body.as_bytes()).unwrap();
    let end = text.windows(4).position(|it| it == b"\n---").unwrap();
    let head = String::from_utf8(text[..end].to_vec()).unwrap();
    let changed = head.replacen(" 2\n", " 30\n", 1);
    assert_ne!(head, changed);
    let whole = [changed.as_bytes(), &text[end..]].concat();
    write_whole(&home.file(FILE), &whole, Existing::Replace).unwrap();
    let error = Keyring::load(&home, |_| Ok(passphrase("x"))).unwrap_err();
    assert!(matches!(error, KeyringError::TooMuchWork { factor: 30, .. }), "{error}");
}

#[test]
fn recovery_words_restore_the_same_personas() {
    let mut keyring = Keyring::generate().unwrap();
    keyring.add("work".parse().unwrap()).unwrap();
    keyring.add("play".parse().unwrap()).unwrap();
    let restored = Keyring::restore(&keyring.words().unwrap(), 3).unwrap();
    assert_eq!(dids(&restored), dids(&keyring));
    let names: Vec<_> = restored.personas().iter().map(|it| it.name().as_str()).collect();
    assert_eq!(names, ["main", "persona-1", "persona-2"]);
    let [one, other] =
        [&keyring, &restored].map(|it| it.recovery(it.personas()[2].name().as_str()));
    assert_eq!(one.unwrap().public(), other.unwrap().public());
    assert!(matches!(
        Keyring::restore(&keyring.words().unwrap(), PERSONAS_MAX + 1).unwrap_err(),
        KeyringError::TooMany { .. }
    ));
}

#[test]
fn export_moves_a_persona_without_its_root() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("work.persona");
    let mut keyring = Keyring::generate().unwrap();
    keyring.add("work".parse().unwrap()).unwrap();
    let work = keyring.personas()[1].clone();
    for secret in [None, Some(passphrase("x"))] {
        let bytes = keyring.export("work", secret.as_ref()).unwrap();
        write_whole(&path, &bytes, Existing::Replace).unwrap();
        let ask = |path: &Path| secret.clone().map_or_else(|| no_passphrase(path), Ok);
        let mut other = Keyring::from_exported(&path, None, ask).unwrap();
        let there = &other.personas()[0];
        assert_eq!((there.name(), there.did()), (work.name(), work.did()));
        assert_eq!((there.number(), there.commitment()), (None, work.commitment()));
        let again = other.import(&path, Some("two".parse().unwrap()), ask).unwrap_err();
        assert!(matches!(again, KeyringError::Known { .. }), "{again}");
        let mut third = Keyring::generate().unwrap();
        third.add("work".parse().unwrap()).unwrap();
        let taken = third.import(&path, None, ask).unwrap_err();
        assert!(matches!(taken, KeyringError::NameTaken { .. }), "{taken}");
        third.import(&path, Some("two".parse().unwrap()), ask).unwrap();
        assert_eq!(third.identity(Some("two")).unwrap().did(), work.did());
    }
}

#[test]
fn revocation_verifies_against_the_personas_commitment() {
    // [IDY-5]
    let keyring = Keyring::generate().unwrap();
    let main = &keyring.personas()[0];
    let statement = keyring.revoke("main", 1_760_000_000_000_000).unwrap();
    let read = Revocation::from_json(&statement.to_json()).unwrap();
    let believed = read.verify(&main.commitment().unwrap()).unwrap();
    assert_eq!(believed.persona, main.did());
    let other = Keyring::generate().unwrap().personas()[0].commitment().unwrap();
    assert!(read.verify(&other).is_err());
}

#[test]
fn malformed_file_is_rejected_without_leaking_secrets() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path());
    let seed = "11".repeat(32);
    let head = "cmtp-identity-v1\n";
    let table = [
        format!("{head}imported {seed} - a\nimported {seed} - b\ndefault a\n"),
        format!("{head}imported {seed} - a\nimported {} - a\ndefault a\n", "22".repeat(32)),
        format!("{head}imported {seed} - a\ndefault b\n"),
        format!("{head}root {seed}\ndefault main\n"),
        "-----BEGIN AGE ENCRYPTED FILE-----\n".to_owned(),
        "x".repeat(usize::try_from(file::FILE_MAX).unwrap() + 1),
        String::new(),
    ];
    for text in table {
        write_whole(&home.file(FILE), text.as_bytes(), Existing::Replace).unwrap();
        let error = Keyring::load(&home, |_| Ok(passphrase("x"))).unwrap_err();
        let message = error.to_string();
        assert!(matches!(error, KeyringError::Malformed { .. }), "{message}");
        assert!(!message.contains(&seed), "{message}");
    }
}

#[cfg(unix)]
#[test]
fn file_readable_by_others_is_rejected() {
    use std::os::unix::fs::PermissionsExt;

    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path());
    Keyring::create(&home, None, Existing::Keep).unwrap();
    let path = home.file(FILE);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    for mode in [0o644, 0o604, 0o660] {
        fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        let error = load(&home).unwrap_err();
        assert!(error.to_string().contains("chmod 600"), "{error}");
    }
}

#[test]
fn older_file_opens_with_any_spelling_of_its_passphrase() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path());
    let mut keyring = Keyring::create(&home, None, Existing::Keep).unwrap();
    let text = fs::read_to_string(home.file(FILE)).unwrap();
    let (composed, decomposed) = ("caf\u{e9}", "cafe\u{301}");
    // Older versions used the passphrase verbatim, in either Unicode form and with any trailing
    // newline.
    for (closed, typed) in [
        (composed, decomposed),
        (decomposed, composed),
        (decomposed, decomposed),
        ("x\n", "x\n"),
        ("x", "x\r\n"),
    ] {
        let sealed = sealed::seal_under(&text, closed.to_owned().into(), Some(2)).unwrap();
        // Add a byte-order mark and line ends, as email might.
        let sealed = [b"\xef\xbb\xbf", &sealed[..], b"\r\n\n"].concat();
        write_whole(&home.file(FILE), &sealed, Existing::Replace).unwrap();
        let read = Keyring::load(&home, |_| Ok(passphrase(typed))).unwrap().unwrap();
        assert_eq!(dids(&read), dids(&keyring), "{closed:?} {typed:?}");
    }
    keyring = Keyring::load(&home, |_| Ok(passphrase("x\n"))).unwrap().unwrap();
    keyring.save(&home).unwrap();
    assert!(Keyring::load(&home, |_| Ok(passphrase("x"))).is_ok());
    assert!(Passphrase::new("\n".to_owned()).is_none());
}

#[test]
fn save_removes_leftover_plaintext_files() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path());
    let mut keyring = Keyring::create(&home, None, Existing::Keep).unwrap();
    // Simulate a `write_whole` that was killed before its rename.
    fs::copy(home.file(FILE), home.file(".cmtp-Ab3dEf")).unwrap();
    keyring.protect(Some(passphrase("x")));
    keyring.save(&home).unwrap();
    for file in fs::read_dir(directory.path()).unwrap() {
        let text = fs::read_to_string(file.unwrap().path()).unwrap();
        assert!(!text.contains("root "), "{text}");
    }
}

#[cfg(target_os = "linux")]
#[test]
fn create_waits_for_the_home_lock() {
    use std::os::unix::fs::MetadataExt;

    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path());
    Keyring::create(&home, None, Existing::Keep).unwrap();
    let before = fs::read(home.file(FILE)).unwrap();
    let lock = home.lock().unwrap();
    let inode = format!(":{} ", fs::metadata(home.file("lock")).unwrap().ino());
    let new = home.clone();
    let new = std::thread::spawn(move || Keyring::create(&new, None, Existing::Replace).is_ok());
    // `/proc/locks` lists the processes that wait for a lock.
    let waits = || fs::read_to_string("/proc/locks").unwrap();
    while !waits().lines().any(|line| line.contains("->") && line.contains(&inode)) {
        assert!(!new.is_finished(), "it did not wait");
    }
    assert_eq!(fs::read(home.file(FILE)).unwrap(), before);
    drop(lock);
    assert!(new.join().unwrap());
    assert_ne!(fs::read(home.file(FILE)).unwrap(), before);
}

#[test]
fn a_name_is_short_and_plain() {
    for (text, good) in [
        ("a", true),
        ("main-2.b_c", true),
        (&"x".repeat(64), true),
        (&"x".repeat(65), false),
        ("", false),
        ("Main", false),
        ("a b", false),
        ("a/b", false),
        ("\u{e4}", false),
    ] {
        assert_eq!(text.parse::<PersonaName>().is_ok(), good, "{text}");
    }
}

#[test]
fn persona_keys_match_the_keyring_and_need_its_file() {
    let directory = tempfile::tempdir().unwrap();
    let home = Home::new(directory.path().join("home"));
    let mut keyring = Keyring::create(&home, Some(passphrase("x")), Existing::Keep).unwrap();
    let phone = Keyring::generate().unwrap().export("main", None).unwrap();
    let exported = directory.path().join("phone");
    write_whole(&exported, &phone, Existing::Keep).unwrap();
    keyring.import(&exported, Some("phone".parse().unwrap()), no_passphrase).unwrap();
    keyring.add("work".parse().unwrap()).unwrap();
    keyring.set_default("work").unwrap();
    let unsaved = keyring.persona_keys().unwrap().seal().unwrap().unwrap();
    assert!(PersonaKeys::open(&home, &unsaved).unwrap().is_some(), "the file is unchanged");
    keyring.save(&home).unwrap();
    assert!(PersonaKeys::open(&home, &unsaved).unwrap().is_none(), "the file was changed");

    let sealed = keyring.persona_keys().unwrap().seal().unwrap().unwrap();
    let keys = PersonaKeys::open(&home, &sealed).unwrap().unwrap();
    for persona in keyring.personas() {
        let name = Some(persona.name().as_str());
        let (one, other) = (keyring.identity(name).unwrap(), keys.identity(name).unwrap());
        assert_eq!((one.did(), one.recovery()), (other.did(), other.recovery()));
        let read = keys.persona(name).unwrap();
        assert_eq!((read.did(), read.number()), (persona.did(), persona.number()));
        assert_eq!(read.commitment(), persona.commitment());
        assert_eq!(keys.is_default(read), keyring.personas[keyring.default].name == persona.name);
        // [IDY-8] The persona's files stay encrypted, too.
        assert_ne!(other.seal_file("a", "text".to_owned()).unwrap(), "text");
    }
    assert_eq!(keys.identity(None).unwrap().did(), dids(&keyring)[2]);
    assert!(matches!(keys.identity(Some("x")), Err(KeyringError::NoSuchPersona { .. })));
    for length in 0..sealed.len() {
        assert!(PersonaKeys::open(&home, &sealed[..length]).unwrap().is_none(), "{length}");
    }
    fs::remove_file(home.file(FILE)).unwrap();
    assert!(PersonaKeys::open(&home, &sealed).unwrap().is_none());

    let plain = Keyring::create(&home, None, Existing::Keep).unwrap();
    assert!(plain.persona_keys().unwrap().seal().unwrap().is_none(), "the file is not encrypted");
}
