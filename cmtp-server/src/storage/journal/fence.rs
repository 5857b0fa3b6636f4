//! The directory that keeps releases without duplex calls from opening a journal that has one.
//!
//! The header of `online.keys` does that too, but an operator may restore that file alone. Those
//! releases remove every file with this extension before they read the journal, and stop if they
//! cannot. Their error is "Is a directory".

use std::ffi::OsStr;
use std::{fs, io};

use cmtp_base::files::sync_parent;
use tokio::task::spawn_blocking;

use crate::storage::journal::Journal;

impl Journal {
    /// Creates the directory durably, unless that has been done since the start.
    pub(crate) async fn fence(&self) -> io::Result<()> {
        let create = async || {
            let path = self.dir.join(FENCE);
            spawn_blocking(move || fs::create_dir_all(&path).and_then(|()| sync_parent(&path)))
                .await?
        };
        self.fenced.get_or_try_init(create).await.copied()
    }
}

pub(super) fn is_fence(name: &OsStr) -> bool {
    name == FENCE
}

const FENCE: &str = "needs-a-newer-cmtpd.unfinished";
