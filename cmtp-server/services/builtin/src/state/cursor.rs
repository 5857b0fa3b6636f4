//! Encrypted listing cursors, for pages that end on a key that the caller may not see.

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use aws_lc_rs::error::Unspecified;
use cmtp_server_core::service::Call;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::limits;
use data_encoding::BASE64URL_NOPAD;

use crate::state::rows::Rows;

/// Returns a cursor that continues this listing after `key`. All cursors have the same length.
pub(super) fn seal(rows: &Rows, call: &Call<'_>, key: &str) -> Result<String, Refusal> {
    let mut text = key.as_bytes().to_vec();
    // No key contains the byte 0.
    text.resize(text.len().max(limits::TARGET_MAX as usize), 0);
    let nonce = secret(rows).and_then(|it| it.seal_in_place_append_tag(list(call), &mut text));
    let nonce = nonce
        .map_err(|Unspecified| Refusal::internal("the node can't encrypt the list's cursor"))?;
    Ok(format!("{MARK}{}", BASE64URL_NOPAD.encode(&[&nonce.as_ref()[..], &text].concat())))
}

/// Returns the key after which a listing continues. `after` is a target or a cursor.
pub(super) fn position(rows: &Rows, call: &Call<'_>, after: &str) -> Result<String, Refusal> {
    let Some(cursor) = after.strip_prefix(MARK) else {
        return Ok(after.split_once(':').map_or(after, |(_, key)| key).to_owned());
    };
    open(rows, call, cursor).ok_or_else(|| {
        let detail = "the field after is not a cursor of this list; start again without it";
        Refusal::bad_request(detail)
    })
}

fn open(rows: &Rows, call: &Call<'_>, cursor: &str) -> Option<String> {
    let mut bytes = BASE64URL_NOPAD.decode(cursor.as_bytes()).ok()?;
    let (nonce, text) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
    let text = secret(rows).ok()?.open_in_place(Nonce::from(&*nonce), list(call), text).ok()?;
    Some(str::from_utf8(text).ok()?.trim_end_matches('\0').to_owned())
}

fn secret(rows: &Rows) -> Result<RandomizedNonceKey, Unspecified> {
    // The hashes of keys and channels appear in the journal, but none of those names starts with
    // the byte 0.
    RandomizedNonceKey::new(&AES_256_GCM, &rows.hash("\0list cursor").0)
}

/// Binds a cursor to its list, so that it can't be compared with the keys of another.
fn list<'a>(call: &Call<'a>) -> Aad<&'a str> {
    Aad::from(call.target.target())
}

/// First character of a cursor. No target starts with it.
const MARK: char = '~';
