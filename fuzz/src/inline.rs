//! Inline proofs: a client's verification of the frames in an HTTPS response.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use cmtp_codec::fleet::{Certificate, Pin};
use cmtp_codec::http::Door;
use cmtp_codec::inline::{BadProof, ExpectedCall, InlineVerifier, KeyLists};
use cmtp_codec::{
    Assembler, Body, Digest, Frame, FrameReader, KeyList, Link, Message, Part, ProcessVerdict,
    PublicKey, Salt, Seal, Source, Unverified, Verdict, Verified,
};
use cmtp_spec::limits;

use crate::answer::change_of;
use crate::chain::Change;
use crate::node::{Commit, NODE};
use crate::stored::reseal_in;

/// Parses bytes as a call and the body of its response. The first six bytes describe a mutation.
/// The call is a byte that is odd for a fleet, the pinned key, the salt, and the request's body
/// after its length.
///
/// - The released layers and the error do not depend on how the response is split.
/// - `[INL-6]` A response with a final seal gives a stored message that is authentic for the pin,
///   follows its process, and has the call's salt and body.
/// - Once the node seals a response that parses, the client accepts it if, and only if, the
///   listener has recorded it and it follows its process.
/// - After a one-byte mutation of that response, the client releases only layers that the node
///   has sealed.
pub fn inline(data: &[u8]) {
    let Some((change, bytes)) = data.split_first_chunk::<6>() else { return };
    let Some((call, response)) = split_call(bytes) else { return };
    let released = verify(&call, response, usize::MAX);
    assert_eq!(verify(&call, response, usize::from(change[5]) + 1), released);
    check_stored(&call, &released);
    let sealed = parse(response, &call.body).and_then(|it| reseal_in(it, Commit::durable()));
    if let Some(sealed) = sealed {
        check_resealed(sealed, call.body, change_of(*change));
    }
}

/// The output of a verifier.
#[derive(Debug, Default, PartialEq)]
struct Released {
    links: Vec<Link>,
    heads: Vec<Digest>,
    interims: Vec<(u32, Seal)>,
    seal: Option<Seal>,
    error: Option<BadProof>,
}

/// A client that remembers no key list.
struct NoLists;

impl KeyLists for NoLists {
    fn newest(&self, received: KeyList) -> Option<Arc<Verified<KeyList>>> {
        received.verify().ok().map(Arc::new)
    }

    fn is_marked(&self, _root: &PublicKey, _key: &PublicKey) -> bool {
        false
    }
}

/// Returns the call, and the remaining bytes.
fn split_call(bytes: &[u8]) -> Option<(ExpectedCall, &[u8])> {
    let (kind, bytes) = bytes.split_first()?;
    let (key, bytes) = bytes.split_first_chunk::<32>()?;
    let (salt, bytes) = bytes.split_first_chunk::<16>()?;
    let (length, bytes) = bytes.split_first()?;
    let (body, bytes) = bytes.split_at_checked(usize::from(*length))?;
    let key = PublicKey(*key);
    let pin = if *kind & 1 == 1 { Pin::Fleet(key) } else { Pin::Node(key) };
    let body = Bytes::copy_from_slice(body);
    Some((ExpectedCall { pin, salt: Salt(*salt), body, body_max: BODY_MAX }, bytes))
}

/// Pushes a response to a new verifier, `chunk_size` bytes at a time.
fn verify(call: &ExpectedCall, response: &[u8], chunk_size: usize) -> Released {
    let mut verifier = InlineVerifier::new(call.clone());
    let mut released = Released::default();
    for chunk in response.chunks(chunk_size) {
        verifier.push(Bytes::copy_from_slice(chunk));
        if let Err(error) = drain(&mut verifier, &mut released) {
            assert!(!error.to_string().is_empty());
            released.error = Some(error);
            break;
        }
    }
    assert_eq!(verifier.is_over(), released.seal.is_some());
    released
}

fn drain(verifier: &mut InlineVerifier, released: &mut Released) -> Result<(), BadProof> {
    while let Some(part) = verifier.next(&NoLists)? {
        assert!(released.seal.is_none(), "a part after the final seal");
        for (link, head) in part.links {
            released.links.push(link);
            released.heads.push(head);
        }
        if part.is_final {
            released.seal = Some(part.seal);
        } else {
            let covered = u32::try_from(released.links.len()).expect("layers are bounded");
            released.interims.push((covered, part.seal));
        }
    }
    Ok(())
}

