//! Reads a file that may grow, be rotated, be replaced or be emptied.
//!
//! The miner recognizes its file by the bytes before its position. Each poll finds the file that
//! has them ([`locate`]), reads on, and moves to the next file once that one is exhausted
//! ([`leave`]). It never guesses: it stops if lines would be sent twice, and reports a gap if lines
//! may be lost.

mod leave;
mod locate;

use std::fs::File;
use std::io;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

use aws_lc_rs::digest::Context;
use cmtp_base::platform::has_writer;
use serde::{Deserialize, Serialize};

use crate::cursor::{self, Fingerprint, Prefix, Samples, TAIL, read_range, tail_hash};
use crate::records::{End, Next, Record, Records};
use crate::rotation::{FileId, Rotated, RotationHistory, Stamp, changed, nanos};
use crate::saved_position::Span;
use crate::source::{BATCH_MAX, Input, Inputs, Plan, QueuePosition, deliver};
use crate::tail::leave::Leaving;
use crate::tail::locate::Role;

/// The state that is saved with a position in a file.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(super) struct FileState {
    /// The current file, if it was ever seen under the queue's name.
    live: Option<FileId>,
    samples: Samples,
    history: RotationHistory,
    /// The last header. It also applies to a later file that has none.
    header: Option<String>,
}

struct FileTail<'a> {
    path: &'a Path,
    plan: &'a Plan,
    inputs: &'a Inputs,
    position: QueuePosition,
    fingerprint: Fingerprint,
    /// The running hash of the bytes before the position.
    digest: Box<Context>,
    state: FileState,
    /// The file that had those bytes at the last poll. It stays readable after it is deleted.
    held: Option<(File, Stamp)>,
    leaving: Option<Leaving>,
    /// The time of the last check of finished files for late writes.
    checked: Option<Instant>,
}

/// The result of one poll of the files.
enum Poll {
    /// Poll again at once.
    Moved,
    /// Poll again after a pause.
    Waiting,
    /// Nothing is left to read but perhaps an unfinished record, which starts on this line.
    AtEnd(Option<u64>),
}

/// Records that were read and are not yet delivered.
struct RecordBatch {
    records: Vec<Record>,
    to: QueuePosition,
    end: End,
    unfinished: Option<u64>,
    fingerprint: Fingerprint,
    digest: Box<Context>,
    header: Option<String>,
}

/// Delivers the records of unfinished spans, and then those that were never read.
pub(super) fn read(path: &Path, plan: &Plan, inputs: &Inputs) -> io::Result<()> {
    let mut tail = retry(|| FileTail::start(path, plan, inputs))?;
    for span in &plan.unfinished {
        let records = match plan.from {
            Some(_) => None,
            None => retry(|| tail.read_again(span))?,
        };
        if records.is_none() {
            if plan.from.is_none() {
                retry(|| tail.check_not_edited())?;
            }
            deliver(inputs, Input::Gap(span.abandoned()))?;
        }
        deliver(inputs, Input::Resumed(records.unwrap_or_default(), span.from))?;
    }
    match plan.from {
        Some(line) => tail.skip_to(line)?,
        None if plan.last.is_none() => tail.save()?,
        None => {}
    }
    // The unfinished line being waited for, and the time at which to warn about it.
    let mut awaited = (None, None);
    while !inputs.is_closed() {
        match retry(|| tail.poll())? {
            Poll::Moved => {}
            Poll::AtEnd(unfinished) if !plan.follow => {
                let Some(line) = unfinished else { break };
                let message =
                    format!("line {line} {UNFINISHED}; if the file is complete, add --complete");
                return deliver(inputs, Input::Unfinished(message));
            }
            Poll::AtEnd(unfinished) => {
                if awaited.0 != unfinished {
                    awaited = (unfinished, Some(Instant::now() + ABANDONED));
                }
                if let Some(line) = unfinished
                    && awaited.1.take_if(|time| *time <= Instant::now()).is_some()
                {
                    deliver(inputs, Input::Unfinished(format!("line {line} {UNFINISHED}")))?;
                }
                sleep(POLL_INTERVAL);
            }
            Poll::Waiting => sleep(POLL_INTERVAL),
        }
    }
    Ok(())
}

/// Returns whether a file seems to have no writer, so that nothing more will follow its last line.
fn is_finished(file: &File) -> io::Result<bool> {
    Ok(age(Stamp::of(file)?) >= ABANDONED && !has_writer(file))
}

