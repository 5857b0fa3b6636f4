use std::fs;
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::time::Duration;

use tempfile::TempDir;

use super::*;

/// An interval that never elapses in a test, so that only the row count triggers a write.
const NEVER: Duration = Duration::from_secs(3600);

/// The seals of a journal. They differ by `life`, as those of a journal that was restored and then
/// extended do.
fn seals(life: u8, entries: u64) -> Box<Seals> {
    Box::new(move |entry| Ok((entry < entries).then(|| seal(life, entry))))
}

fn seal(life: u8, entry: u64) -> Digest {
    Digest::of(&[&[life][..], &entry.to_be_bytes()].concat())
}

fn open(path: &Path, seals: Box<Seals>) -> Index {
    Index::with_thresholds(path, seals, FlushThresholds { rows: 500, every: NEVER }).unwrap()
}

/// Deterministic changes over few enough keys that many are overwritten or removed.
fn changes(entry: u64) -> Vec<(u64, Row)> {
    let random = |salt: u8| {
        let Digest(bytes) = seal(salt, entry);
        u64::from_be_bytes(*bytes.first_chunk().unwrap())
    };
    let key = |salt| (random(salt) % 3_000).to_be_bytes().to_vec();
    let value = (random(1) % 4 != 0).then(|| vec![7; (random(2) % 90) as usize]);
    vec![(entry, Row { key: key(3), value }), (entry, Row { key: key(4), value: None })]
}

fn model(entries: u64) -> BTreeMap<Vec<u8>, StoredRow> {
    let mut model = BTreeMap::new();
    for (entry, Row { key, value }) in (0..entries).flat_map(changes) {
        match value {
            Some(value) => model.insert(key, StoredRow { entry, value }),
            None => model.remove(&key),
        };
    }
    model
}

fn merge(index: &Index, entries: Range<u64>) {
    for entry in entries {
        index.merge(changes(entry), entry + 1);
    }
}

fn flush(index: &Index) {
    let flusher = index.flusher.as_ref().unwrap();
    flusher.flush();
    // The second flush starts only when the first is done.
    flusher.flush();
}

fn assert_matches_model(index: &Index, entries: u64) {
    assert_eq!(index.next(), entries);
    let model = model(entries);
    let all = index.range(&[0][..]..&[1][..], usize::MAX).unwrap();
    assert!(all == model.clone().into_iter().collect::<Vec<_>>());
    for key in (0..3_000_u64).step_by(7) {
        let key = key.to_be_bytes();
        assert_eq!(index.get(&key).unwrap().as_ref(), model.get(&key[..]));
        let page = index.range(&key[..]..&[1][..], 5).unwrap();
        assert!(
            page.iter().map(|(key, stored)| (key, stored)).eq(model.range(key.to_vec()..).take(5))
        );
    }
}

#[test]
fn the_index_behaves_like_a_map() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("index");
    let (index, in_memory) = (open(&path, seals(0, u64::MAX)), Index::default());
    // Batches are written concurrently, so rows are in memory, being written, and in the file.
    for begin in (0..6_000).step_by(1_500) {
        merge(&index, begin..begin + 1_500);
        assert_matches_model(&index, begin + 1_500);
    }
    merge(&in_memory, 0..6_000);
    assert_matches_model(&in_memory, 6_000);
    drop(index);
    assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
    // After a clean close, the next start has nothing to replay.
    assert_matches_model(&open(&path, seals(0, 6_000)), 6_000);
}

#[test]
fn rows_with_ascending_keys_behave_like_a_map() {
    let dir = TempDir::new().unwrap();
    let index = open(&dir.path().join("index"), seals(0, u64::MAX));
    let mut model = BTreeMap::new();
    for entry in 0..6_000_u64 {
        // Like ids and intents: mostly the greatest key of a kind, and sometimes a recent one again.
        let Digest([kind, age, is_kept, ..]) = seal(0, entry);
        let kind = [0, 1, 2, 254, 255][usize::from(kind % 5)];
        let key =
            [&[kind][..], &(entry / 4).saturating_sub(u64::from(age % 4)).to_be_bytes()].concat();
        let value = (is_kept % 3 > 0).then(|| vec![age]);
        match value.clone() {
            Some(value) => model.insert(key.clone(), StoredRow { entry, value }),
            None => model.remove(&key),
        };
        index.merge([(entry, Row { key: key.clone(), value })], entry + 1);
        if entry % 97 == 0 {
            index.flusher.as_ref().unwrap().flush();
        }
        let found = index.range(&key[..]..&[&key[..], &[0]].concat(), 1).unwrap();
        assert_eq!(found.first().map(|(_, stored)| stored), model.get(&key), "{entry}");
    }
    flush(&index);
    assert!(index.range(&[][..]..&[255, 255][..], usize::MAX).unwrap() == Vec::from_iter(model));
}

