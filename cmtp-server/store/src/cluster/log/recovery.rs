//! Opening of the Raft log: finds the live entries, and everything that still has to be scrubbed.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::journal::is_unwritten;
use parking_lot::Mutex;

use crate::cluster::disk::Disk;
use crate::cluster::log::frame::{self, ALIGN, HEADER};
use crate::cluster::log::{EXTENSION, FileUse, Garbage, LogFile, LogWriter, RaftLog, Table, name};
use crate::cluster::slots::{Slots, damaged};

/// A file and the first index in its header.
struct FoundFile {
    file: Arc<LogFile>,
    first: u64,
}

impl RaftLog {
    /// Opens or creates the log. New files get `file_bytes` bytes.
    ///
    /// # Errors
    /// If durable data is damaged. An append that a crash interrupted is discarded.
    pub(crate) fn open(disk: Arc<dyn Disk>, file_bytes: u64) -> io::Result<Self> {
        let (state_file, state) = Slots::open(&*disk, STATE)?;
        let mut table = Table { state: state.unwrap_or_default(), ..Table::default() };
        let mut next = table.state.purged.map(|purged| purged.index + 1);
        let (found, mut files, mut is_torn) = (find_files(&*disk)?, VecDeque::new(), false);
        for (place, FoundFile { file, first }) in found.iter().enumerate() {
            let limit = found[place + 1..].iter().map(|later| later.first).min();
            let (start, first) = match next {
                Some(next) if file.number == table.state.start_file => {
                    (table.state.start_offset, next)
                }
                _ => (HEADER, *first),
            };
            if file.number < table.state.start_file || limit.is_some_and(|limit| limit <= first) {
                let file = Arc::clone(file);
                table.garbage.push_back(FileUse { used: HEADER..file.size, file }.into_garbage());
                continue;
            }
            if next.is_some_and(|next| next != first) {
                return Err(damaged(&name(file.number)));
            }
            let content = Bytes::from(file.handle.read(0..file.size)?);
            let indexes = first..limit.unwrap_or(u64::MAX);
            let (end, after) = load(&mut table, file, &content, start, indexes);
            let is_complete = match limit {
                Some(limit) => after == limit,
                None => !was_durable(&content, end),
            };
            if !is_complete {
                return Err(damaged(&name(file.number)));
            }
            for bytes in [HEADER..start, end..file.size] {
                // The last value is that of the last file's tail.
                is_torn = !is_unwritten(slice(&content, &bytes));
                let garbage = Garbage { file: Arc::clone(file), bytes, is_last: false };
                table.garbage.extend(is_torn.then_some(garbage));
            }
            table.remaining = file.size.saturating_sub(end);
            files.push_back(FileUse { file: Arc::clone(file), used: start..end });
            next = Some(after);
        }
        if is_torn {
            tracing::warn!(
                "the last entry of the Raft log is incomplete or damaged, and is discarded"
            );
        }
        if files.is_empty() && table.state.start_offset > HEADER {
            // The offset is in a file that is gone, and the new file will get its number.
            table.state.start_offset = HEADER;
            state_file.save(&table.state)?;
        }
        // Their data would keep whole files in memory.
        (table.recent, table.recent_bytes) = Default::default();
        let (needs_file, next) = (is_torn || files.is_empty(), next.unwrap_or(0));
        let log = Self {
            disk,
            file_bytes,
            writer: Mutex::new(LogWriter { state_file, files, next }),
            table: Mutex::new(table),
            scrubbing: Mutex::default(),
        };
        if needs_file {
            log.start_file(&mut log.writer.lock(), next, 0)?;
        }
        Ok(log)
    }
}

/// Opens the log files, oldest first. Removes the last one if a crash interrupted its creation.
fn find_files(disk: &dyn Disk) -> io::Result<Vec<FoundFile>> {
    let number = |name: &String| name.strip_suffix(EXTENSION)?.parse::<u64>().ok();
    let mut numbers: Vec<u64> = disk.list()?.iter().filter_map(number).collect();
    numbers.sort_unstable();
    let mut found = Vec::new();
    for &number in &numbers {
        // A full disk can leave the last file without a header, and would fail to extend it now.
        let handle = disk.open(&name(number), 0)?;
        let size = handle.size()?;
        let header_end = HEADER.min(size);
        match frame::first_index(&handle.read(0..header_end)?) {
            Some(first) => {
                found.push(FoundFile { file: Arc::new(LogFile { number, size, handle }), first });
            }
            None if numbers.last() == Some(&number)
                && is_unwritten(&handle.read(header_end..size)?) =>
            {
                disk.remove(&name(number))?;
            }
            None => return Err(damaged(&name(number))),
        }
    }
    Ok(found)
}

/// Adds the entries with these indexes from offset `at` on. Returns the offset and the index after
/// the last one found.
fn load(
    table: &mut Table,
    file: &Arc<LogFile>,
    content: &Bytes,
    mut at: u64,
    mut indexes: Range<u64>,
) -> (u64, u64) {
    while !indexes.is_empty()
        && let Some(frame) = usize::try_from(at).ok().and_then(|at| frame::decode(content, at))
        && frame.record.position.index == indexes.start
    {
        let bytes = at..at + frame::size(&frame.record);
        (at, indexes.start) = (bytes.end, indexes.start + 1);
        table.push(frame.record, Arc::clone(file), bytes);
    }
    (at, indexes.start)
}

/// [JRN-7] Whether a later frame shows that the bytes at `offset` were durable.
fn was_durable(content: &Bytes, offset: u64) -> bool {
    let rest = slice(content, &(offset..content.len() as u64));
    let mut later = (content.len() - rest.len()..content.len()).step_by(ALIGN);
    !is_unwritten(rest)
        && later.any(|at| frame::decode(content, at).is_some_and(|frame| frame.durable > offset))
}

fn slice<'a>(content: &'a [u8], bytes: &Range<u64>) -> &'a [u8] {
    let bound = |at: u64| usize::try_from(at).unwrap_or(usize::MAX);
    content.get(bound(bytes.start)..bound(bytes.end)).unwrap_or_default()
}

/// Name of the file with the vote and the start of the log.
const STATE: &str = "state";
