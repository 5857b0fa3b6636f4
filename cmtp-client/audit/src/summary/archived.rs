//! [LOK-13] The summaries of merged parts, from which a fleet's console lists the calls of other nodes.

use cmtp_codec::journal::{Commit, EncryptionKeys};

use crate::archive::{ArchiveError, NodeArchive, Part, PartKind};
use crate::summary::{CallRow, Rows, SummaryBuilder, SummaryKey};

impl NodeArchive {
    /// Returns the summary of `part`, which has these `commits`. Fails only without random numbers.
    pub fn encode_summary(&self, part: Part, commits: &[Commit]) -> Option<Vec<u8>> {
        let mut key = SummaryKey::new(part.first);
        let mut builder = SummaryBuilder::new(part.first);
        for (index, record) in commits.iter().flat_map(|it| (it.first..).zip(&it.pieces)) {
            key.add(&record.hidden.keys.0);
            builder.push(index, record);
        }
        key.encrypt(&builder.finish(), &self.did.0)
    }

    /// Reads the rows of a merged part, unless its summary is missing, damaged or from before an erasure.
    pub fn summary(&self, part: Part) -> Result<Option<Rows>, ArchiveError> {
        if self.revoked().is_some() {
            return Ok(None);
        }
        let Some(object) = self.records.get_signed(&part.summary_name())? else { return Ok(None) };
        let Some(keys) = self.keys.get_signed(&part.name(PartKind::Keys))? else { return Ok(None) };
        let mut key = SummaryKey::new(part.first);
        key.add(&keys.bytes);
        let rows = key.decrypt(&mut object.bytes.to_vec(), &self.did.0);
        Ok(rows.filter(|rows| are_possible(rows, part, &keys.bytes)))
    }
}

/// Returns whether `rows` can be of `part`. Once all of its `keys` are destroyed, anyone can compute the key of its
/// summary, so that must not name a call.
fn are_possible(rows: &Rows, part: Part, keys: &[u8]) -> bool {
    let has_secret = keys.as_chunks().0.iter().any(|it| EncryptionKeys(*it).has_content());
    let is_possible =
        |call: &CallRow| part.contains(call.begin) && (has_secret || call.start.is_none());
    let may_continue = has_secret || rows.continued.values().all(|it| !it.names_user());
    may_continue
        && rows.calls.iter().all(is_possible)
        && rows.calls.is_sorted_by(|left, right| left.begin < right.begin)
}