#[test]
fn unwritten_rows_are_bounded() {
    let dir = TempDir::new().unwrap();
    let index = open(&dir.path().join("index"), seals(0, u64::MAX));
    for entry in 0..20_000_u64 {
        let row = Row { key: entry.to_be_bytes().to_vec(), value: Some(vec![7]) };
        index.merge([(entry, row)], entry + 1);
        let view = index.view.read();
        // At most two batches are being written and two are waiting. That bounds both replay and
        // memory.
        assert!(view.fresh.len() + view.frozen.len() <= 4 * 500, "{entry}");
    }
}

#[test]
fn replay_resumes_from_the_file_after_a_kill() {
    let dir = TempDir::new().unwrap();
    let (path, killed) = (dir.path().join("index"), dir.path().join("killed"));
    let index = open(&path, seals(0, u64::MAX));
    merge(&index, 0..700);
    flush(&index);
    merge(&index, 700..900);
    // Copy the file as a killed process would leave it.
    fs::copy(&path, &killed).unwrap();
    let index = open(&killed, seals(0, 900));
    assert_matches_model(&index, 700);
    merge(&index, 700..900);
    assert_matches_model(&index, 900);
}

#[test]
fn a_damaged_index_is_rebuilt() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("index");
    let index = open(&path, seals(0, u64::MAX));
    merge(&index, 0..2_000);
    drop(index);
    let whole = fs::read(&path).unwrap();
    let torn = whole[..whole.len() / 3].to_vec();
    let zeros = vec![0; whole.len()];
    let noise: Vec<u8> = whole.iter().map(|byte| byte ^ 0x5a).collect();
    let headless = [&[0; 4096][..], &whole[4096..]].concat();
    for damaged in [torn, zeros, noise, headless, b"a text".to_vec()] {
        fs::write(&path, damaged).unwrap();
        let index = open(&path, seals(0, 2_000));
        assert_eq!(index.next(), 0);
        merge(&index, 0..600);
        assert_matches_model(&index, 600);
    }
}

#[test]
fn an_index_that_does_not_match_the_journal_is_rebuilt() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("index");
    // A restored journal has fewer entries, or different ones if it was extended since.
    for other in [seals(0, 999), seals(1, 2_000), seals(0, 0)] {
        let index = open(&path, seals(0, u64::MAX));
        merge(&index, index.next()..1_000);
        drop(index);
        assert_eq!(Index::open(&path, other).unwrap().next(), 0);
    }
}

#[test]
fn a_rewritten_file_has_all_rows_and_no_removed_data() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("index");
    let thresholds = FlushThresholds { rows: 100, every: Duration::from_millis(5) };
    let index = Index::with_thresholds(&path, seals(0, u64::MAX), thresholds).unwrap();
    let secret = |value| [Row { key: b"jane-doe".to_vec(), value }];
    let is_left = || String::from_utf8_lossy(&fs::read(&path).unwrap()).contains("jane-doe");
    merge(&index, 0..3_000);
    index.change(secret(Some(Vec::new())));
    index.keep();
    assert!(is_left());
    index.change(secret(None));
    index.purge().unwrap();
    let mut entries = 3_000;
    while index.get(scrub::REQUEST_KEY).unwrap().is_some() {
        merge(&index, entries..entries + 10);
        index.keep();
        entries += 10;
    }
    assert!(entries > 3_020 && !is_left());
    drop(index);
    let index = open(&path, seals(0, u64::MAX));
    assert_eq!(
        (index.next(), index.all(0).map(Result::unwrap).collect()),
        (entries, model(entries))
    );
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
}

/// A small index with branch pages and free pages: as a kill leaves it, and as a clean stop does.
fn images(path: &Path) -> [Vec<u8>; 2] {
    let index = open(path, seals(0, u64::MAX));
    merge(&index, 0..150);
    index.keep();
    merge(&index, 150..ENTRIES);
    index.keep();
    let killed = fs::read(path).unwrap();
    drop(index);
    [killed, fs::read(path).unwrap()]
}

/// The seeded choice of one bit: in the header for every fifth round, otherwise in a byte that is
/// not zero.
fn flip(image: &[u8], used: &[usize], round: u64) -> (usize, u8) {
    let random = u64::from_be_bytes(*seal(99, round).0.first_chunk().unwrap()) as usize;
    let at = if round.is_multiple_of(5) { random / 8 % 320 } else { used[random / 8 % used.len()] };
    (at, image[at] ^ (1 << (random % 8)))
}

fn used_bytes(image: &[u8]) -> Vec<usize> {
    (0..image.len()).filter(|at| image[*at] != 0).collect()
}

fn rows(index: &Index) -> io::Result<BTreeMap<Vec<u8>, StoredRow>> {
    Ok(index.range(&[][..]..&[u8::MAX], usize::MAX)?.into_iter().collect())
}