/// Stores a complete response, and verifies that file as a third party does.
fn check_stored(call: &ExpectedCall, released: &Released) {
    let Some(seal) = released.seal.clone() else { return };
    let keys = seal.keys.as_ref().expect("a final seal has the key list");
    let root = keys.root;
    let is_pinned = match call.pin {
        Pin::Node(node) => node == root,
        Pin::Fleet(fleet) => Certificate::of(keys).is_some_and(|it| it.fleet == fleet),
    };
    assert!(is_pinned, "the signer is not the pinned one");
    let origin = released.links[0].layer().expect("nothing is withheld in a response");
    assert_eq!(origin.public_salt, call.salt);
    assert!(origin.data().is_none_or(|data| *data == call.body));
    let links = released.links.clone();
    let file = Message { links, interims: released.interims.clone(), seal }.to_stored();
    let read = Unverified::from_stored(file).expect("a codec reads what it wrote");
    let replay = read.verify(Some(&root)).expect("the client has accepted it");
    assert_eq!(replay.verdict, Verdict::Authentic);
    assert_eq!(replay.process, ProcessVerdict::Follows);
    assert_eq!(replay.heads, released.heads);
}

/// Assembles a response without verifying it, and inserts the request's body.
fn parse(response: &[u8], body: &Bytes) -> Option<Message> {
    let mut reader = FrameReader::new(0);
    reader.push(response);
    let mut assembler = Assembler::new(Source::Request, 0);
    let mut links: Vec<Link> = Vec::new();
    let mut interims = Vec::new();
    while let Some(frame) = reader.next_frame().ok()? {
        if matches!(frame, Frame::Keys(_)) {
            continue;
        }
        match assembler.take(frame).ok()? {
            Some(Part::Link(link)) if links.is_empty() => {
                links.push(with_body(*link, body.clone()));
                assembler = Assembler::new(Source::Answer, BODY_MAX);
            }
            Some(Part::Link(link)) => links.push(*link),
            Some(Part::Interim(seal)) => interims.push((assembler.number(), *seal)),
            Some(Part::Seal(seal)) => {
                return Some(Message { links, interims, seal: Seal::new(seal.key, seal.hash) });
            }
            _ => {}
        }
    }
    None
}

/// Verifies a message that the node has sealed, unchanged and mutated.
fn check_resealed(sealed: Message, body: Bytes, change: Change) {
    let origin = sealed.links[0].layer().expect("nothing is withheld in a response");
    let pin = Pin::Node(NODE.root);
    let call = ExpectedCall { pin, salt: origin.public_salt, body, body_max: limits::BODY_MAX };
    let is_recorded = sealed.links[0].is_signed()
        && Door::is_in_node(&sealed.links[..sealed.links.len().min(2)])
        && sealed.interims.iter().all(|it| it.0 > 1);
    let response = encode(&sealed);
    let replay = Unverified::new(sealed).verify(Some(&NODE.root)).expect("the node sealed it");

    let released = verify(&call, &response, usize::MAX);
    let is_proof = is_recorded && replay.process == ProcessVerdict::Follows;
    assert_eq!(released.seal.is_some(), is_proof, "{:?}", released.error);
    check_stored(&call, &released);

    let changed = verify(&call, &change.apply(&response), usize::MAX);
    assert!(replay.message.links.starts_with(&changed.links));
    assert!(changed.seal.is_none() || changed.links == replay.message.links);
    check_stored(&call, &changed);
}

/// `[INL-3]` Encodes a message as the listener does.
fn encode(message: &Message) -> BytesMut {
    let mut out = BytesMut::new();
    Frame::Keys(NODE.keys.clone()).encode(&mut out);
    let mut interims = message.interims.iter().peekable();
    for (number, link) in (1_u32..).zip(&message.links) {
        if number == 1 {
            with_body(link.clone(), Bytes::new()).encode(&mut out);
        } else {
            link.encode(&mut out);
        }
        while let Some((_, seal)) = interims.next_if(|(covered, _)| *covered == number) {
            Frame::Interim(Box::new(seal.clone())).encode(&mut out);
        }
    }
    let mut seal = message.seal.clone();
    seal.keys = None;
    Frame::Seal(Box::new(seal)).encode(&mut out);
    out
}

/// Replaces the bytes of a layer's body, if it has one.
fn with_body(mut link: Link, body: Bytes) -> Link {
    if let Link::Layer(layer) = &mut link
        && let Body::Present { data, .. } = &mut layer.body
    {
        *data = body;
    }
    link
}

/// Small, so that inputs reach it. The vectors have the same limit.
const BODY_MAX: u64 = 1_000;
