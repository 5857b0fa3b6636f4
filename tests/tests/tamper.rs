//! Tampers with an archive in many ways, repairs its checksums each time, and checks that the audit
//! locates every change.
//!
//! `CMTP_ROUNDS` sets the number of changes, and `CMTP_SEED` selects them.

use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use cmtp_client::audit::{Audit, AuditOptions};
use cmtp_codec::audit::{Auditor, Finding, What};
use cmtp_codec::journal::{
    ALIGN, Commit, EncryptionKeys, HEADER, Hidden, Masked, Record, RecordError, framed, read_links,
};
use cmtp_codec::{Body, Chain, Entry, Link, RedactedLayer};
use cmtp_harness::upstream::Upstream;
use cmtp_spec::{EntryType, JournalMode};
use cmtp_tests::archive::{Archive, KEYS_HEADER, Plan};
use cmtp_tests::load::Caller;
use cmtp_tests::random::Random;
use cmtp_tests::{Home, Node, OutputExt, size, size_from};

/// A parsed journal file.
struct Taken {
    first: u64,
    commits: Vec<Commit>,
}

/// The finding expected for a change.
#[derive(Debug)]
struct Expected {
    #[expect(dead_code, reason = "a failing test prints it")]
    what: &'static str,
    index: u64,
    layer: Option<u32>,
    /// Whether all later files are removed.
    cuts: bool,
}

#[test]
fn audit_locates_every_change() {
    // [AUD-2] [AUD-3] [AUD-5] [AUD-9]
    let rounds: u64 = size_from("CMTP_ROUNDS", 48, 96);
    let seed: u64 = env::var("CMTP_SEED").map_or(0x5eed_c0de, |it| it.parse().expect("a number"));
    let entries = size(10_000, 100_000);
    let plan = Plan { entries, file_entries: 500, commit_entries: 97, is_archive: true };
    let folder = tempfile::tempdir_in(memory()).expect("a temporary directory");
    let archive = Archive::make(folder.path(), plan);
    let mut states = Vec::new();
    let mut audit = open(&archive);
    loop {
        states.push((audit.entries(), audit.clone()));
        if !audit.step().expect("the files can be read") {
            break;
        }
        assert_eq!(audit.findings(), [], "nothing was changed yet");
    }
    let (summary, findings) = audit.finish(u64::MAX).expect("the files can be read");
    assert_eq!(findings, []);
    assert_eq!((summary.entries, summary.logged), (archive.entries, archive.entries));
    assert!(
        summary.messages > entries * 7 / 10 && summary.grades.service > entries / 10,
        "{summary}"
    );

    println!("seed {seed}");
    let mut random = Random(seed | 1);
    for round in 0..rounds {
        let place = random.below(archive.files.len());
        let first = archive.files[place];
        let before = read(&archive, first);
        let mut taken = Taken::read(&archive, first);
        let expected = change(&mut taken, &mut random, usize::try_from(round).expect("few"));
        taken.write(&archive);
        let away = if expected.cuts { hide_files(&archive, first) } else { Vec::new() };
        let (_, state) = states.iter().find(|(entries, _)| *entries == first).expect("a state");
        let found = first_of(state.clone());
        let at = (found.index, found.layer.filter(|_| expected.layer.is_some()));
        assert_eq!(
            at,
            (Some(expected.index), expected.layer),
            "{round}: {expected:?}, and {found}"
        );
        if (round + 1) % 100 == 0 {
            println!("{} changes found", round + 1);
        }
        away.iter().for_each(|path| fs::rename(path.with_extension("away"), path).expect("moved"));
        before.iter().for_each(|(path, bytes)| fs::write(path, bytes).expect("written"));
    }
}

