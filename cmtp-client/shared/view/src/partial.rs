//! [STO-12] The verification of a partial file: the start of a stream, up to an interim seal.

use bytes::Bytes;
use cmtp_codec::{
    DecodeErrorKind, KeyList, Replay, StoredHeader, Unverified, Verified, read_partial,
    verify_partial,
};
use cmtp_spec::{FieldIndex, FrameType};

use crate::verdict::Expectations;

/// Verifies the hashes and signatures. Returns `None` unless `file` is partial, and else the failed check.
///
/// The last seal gets the key list that allows it: the file's own, or else the newest known one.
pub(crate) fn verify(
    file: &Bytes,
    expected: &Expectations<'_>,
) -> Result<Option<Verified<Replay>>, String> {
    // Without a key list or that name, it could as well be a truncated proof.
    let first_frame = file.get(StoredHeader::LENGTH).map(|it| FrameType(u64::from(*it)));
    let may_be_partial = expected.may_be_partial || first_frame == Some(FrameType::KEYS);
    if !may_be_partial || StoredHeader::read(file).is_err() {
        return Ok(None);
    }
    let read = read_partial(file.clone()).map_err(|error| match error.error.kind {
        DecodeErrorKind::EndsEarly => UNSEALED.to_owned(),
        _ => error.to_string(),
    });
    let Some(mut message) = read?.map(Unverified::into_untrusted) else { return Ok(None) };
    let node = message.origin().and_then(|origin| origin.key(FieldIndex::AUDIENCE));
    let node = node.ok_or("the file withholds the request")?;
    let own = message.seal.keys.take().map(KeyList::verify).transpose();
    let own = own.map_err(|error| format!("the key list: {error}"))?;
    let fits = |list: &&Verified<KeyList>| list.root == node && list.allows_seal(&message.seal);
    let known =
        || expected.key_lists.iter().map(|it| &**it).filter(fits).max_by_key(|it| it.number);
    message.seal.keys = own.iter().find(fits).or_else(known).map(|it| KeyList::clone(it));
    verify_partial(Unverified::new(message)).map(Some).map_err(|error| error.to_string())
}

/// Returns whether some list of the node allows each seal, and none disowns one (RCP-17).
pub(crate) fn is_signed(
    replay: &Replay,
    own: &Verified<KeyList>,
    expected: &Expectations<'_>,
) -> bool {
    let known = expected.key_lists.iter().map(|it| &**it).filter(|it| it.root == own.root);
    let lists = || known.clone().chain([own]);
    let message = &replay.message;
    message.interims.iter().map(|(_, seal)| seal).chain([&message.seal]).all(|seal| {
        let allowing = lists().filter(|it| it.allows_seal(seal)).max_by_key(|it| it.number);
        allowing.is_some_and(|own| lists().all(|it| it.status_of(seal, own).is_trusted()))
    })
}

const UNSEALED: &str = "the file has data that no seal covers; is it still being written?";
