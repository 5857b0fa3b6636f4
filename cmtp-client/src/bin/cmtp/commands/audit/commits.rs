//! One pass over the commits of a journal, with a progress bar.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use anyhow::anyhow;
use clap::Args;
use cmtp_client::archive::{Contents, NodeArchive, Seeker};
use cmtp_client::audit::{AuditError, Journal, Next, open_journal};
use cmtp_client::program::Progress;
use cmtp_codec::PublicKey;
use cmtp_codec::journal::{Commit, Expired, Expiry};

use crate::commands::audit::bucket::{self, NodeChoice};
use crate::commands::audit::progress;
use crate::commands::audit::verify::failure;
use crate::exit::{Failure, Outcome};

/// The journal to read.
#[derive(Args)]
pub(super) struct Source {
    /// A node's data directory, or an archive: a directory or s3://BUCKET/PREFIX [default: that of cmtpd]
    #[arg(value_name = "DATA-DIR|ARCHIVE", env = "CMTPD_DATA", default_value_os_t = super::default_node_data(), hide_default_value = true)]
    pub(super) path: PathBuf,
    /// File with the keys of an archive's records, or their own place in S3.
    #[arg(long, value_name = "FILE")]
    keys: Option<PathBuf>,
    /// Read only this node of a fleet.
    #[arg(long, value_name = "NUMBER|DID")]
    pub(super) node: Option<NodeChoice>,
    /// The fleet that the user trusts.
    #[arg(skip)]
    pub(super) fleet: Option<PublicKey>,
}

impl Source {
    /// Returns the nodes, if the source is in S3.
    pub(super) fn in_bucket(&self) -> Outcome<Option<Contents>> {
        bucket::open(&self.path, self.keys.as_deref(), self.node, self.fleet)
    }
}

/// A reader that holds one commit at a time.
pub(super) struct Commits {
    pub(super) journal: Journal,
    pub(super) progress: Rc<Progress>,
    /// The journal before its first commit.
    start: Journal,
    /// The commits to return before those of `journal`, after [`Commits::skip_until`].
    notes: VecDeque<Arc<Commit>>,
    expired: Option<Expired>,
    /// The value of `--keys`.
    keys: Option<PathBuf>,
}

impl Commits {
    pub(super) fn open(source: &Source) -> Outcome<Self> {
        if let Some(contents) = source.in_bucket()? {
            let node = bucket::only_node(&source.path, contents)?;
            return Ok(Self::of_archive(node, Rc::new(Progress::new(None))));
        }
        check_unpacked(&source.path)?;
        let journal = open_journal(&source.path, source.keys.clone()).map_err(Failure::usage)?;
        let (start, progress) = (journal.clone(), Rc::new(progress::bar(&source.path)));
        Ok(Self {
            journal,
            progress,
            start,
            notes: VecDeque::new(),
            expired: None,
            keys: source.keys.clone(),
        })
    }

    /// Reads one node's archive in S3. The nodes of a fleet share their bar.
    pub(super) fn of_archive(node: NodeArchive, progress: Rc<Progress>) -> Self {
        let journal = Journal::of_archive(node, 0);
        Self {
            start: journal.clone(),
            journal,
            progress,
            notes: VecDeque::new(),
            expired: None,
            keys: None,
        }
    }

    /// [ARC-21] Omits most commits before `time`, if the journal is in S3. Call it before reading.
    pub(super) fn skip_until(&mut self, time: u64) -> Outcome<()> {
        let Some(archive) = self.journal.archive().cloned() else { return Ok(()) };
        let start = Seeker::new(archive.clone()).start_before(time).map_err(bucket::failure)?;
        self.journal = Journal::of_archive(archive, start.index);
        self.start = self.journal.clone();
        self.notes = start.notes.into();
        Ok(())
    }

    /// Returns the next commit, or `None` at the end of the journal.
    pub(super) fn read(&mut self) -> Outcome<Option<Box<Commit>>> {
        if let Some(note) = self.notes.pop_front() {
            return Ok(Some(Box::new(Arc::unwrap_or_clone(note))));
        }
        read(&mut self.journal, &self.progress).map_err(|it| explain_keys(it, self.keys.as_deref()))
    }

    /// Returns whether retention removed the entry at `index`.
    ///
    /// Only a later entry says so. The first call therefore reads the whole journal, and keeps one
    /// bit for each entry.
    pub(super) fn is_expired(&mut self, index: u64) -> bool {
        let expired = self.expired.get_or_insert_with(|| {
            let (mut journal, mut expired) = (self.start.clone(), Expired::default());
            // The main pass reports damage when it gets there.
            while let Ok(Some(commit)) = read(&mut journal, &self.progress) {
                let records = (commit.first..).zip(&commit.pieces);
                let notes = records.filter_map(|(index, record)| Expiry::read(index, record));
                notes.for_each(|note| expired.note(note));
            }
            expired
        });
        expired.is_noted(index)
    }
}

/// Rejects a file in place of a directory.
pub(super) fn check_unpacked(source: &Path) -> Outcome<()> {
    if source.is_file() {
        return Err(Failure::usage(anyhow!(
            "{} is a file, but an archive is a directory; unpack it first, as with `tar -xf`, and pass the directory",
            source.display()
        )));
    }
    Ok(())
}

/// Adds advice if the cause is a file of `keys` that is shorter than its archive.
pub(super) fn explain_keys(failure: Failure, keys: Option<&Path>) -> Failure {
    match keys.filter(|_| failure.to_string().contains("the keys end before the records")) {
        Some(keys) => failure.with_advice(&format!(
            "{} may be from an earlier export; pass the key file that was exported with this archive",
            keys.display()
        )),
        None => failure,
    }
}

fn read(journal: &mut Journal, progress: &Progress) -> Outcome<Option<Box<Commit>>> {
    loop {
        match journal.read().map_err(failure)? {
            Next::Commit(commit) => {
                progress.update(commit.first, || format!("{} entries", commit.first));
                return Ok(Some(commit));
            }
            Next::Broken { index, what, .. } => {
                let folder = journal.folder().to_owned();
                return Err(Failure::invalid(AuditError::Broken { folder, index, what }));
            }
            Next::End => return Ok(None),
            _ => {}
        }
    }
}
