//! The removal of one user's proofs, also while their door runs.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use cmtp_codec::http::DoorUser;
use cmtp_codec::{Assembler, FrameReader, Part, Source, StoredHeader};
use cmtp_spec::limits;

use crate::door::proofs::file::ProofFile;
use crate::door::proofs::log::Log;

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
            true => fs::remove_file(&path).map(|()| 1),
            false => Ok(0),
        };
        // A running door may have removed the file in the meantime.
        removed +=
            erase().or_else(|it| if it.kind() == ErrorKind::NotFound { Ok(0) } else { Err(it) })?;
    }
    File::open(directory)?.sync_all()?;
    Ok(removed)
}

/// Reads a proof up to the end of its origin.
fn user_of(path: &Path) -> io::Result<Option<DoorUser>> {
    let (mut file, mut reader) = (File::open(path)?, FrameReader::new(0));
    let mut buffer = [0; 8192];
    if file.read(&mut buffer[..StoredHeader::LENGTH])? == 0 {
        return Ok(None);
    }
    let mut assembler = Assembler::new(Source::Stored, limits::STORED_MAX);
    loop {
        let Ok(frame) = reader.next_frame() else { return Ok(None) };
        let Some(frame) = frame else {
            match file.read(&mut buffer)? {
                0 => return Ok(None),
                read => reader.push(&buffer[..read]),
            }
            continue;
        };
        match assembler.take(frame) {
            Ok(None) => {}
            Ok(Some(Part::Link(link))) => {
                return Ok(link.layer().and_then(|it| DoorUser::read(it).ok()?));
            }
            _ => return Ok(None),
        }
    }
}

const LOG_WAIT: Duration = Duration::from_secs(120);