impl<'a> FileTail<'a> {
    fn start(path: &'a Path, plan: &'a Plan, inputs: &'a Inputs) -> io::Result<Self> {
        let mut tail = Self {
            path,
            plan,
            inputs,
            position: QueuePosition::default(),
            fingerprint: Fingerprint::default(),
            digest: cursor::new_digest(),
            state: FileState::default(),
            held: None,
            leaving: None,
            checked: None,
        };
        let last = match (&plan.last, plan.from) {
            (Some(last), None) => last,
            (last, _) => {
                tail.position.file = last.as_ref().map_or(0, |last| last.to.file + 1);
                tail.state.header =
                    last.as_ref().and_then(|last| last.files.as_ref()?.header.clone());
                tail.state.history = RotationHistory::after(&Rotated::list(path)?)?;
                return Ok(tail);
            }
        };
        (tail.position, tail.fingerprint) = (last.to, fingerprint(last));
        if let Some(state) = &last.files {
            tail.state = state.clone();
            return Ok(tail);
        }
        // Earlier releases saved only the position and the hash of the bytes just before it.
        match tail.locate()? {
            Some((file, _)) => {
                tail.state.samples = Samples::of(&file, last.to.at)?;
                tail.state.history.advance(Stamp::of(&file)?);
                tail.fingerprint.whole = Some(cursor::hex(&tail.digest));
                tail.state.live = Some(Stamp::of(&file)?.id);
            }
            None => return Err(tail.edited()),
        }
        Ok(tail)
    }

    fn poll(&mut self) -> io::Result<Poll> {
        let Some((file, role)) = self.locate()? else { return self.leave(None) };
        let stamp = Stamp::of(&file)?;
        let mut batch = self.read(&file, stamp, End::Open)?;
        let is_at_last = batch.records.is_empty() && batch.unfinished.is_some();
        if is_at_last
            && !self.plan.follow
            && (self.plan.is_complete || role == Role::Live && is_finished(&file)?)
        {
            let last = self.read(&file, stamp, End::Complete)?;
            // The writer may have crashed inside the line.
            let is_write = |it: &Record| it.command.as_ref().is_ok_and(|it| it.target.is_write());
            if self.plan.is_complete || !last.records.iter().any(is_write) {
                batch = last;
            }
        }
        if role == Role::Live {
            // At the start of a file no fingerprint shows that it was rotated before this read.
            if self.position.at == 0 && self.next_rotated(None)?.is_some() {
                return Ok(Poll::Moved);
            }
            self.state.live = Some(stamp.id);
            self.follow_clock()?;
            self.state.history.advance(stamp);
        }
        if !batch.records.is_empty() {
            self.leaving = None;
            self.deliver(batch)?;
            return Ok(Poll::Moved);
        }
        if role == Role::Live {
            self.leaving = None;
            self.report_late_writes()?;
            return Ok(Poll::AtEnd(batch.unfinished));
        }
        Ok(match self.leave(Some((&file, role)))? {
            Poll::AtEnd(_) => Poll::AtEnd(batch.unfinished),
            poll => poll,
        })
    }

    /// Reads the next records, up to the length in `stamp`.
    fn read(&self, file: &File, stamp: Stamp, end: End) -> io::Result<RecordBatch> {
        let from = self.position;
        // If these bytes are the same afterwards, the file was not rewritten during the read.
        let around = || read_range(file, from.at.saturating_sub(TAIL), from.at + TAIL);
        let before = around()?;
        if from.at > 0 && !self.fingerprint.has_tail(file)? {
            return Err(changed());
        }
        let mut batch = RecordBatch {
            records: Vec::new(),
            to: from,
            end,
            unfinished: None,
            fingerprint: self.fingerprint.clone(),
            digest: self.digest.clone(),
            header: self.state.header.clone(),
        };
        if stamp.length <= from.at {
            return Ok(batch);
        }
        let mut records =
            Records::resume(Prefix::new(file, stamp.length), end, from, batch.header.take())?;
        while batch.records.len() < BATCH_MAX && records.position().at - from.at < BATCH_BYTES {
            match records.next()? {
                Next::Record(record) => batch.records.push(record),
                Next::Skipped => {}
                Next::Unfinished(line) => {
                    batch.unfinished = Some(line);
                    break;
                }
                Next::End => break,
            }
        }
        (batch.to, batch.header) = (records.position(), records.header());
        cursor::extend(&mut batch.digest, file, from.at, batch.to.at)?;
        let tail = tail_hash(file, batch.to.at)?.ok_or_else(changed)?;
        batch.fingerprint =
            Fingerprint { at: batch.to.at, tail, whole: Some(cursor::hex(&batch.digest)) };
        if around()?.starts_with(&before) { Ok(batch) } else { Err(changed()) }
    }

