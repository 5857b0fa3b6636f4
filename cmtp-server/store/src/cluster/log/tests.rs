//! Crashes and damage, which openraft's storage suite does not cover.

use super::*;
use crate::cluster::simulation::Dice;
use crate::cluster::simulation::disk::SimulatedDisk;

/// A log's content, as the model predicts it or as a restart finds it.
#[derive(Clone, Debug, Default, PartialEq)]
struct Content {
    vote: Option<Vote>,
    purged: Option<LogPosition>,
    records: Vec<LogRecord>,
}

#[derive(Debug)]
enum Step {
    Vote(Vote),
    Append(Vec<LogRecord>),
    Truncate(u64),
    Purge(LogPosition),
    Scrub,
}

fn open(disk: &SimulatedDisk) -> io::Result<RaftLog> {
    RaftLog::open(Arc::new(disk.clone()), 400)
}

fn content(log: &RaftLog) -> Content {
    Content {
        vote: log.vote(),
        purged: log.purged(),
        records: log.read(0..u64::MAX, u64::MAX).unwrap(),
    }
}

/// Returns a random step that is valid for `content`. `term` makes its records unique.
fn step(dice: &Dice, content: &Content, term: u64) -> Step {
    let first = content.purged.map_or(0, |purged| purged.index + 1);
    let next = first + content.records.len() as u64;
    let record = |index| {
        let padding = " ".repeat(usize::try_from(dice.below(3) * dice.below(300)).unwrap());
        LogRecord {
            position: LogPosition { term, leader: 1, index },
            data: format!("<{term} {index}>{padding}").into(),
        }
    };
    match dice.below(8) {
        0 => Step::Vote(Vote { term, member: 1, is_granted: true }),
        1 => Step::Truncate(first + dice.below(next - first + 1)),
        2 => Step::Purge(LogPosition {
            term,
            leader: 1,
            index: first + dice.below(next - first + 2),
        }),
        3 => Step::Scrub,
        _ => Step::Append((next..=next + dice.below(3)).map(record).collect()),
    }
}

fn run(log: &RaftLog, step: &Step) -> io::Result<()> {
    match step {
        Step::Vote(vote) => log.save_vote(*vote),
        Step::Append(records) => log.append(records.clone()),
        Step::Truncate(index) => log.truncate(*index),
        Step::Purge(through) => log.purge(*through),
        Step::Scrub => log.scrub(),
    }
}

fn predict(mut content: Content, step: &Step) -> Content {
    match step {
        Step::Vote(vote) => content.vote = Some(*vote),
        Step::Append(records) => content.records.extend_from_slice(records),
        Step::Truncate(index) => content.records.retain(|it| it.position.index < *index),
        Step::Purge(through) => {
            content.purged = Some(*through);
            content.records.retain(|it| it.position.index > through.index);
        }
        Step::Scrub => {}
    }
    content
}

#[test]
fn a_power_cut_at_any_write_loses_nothing_acknowledged_and_leaves_no_removed_entry() {
    // [CLU-8] [CLU-17]
    for seed in 0..40 {
        let (dice, mut disk) = (Dice::new(seed), SimulatedDisk::default());
        let (mut log, mut expected, mut written) =
            (open(&disk).unwrap(), Content::default(), Vec::new());
        for term in 0..40 {
            let step = step(&dice, &expected, term);
            let after = predict(expected.clone(), &step);
            written.extend(after.records.iter().filter(|it| it.position.term == term).cloned());
            disk.fail_after(if dice.below(3) == 0 { dice.below(8) } else { u64::MAX });
            if run(&log, &step).is_ok() && dice.below(6) > 0 {
                expected = after;
                assert_eq!(content(&log), expected, "seed {seed}: {step:?}");
                continue;
            }
            let is_acknowledged = content(&log) == after;
            // The recovery may be interrupted too.
            disk = disk.cut_power(&dice);
            disk.fail_after(dice.below(16));
            drop(open(&disk).and_then(|log| log.scrub()));
            disk = disk.cut_power(&dice);
            log = open(&disk).unwrap();
            let found = content(&log);
            let is_part = matches!(step, Step::Append(_))
                && after.records.starts_with(&found.records)
                && found.records.starts_with(&expected.records);
            let is_undone = !is_acknowledged && (found == expected || is_part);
            assert!(found == after || is_undone, "seed {seed}: {step:?} left {found:?}");
            expected = found;
            log.scrub().unwrap();
            for removed in written.extract_if(.., |record| !expected.records.contains(record)) {
                assert!(!disk.contains(removed.data.trim_ascii_end()), "seed {seed}: {removed:?}");
            }
        }
    }
}

#[test]
fn a_flipped_bit_is_reported_unless_it_looks_like_a_torn_append() {
    // [JRN-7]
    let disk = SimulatedDisk::default();
    let log = open(&disk).unwrap();
    log.save_vote(Vote { term: 3, member: 1, is_granted: true }).unwrap();
    for index in 0..8 {
        let position = LogPosition { term: 1, leader: 1, index };
        log.append(vec![LogRecord { position, data: Bytes::from_static(&[7; 32]) }]).unwrap();
    }
    let (expected, mut reported) = (content(&log), 0);
    for (name, offset) in
        disk.list().unwrap().iter().flat_map(|name| (0..400).map(move |at| (name, at)))
    {
        let damaged = disk.copy();
        assert!(damaged.flip(name, offset));
        match open(&damaged).map(|log| content(&log)) {
            Err(error) => reported += usize::from(error.to_string().contains("is damaged")),
            Ok(found) => {
                assert_eq!(
                    (found.vote, &found.records[..7]),
                    (expected.vote, &expected.records[..7])
                );
                assert!(expected.records.starts_with(&found.records));
            }
        }
    }
    // Two headers, and all frames but the last.
    assert_eq!(reported, 2 * 24 + 7 * 80);
}

#[test]
fn a_log_that_ran_out_of_space_opens_on_the_full_disk() {
    let disk = SimulatedDisk::default();
    let log = open(&disk).unwrap();
    let record = |index| LogRecord {
        position: LogPosition { term: 1, leader: 1, index },
        data: vec![7; 300].into(),
    };
    log.append(vec![record(0)]).unwrap();
    disk.set_full(true);
    let error = log.append(vec![record(1)]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::StorageFull);
    drop(log);

    let log = open(&disk).unwrap();
    assert_eq!(content(&log).records, [record(0)]);
    disk.set_full(false);
    log.append(vec![record(1)]).unwrap();
    assert_eq!(content(&open(&disk).unwrap()).records, [record(0), record(1)]);
}

#[test]
fn entries_survive_in_a_file_that_replaces_an_empty_one_with_a_damaged_header() {
    let disk = SimulatedDisk::default();
    let record = |index| LogRecord {
        position: LogPosition { term: 1, leader: 1, index },
        data: vec![7; 32].into(),
    };
    let log = open(&disk).unwrap();
    log.append(vec![record(0)]).unwrap();
    log.purge(record(0).position).unwrap();
    log.scrub().unwrap();
    drop(log);
    assert!(disk.flip(&name(0), 0));

    open(&disk).unwrap().append(vec![record(1), record(2)]).unwrap();
    assert_eq!(content(&open(&disk).unwrap()).records, [record(1), record(2)]);
}
