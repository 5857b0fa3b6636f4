//! The file of a Bloom filter: the magic, a salt, the length of the header, the header and the pages.
//! The header and each page are encrypted on their own, with their number as the nonce.

use std::fmt;
use std::io::{Read, Seek, SeekFrom};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{Context, SHA256};
use cmtp_base::entropy;

use crate::summary::bloom::{BloomHeader, Groups, ROWS, Slot};

/// [LOK-10] The key of one file, which is a hash of its salt and of all record keys in its range. It must never be
/// stored, and must be dropped once one of these is destroyed.
#[derive(Clone, Copy)]
pub struct BloomKey(pub [u8; 32]);

/// An open file, whose header has been decrypted.
pub struct BloomFile<R> {
    reader: R,
    cipher: LessSafeKey,
    /// The offset of the first page.
    start: u64,
    /// Its header.
    pub header: BloomHeader,
}

/// The rows of each page. A row has a bit for each group.
pub(super) type Pages = Vec<[u16; ROWS]>;

impl BloomKey {
    /// Computes the key of the file in `reader`, for the range that starts at entry `first` and has these
    /// `record_keys`. Returns `None` if it is no filter in this release's format.
    pub fn derive(reader: &mut (impl Read + Seek), first: u64, record_keys: &[u8]) -> Option<Self> {
        let (salt, _) = read_prefix(reader)?;
        Self::new(&salt, first, record_keys)
    }

    fn new(salt: &[u8; SALT], first: u64, record_keys: &[u8]) -> Option<Self> {
        let mut hash = Context::new(&SHA256);
        [MAGIC, salt, &first.to_be_bytes(), record_keys].into_iter().for_each(|it| hash.update(it));
        hash.finish().as_ref().try_into().ok().map(Self)
    }

    fn cipher(&self) -> Option<LessSafeKey> {
        UnboundKey::new(&AES_256_GCM, &self.0).ok().map(LessSafeKey::new)
    }
}

impl fmt::Debug for BloomKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BloomKey(…)")
    }
}

impl<R: Read + Seek> BloomFile<R> {
    /// Returns `None` if the file is damaged, from another release, or for other records or keys.
    pub fn open(mut reader: R, key: &BloomKey) -> Option<Self> {
        let (_, length) = read_prefix(&mut reader).filter(|(_, length)| *length <= HEADER_MAX)?;
        let mut bytes = vec![0; length as usize];
        reader.read_exact(&mut bytes).ok()?;
        let cipher = key.cipher()?;
        let header = cipher.open_in_place(nonce(0), Aad::empty(), &mut bytes).ok()?;
        let header = postcard::from_bytes(header).ok()?;
        Some(Self { reader, cipher, start: PREFIX as u64 + u64::from(length), header })
    }

    /// Like [`Self::open`], for a journal whose range has these `record_keys`, and whose entries `entry` reads. Also
    /// returns the key.
    pub fn of_journal(
        mut reader: R,
        first: u64,
        record_keys: &[u8],
        entry: impl FnOnce(u64) -> Option<Vec<u8>>,
    ) -> Option<(Self, BloomKey)> {
        let key = BloomKey::derive(&mut reader, first, record_keys)?;
        let file = Self::open(reader, &key)?;
        let (index, last) = &file.header.last;
        (entry(*index)? == *last).then_some((file, key))
    }

    /// Returns the groups that may have a term, or `None` if its page is damaged.
    pub(super) fn groups_with(&mut self, term: &Slot) -> Option<Groups> {
        let Some(number) = term.page.checked_rem(self.header.pages.into()) else {
            return Some(Groups::default());
        };
        let rows = self.page(number)?;
        term.rows.iter().map(|row| rows[usize::from(*row)]).reduce(|all, row| all & row).map(Groups)
    }

    /// Returns the rows of a page, unless it is damaged.
    pub(super) fn page(&mut self, number: u64) -> Option<[u16; ROWS]> {
        let mut page = [0; PAGE];
        self.reader.seek(SeekFrom::Start(self.start + number * PAGE as u64)).ok()?;
        self.reader.read_exact(&mut page).ok()?;
        let page = self.cipher.open_in_place(nonce(number + 1), Aad::empty(), &mut page).ok()?;
        let rows: &[[u8; 2]; ROWS] = page.as_chunks().0.try_into().ok()?;
        Some(rows.map(u16::from_le_bytes))
    }
}

/// Returns the file for the range that starts at entry `first`. Fails only without random numbers.
pub(super) fn encrypt(
    first: u64,
    record_keys: &[u8],
    header: &BloomHeader,
    pages: &Pages,
) -> Option<Vec<u8>> {
    let mut salt = [0; SALT];
    entropy::fill(&mut salt).ok()?;
    let cipher = BloomKey::new(&salt, first, record_keys)?.cipher()?;
    let seal = |number, mut bytes: Vec<u8>| {
        cipher.seal_in_place_append_tag(nonce(number), Aad::empty(), &mut bytes).ok()?;
        Some(bytes)
    };
    let header = seal(0, postcard::to_allocvec(header).ok()?)?;
    let length = u32::try_from(header.len()).ok()?.to_be_bytes();
    let mut file = [MAGIC, &salt, &length, &header].concat();
    for (number, page) in (1..).zip(pages) {
        file.extend(seal(number, page.map(u16::to_le_bytes).as_flattened().to_vec())?);
    }
    Some(file)
}

/// Returns the salt, and the length of the header.
fn read_prefix(reader: &mut (impl Read + Seek)) -> Option<([u8; SALT], u32)> {
    let mut prefix = [0; PREFIX];
    reader.rewind().and_then(|()| reader.read_exact(&mut prefix)).ok()?;
    let (salt, length) = prefix.strip_prefix(MAGIC)?.split_first_chunk()?;
    Some((*salt, u32::from_be_bytes(length.try_into().ok()?)))
}

/// The salt gives each file its own key, so a number is enough.
fn nonce(number: u64) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[..8].copy_from_slice(&number.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

/// Change the number with the encoding, with that of a summary's rows, and whenever a search decodes more or less
/// of a call. An older filter would hide such matches.
const MAGIC: &[u8] = b"cmtp filter 7\n";
const SALT: usize = 16;
const PREFIX: usize = MAGIC.len() + SALT + 4;
const PAGE: usize = 4096;
/// 2,048 rows with the longest paths and users have less than half of this.
const HEADER_MAX: u32 = 16 << 20;
