//! Forwarding: targets, lists of peers, requests on a link, and messages that two nodes sealed.

use std::sync::Arc;

use bytes::Bytes;

use cmtp_codec::mesh::{FORWARDED_LAYERS, ForwardedTarget, PeerList, PeerSeal};
use cmtp_codec::{
    Assembler, Chain, Digest, FrameReader, Layer, Link, Message, Part, Replay, Salt, Seal, Source,
    Unverified, Verdict, Verifier,
};
use cmtp_spec::Step;

use crate::answer::change_of;
use crate::chain::Change;
use crate::node::{Commit, NODE};

/// Parses bytes as each input that a peer controls. The first six bytes describe a mutation of a
/// stored message.
///
/// - `[MSH-1]` A forwarded target has one spelling, and its inner target takes no further hop.
/// - A list of peers and a check layer's seal survive a round trip.
/// - `[MSH-9]` A complete request on a link has three layers, and nothing else.
/// - `[MSH-27]` The layers that are vouched by the peer form a message that the server sealed.
/// - A forwarder that mutates the message and seals it again cannot change those layers.
pub fn mesh(data: &[u8]) {
    let Some((change, bytes)) = data.split_first_chunk::<6>() else { return };
    if let Ok(text) = str::from_utf8(bytes) {
        check_target(text);
    }
    if let Ok(peers) = PeerList::from_note(bytes) {
        assert_eq!(PeerList::from_note(&peers.to_note()).expect("it was valid"), peers);
    }
    check_request(bytes);
    check_message(bytes, change_of(*change));
}

fn check_target(text: &str) {
    let Ok(target) = ForwardedTarget::parse(text) else { return };
    assert!(!ForwardedTarget::is_opcode(target.inner.opcode()));
    assert_eq!(target.inner.is_write(), text.starts_with("0xPW:"));
    assert_eq!(target.to_fqmn().expect("it was parsed").target(), text);
}

fn check_request(bytes: &[u8]) {
    let mut assembler = Assembler::new(Source::Request, BODY_MAX).on_link();
    let (mut reader, mut layers) = (FrameReader::new(0), 0);
    reader.push(bytes);
    while let Ok(Some(frame)) = reader.next_frame() {
        match assembler.take(frame) {
            Ok(Some(Part::Link(link))) => {
                assert!(link.layer().is_some_and(Layer::is_complete));
                layers += 1;
            }
            Ok(Some(other)) => panic!("{other:?} in a request on a link"),
            Ok(None) => {}
            Err(_broken) => return,
        }
    }
    assert!(layers <= FORWARDED_LAYERS);
    assert_eq!(assembler.finish().is_ok(), layers == FORWARDED_LAYERS);
}

fn check_message(file: &[u8], change: Change) {
    let Some(message) = read(file) else { return };
    message.links.iter().filter_map(Link::layer).for_each(check_seal_fields);
    check_pinned(&message);
    let Some(original) = resealed(message) else { return };
    let vouched = vouched_heads(&original);
    let Some(mutated) = read(&change.apply(file)).and_then(resealed) else { return };
    let after = vouched_heads(&mutated);
    assert!(vouched.is_empty() || after.is_empty() || after == vouched, "{change:?}");
}

fn read(file: &[u8]) -> Option<Message> {
    Some(Unverified::from_stored(Bytes::copy_from_slice(file)).ok()?.into_untrusted())
}

fn check_seal_fields(layer: &Layer) {
    let Ok(Some(seal)) = PeerSeal::read(layer) else { return };
    let check = seal.add_to(Layer::new(Step::CHECK, NODE.layer.public(), 0, Salt([0; 16])));
    assert_eq!(PeerSeal::read(&check), Ok(Some(seal)));
}

/// `[MSH-26]` Only the forwarder seals a forwarded message, and only the server a served one.
fn check_pinned(message: &Message) {
    let Some(root) = message.seal.keys.as_ref().map(|keys| keys.root) else { return };
    let Ok(replay) = Unverified::new(message.clone()).verify(Some(&root)) else { return };
    let (Some(parties), Some(_origin)) = (replay.forwarding(), message.origin()) else { return };
    assert_eq!(if parties.is_served { parties.server } else { parties.forwarder }, Some(root));
}

/// Seals the layers as a dishonest forwarder can, and returns the message if it is valid.
fn resealed(Message { links, .. }: Message) -> Option<Replay> {
    let mut chain = Chain::default();
    for link in &links {
        chain.push(link).ok()?;
    }
    let mut seal = NODE.seal(&chain, &links, Commit::default());
    seal.keys = None;
    let replay = Unverified::new(Message { links, interims: Vec::new(), seal }).verify(None);
    Some(replay.ok()?.into_inner())
}

/// Returns the hashes of the layers that are vouched by the peer, after verifying them as the
/// server's own message.
fn vouched_heads(replay: &Replay) -> &[Digest] {
    let Some(parties) = replay.forwarding().filter(|it| !it.vouched.is_empty()) else { return &[] };
    let peer = parties.seal.expect("vouched layers have a seal");
    let keys = peer.keys.clone().verify().expect("the server signed its list");
    let mut verifier = Verifier::new(parties.server, Some(Arc::new(keys)));
    for link in &replay.message.links[..parties.vouched.end] {
        verifier.link(link.clone()).expect("the message is valid");
    }
    let seal = Seal { receipt: Some(peer.receipt.clone()), ..Seal::new(peer.key, peer.hash) };
    if peer.is_interim() {
        verifier.interim(seal).expect("the server sealed these layers");
    } else {
        let served = verifier.seal(seal).expect("the server sealed these layers");
        assert_eq!(served.verdict, Verdict::Authentic);
    }
    &replay.heads[parties.vouched]
}

/// Small, so that inputs reach it.
const BODY_MAX: u64 = 300;
