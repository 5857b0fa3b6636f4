//! The roster of each fleet, from the last audit or from its listener.

use std::path::PathBuf;
use std::{fs, io};

use cmtp_base::files::{Existing, write_whole};
use cmtp_codec::fleet::Roster;
use cmtp_codec::{PublicKey, Verified};

use crate::home::{Home, create_in_home};

/// Returns the path of a fleet's stored roster.
pub fn roster_file(home: &Home, fleet: &PublicKey) -> PathBuf {
    home.file(ARCHIVES).join(fleet.multibase()).with_extension("roster")
}

pub fn read(home: &Home, fleet: &PublicKey) -> io::Result<Option<Verified<Roster>>> {
    match fs::read(roster_file(home, fleet)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        bytes => Roster::verify(&bytes?).map(Some).map_err(io::Error::other),
    }
}

/// [INL-14] Stores `text`, which is that of `roster`, unless the next audit would then miss a finding of FLT-5.
#[cfg_attr(not(feature = "https"), expect(dead_code, reason = "only `HttpsNode` uses it"))]
pub(crate) fn advance(home: &Home, roster: &Verified<Roster>, text: &[u8]) -> io::Result<()> {
    if read(home, &roster.fleet)?.is_some_and(|kept| roster.check_follows(&kept).is_err()) {
        return Ok(());
    }
    create_in_home(home, ARCHIVES)?;
    write_whole(&roster_file(home, &roster.fleet), text, Existing::Replace)
}

/// The directory with the checkpoints and rosters of archives in S3.
pub const ARCHIVES: &str = "archives";