#[test]
fn verifying_ahead_changes_no_result() {
    // [AUD-2] [AUD-5]
    let folder = tempfile::tempdir_in(memory()).expect("a temporary directory");
    let plan = Plan { entries: 200, file_entries: 1_000, commit_entries: 7, is_archive: true };
    let archive = Archive::make(folder.path(), plan);
    // Each batch is verified as it is in `ahead`, and then audited as it is in `commits`.
    let audit = |commits: &[Commit], ahead: &[Commit], batch: usize| {
        let mut auditor = Auditor::new(archive.node).trusted();
        for (number, commit) in commits.iter().enumerate() {
            if let Some(rest) = ahead.get(number..).filter(|_| number % batch == 0) {
                let verified = auditor.lookahead().verify(&rest[..batch.min(rest.len())]);
                auditor.accept_verified(verified);
            }
            auditor.commit(commit);
        }
        auditor.finish(u64::MAX)
    };
    let intact = Taken::read(&archive, 0).commits;
    let sound = audit(&intact, &[], 1);
    assert_eq!(sound.1, []);
    let (mut random, mut skipped) = (Random(0x5eed_a4ea), 0);
    for round in 0..120 {
        let mut taken = Taken { first: 0, commits: intact.clone() };
        let expected = change(&mut taken, &mut random, round);
        let (changed, batch) = (taken.commits, 1 + random.below(12));
        let alone = audit(&changed, &[], 1);
        assert_eq!(audit(&changed, &changed, batch), alone, "{round}: {expected:?}");
        skipped += usize::from(alone != sound && audit(&changed, &intact, batch) == sound);
    }
    assert!(skipped > 0, "the auditor repeats all the work that was done ahead");
}

#[test]
fn without_a_log_the_signature_of_a_commit_names_the_commit() {
    // [AUD-2]
    let folder = tempfile::tempdir_in(memory()).expect("a temporary directory");
    let plan = Plan { entries: 400, file_entries: 1_000, commit_entries: 20, is_archive: true };
    let archive = Archive::make(folder.path(), plan);
    fs::remove_dir_all(folder.path().join("log")).expect("it is removed");
    let mut taken = Taken::read(&archive, 0);
    let commit = taken.commits.iter_mut().find(|commit| commit.pieces.len() > 5).expect("one");
    commit.pieces[3].entry.message_id[0] ^= 1;
    let first = commit.first;
    taken.write(&archive);
    let found = first_of(open(&archive));
    assert_eq!((found.index, found.what.kind()), (Some(first), "statement"), "{found}");
}

