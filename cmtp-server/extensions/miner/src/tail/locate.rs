//! Finds the file that has the bytes before the miner's position.

use std::cmp::Reverse;
use std::fs::File;
use std::io;

use crate::cursor::{Fingerprint, Match};
use crate::rotation::{Rotated, Stamp};
use crate::tail::FileTail;

/// The relation of the current file to the queue's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The file that has the queue's name.
    Live,
    /// A file that was renamed, as by logrotate's `create`.
    Renamed,
    /// A rotated file that was never seen under the queue's name, as after logrotate's
    /// `copytruncate`.
    Copied,
    /// A file that was deleted, replaced or moved elsewhere, but is still open.
    Removed,
}

impl FileTail<'_> {
    /// Returns the current file, or `None` if no file has the bytes before the position.
    pub(super) fn locate(&mut self) -> io::Result<Option<(File, Role)>> {
        let live = self.open_live()?;
        let found = if self.position.at == 0 {
            match self.next_rotated(None)? {
                Some(rotated) => Some((rotated.open()?, Role::Copied)),
                None => live.map(|file| (file, Role::Live)),
            }
        } else {
            self.search(live)?
        };
        self.held = match &found {
            Some((file, _)) => Some((file.try_clone()?, Stamp::of(file)?)),
            None => None,
        };
        Ok(found)
    }

    /// Returns any file that has `fingerprint`.
    pub(super) fn find(&self, fingerprint: &Fingerprint) -> io::Result<Option<File>> {
        let (live, rotated) = (self.open_live()?, Rotated::list(self.path)?);
        let rotated = rotated.iter().filter(|it| it.stamp.length >= fingerprint.at);
        for file in live.map(Ok).into_iter().chain(rotated.filter_map(open_readable)) {
            let file = file?;
            if matches!(fingerprint.compare(&file)?, Match::Same(_)) {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    pub(super) fn open_live(&self) -> io::Result<Option<File>> {
        match File::open(self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            file => file.map(Some),
        }
    }

    fn search(&mut self, live: Option<File>) -> io::Result<Option<(File, Role)>> {
        let live_id = live.as_ref().map(Stamp::of).transpose()?.map(|stamp| stamp.id);
        // Nothing happened to the file but perhaps an append.
        if let Some(file) = &live
            && live_id == self.state.live
            && self.is_current(file)?
        {
            return Ok(live.map(|file| (file, Role::Live)));
        }
        let mut rotated = Rotated::list(self.path)?;
        rotated.retain(|it| it.stamp.length >= self.position.at && Some(it.stamp.id) != live_id);
        // A rename comes before the live file, which may start with the same lines.
        let held_id = self.held.as_ref().map(|(_, stamp)| stamp.id);
        let was_live = self.state.live;
        for own in rotated.iter().filter(|it| [was_live, held_id].contains(&Some(it.stamp.id))) {
            let file = own.open()?;
            if self.is_current(&file)? {
                let is_renamed = Some(own.stamp.id) == was_live;
                return Ok(Some((file, if is_renamed { Role::Renamed } else { Role::Copied })));
            }
        }
        // Editors, `sed -i` and rsync replace a file.
        if let Some(file) = live
            && live_id != self.state.live
            && self.is_current(&file)?
        {
            return Ok(Some((file, Role::Live)));
        }
        if let Some((held, _)) = &self.held
            && held_id != live_id
            && self.fingerprint.has_tail(held)?
        {
            return Ok(Some((held.try_clone()?, Role::Removed)));
        }
        rotated.sort_by_key(|it| Reverse(it.stamp.length));
        for file in rotated.iter().filter_map(open_readable) {
            let file = file?;
            if self.is_current(&file)? {
                return Ok(Some((file, Role::Copied)));
            }
        }
        Ok(None)
    }

    /// Returns whether `file` has the bytes before the position. Fails if it is an edited version
    /// of the current file.
    pub(super) fn is_current(&mut self, file: &File) -> io::Result<bool> {
        let stamp = Stamp::of(file)?;
        let has_only_grown = self.held.as_ref().is_some_and(|(_, seen)| {
            *seen == stamp || seen.id == stamp.id && seen.length < stamp.length
        });
        if has_only_grown {
            return self.fingerprint.has_tail(file);
        }
        match self.fingerprint.compare(file)? {
            Match::Same(digest) => {
                self.digest = digest;
                Ok(true)
            }
            Match::Edited => Err(self.edited()),
            Match::Other => Ok(false),
        }
    }

    /// The error for a file whose lines before the position have changed.
    pub(super) fn edited(&self) -> io::Error {
        let done = self.position.line;
        io::Error::other(format!(
            "the file has changed in the {done} lines that were already read; stopped so that no request is sent twice. \
             Append corrected requests at the end, and continue with --from LINE: {} if no line was inserted or removed, or 1 to send every line again",
            done + 1
        ))
    }
}

/// Skips compressed files, and old files of other users.
fn open_readable(rotated: &Rotated) -> Option<io::Result<File>> {
    if rotated.is_compressed {
        return None;
    }
    match rotated.open() {
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => None,
        file => Some(file),
    }
}
