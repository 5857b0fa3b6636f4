//! Rebuilding of group progress from the journal: from group writes, and from the notes of erased
//! or expired ones.

use std::collections::HashSet;
use std::io;

use cmtp_codec::Digest;
use cmtp_codec::journal::{Erasure, Expiry, Record};
use cmtp_server_core::service::fields::{VERB, number, text};
use cmtp_server_core::service::order::{successful_write, written_target};
use cmtp_server_store::index::{Index, Row};
use cmtp_spec::Opcode;

use crate::events::groups::change::{DELAY, not_before};
use crate::events::groups::progress::{GROUPS, GroupEffect, GroupId, POSITION, sequence_of};
use crate::state::Rows;

/// Returns the index rows of an entry during journal replay.
pub(crate) fn replay(rows: &Rows, piece: &Record) -> Vec<Row> {
    written(rows, piece)
        .map(|(group, effect, time)| group.changed(&effect, time))
        .unwrap_or_default()
}

fn written(rows: &Rows, piece: &Record) -> Option<(GroupId, GroupEffect, u64)> {
    let (origin, serve) = successful_write(piece, Opcode::EW)?;
    text(&origin, VERB).ok()??;
    let group = GroupId::of(rows, &written_target(&origin)?)?;
    let effect = serde_json::from_slice(serve.data()?).ok()?;
    let delay = number(&origin, DELAY).ok()?.unwrap_or_default();
    Some((group, effect, not_before(serve.time, delay)))
}

/// [GRP-5] Returns the parts of a group write that its erasure note preserves.
pub(crate) fn erasure_summary(rows: &Rows, piece: &Record) -> Option<(Digest, u64, String)> {
    let (group, effect, not_before) = written(rows, piece)?;
    Some((group.hash, not_before, serde_json::to_string(&effect).ok()?))
}

/// Returns the index rows of an erased group write from its note. Apply them at the position of the
/// write.
pub fn replay_erased(erasure: &Erasure) -> Option<Vec<Row>> {
    let (hash, not_before, effect) = erasure.group.as_ref()?;
    Some(GroupId::nameless(*hash).changed(&serde_json::from_str(effect).ok()?, *not_before))
}

/// Returns the index changes of an erasure note. They remove the group's name until its next write,
/// and index the note by the erased write.
pub fn erase(index: &Index, erasure: &Erasure) -> io::Result<Vec<Row>> {
    let (Some((hash, ..)), Some(&write)) = (&erasure.group, erasure.pieces.first()) else {
        return Ok(Vec::new());
    };
    let mut rows = vec![Row { key: erased_row(write), value: Some(erasure.to_text().into()) }];
    let key = GroupId::nameless(*hash).name_row();
    if index.get(&key)?.is_some_and(|name| name.entry <= write) {
        rows.push(Row { key, value: None });
    }
    Ok(rows)
}

/// Returns the index rows that entry `at` wrote, if it is an erased group write.
pub(crate) fn erased(index: &Index, at: u64) -> io::Result<Option<Vec<Row>>> {
    let note = index.get(&erased_row(at))?;
    Ok(note.and_then(|it| replay_erased(&Erasure::from_text(str::from_utf8(&it.value).ok()?)?)))
}

fn erased_row(write: u64) -> Vec<u8> {
    [&[ERASED][..], &write.to_be_bytes()].concat()
}

/// Returns the changes that remove rows which retained writes created and expired writes deleted.
pub fn replay_expiry(index: &Index, expiry: &Expiry) -> io::Result<Vec<Row>> {
    let (settled, mut rows) = (expiry.settled.iter().collect::<HashSet<_>>(), Vec::new());
    if settled.is_empty() {
        return Ok(rows);
    }
    for row in index.all(GROUPS) {
        let (key, stored) = row?;
        if sequence_of(&key).is_some_and(|event| settled.contains(&(stored.entry, event))) {
            rows.push(Row { key, value: None });
        }
    }
    Ok(rows)
}

/// Migrates an older index that keys groups by name to keys by hash.
pub fn migrate_named_rows(rows: &Rows) -> io::Result<()> {
    let index = rows.index();
    for row in index.all(BY_NAME) {
        let (key, stored) = row?;
        let parts: Vec<_> = key[1..].splitn(3, |byte| *byte == 0).collect();
        let [channel, raw_name, rest] = parts[..] else { continue };
        let [channel, name] = [channel, raw_name].map(String::from_utf8_lossy);
        let group = GroupId::new(rows, &channel, &name);
        let mut moved = vec![Row { key: group.rows(rest), value: Some(stored.value) }];
        if rest == [POSITION] {
            moved.push(Row { key: group.name_row(), value: Some(raw_name.to_vec()) });
        }
        moved.push(Row { key, value: None });
        index.merge(moved.into_iter().map(|row| (stored.entry, row)), index.next());
    }
    Ok(())
}

/// Key prefixes of rows in the index.
const ERASED: u8 = b'r';
const BY_NAME: u8 = b'q';

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_server_core::service::order::View;

    use super::*;

    #[test]
    fn groups_indexed_by_name_are_migrated() {
        let rows = Rows::new(Default::default(), &[7; 32]);
        let (index, three) = (rows.index(), 3_u64.to_be_bytes());
        let row = |rest: &[u8], value: &[u8]| Row {
            key: [b"qorders\0billing\0", rest].concat(),
            value: Some(value.to_vec()),
        };
        let dead = row(&[b"x", &three[..]].concat(), &[0, 0, 0, 1]);
        index.merge([(5, dead), (6, row(b"p", &three))], 7);
        migrate_named_rows(&rows).unwrap();
        let group = GroupId::page(&rows, "orders", None, 9).unwrap().pop().unwrap();
        assert_eq!(
            (&*group.name, group.progress(&View::durable(index), 0).unwrap().position),
            ("billing", 3)
        );
        assert_eq!(group.dead(index, 0, 9).unwrap()[0].entry, 5);
        assert_eq!(index.all(BY_NAME).count(), 0);
    }
}
