//! The names of proofs in the journal: `cmtp-spec/spec/33-shared-door.md`.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use cmtp_codec::http::ApiName;
use data_encoding::HEXLOWER;

use crate::node_keys::NodeKeys;

/// The place of a message. Finding one by its id alone would read the whole journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Link {
    pub(super) id: [u8; 16],
    /// The number of the transparency log.
    pub(super) log: u32,
    /// The entry with the message's first seal.
    pub(super) index: u64,
}

/// The user whom a link is for. Users of different APIs may have the same name.
#[derive(Clone, Copy)]
pub(super) struct Holder<'a> {
    pub(super) api: &'a ApiName,
    pub(super) user: &'a str,
}

/// The keys of the MACs, the current one first, each with the last time that it is valid for.
pub(super) struct LinkKeys(Vec<(hmac::Key, u64)>);

impl LinkKeys {
    pub(super) fn new(keys: &NodeKeys) -> Self {
        Self(
            keys.link_secrets()
                .map(|(secret, until)| (hmac::Key::new(hmac::HMAC_SHA256, &secret), until))
                .collect(),
        )
    }

    /// Returns the name of `link`: its parts and their MAC, in hexadecimal.
    pub(super) fn name(&self, link: Link, holder: Holder<'_>) -> Option<String> {
        let parts = [&link.id[..], &link.log.to_be_bytes(), &link.index.to_be_bytes()].concat();
        let tag = mac(&self.0.first()?.0, &parts, holder);
        Some(HEXLOWER.encode(&[&parts, &tag.as_ref()[..MAC_BYTES]].concat()))
    }

    /// [DOR-24] Returns the link behind a name that was made for `holder`, and the time of the last
    /// message that it may be for.
    pub(super) fn read(&self, name: &str, holder: Holder<'_>) -> Option<(Link, u64)> {
        let bytes = HEXLOWER.decode(name.as_bytes()).ok()?;
        let (parts, tag) = bytes.split_last_chunk::<MAC_BYTES>()?;
        let (id, rest) = parts.split_first_chunk()?;
        let (log, index) = rest.split_first_chunk()?;
        let link = Link {
            id: *id,
            log: u32::from_be_bytes(*log),
            index: u64::from_be_bytes(index.try_into().ok()?),
        };
        let is_signer = |key| {
            verify_slices_are_equal(&mac(key, parts, holder).as_ref()[..MAC_BYTES], tag).is_ok()
        };
        self.0.iter().find(|(key, _)| is_signer(key)).map(|(_, until)| (link, *until))
    }
}

fn mac(key: &hmac::Key, parts: &[u8], Holder { api, user }: Holder<'_>) -> hmac::Tag {
    // Neither name has a space.
    hmac::sign(key, &[parts, api.as_str().as_bytes(), b" ", user.as_bytes()].concat())
}

const MAC_BYTES: usize = 16;