#[test]
fn a_flipped_bit_never_changes_a_row() {
    // In memory if possible: each round syncs the file several times.
    let dir = TempDir::new_in("/dev/shm").or_else(|_| TempDir::new()).unwrap();
    let path = dir.path().join("index");
    let images = images(&path).map(|image| (used_bytes(&image), image));
    let models = BTreeMap::from([0, 150, ENTRIES].map(|entries| (entries, model(entries))));
    let mut rebuilt = 0;
    let rounds = if std::env::var_os("CMTP_ALL").is_some() { 1_000 } else { 200 };
    for round in 0..rounds {
        let (used, image) = &images[round as usize % 2];
        let (at, byte) = flip(image, used, round);
        let mut damaged = image.clone();
        damaged[at] = byte;
        fs::write(&path, damaged).unwrap();
        let index = open(&path, seals(0, ENTRIES));
        // The node replays the journal from `next`, so the rows must be exactly those up to there.
        assert!(rows(&index).unwrap() == models[&index.next()], "round {round}, byte {at}");
        rebuilt += u32::from(index.next() == 0);
    }
    assert!(u64::from(rebuilt) > rounds / 5, "only {rebuilt} flips hit a page in use");
}

#[test]
fn a_bit_that_flips_while_the_file_is_open_fails_the_read() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("index");
    let ([_, image], model) = (images(&path), model(ENTRIES));
    let (used, mut found) = (used_bytes(&image), 0);
    for round in 0..100 {
        fs::write(&path, &image).unwrap();
        let index = open(&path, seals(0, ENTRIES));
        let (at, byte) = flip(&fs::read(&path).unwrap(), &used, round);
        let file = fs::OpenOptions::new().write(true).open(&path).unwrap();
        file.write_all_at(&[byte], at as u64).unwrap();
        match rows(&index) {
            Ok(rows) => assert!(rows == model, "round {round}, byte {at}"),
            Err(error) => {
                assert!(error.to_string().contains("index is damaged at byte"), "{error}");
                assert!(index.damage().reason().is_some() && index.get(b"any").is_err());
                found += 1;
            }
        }
    }
    assert!(found > 20, "only {found} flips hit a page in use");
}

#[test]
fn an_index_that_may_lack_rows_fails_every_read_until_it_is_rebuilt() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("index");
    let index = open(&path, seals(0, 200));
    merge(&index, 0..100);
    flush(&index);
    index.distrust(&io::Error::other("a bad sector"));
    merge(&index, 100..200);
    assert!(index.damage().reason().unwrap().contains("a bad sector"));
    assert!(index.get(b"any").is_err() && rows(&index).is_err());
    drop(index);
    assert_eq!(open(&path, seals(0, 200)).next(), 0);
}

#[test]
fn an_erasure_removes_a_file_that_could_not_be_opened() {
    // [ERA-9]
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("index");
    merge(&open(&path, seals(0, 100)), 0..100);
    Index::in_place_of(path.clone()).purge().unwrap();
    assert!(!path.exists());
}

#[test]
fn an_unreadable_journal_leaves_the_file_open() {
    let dir = TempDir::new().unwrap();
    let index = open(&dir.path().join("index"), seals(0, 100));
    merge(&index, 0..100);
    flush(&index);
    let earlier = index.snapshot();
    // The seal of this entry is not found.
    merge(&index, 100..101);
    flush(&index);
    assert_matches_model(&earlier, 100);
    assert_matches_model(&index, 101);
}

#[test]
fn the_check_reads_a_file_in_any_state_and_leaves_it_alone() {
    let dir = TempDir::new().unwrap();
    let path = dir.path().join("index");
    let check = || check_index(dir.path()).unwrap();
    assert_eq!(check(), IndexCheck::Missing);
    for image in images(&path) {
        fs::write(&path, &image).unwrap();
        assert!(matches!(check(), IndexCheck::Sound { .. }));
        assert!(fs::read(&path).unwrap() == image);
        // 7 is the byte of all values.
        let damaged: Vec<u8> = image
            .iter()
            .enumerate()
            .map(|(at, byte)| byte ^ u8::from(at >= 4096 && *byte == 7))
            .collect();
        fs::write(&path, damaged).unwrap();
        assert!(matches!(check(), IndexCheck::Damaged { .. }));
    }
    let index = open(&path, seals(0, u64::MAX));
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for entry in (0..3_000).step_by(30) {
                merge(&index, entry..entry + 30);
                index.keep();
            }
        });
        while !writer.is_finished() {
            let result = check();
            assert!(matches!(result, IndexCheck::Sound { .. } | IndexCheck::Busy), "{result:?}");
        }
    });
    assert!(matches!(check(), IndexCheck::Sound { .. }));
}

/// Number of entries that the index of [`images`] covers.
const ENTRIES: u64 = 300;
