//! Moves from an exhausted or missing file to the next one.

use std::fs::File;
use std::io;
use std::time::{Duration, Instant};

use cmtp_base::platform::has_writer;

use crate::cursor::{self, Fingerprint, Samples, tail_hash};
use crate::records::End;
use crate::rotation::{Rotated, RotationHistory, Stamp};
use crate::source::{Input, QueuePosition, deliver};
use crate::tail::locate::Role;
use crate::tail::{ABANDONED, FileTail, Poll, age};

/// The state of the files while the miner waits for a rotation or a rewrite to finish.
pub(super) struct Leaving {
    since: Instant,
    current: Option<Stamp>,
    is_next_empty: bool,
}

impl FileTail<'_> {
    /// Leaves `current`, which has no more complete records, or is `None` because it was not found.
    pub(super) fn leave(&mut self, current: Option<(&File, Role)>) -> io::Result<Poll> {
        let (file, role) = current.unzip();
        let stamp = file.map(Stamp::of).transpose()?;
        let live = self.open_live()?;
        if file.is_none() && self.position.at == 0 {
            return Ok(Poll::AtEnd(None));
        }
        self.skip_copies(file)?;
        let next = match self.next_rotated(stamp)? {
            Some(rotated) => rotated.open()?,
            None => match live {
                Some(live) => live,
                None => return Ok(Poll::AtEnd(None)),
            },
        };
        let next_stamp = Stamp::of(&next)?;
        // The producer writes to the old file until it opens the new one.
        if file.is_some() && next_stamp.length == 0 {
            return Ok(Poll::AtEnd(None));
        }
        if !self.has_settled(stamp, next_stamp) {
            return Ok(Poll::Waiting);
        }
        if file.zip(stamp).is_some_and(|(file, stamp)| age(stamp) < ABANDONED && has_writer(file)) {
            self.leaving = None;
            return Ok(Poll::Waiting);
        }
        if let Some((file, stamp)) = file.zip(stamp)
            && !self.read(file, stamp, End::Open)?.records.is_empty()
        {
            return Ok(Poll::Moved);
        }
        // The miner read a backup while the live file was being saved.
        if role != Some(Role::Renamed) && self.position.at > 0 && self.is_current(&next)? {
            self.state.live = Some(next_stamp.id);
            if let Some(stamp) = stamp {
                self.state.history.finish(stamp, file)?;
            }
            self.held = Some((next, next_stamp));
            return Ok(Poll::Moved);
        }
        self.check_is_new(&next, role)?;
        match file.zip(stamp) {
            Some((file, stamp)) => {
                let end = if self.plan.is_complete { End::Complete } else { End::Cut };
                let rest = self.read(file, stamp, end)?;
                if !rest.records.is_empty() {
                    self.deliver(rest)?;
                    return Ok(Poll::Moved);
                }
                self.state.history.finish(stamp, Some(file))?;
            }
            None => {
                let message = format!(
                    "the file was emptied, replaced or compressed after line {} was read; \
                     any lines appended before that happened have no outcome",
                    self.position.line
                );
                deliver(self.inputs, Input::Gap(message))?;
            }
        }
        self.position = QueuePosition { file: self.position.file + 1, ..QueuePosition::default() };
        (self.fingerprint, self.digest) = (Fingerprint::default(), cursor::new_digest());
        (self.state.live, self.state.samples) = (None, Samples::default());
        (self.held, self.leaving) = (None, None);
        self.save()?;
        Ok(Poll::Moved)
    }

    /// Fails if the current file is missing, and may have been edited.
    pub(super) fn check_not_edited(&mut self) -> io::Result<()> {
        match (self.locate()?, self.open_live()?) {
            (None, Some(live)) => self.check_is_new(&live, None),
            _ => Ok(()),
        }
    }

    /// The oldest rotated file that is unread, apart from `current`. Reports compressed ones before
    /// it as gaps.
    pub(super) fn next_rotated(&mut self, current: Option<Stamp>) -> io::Result<Option<Rotated>> {
        let mut files = Rotated::list(self.path)?;
        let is_current = |file: &Rotated| current.is_some_and(|stamp| stamp.id == file.stamp.id);
        let trusts_any_name = files.iter().any(|file| is_current(file) && !file.has_usual_name());
        files.retain(|file| !is_current(file) && (trusts_any_name || file.has_usual_name()));
        for file in &files {
            if !self.state.history.is_unread(file)? {
                continue;
            }
            if !file.is_compressed {
                return Ok(Some(file.clone()));
            }
            // The original of this file is the current one, or is still being compressed.
            let is_original = |stamp: Stamp| stamp.modified == file.stamp.modified;
            if current.is_some_and(is_original)
                || files.iter().any(|other| other.path == file.path.with_extension(""))
            {
                continue;
            }
            let message = format!(
                "{} was compressed before all of it was read; use logrotate's delaycompress",
                file.path.display()
            );
            deliver(self.inputs, Input::Gap(message))?;
            self.state.history.finish(file.stamp, None)?;
            self.save()?;
        }
        Ok(None)
    }

    /// Resets the history if the clock was set back. Call it only while the live file is the
    /// current one.
    pub(super) fn follow_clock(&mut self) -> io::Result<()> {
        if !self.state.history.is_ahead() {
            return Ok(());
        }
        let rotated = Rotated::list(self.path)?;
        let history = RotationHistory::after(&rotated)?;
        // Inside the live file, no rotation can have happened since the last poll.
        if self.position.at == 0 && !rotated.is_empty() {
            let message = "the clock was set back, so files that were rotated since then may have been skipped; \
                           check that their lines have outcomes";
            deliver(self.inputs, Input::Gap(message.to_owned()))?;
        }
        self.state.history = history;
        self.save()
    }

    /// Reports finished files that have grown.
    pub(super) fn report_late_writes(&mut self) -> io::Result<()> {
        if self.plan.follow && self.checked.is_some_and(|time| time.elapsed() < SETTLE) {
            return Ok(());
        }
        self.checked = Some(Instant::now());
        for file in Rotated::list(self.path)? {
            let Some(length) = self.state.history.grew_from(&file)? else { continue };
            self.state.history.finish(file.stamp, Some(&file.open()?))?;
            let message = format!(
                "{} grew after the miner had left it; the lines after its first {length} bytes have no outcome",
                file.path.display()
            );
            deliver(self.inputs, Input::Gap(message))?;
            self.save()?;
        }
        Ok(())
    }

    /// Marks rotated files as done that are copies of the start of the current file.
    fn skip_copies(&mut self, current: Option<&File>) -> io::Result<()> {
        let current_id = current.map(Stamp::of).transpose()?.map(|stamp| stamp.id);
        for rotated in Rotated::list(self.path)? {
            let Stamp { id, length, .. } = rotated.stamp;
            if rotated.is_compressed
                || Some(id) == current_id
                || !self.state.history.is_unread(&rotated)?
            {
                continue;
            }
            let file = rotated.open()?;
            let is_copy = match current {
                Some(current) => tail_hash(current, length)? == tail_hash(&file, length)?,
                // With `copytruncate`, the miner may have read lines that were appended after the
                // copy was made.
                None => length < self.position.at && self.state.samples.start(&file)?,
            };
            if is_copy {
                self.state.history.finish(rotated.stamp, Some(&file))?;
            }
        }
        Ok(())
    }

    /// Returns whether the files have been unchanged long enough for a rotation or a rewrite to be
    /// over.
    fn has_settled(&mut self, current: Option<Stamp>, next: Stamp) -> bool {
        // An editor empties a file before it writes it again.
        let is_next_empty = next.length == 0;
        let is_same = |it: &Leaving| it.current == current && it.is_next_empty == is_next_empty;
        let since = self.leaving.take().filter(is_same).map_or_else(Instant::now, |it| it.since);
        self.leaving = Some(Leaving { since, current, is_next_empty });
        let is_old = |stamp| age(stamp) >= SETTLE;
        since.elapsed() >= SETTLE || current.is_none_or(is_old) && is_old(next)
    }

    /// Fails unless `next` is known to be a new file, and not an edited version of the current one.
    fn check_is_new(&self, next: &File, role: Option<Role>) -> io::Result<()> {
        let samples = &self.state.samples;
        // After a rotation a producer may well repeat a line.
        let tolerated = match role {
            Some(Role::Renamed) => return Ok(()),
            Some(Role::Copied) => samples.len() / 2,
            _ => 0,
        };
        if samples.count_in(next)? > tolerated {
            return Err(self.edited());
        }
        // An edit can change every line, so different lines prove nothing.
        if samples.is_empty() || role == Some(Role::Copied) || self.was_rotated()? {
            return Ok(());
        }
        let done = self.position.line;
        Err(io::Error::other(format!(
            "the file was emptied or replaced after line {done} was read, and no rotated file has its lines; stopped so \
             that no request is sent twice. Continue with --from LINE: 1 if all its requests are new, or {} if it is an \
             edited version with no line inserted or removed",
            done + 1
        )))
    }

    /// Returns whether there has been a rotation of the current file.
    fn was_rotated(&self) -> io::Result<bool> {
        let mut files = Rotated::list(self.path)?;
        files.retain(Rotated::has_usual_name);
        for file in &files {
            if self.state.history.shows_rotation(file)? {
                return Ok(true);
            }
        }
        // With `copytruncate`, the miner may have read lines that were appended after the copy was made.
        match files.last().filter(|it| !it.is_compressed && it.stamp.length < self.position.at) {
            Some(copy) => self.state.samples.continue_from(&copy.open()?),
            None => Ok(false),
        }
    }
}

/// The longest expected pause within a rotation or a rewrite.
const SETTLE: Duration = Duration::from_secs(1);
