//! The encryption of a summary's rows.

use std::io::Read;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{Context, SHA256};
use cmtp_base::entropy;

use crate::summary::Rows;

/// [LOK-10] The key of one summary, which is computed for each use and never stored.
pub struct SummaryKey(Context);

impl SummaryKey {
    /// Starts the key for the range that begins at the entry `first`.
    pub fn new(first: u64) -> Self {
        let mut hash = Context::new(&SHA256);
        hash.update(MAGIC);
        hash.update(&first.to_be_bytes());
        Self(hash)
    }

    /// Adds the keys of the next records, including those that are destroyed.
    pub fn add(&mut self, keys: &[u8]) {
        self.0.update(keys);
    }

    /// Returns the file with `rows`, for the journal that `context` identifies. Fails only without random numbers.
    ///
    /// The keys must be those that the rows were read with. Later ones would undo an erasure in between.
    pub fn encrypt(self, rows: &Rows, context: &[u8]) -> Option<Vec<u8>> {
        let mut nonce = [0; NONCE_LEN];
        entropy::fill(&mut nonce).ok()?;
        let mut text = postcard::to_allocvec(rows).ok()?;
        let unique = Nonce::assume_unique_for_key(nonce);
        self.finish()?.seal_in_place_append_tag(unique, Aad::from(context), &mut text).ok()?;
        Some([MAGIC, &nonce, &text].concat())
    }

    /// Returns the rows in `file`, unless it is damaged, from another release, or for other records or keys.
    pub fn decrypt(self, file: &mut [u8], context: &[u8]) -> Option<Rows> {
        let (magic, rest) = file.split_at_mut_checked(MAGIC.len())?;
        let (nonce, text) = rest.split_first_chunk_mut().filter(|_| magic == MAGIC)?;
        let nonce = Nonce::assume_unique_for_key(*nonce);
        postcard::from_bytes(self.finish()?.open_in_place(nonce, Aad::from(context), text).ok()?)
            .ok()
    }

    /// Returns whether `file` begins like a summary in this release's format.
    pub fn has_magic(mut file: impl Read) -> bool {
        let mut magic = [0; MAGIC.len()];
        file.read_exact(&mut magic).is_ok() && magic == MAGIC
    }

    /// Returns whether `file` is a summary in another release's format.
    pub(super) fn is_of_other_release(file: &[u8]) -> bool {
        file.starts_with(b"cmtp summary ") && !file.starts_with(MAGIC)
    }

    fn finish(self) -> Option<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, self.0.finish().as_ref()).ok().map(LessSafeKey::new)
    }
}

impl std::fmt::Debug for SummaryKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("SummaryKey(…)")
    }
}

/// Change the number with the encoding or the meaning of [`Rows`]. Nodes then rebuild the summaries on their disks.
/// Those in an archive need a new directory.
const MAGIC: &[u8] = b"cmtp summary 3\n";
