//! Stamp files, the messages that they cover, and the times of thefts.

use serde_json::{Value, json};

use cmtp_spec::limits;

use super::{Case, Outcome, Stop, hex, number, or_null};
use crate::keylist::KeyList;
use crate::stamp::{Stamp, StampBatch, StampFile, StampFileError, StampSubject};
use crate::{Digest, Replay, Unverified, Verified};

pub(super) fn file(case: &Case) -> Outcome {
    // [TSP-1]
    let file = StampFile::parse(case.text("input").as_bytes())?;
    assert_eq!(StampFile::parse(&file.to_bytes()).unwrap(), file);
    let kind = |stamp: &Stamp| match stamp.subject {
        StampSubject::Receipt { .. } => "receipt",
        StampSubject::Checkpoint(_) => "checkpoint",
    };
    let kinds: Vec<_> = file.0.iter().map(kind).collect();
    let replies: Vec<_> = file.0.iter().map(|stamp| hex(&stamp.reply)).collect();
    Ok(json!({ "kinds": kinds, "replies": replies }))
}

pub(super) fn stamp(case: &Case) -> Outcome {
    // [TSP-2] [TSP-6]
    let replay = message(case);
    let StampFile(stamps) = StampFile::parse(case.text("input").as_bytes()).unwrap();
    let stamped: Vec<_> = stamps.iter().map(|stamp| stamp.covering(&replay)).collect();
    if stamped.iter().all(Option::is_none) {
        return Err(Stop::invalid("no stamp covers the message"));
    }
    let mut renewals = Vec::new();
    for (position, stamp) in stamps.iter().enumerate() {
        let renewed = (0..stamps.len()).filter(|&earlier| stamp.renews(&stamps[earlier]));
        renewals.extend(renewed.map(|earlier| [position, earlier]));
    }
    let stamped: Vec<_> = stamped.into_iter().map(|bytes| or_null(bytes, hex)).collect();
    Ok(json!({ "stamped": stamped, "renewals": renewals }))
}

pub(super) fn stolen(case: &Case) -> Outcome {
    // [TSP-7]
    let replay = message(case);
    let seal = &replay.message.seal;
    let list = KeyList::from_bytes(case.bytes("keyList")).unwrap().verify().unwrap();
    let time = list.declared_stolen(seal, seal.keys.as_ref().unwrap());
    Ok(json!({ "stolen": time.map_or(Value::Null, number) }))
}

fn message(case: &Case) -> Verified<Replay> {
    Unverified::from_stored(case.bytes("message")).unwrap().verify(None).unwrap()
}

#[test]
fn the_imprint_of_a_batch_is_the_hash_of_the_stamped_bytes() {
    // [TSP-2]
    for count in 1..=9_u8 {
        let batch = StampBatch::new((0..count).map(|leaf| vec![leaf]).collect());
        let imprint = batch.imprint();
        for stamp in batch.into_stamps(Vec::new()) {
            assert_eq!(Digest::of(&stamp.stamped_bytes().unwrap()), imprint);
        }
    }
}

#[test]
fn a_file_has_at_most_stamp_file_max_bytes() {
    // [TSP-1]
    let stamps = StampBatch::new(vec![vec![0]]).into_stamps(vec![1]);
    let mut file = StampFile(stamps.collect()).to_bytes();
    file.resize(usize::try_from(limits::STAMP_FILE_MAX).unwrap(), b' ');
    assert!(StampFile::parse(&file).is_ok());
    file.push(b' ');
    assert_eq!(StampFile::parse(&file), Err(StampFileError::TooLarge));
}