#[test]
fn log_tampering_is_distinguished_from_journal_tampering() {
    // [AUD-3]
    let folder = tempfile::tempdir_in(memory()).expect("a temporary directory");
    let plan =
        Plan { entries: 70_000, file_entries: 100_000, commit_entries: 97, is_archive: true };
    let archive = Archive::make(folder.path(), plan);
    let flip = |name: &str, byte: usize| {
        let path = folder.path().join("log/0").join(name);
        let before = fs::read(&path).expect("a tile");
        let mut bytes = before.clone();
        bytes[byte] ^= 1;
        fs::write(&path, bytes).expect("a file is written");
        let mut audit = Audit::open(&archive.folder, &log_only(&archive)).expect("it opens");
        while audit.step().expect("the files can be read") {}
        let (_, found) = audit.finish(u64::MAX).expect("the files can be read");
        fs::write(&path, before).expect("a file is written");
        found.iter().map(|it| (it.index, it.what.kind())).collect::<Vec<_>>()
    };
    let leaf = 3 * 256 + 5;
    assert_eq!(flip("tile/0/003", 5 * 32), [(Some(leaf), "other-leaf"), (None, "tile-at-fault")]);
    assert_eq!(flip("tile/1/000", 9 * 32 + 1), [(Some(9 * 256), "other-tile")]);
    let partial = format!("tile/1/001.p/{}", archive.entries / 256 - 256);
    assert_eq!(flip(&partial, 2 * 32), [(Some((256 + 2) * 256), "other-tile")]);
    assert_eq!(flip("checkpoint", 80).first().map(|(_, kind)| *kind), Some("other-root"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_changed_or_removed_text_or_box_is_invalid() {
    // [WHD-10]
    let upstream = Upstream::start();
    let mut node = Node::start(&format!("[[route]]\napi = 'shop'\nto = '{}'\n", upstream.url()));
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let order = caller.write(&connection, "0xSW:shop:pay", "sum=1&pwd=hunter2");
    connection.send(&order).await.unwrap();
    drop(connection);
    node.stop();
    let home = Home::new();
    let archive = Archive {
        folder: home.file("archive"),
        keys: home.file("keys"),
        node: node.did.parse().unwrap(),
        files: vec![0],
        entries: 0,
    };
    let [data, folder, keys] =
        [node.data(), &archive.folder, &archive.keys].map(|it| it.to_str().unwrap());
    home.cmtp(["audit", "export", data, folder, "--with-keys", keys]).succeeded();

    let original = read(&archive, 0);
    type Change = fn(&mut Vec<Masked>);
    let changes: [(Change, i32); 5] = [
        (|_| {}, 0),
        (|frames| frames[0].parts[0].text = Some("sum=9&pwd=*******".into()), 4),
        (|frames| frames[0].parts[0].text = None, 4),
        (|frames| frames[0].boxed.truncate(32), 4),
        (Vec::clear, 4),
    ];
    for (change, code) in changes {
        let mut taken = Taken::read(&archive, 0);
        let (piece, mut frames, layers) = taken
            .commits
            .iter_mut()
            .flat_map(|it| &mut it.pieces)
            .find_map(|piece| {
                let (frames, layers) =
                    Masked::split(piece.hidden.content(&piece.entry.seal)?).ok()?;
                (!frames.is_empty()).then_some((piece, frames, layers))
            })
            .expect("the order is masked");
        change(&mut frames);
        let mut content = BytesMut::new();
        frames.iter().for_each(|it| it.encode(&mut content));
        content.extend_from_slice(&layers);
        let cores = piece.hidden.cores(&piece.entry.seal).unwrap();
        piece.hidden =
            Hidden::hide(piece.hidden.keys, &cores, &content, &piece.entry.seal).unwrap();
        taken.write(&archive);
        home.cmtp(["audit", "verify", folder, "--keys", keys, "--pin", &node.did]).exited(code);
        if code != 0 {
            let found = first_of(open(&archive));
            assert!(matches!(found.what, What::Record(RecordError::OtherMask)), "{found}");
        }
        original.iter().for_each(|(path, bytes)| fs::write(path, bytes).unwrap());
    }
}

fn log_only(archive: &Archive) -> AuditOptions {
    let mut options = AuditOptions::default();
    options.pin = Some(archive.node);
    options.log_only = true;
    options
}

fn open(archive: &Archive) -> Audit {
    let mut options = AuditOptions::default();
    options.pin = Some(archive.node);
    options.keys = Some(archive.keys.clone());
    Audit::open(&archive.folder, &options).expect("it opens")
}

/// Returns the finding with the lowest index in the first file that has any.
fn first_of(mut audit: Audit) -> Finding {
    let mut found = Vec::new();
    while found.is_empty() && audit.step().expect("the files can be read") {
        found = audit.findings();
    }
    found.extend(audit.finish(u64::MAX).expect("the files can be read").1);
    // Ignore findings caused by the test's own truncation.
    let is_end = |it: &Finding| matches!(it.what, What::Missing { .. });
    if found.len() > 1 {
        found.retain(|it| !is_end(it));
    }
    found
        .into_iter()
        .filter(|it| it.index.is_some())
        .min_by_key(|it| it.index)
        .expect("it is found")
}

/// Makes one change and returns the expected finding.
fn change(taken: &mut Taken, random: &mut Random, round: usize) -> Expected {
    // The first commits are the node's own notes.
    let commit = loop {
        let commit = random.below(taken.commits.len());
        if taken.commits[commit].first >= 3 {
            break commit;
        }
    };
    let piece = random.below(taken.commits[commit].pieces.len());
    let first = taken.commits[commit].first;
    let here = first + piece as u64;
    let expected = |what, index| Expected { what, index, layer: None, cuts: false };
    match round % 12 {
        0 => {
            taken.commits[commit].pieces.remove(piece);
            expected("an entry is dropped", here)
        }
        1 => {
            let (other, from) = taken.any(random);
            let copy = taken.commits[other].pieces[from].clone();
            let here = here + u64::from((other, from) == (commit, piece));
            taken.commits[commit].pieces.insert(piece, copy);
            expected("an entry is put in", here)
        }
        2 => loop {
            let (other, to) = taken.any(random);
            let there = taken.commits[other].first + to as u64;
            if there != here && there >= 3 {
                let copy = taken.commits[other].pieces[to].clone();
                let moved = std::mem::replace(&mut taken.commits[commit].pieces[piece], copy);
                taken.commits[other].pieces[to] = moved;
                break expected("two entries are swapped", here.min(there));
            }
        },
        3 => {
            let piece = &mut taken.commits[commit].pieces[piece];
            let mut bytes = piece.entry.to_bytes();
            loop {
                let at = random.below(bytes.len());
                bytes[at] ^= 1 << random.below(8);
                if let Some(entry) = Entry::from_bytes(&bytes) {
                    piece.entry = entry;
                    break;
                }
                bytes[at] = piece.entry.to_bytes()[at];
            }
            expected("a bit of an entry is turned", here)
        }
        4 => {
            let hidden = &mut taken.commits[commit].pieces[piece].hidden;
            let side = if random.below(2) == 0 { &mut hidden.cores } else { &mut hidden.content };
            let mut bytes = side.to_vec();
            let at = random.below(bytes.len());
            bytes[at] ^= 1 << random.below(8);
            *side = bytes.into();
            expected("a bit of a record is turned", here)
        }
        5 => {
            taken.commits[commit].pieces.truncate(piece);
            taken.commits.truncate(commit + usize::from(piece > 0));
            Expected { cuts: true, ..expected("the end is cut off", here) }
        }
        6 => {
            let commit = &mut taken.commits[commit];
            commit.time -= 3_600_000_000;
            let time = commit.time;
            commit.pieces.iter_mut().for_each(|piece| piece.entry.time = time);
            expected("a commit is dated back", first)
        }
        7 => {
            let commit = &mut taken.commits[commit];
            match round / 12 % 4 {
                0 => commit.time += 1,
                1 => commit.merge_delay ^= 1,
                2 => commit.signature.0[random.below(64)] ^= 1,
                _ => {
                    let is_wal = commit.mode == JournalMode::WAL;
                    commit.mode = if is_wal { JournalMode::ASYNC } else { JournalMode::WAL };
                }
            }
            expected("the head of a commit is changed", first)
        }
        8 => {
            taken.commits[commit].pieces[piece].begin -= 1;
            expected("a piece says that its message began elsewhere", here)
        }
        9 | 10 => {
            let piece = &mut taken.commits[commit].pieces[piece];
            let layer = rehash(piece, random);
            Expected { layer, ..expected("layers are changed and hashed anew", here) }
        }
        _ => {
            let node = cmtp_codec::SigningKey::from_seed(&[1; 32]).expect("a seed").public();
            let piece = &mut taken.commits[commit].pieces[piece];
            let before = piece.entry.seal;
            let mut links = links(piece);
            let mut chain = Chain::default();
            for link in &mut links {
                // The forger cannot sign, so signed layers become layers that only the node
                // attests.
                if let Link::Layer(layer) = link {
                    layer.flags.0 &= !cmtp_spec::LayerFlags::SIGNED.0;
                    layer.signature = None;
                    layer.time += 1;
                    chain.append(layer).ok();
                }
            }
            piece.entry.seal = match piece.entry.entry_type {
                EntryType::INTENT => chain.head(),
                EntryType::SEGMENT => chain.interim_seal(&node),
                _ => chain.seal(&node),
            };
            assert_ne!(piece.entry.seal, before);
            hide(piece, &links);
            expected("a record and its entry are made anew", here)
        }
    }
}

/// Changes a layer of a piece and recomputes every hash over it except F. Returns the layer's
/// number if its own signature exposes the change.
fn rehash(piece: &mut Record, random: &mut Random) -> Option<u32> {
    let mut links = links(piece);
    let place = random.below(links.len());
    let Link::Layer(layer) = &mut links[place] else { panic!("nothing is withheld") };
    match &mut layer.body {
        Body::Present { data, .. } => *data = Bytes::from_static(b"another answer"),
        _ => layer.time += 1,
    }
    let is_signed = layer.signature.is_some();
    // A signed layer exposes the change itself. Otherwise the seal does, or the cores, which are
    // computed as if no piece came before.
    let is_first = place == 0 && is_signed;
    let first = piece.entry.layers - u32::try_from(links.len()).expect("few");
    hide(piece, &links);
    is_first.then_some(first)
}

fn links(piece: &Record) -> Vec<Link> {
    let content = piece.hidden.content(&piece.entry.seal).expect("its keys are there");
    // An outcome or a later segment starts at a later layer.
    read_links(content.clone(), 0).or_else(|_| read_links(content, 3)).expect("its own layers")
}

/// Hides layers under the keys of a piece, each with the core that it would have as the first of its chain.
fn hide(piece: &mut Record, links: &[Link]) {
    let (mut content, mut cores) = (BytesMut::new(), BytesMut::new());
    let mut chain = Chain::default();
    for link in links {
        link.encode(&mut content);
        let Link::Layer(layer) = link else { continue };
        let core = layer.core(chain.length(), chain.head());
        Link::Core(RedactedLayer { core, signature: layer.signature }).encode(&mut cores);
        let mut unsigned = layer.clone();
        unsigned.flags.0 &= !cmtp_spec::LayerFlags::SIGNED.0;
        unsigned.signature = None;
        chain.append(&unsigned).ok();
    }
    let keys = piece.hidden.keys;
    piece.hidden = Hidden::hide(keys, &cores, &content, &piece.entry.seal).expect("short");
}

impl Taken {
    fn read(archive: &Archive, first: u64) -> Self {
        let [(_, records), (_, entries), (_, keys)] = read(archive, first);
        let (records, mut commits, mut at) = (Bytes::from(records), Vec::new(), HEADER);
        while let Some(body) = framed(&records, at) {
            at = body.end.next_multiple_of(ALIGN);
            let body = records.slice(body);
            let next = commits
                .last()
                .map_or(first, |commit: &Commit| commit.first + commit.pieces.len() as u64);
            let place = usize::try_from(next - first).expect("small");
            let place_keys =
                KEYS_HEADER + usize::try_from(next).expect("small") * EncryptionKeys::LENGTH;
            let commit = Commit::decode_record(body, &entries[place * 68..], &keys[place_keys..]);
            commits.push(commit.expect("a good commit"));
        }
        Self { first, commits }
    }

    /// Writes the file with good checksums and indexes.
    fn write(mut self, archive: &Archive) {
        let mut next = self.first;
        let [(records_path, records), (entries_path, _), (keys_path, mut keys)] =
            read(archive, self.first);
        let mut records = records[..HEADER].to_vec();
        let (mut entries, mut record) = (Vec::new(), Vec::new());
        for commit in &mut self.commits {
            commit.first = next;
            next += commit.pieces.len() as u64;
            commit.encode_record(&mut record);
            records.extend_from_slice(&record);
            for (index, piece) in (commit.first..).zip(&commit.pieces) {
                entries.extend(piece.entry.to_bytes());
                let at =
                    KEYS_HEADER + usize::try_from(index).expect("small") * EncryptionKeys::LENGTH;
                if let Some(room) = keys.get_mut(at..at + EncryptionKeys::LENGTH) {
                    room.copy_from_slice(&piece.hidden.keys.0);
                }
            }
        }
        fs::write(records_path, records).expect("written");
        fs::write(entries_path, entries).expect("written");
        fs::write(keys_path, keys).expect("written");
    }

    fn any(&self, random: &mut Random) -> (usize, usize) {
        let commit = random.below(self.commits.len());
        (commit, random.below(self.commits[commit].pieces.len()))
    }
}

/// Reads the three files of a segment: records, entries and keys.
fn read(archive: &Archive, first: u64) -> [(PathBuf, Vec<u8>); 3] {
    let path = |ending: &str| archive.folder.join(format!("journal/{first:020}.{ending}"));
    [path("records"), path("entries"), archive.keys.clone()]
        .map(|path| (path.clone(), fs::read(path).expect("a file is there")))
}

/// Moves away the files that start after `first`.
fn hide_files(archive: &Archive, first: u64) -> Vec<PathBuf> {
    let later = archive.files.iter().filter(|later| **later > first);
    let path = |later| archive.folder.join(format!("journal/{later:020}.entries"));
    let paths: Vec<_> = later.map(path).collect();
    paths.iter().for_each(|path| fs::rename(path, path.with_extension("away")).expect("moved"));
    paths
}

/// Returns a directory in memory, if there is one.
fn memory() -> PathBuf {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { memory.to_owned() } else { env::temp_dir() }
}
