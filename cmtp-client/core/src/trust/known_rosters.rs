//! The roster of each fleet, from the last audit or from one of its nodes.

use std::io::{self, Read};
use std::path::PathBuf;

use cmtp_codec::fleet::Roster;
use cmtp_codec::{PublicKey, Verified};

use crate::home::{Home, create_in_home, storage};

/// Returns the path of a fleet's stored roster.
pub fn roster_file(home: &Home, fleet: &PublicKey) -> PathBuf {
    home.file(ARCHIVES).join(fleet.multibase()).with_extension("roster")
}

pub fn read(home: &Home, fleet: &PublicKey) -> io::Result<Option<Verified<Roster>>> {
    let mut bytes = Vec::new();
    match storage::open(&roster_file(home, fleet)).and_then(|mut it| it.read_to_end(&mut bytes)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
        Ok(_) => Roster::verify(&bytes).map(Some).map_err(io::Error::other),
    }
}

/// [INL-14] Stores `text`, which is that of `roster`, unless the next audit would then miss a finding of FLT-5.
pub(crate) fn advance(home: &Home, roster: &Verified<Roster>, text: &[u8]) -> io::Result<()> {
    if read(home, &roster.fleet)?.is_some_and(|kept| roster.check_follows(&kept).is_err()) {
        return Ok(());
    }
    create_in_home(home, ARCHIVES)?;
    storage::write(
        &roster_file(home, &roster.fleet),
        str::from_utf8(text).map_err(io::Error::other)?,
    )
}

/// The directory with the checkpoints and rosters of archives in S3.
pub const ARCHIVES: &str = "archives";
