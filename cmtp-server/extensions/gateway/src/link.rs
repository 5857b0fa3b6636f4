//! The links to proofs in the journal, and their MACs: `cmtp-spec/spec/33-shared-door.md`.

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use cmtp_client_door::LinkToken;
use cmtp_codec::fleet::Certificate;
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_server_store::node_keys::{NodeKeys, fleet_link_secret, link_secrets};
use data_encoding::HEXLOWER;

use crate::users::api_credential::ApiCredential;

/// The place of a message. Finding one by its id alone would read the whole journal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProofLink {
    pub(crate) id: [u8; 16],
    /// The number of the transparency log.
    pub(crate) log: u32,
    /// The entry with the message's first seal.
    pub(crate) index: u64,
    /// The number of the node, if that is another node of this one's fleet.
    pub(crate) other: Option<u32>,
    /// [FLT-10] The token of an anonymous call. Every node of a fleet has the key of the MACs, also a stolen
    /// one, and no credentials protect such a call's proof.
    pub(crate) token: Option<LinkToken>,
}

/// The user whom a link is for. Users of different APIs may have the same name.
#[derive(Clone, Copy)]
pub(crate) struct LinkHolder<'a> {
    pub(crate) api: &'a ApiName,
    pub(crate) user: &'a str,
    /// [DOR-36] The credential of an anonymous call, which only the API has checked.
    pub(crate) credential: Option<&'a ApiCredential>,
}

/// The keys of the MACs.
pub(crate) struct LinkKeys {
    /// The node's own, the current one first, each with the last time that it is valid for.
    own: Vec<(hmac::Key, u64)>,
    /// [FLT-10] The key of the node's fleet, and the node's number.
    fleet: Option<(hmac::Key, u32)>,
    /// [DOR-33] The keys of fingerprints, the current one first.
    fingerprints: Vec<hmac::Key>,
}

impl LinkHolder<'_> {
    fn is_anonymous(&self) -> bool {
        self.user == DoorUser::ANONYMOUS
    }
}

impl LinkKeys {
    pub(crate) fn new(keys: &NodeKeys) -> Self {
        let key = |secret: [u8; 32]| hmac::Key::new(hmac::HMAC_SHA256, &secret);
        let number = Certificate::of(keys.list()).map(|certificate| certificate.number);
        let own: Vec<_> = link_secrets(keys).map(|(secret, until)| (key(secret), until)).collect();
        let fleet = fleet_link_secret(keys).map(key).zip(number);
        let all = fleet.iter().map(|it| &it.0).chain(own.iter().map(|it| &it.0));
        let derive =
            |key| hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(key, FINGERPRINTS).as_ref());
        let fingerprints = all.map(derive).collect();
        Self { own, fleet, fingerprints }
    }

    /// Returns the fingerprints that `credential` has had at `api`, the current one first.
    pub(crate) fn fingerprints(
        &self,
        api: &ApiName,
        credential: &ApiCredential,
    ) -> impl Iterator<Item = String> {
        let input = [&credential.digest().0, api.as_str().as_bytes()].concat();
        let fingerprint =
            move |key| HEXLOWER.encode(&hmac::sign(key, &input).as_ref()[..MAC_BYTES]);
        self.fingerprints.iter().map(fingerprint)
    }

    /// Returns the name of a message of this node: the parts of `link` and their MAC, in hexadecimal.
    pub(crate) fn name(&self, link: ProofLink, holder: LinkHolder<'_>) -> Option<String> {
        let mut parts = Vec::with_capacity(NAME_MAX);
        for part in [&link.id[..], &link.log.to_be_bytes(), &link.index.to_be_bytes()] {
            parts.extend_from_slice(part);
        }
        if let Some((_, number)) = self.fleet {
            parts.extend(number.to_be_bytes());
            if holder.is_anonymous() {
                parts.extend(link.token?.0);
            }
        }
        let key = self.fleet.as_ref().map(|it| &it.0).or(self.own.first().map(|it| &it.0))?;
        let tag = mac(key, &parts, holder);
        parts.extend_from_slice(&tag.as_ref()[..MAC_BYTES]);
        Some(HEXLOWER.encode(&parts))
    }

    /// [DOR-24] Returns the link behind a name that was made for `holder`, and the time of the last
    /// message that it may be for.
    pub(crate) fn read(&self, name: &str, holder: LinkHolder<'_>) -> Option<(ProofLink, u64)> {
        let bytes = HEXLOWER.decode(name.as_bytes()).ok()?;
        let (parts, tag) = bytes.split_last_chunk::<MAC_BYTES>()?;
        let (id, rest) = parts.split_first_chunk()?;
        let (log, rest) = rest.split_first_chunk()?;
        let (index, rest) = rest.split_first_chunk()?;
        let link = ProofLink {
            id: *id,
            log: u32::from_be_bytes(*log),
            index: u64::from_be_bytes(*index),
            other: None,
            token: None,
        };
        let is_signer = |key| {
            verify_slices_are_equal(&mac(key, parts, holder).as_ref()[..MAC_BYTES], tag).is_ok()
        };
        if rest.is_empty() {
            return self
                .own
                .iter()
                .find(|(key, _)| is_signer(key))
                .map(|(_, until)| (link, *until));
        }
        let (node, rest) = rest.split_first_chunk()?;
        let token = match holder.is_anonymous() {
            true => Some(LinkToken(rest.try_into().ok()?)),
            false => rest.is_empty().then_some(None)?,
        };
        let (_, own) = self.fleet.as_ref().filter(|(key, _)| is_signer(key))?;
        let other = Some(u32::from_be_bytes(*node)).filter(|node| node != own);
        Some((ProofLink { other, token, ..link }, u64::MAX))
    }
}

fn mac(key: &hmac::Key, parts: &[u8], holder: LinkHolder<'_>) -> hmac::Tag {
    // Neither name has a space.
    let mut input = [parts, holder.api.as_str().as_bytes(), b" ", holder.user.as_bytes()].concat();
    if let Some(credential) = holder.credential {
        input.extend([b" with ", &credential.digest().0[..]].concat());
    }
    hmac::sign(key, &input)
}

/// The input of each MAC of a link is longer.
const FINGERPRINTS: &[u8] = b"fingerprints";
const MAC_BYTES: usize = 16;
/// The bytes of a name with a node's number and a token.
const NAME_MAX: usize = 64;
