//! Index rows for peers: the newest list, when each peer was removed, and its newest key list.

use std::io;

use cmtp_codec::journal::Record;
use cmtp_codec::mesh::PeerList;
use cmtp_codec::{KeyList, PublicKey, Verified};
use cmtp_server_store::index::{Index, Row, StoredRow};
use cmtp_spec::EntryType;

/// Returns the index changes for an entry.
pub fn rows(index: &Index, piece: &Record) -> io::Result<Vec<Row>> {
    let content = || piece.hidden.content(&piece.entry.seal).unwrap_or_default();
    match piece.entry.entry_type {
        EntryType::PEERS => {
            let list = PeerList::from_note(&content()).unwrap_or_default();
            let mut rows = vec![Row { key: vec![PEERS, LIST], value: Some(Vec::new()) }];
            // A present peer's row is empty.
            let present =
                of_kind(index, REMOVED)?.into_iter().filter(|(_, it)| it.value.is_empty());
            let is_listed = |row: &[u8]| list.peers().iter().any(|it| key(REMOVED, &it.did) == row);
            let time = piece.entry.time.to_be_bytes();
            rows.extend(
                present
                    .filter(|(key, _)| !is_listed(key))
                    .map(|(key, _)| Row { key, value: Some(time.to_vec()) }),
            );
            let listed = list.peers().iter().map(|peer| key(REMOVED, &peer.did));
            rows.extend(listed.map(|key| Row { key, value: Some(Vec::new()) }));
            Ok(rows)
        }
        EntryType::PEER_KEYS => {
            let row =
                |list: KeyList| Row { key: key(KEYS, &list.root), value: Some(list.to_bytes()) };
            Ok(KeyList::from_bytes(content()).map(row).into_iter().collect())
        }
        _ => Ok(Vec::new()),
    }
}

/// Returns the index of the newest `peers` entry.
pub(super) fn newest_list(index: &Index) -> io::Result<Option<u64>> {
    Ok(index.get(&[PEERS, LIST])?.map(|stored| stored.entry))
}

/// Returns the time at which a former peer was removed, in microseconds since 1970.
pub(super) fn removal_time(index: &Index, did: &PublicKey) -> io::Result<Option<u64>> {
    let stored = index.get(&key(REMOVED, did))?;
    Ok(stored.and_then(|stored| stored.value.try_into().ok()).map(u64::from_be_bytes))
}

/// Returns the newest key list of each present and former peer.
pub(super) fn key_lists(index: &Index) -> io::Result<Vec<Verified<KeyList>>> {
    let read =
        |(_, stored): (Vec<u8>, StoredRow)| KeyList::from_bytes(stored.value).ok()?.verify().ok();
    Ok(of_kind(index, KEYS)?.into_iter().filter_map(read).collect())
}

fn of_kind(index: &Index, kind: u8) -> io::Result<Vec<(Vec<u8>, StoredRow)>> {
    index.range(&[PEERS, kind][..]..&[PEERS, kind + 1], usize::MAX)
}

fn key(kind: u8, did: &PublicKey) -> Vec<u8> {
    [&[PEERS, kind][..], &did.0].concat()
}

/// Key prefix of these rows in the index.
const PEERS: u8 = b'P';
/// Tags that follow the prefix.
const LIST: u8 = 0;
const REMOVED: u8 = 1;
const KEYS: u8 = 2;