    /// Moves the position past a batch and hands its records to the miner.
    fn deliver(&mut self, batch: RecordBatch) -> io::Result<()> {
        self.state.samples.add(&batch.records);
        self.state.header = batch.header;
        let (from, before) = (self.position, self.fingerprint.tail.clone());
        (self.position, self.fingerprint, self.digest) =
            (batch.to, batch.fingerprint, batch.digest);
        let mut span = Span { from, is_cut: batch.end == End::Cut, ..self.span() };
        span.before.0 = before;
        deliver(self.inputs, Input::Fresh(batch.records, Box::new(span)))
    }

    /// Tells the miner to save the position and the state.
    fn save(&self) -> io::Result<()> {
        deliver(self.inputs, Input::Fresh(Vec::new(), Box::new(self.span())))
    }

    /// An empty span at the position.
    fn span(&self) -> Span {
        let Fingerprint { tail, whole, .. } = self.fingerprint.clone();
        let (from, to, files) = (self.position, self.position, Some(self.state.clone()));
        Span { from, to, before: (tail.clone(), tail), whole, files, ..Span::default() }
    }

    /// Reads the records of an unfinished span again. Returns `None` if no file has them.
    fn read_again(&self, span: &Span) -> io::Result<Option<Vec<Record>>> {
        let Some(file) = self.find(&fingerprint(span))? else { return Ok(None) };
        let end = if span.is_cut { End::Cut } else { End::Complete };
        let mut records = Records::resume(
            Prefix::new(&file, span.to.at),
            end,
            span.from,
            self.state.header.clone(),
        )?;
        let mut found = Vec::new();
        loop {
            match records.next()? {
                Next::Record(record) => found.push(record),
                Next::Skipped => {}
                Next::Unfinished(_) | Next::End => break,
            }
        }
        if fingerprint(span).has_tail(&file)? { Ok(Some(found)) } else { Err(changed()) }
    }

    /// Moves the position to the first record of the live file that starts on `line` or later.
    fn skip_to(&mut self, line: u64) -> io::Result<()> {
        let file = File::open(self.path)?;
        let stamp = Stamp::of(&file)?;
        let mut records = Records::resume(
            Prefix::new(&file, stamp.length),
            End::Complete,
            self.position,
            self.state.header.clone(),
        )?;
        loop {
            match records.next()? {
                Next::Record(record) if record.position.line + 1 < line => {
                    self.position = records.position();
                    self.state.samples.add(&[record]);
                }
                Next::Skipped => {}
                _ => break,
            }
        }
        let at = self.position.at;
        cursor::extend(&mut self.digest, &file, 0, at)?;
        let tail = tail_hash(&file, at)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        self.fingerprint = Fingerprint { at, tail, whole: Some(cursor::hex(&self.digest)) };
        self.state.live = Some(stamp.id);
        self.state.history.advance(stamp);
        self.save()
    }
}

fn fingerprint(span: &Span) -> Fingerprint {
    Fingerprint { at: span.to.at, tail: span.before.1.clone(), whole: span.whole.clone() }
}

/// The time since a file was written.
fn age(stamp: Stamp) -> Duration {
    Duration::from_nanos(nanos(SystemTime::now()).saturating_sub(stamp.modified))
}

/// Repeats `attempt` while files are renamed or truncated under it.
fn retry<T>(mut attempt: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match attempt() {
            Err(error) if is_race(&error) => sleep(POLL_INTERVAL),
            result => return result,
        }
    }
}

fn is_race(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::Interrupted | io::ErrorKind::UnexpectedEof)
}

const UNFINISHED: &str = "was not sent because it lacks a final newline or a closing quote";
/// A span ends with the first record that passes this many bytes.
const BATCH_BYTES: u64 = 1024 * 1024;
/// Interval between polls at the end of a file.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// After this long without a write, a file counts as finished.
const ABANDONED: Duration = Duration::from_secs(60);
