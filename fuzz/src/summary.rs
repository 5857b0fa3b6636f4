//! The files with the summaries of calls.

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use cmtp_client::audit::search::{Filter, TargetPattern};
use cmtp_client_audit::summary::{CallRow, Progress, Rows, SummaryKey};
use cmtp_codec::http::ApiName;

/// Reads the input as a file, and as the rows in a file. Anyone can encrypt rows once their keys are erased.
///
/// - Without the key, no file is accepted.
/// - The rows in memory take at most a fixed multiple of their length in the file.
/// - Accepted rows encode to a file that is no longer, and that has the same rows.
/// - `[LOK-10]` That file is rejected after a change, for another journal, or with other keys.
/// - A list can show and filter any accepted row.
pub fn summary(data: &[u8]) {
    assert_eq!(key(KEYS).decrypt(&mut data.to_vec(), JOURNAL), None);
    let sealed = seal(data);
    let Some(rows) = open(&sealed) else { return };
    assert!(memory(&rows) <= data.len() * GROWTH_MAX, "{} bytes", memory(&rows));

    let mut file = key(KEYS).encrypt(&rows, JOURNAL).expect("random numbers");
    assert!(file.len() <= sealed.len());
    assert_eq!(open(&file).as_ref(), Some(&rows));
    assert_eq!(key(KEYS).decrypt(&mut file.clone(), b"another journal"), None);
    assert_eq!(key(b"other keys").decrypt(&mut file.clone(), JOURNAL), None);
    let changed = data.iter().map(|byte| usize::from(*byte)).sum::<usize>() % file.len();
    file[changed] ^= 1;
    assert_eq!(open(&file), None);

    for mut call in rows.calls {
        check_row(&call);
        for progress in rows.continued.values().take(2) {
            call.progress.add(progress.clone());
            check_row(&call);
        }
    }
}

/// Returns the number of calls in these rows, if they are valid.
pub fn summary_calls(data: &[u8]) -> Option<usize> {
    open(&seal(data)).map(|rows| rows.calls.len())
}

fn key(keys: &[u8]) -> SummaryKey {
    let mut key = SummaryKey::new(FIRST);
    key.add(keys);
    key
}

/// Encrypts any bytes, as [`SummaryKey::encrypt`] does with valid rows.
fn seal(rows: &[u8]) -> Vec<u8> {
    let secret = digest(&SHA256, &[MAGIC, &FIRST.to_be_bytes()[..], KEYS].concat());
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, secret.as_ref()).expect("32 bytes"));
    let nonce = [0; NONCE_LEN];
    let mut text = rows.to_vec();
    key.seal_in_place_append_tag(
        Nonce::assume_unique_for_key(nonce),
        Aad::from(JOURNAL),
        &mut text,
    )
    .expect("a short text");
    [MAGIC, &nonce[..], &text[..]].concat()
}

fn open(file: &[u8]) -> Option<Rows> {
    key(KEYS).decrypt(&mut file.to_vec(), JOURNAL)
}

/// Returns the bytes that the lists have reserved. A string is a copy of a part of the file.
fn memory(rows: &Rows) -> usize {
    let all = rows.calls.iter().map(|call| &call.progress).chain(rows.continued.values());
    let entries: usize = all.map(|progress| progress.entries.capacity()).sum();
    rows.calls.capacity() * size_of::<CallRow>()
        + rows.continued.len() * size_of::<Progress>()
        + entries * size_of::<u64>()
}

fn check_row(call: &CallRow) {
    assert!(call.user().is_none_or(|all| all.split(' ').take(2).all(|it| call.has_user(it))));
    assert_eq!(call.duration().is_some(), call.start.is_some() && call.has_ended());
    assert!(call.has_ended() || call.outcome().is_some());

    let api: ApiName = "shop".parse().expect("a valid name");
    let status = call.response_status().0;
    let mut filter = Filter::default();
    filter.status = Some((status, status));
    let is_of_api = call.start.as_ref().is_some_and(|start| start.api == api.as_str());
    assert_eq!(call.remaining_filter(&filter, Some(&api)).is_some(), is_of_api);
    filter.target.push(TargetPattern::parse("shop/v1/**").expect("a valid pattern"));
    assert!(call.remaining_filter(&filter, Some(&api)).is_none() || is_of_api);
}

const MAGIC: &[u8] = b"cmtp summary 3\n";
const FIRST: u64 = 7;
const KEYS: &[u8] = b"the keys of the records";
const JOURNAL: &[u8] = b"the journal";
/// An index takes 8 bytes for 1 in the file, and a list may reserve twice its length.
const GROWTH_MAX: usize = 32;
