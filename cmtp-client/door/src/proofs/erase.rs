//! The removal of one user's proofs, also while their door runs.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cmtp_codec::http::DoorUser;

use crate::proofs::attachment::Attachment;
use crate::proofs::file::ProofFile;
use crate::proofs::log::Log;
use crate::proofs::reader::read_origin;

/// Removes the proofs in `directory` whose request names `user`, and returns their number.
pub(super) fn erase_user(directory: &Path, user: &str) -> io::Result<usize> {
    // A crash would restore a proof that is still in a running door's log.
    let (logs, started) = (Log::in_use(directory)?, Instant::now());
    while logs.iter().any(|log| log.exists()) {
        if started.elapsed() > LOG_WAIT {
            return Err(io::Error::other(
                "a door does not sync its latest proofs; stop it, and try again",
            ));
        }
        sleep(Duration::from_millis(100));
    }
    let mut removed = 0;
    for file in ProofFile::list(directory)? {
        let path = file.path(directory);
        let erase = || match user_of(&path)?.is_some_and(|it| it.id == user) {
            true => fs::remove_file(&path)
                .and_then(|()| Attachment::remove_all(directory, file.id))
                .map(|()| 1),
            false => Ok(0),
        };
        // A running door may have removed the file in the meantime.
        removed +=
            erase().or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(0) } else { Err(it) })?;
    }
    File::open(directory)?.sync_all()?;
    Ok(removed)
}

fn user_of(path: &Path) -> io::Result<Option<DoorUser>> {
    match read_origin(path) {
        Err(error) if error.kind() == ErrorKind::InvalidData => Ok(None),
        origin => Ok(origin?.and_then(|it| DoorUser::read(&it).ok()?)),
    }
}

const LOG_WAIT: Duration = Duration::from_secs(120);
