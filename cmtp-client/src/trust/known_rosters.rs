//! The roster that the last audit of each fleet has stored.

use std::path::PathBuf;
use std::{fs, io};

use cmtp_codec::fleet::Roster;
use cmtp_codec::{PublicKey, Verified};

use crate::home::Home;

/// Returns the path of a fleet's stored roster.
pub fn roster_file(home: &Home, fleet: &PublicKey) -> PathBuf {
    home.file(ARCHIVES).join(fleet.multibase()).with_extension("roster")
}

pub(crate) fn read(home: &Home, fleet: &PublicKey) -> io::Result<Option<Verified<Roster>>> {
    match fs::read(roster_file(home, fleet)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => Roster::verify(&bytes?).map(Some).map_err(io::Error::other),
    }
}

/// The directory with the checkpoints and rosters of archives in S3.
pub(crate) const ARCHIVES: &str = "archives";
