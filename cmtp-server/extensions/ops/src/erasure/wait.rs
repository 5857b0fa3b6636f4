//! The result of an erasure, and the wait for a cluster's members and for the archive.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use cmtp_codec::Digest;
use cmtp_server_builtin::evidence::erase::Erased;
use cmtp_server_node::archive::ArchiveState;
use cmtp_server_node::replaced::replaced_data;

use crate::cluster;
use crate::erasure::Erasure;
use crate::erasure::archive::{is_archived, wait_for_archive};
use crate::erasure::error::{Failure, WaitError};
use crate::erasure::program::Notice;
use crate::erasure::subject::Subject;

/// The messages that the node has erased.
#[must_use = "only `wait` says whether the erasure is complete"]
pub struct Outcome<'a> {
    erasure: &'a Erasure<'a>,
    erased: Vec<Erased>,
    /// The entry of an erasure that the members and the archive have yet to confirm.
    earlier: Option<u64>,
    pub(super) failures: Vec<Failure>,
    /// The subject, if it has no messages.
    pub(super) unmatched: Option<&'a Subject>,
    /// The node's own entries that name the subject.
    pub(super) permanent: Vec<u64>,
}

impl<'a> Outcome<'a> {
    pub(super) const fn new(erasure: &'a Erasure<'a>, earlier: Option<u64>) -> Self {
        Self {
            erasure,
            erased: Vec::new(),
            earlier,
            failures: Vec::new(),
            unmatched: None,
            permanent: Vec::new(),
        }
    }

    /// [CLU-48] Notes that the subject has messages. Once they are erased, only the note tells it from a misspelled one.
    pub(super) fn begin(&self) {
        if let Some(note) = self.note() {
            let _repetition_fails = fs::write(note, []);
        }
    }

    /// Returns the file that exists until the subject's erasure is confirmed. Its name is too short to reveal
    /// the subject.
    fn note(&self) -> Option<PathBuf> {
        let Erasure { options, data, is_member, .. } = self.erasure;
        let subject = options.subject.as_ref().filter(|_| *is_member || is_archived(data))?;
        let digest = Digest::of(subject.text.as_bytes()).to_string();
        Some(data.join(format!("erasing-{digest:.4}")))
    }

    pub(super) fn add(&mut self, erased: Erased) {
        // A member completes erasures in their order.
        self.earlier = match is_archived(self.erasure.data) {
            true => self.earlier.max(Some(erased.noted)),
            false => self.earlier.filter(|entry| *entry > erased.noted),
        };
        self.erased.push(erased);
    }

    /// Returns the erased messages.
    pub fn erased(&self) -> &[Erased] {
        &self.erased
    }

    /// Waits until a cluster's members and the archive have completed the erasure.
    ///
    /// # Errors
    /// [`WaitError`] unless every selected message is erased in all those places, no data from before a
    /// restore is left, and none of the node's own entries names the person.
    pub fn wait(mut self) -> Result<(), WaitError> {
        let confirmed = match self.unmatched {
            Some(subject) => self.confirm_earlier(subject),
            None => self.ensure_confirmed(),
        };
        // [ERA-13] That data may be damaged, and a new entry would add to a history that has ended.
        let replaced = replaced_data(self.erasure.data)?;
        self.failures.extend(replaced.into_iter().map(Failure::ReplacedData));
        let former = ArchiveState::of(self.erasure.data).former_archives();
        self.failures.extend(former.into_iter().map(Failure::FormerArchive));
        if confirmed.is_ok() && cluster::has_started(self.erasure.data) {
            self.check_other_members()?;
        }
        if self.failures.is_empty() {
            confirmed?;
            let was_begun = self.note().is_some_and(|note| fs::remove_file(note).is_ok());
            return match self.unmatched {
                // [ERA-10]
                _ if !self.permanent.is_empty() => Err(WaitError::Permanent(self.permanent)),
                Some(subject) if !was_begun => Err(WaitError::NoMatch(subject.text.clone())),
                _ => Ok(()),
            };
        }
        if let Err(error) = &confirmed {
            self.erasure.program.notify(Notice::Unconfirmed(error));
        }
        Err(WaitError::Incomplete(self.failures))
    }

    /// [ERA-13] Adds a failure for each other member that may have data from before a restore.
    fn check_other_members(&mut self) -> Result<(), WaitError> {
        for (id, replaced) in cluster::replaced_data_of_others(self.erasure.data)? {
            let causes = match replaced {
                Ok(paths) => Vec::from_iter(
                    paths.into_iter().map(|it| Failure::ReplacedData(it).to_string()),
                ),
                Err(error) => vec![format!(
                    "can't ask it for data from before a restore ({error}); run this again once it runs this release"
                )],
            };
            self.failures.extend(causes.into_iter().map(|cause| Failure::Member(id, cause)));
        }
        Ok(())
    }

    /// [CLU-48] Handles a subject without messages. Fails if nothing names it and a cluster has no
    /// earlier erasure, or if a member has not completed that.
    fn confirm_earlier(&self, subject: &Subject) -> Result<(), WaitError> {
        let Erasure { data, program, .. } = self.erasure;
        if self.earlier.is_none() {
            return match self.permanent.is_empty() {
                true => Err(WaitError::NoMatch(subject.text.clone())),
                false => Ok(()),
            };
        }
        program.notify(Notice::NoMatch(&subject.text));
        self.ensure_confirmed()?;
        program.notify(match cluster::has_started(data) {
            true => Notice::MembersCompleted,
            false => Notice::ArchiveCompleted,
        });
        Ok(())
    }

    /// Fails if a member has not confirmed a message, or has not completed the earlier erasure.
    fn ensure_confirmed(&self) -> Result<(), WaitError> {
        let data = self.erasure.data;
        let mut unconfirmed =
            BTreeSet::from_iter(self.erased.iter().flat_map(|it| &it.unconfirmed).copied());
        if let Some(entry) = self.earlier.filter(|_| is_archived(data)) {
            wait_for_archive(data, entry)?;
        }
        if let Some(entry) = self.earlier.filter(|_| cluster::has_started(data)) {
            unconfirmed.extend(cluster::unconfirmed_members(data, entry)?);
        }
        if !unconfirmed.is_empty() {
            return Err(WaitError::Members(Vec::from_iter(unconfirmed)));
        }
        Ok(())
    }
}
