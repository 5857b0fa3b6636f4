//! [GRP-14] Index rows for the event streams that ended in the last minute.
//!
//! A member of a group may not have noticed that the node stopped, and may still run its jobs. A start finds
//! such members among these streams and the unfinished ones.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use cmtp_codec::journal::{Record, read_links};
use cmtp_server_core::pipeline::stream::STOPPING;
use cmtp_server_store::clock;
use cmtp_server_store::index::{Index, Row};
use cmtp_spec::{FieldIndex, Opcode, SECOND, limits};

use crate::Node;

impl Node {
    /// Pauses the groups whose members may have missed the last stops of the node.
    pub(super) fn await_members(&self, unfinished: &[Vec<u64>]) -> io::Result<()> {
        let index = self.pipeline.ledger.writes.index();
        let since = key(clock::now().saturating_sub(WINDOW), 0);
        let mut streams = BTreeMap::new();
        for (key, row) in index.range(&since[..]..&[ENDS + 1][..], usize::MAX)? {
            let is_interrupted = row.value == [u8::from(true)];
            streams.extend(key.last_chunk().map(|it| (u64::from_be_bytes(*it), is_interrupted)));
        }
        streams.extend(unfinished.iter().filter_map(|pieces| Some((*pieces.first()?, true))));
        // A member's last stream decides.
        for (begin, is_interrupted) in streams.into_iter().skip_while(|(_, it)| !it) {
            self.backends.local.shared.channels.recall_member(begin, is_interrupted);
        }
        Ok(())
    }

    /// Spares the next start a pause. Call it once each caller has acknowledged the end of its stream, or is gone.
    pub(crate) fn forget_stream_ends(&self) {
        // A shorter timeout gives up on a member that may still run its jobs.
        let has_waited =
            self.pipeline.limits.answer_timeout >= Duration::from_secs(limits::IDLE_TIMEOUT);
        if !has_waited || self.backends.local.shared.channels.awaits_members() {
            return;
        }
        let index = self.pipeline.ledger.writes.index();
        // A row that stays costs only a pause.
        let rows = index.all(ENDS).map_while(Result::ok);
        let removals = Vec::from_iter(rows.map(|(key, _)| Row { key, value: None }));
        if !removals.is_empty() {
            index.change(removals);
            index.keep();
        }
    }
}

/// Returns the index changes for an entry. The end of an event stream adds a row, and removes old ones.
pub(super) fn rows(index: &Index, at: u64, piece: &Record) -> io::Result<Vec<Row>> {
    let entry = &piece.entry;
    if entry.opcode != Opcode::E || piece.begin == at || !entry.ends_message() {
        return Ok(Vec::new());
    }
    let since = key(entry.time.saturating_sub(WINDOW), 0);
    let old = index.range(&[ENDS][..]..&since[..], REMOVALS_MAX)?;
    let mut rows = Vec::from_iter(old.into_iter().map(|(key, _)| Row { key, value: None }));
    let value = vec![u8::from(is_interruption(piece))];
    rows.push(Row { key: key(entry.time, piece.begin), value: Some(value) });
    Ok(rows)
}

/// Returns whether a stop of the node ended the stream. After a crash, the last layer has no detail.
fn is_interruption(end: &Record) -> bool {
    let links = end.hidden.content(&end.entry.seal).and_then(|it| read_links(it, 1).ok());
    let last = links.as_ref().and_then(|links| links.last()?.layer());
    last.is_some_and(|layer| layer.text(FieldIndex::DETAIL).is_none_or(|it| it == STOPPING))
}

fn key(time: u64, begin: u64) -> Vec<u8> {
    [&[ENDS][..], &time.to_be_bytes(), &begin.to_be_bytes()].concat()
}

/// Key prefix of these rows.
const ENDS: u8 = b'U';
/// A member notices within `idle-timeout`. The rest covers the difference between two leaders' clocks (CLU-23).
const WINDOW: u64 = 2 * limits::IDLE_TIMEOUT * SECOND;
/// Bounds the work for one entry.
const REMOVALS_MAX: usize = 64;
