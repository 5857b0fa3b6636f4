//! Finds the point from which a node continues its archive, and checks that it may.

use std::thread::sleep;

use cmtp_client_audit::archive::{ArchiveError, NodeArchive, PartReader, Tag};
use cmtp_codec::log::{SignedCheckpoint, parse_log_origin};
use cmtp_server_store::log::{SignedTree, read};

use crate::upload::lease::{SeenClaim, TAKEOVER_WAIT};
use crate::upload::uploader::{Progress, Uploader, readable};
use crate::upload::{
    Destruction, OwnEntries, PART_BYTES, Tail, UploadError, check_key_storage, check_keys_place,
    read_commits,
};

/// The state of an archive that the journal continues.
pub(crate) struct Compared {
    /// The tag of the claim, if there is one.
    claim: Option<Tag>,
    /// The size of the checkpoint.
    size: u64,
    /// Whether this is a restored copy, and its original may be in the middle of an upload.
    is_contested: bool,
}

impl Uploader {
    /// [ARC-18] Like [`Uploader::resume`], but first stops an original that may be uploading.
    pub(super) fn take_over(&mut self) -> Result<Progress, UploadError> {
        match self.resume() {
            Err(UploadError::Contested) if !self.has_taken_over => {}
            resumed => return resumed,
        }
        self.write_claim(&self.log.checkpoint(), self.compare()?.claim.as_ref())?;
        tracing::info!(
            "waiting for the end of an upload that the original of this restored node had begun"
        );
        sleep(TAKEOVER_WAIT);
        self.has_taken_over = true;
        self.resume()
    }

    /// [ARC-4] Fails unless the journal has the trees that this node has archived. It uploads nothing.
    pub(crate) fn compare(&self) -> Result<Compared, UploadError> {
        let seen = SeenClaim::begin(&self.archive.keys);
        let claim = self.archive.keys.get(NodeArchive::CLAIM);
        let claimed = readable(&claim)?.and_then(|it| self.signed(str::from_utf8(&it.bytes).ok()?));
        let claimed_size = claimed.as_ref().map(|(_, tree)| tree.size);
        // A restore from this archive has lost the entries that were claimed, but not uploaded.
        let claimed = claimed.filter(|(log, _)| *log >= self.journal.log());
        let checkpoint = self.archive.checkpoint();
        let published = readable(&checkpoint)?.and_then(|it| self.signed(it.checkpoint.note()));
        for (_, tree) in claimed.iter().chain(&published) {
            self.check_extends(tree)?;
        }
        // A frozen object may be the only one that shows this journal to be an older copy.
        if claimed.is_none() && published.is_none() && !self.is_compared.get() {
            let mut errors = claim.as_ref().err().into_iter().chain(checkpoint.as_ref().err());
            if let Some(frozen) = errors.find(|it| matches!(it, ArchiveError::Frozen { .. })) {
                return Err(frozen.clone().into());
            }
        }
        self.is_compared.set(true);
        let claim = match claim {
            Ok(claim) => claim,
            // The tag of an unreadable object is unknown.
            Err(_) => self.archive.keys.delete([NodeArchive::CLAIM.to_owned()]).map(|()| None)?,
        };
        self.lease.set_claim(seen, claim.as_ref().map(|it| it.bytes.clone()));
        let size = published.as_ref().map_or(0, |(_, tree)| tree.size);
        let is_restored = published.is_some_and(|(log, _)| log < self.journal.log());
        let is_contested = is_restored && claimed_size.is_some_and(|it| it != size);
        Ok(Compared { claim: claim.map(|it| it.tag), size, is_contested })
    }

    /// Reads the state of the archive, checks that the journal continues it, and deletes leftovers.
    pub(super) fn resume(&self) -> Result<Progress, UploadError> {
        check_keys_place(&self.archive)?;
        let Compared { claim, size, is_contested } = self.compare()?;
        if is_contested && !self.has_taken_over {
            return Err(UploadError::Contested);
        }
        self.archive.uncover();
        check_key_storage(&self.archive.keys)?;
        let own = OwnEntries { journal: &self.journal, size: size.max(self.added) };
        let tail = Tail::find(&self.archive, size, own)?;
        let recent_bytes = if tail.recent.is_empty() { 0 } else { PART_BYTES };
        let notes_end = match tail.end() > size {
            true => self.check_last_entry(tail.end()).map(|()| self.journal.durable())?,
            false => 0,
        };
        self.record_keys_place()?;
        tail.tidy(&self.archive, &self.lease, size)?;
        let (mut pending, mut next) = (Destruction::default(), size);
        let stored = |next| self.journal.base().stored_from(next).start..tail.end();
        while let Some(commit) = read_commits(&self.journal, stored(next), 0)?.pop() {
            (commit.first..)
                .zip(&commit.pieces)
                .for_each(|(index, it)| pending.add_note(index, it));
            next = commit.first + commit.pieces.len() as u64;
        }
        Ok(Progress {
            tail,
            recent_bytes,
            claim,
            target: None,
            published: (size, 0),
            pending,
            notes_end,
        })
    }

    /// Returns the log's number and the tree of a checkpoint, if this node has signed it. Anyone who can
    /// write to the bucket could otherwise stop the node.
    fn signed(&self, note: &str) -> Option<(u32, SignedTree)> {
        let (_, number) =
            parse_log_origin(&SignedCheckpoint::parse(note).ok()?.untrusted().origin)?;
        Some((number, read(note, &self.keys.log_key(number).ok()?).ok()?))
    }

    fn check_extends(&self, earlier: &SignedTree) -> Result<(), UploadError> {
        let tree = self.log.checkpoint();
        // A new log has no checkpoint in its first moments.
        if (tree.size + 1..=self.journal.durable()).contains(&earlier.size) {
            return Err(
                std::io::Error::other("no checkpoint covers the archived entries yet").into()
            );
        }
        if self.log.extends(&tree, earlier)? {
            return Ok(());
        }
        Err(UploadError::Diverged {
            url: self.archive.records.url().to_string(),
            size: earlier.size,
        })
    }

    /// Fails unless the journal has the last of the archive's `size` entries.
    fn check_last_entry(&self, size: u64) -> Result<(), UploadError> {
        let last = size.checked_sub(1).filter(|it| !self.journal.base().is_pruned(*it));
        let Some(last) = last else { return Ok(()) };
        let commits = match PartReader::new(self.archive.clone().without_keys()).read_from(last) {
            // The repair writes it again.
            Err(ArchiveError::Frozen { .. }) if size <= self.journal.durable() => return Ok(()),
            read => read?,
        };
        let archived =
            commits.first().and_then(|it| it.pieces.last()).map(|it| it.entry.to_bytes());
        if archived.is_some() && archived == self.journal.entries(last, 1)?.pop() {
            return Ok(());
        }
        let what = "its last part is missing, or is not from this journal. If the original of a restored node has uploaded it, stop both and restore again; otherwise set another archive.url";
        Err(self.archive.records.damaged("", what).into())
    }
}
