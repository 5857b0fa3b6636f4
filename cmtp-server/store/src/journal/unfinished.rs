//! Index rows for streams that have no final seal yet. At startup, the node closes the streams that
//! a crash interrupted.

use std::collections::BTreeMap;
use std::io;

use cmtp_codec::journal::Record;
use cmtp_spec::EntryType;

use crate::index::{Index, Row};

/// Returns the index changes for an entry. Each stream segment has a row until its stream ends.
pub fn rows(index: &Index, at: u64, piece: &Record) -> io::Result<Vec<Row>> {
    match piece.entry.entry_type {
        EntryType::SEGMENT => {
            Ok(vec![Row { key: key(piece.begin, at).into(), value: Some(Vec::new()) }])
        }
        _ if piece.begin == at => Ok(Vec::new()),
        _ => {
            let own = segments(index, piece.begin)?.into_iter();
            Ok(own.map(|at| Row { key: key(piece.begin, at).into(), value: None }).collect())
        }
    }
}

/// Returns the segment entries of the unfinished message that starts at entry `begin`.
pub fn segments(index: &Index, begin: u64) -> io::Result<Vec<u64>> {
    let rows = index.range(&key(begin, 0)[..]..&key(begin, u64::MAX)[..], usize::MAX)?;
    Ok(rows
        .iter()
        .filter_map(|(key, _)| key.last_chunk().copied())
        .map(u64::from_be_bytes)
        .collect())
}

/// Returns the entries of each unfinished stream. Those of a write start with its intent.
pub fn unfinished(index: &Index) -> io::Result<Vec<Vec<u64>>> {
    let mut streams = BTreeMap::<u64, Vec<u64>>::new();
    for row in index.all(SEGMENTS) {
        let (key, _) = row?;
        let numbers: &[[u8; 8]] = key.get(1..).unwrap_or_default().as_chunks().0;
        if let [begin, at] = numbers {
            let (begin, at) = (u64::from_be_bytes(*begin), u64::from_be_bytes(*at));
            streams.entry(begin).or_insert_with(|| vec![begin]).extend((at != begin).then_some(at));
        }
    }
    Ok(streams.into_values().collect())
}

fn key(begin: u64, at: u64) -> [u8; 17] {
    let mut key = [SEGMENTS; 17];
    key[1..9].copy_from_slice(&begin.to_be_bytes());
    key[9..].copy_from_slice(&at.to_be_bytes());
    key
}

/// Key prefix of these rows.
const SEGMENTS: u8 = b'u';
