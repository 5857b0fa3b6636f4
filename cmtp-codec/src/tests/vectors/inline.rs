//! Inline proofs: the request header, the token, and whole responses.

use std::cell::RefCell;
use std::sync::Arc;

use bytes::Bytes;
use serde_json::json;

use super::{Case, Outcome, Stop, hex, to_bytes};
use crate::inline::{
    BadProof, ExpectedCall, InlineRequest, InlineVerifier, KeyLists, Nonce, link_salt, message_id,
};
use crate::{Digest, KeyList, Link, Message, PublicKey, Salt, Seal, Verified};

/// The key lists that a client has seen, in that order.
struct SeenLists(RefCell<Vec<Arc<Verified<KeyList>>>>);

/// The output of a verifier.
#[derive(Debug, Default, PartialEq)]
struct Released {
    links: Vec<Link>,
    hashes: Vec<Digest>,
    /// Each seal, with the number of layers that it covers.
    seals: Vec<(u32, Seal)>,
    is_complete: bool,
    error: Option<BadProof>,
}

impl KeyLists for SeenLists {
    fn newest(&self, received: KeyList) -> Option<Arc<Verified<KeyList>>> {
        let root = received.root;
        let mut lists = self.0.borrow_mut();
        lists.push(Arc::new(received.verify().ok()?));
        lists.iter().filter(|it| it.root == root).max_by_key(|it| it.number).cloned()
    }

    fn is_marked(&self, root: &PublicKey, key: &PublicKey) -> bool {
        self.0.borrow().iter().any(|it| it.root == *root && it.is_marked(key))
    }
}

pub(super) fn header(case: &Case) -> Outcome {
    let text = case.text("input");
    let request =
        InlineRequest::parse(text.as_bytes()).ok_or_else(|| Stop::invalid("another spelling"))?;
    assert_eq!(request.to_string(), text);
    Ok(json!({ "nonce": hex(request.nonce.0), "head": request.is_head }))
}

pub(super) fn token(case: &Case) -> Outcome {
    let request = InlineRequest { nonce: Nonce(case.array("clientNonce")), is_head: false };
    let headers = case.list("headers");
    let token = request.token(Nonce(case.array("listenerNonce")), |name| {
        let lines = headers.iter().filter(|it| it[0].as_str() == Some(name));
        lines.map(|it| it[1].as_str().unwrap().as_bytes()).collect()
    });
    Ok(
        json!({ "token": hex(token), "salt": hex(link_salt(&token).0), "messageId": hex(message_id(&token, [0; 16])) }),
    )
}

pub(super) fn response(case: &Case) -> Outcome {
    let whole = read(case, usize::MAX);
    assert_eq!(read(case, 1), whole, "pushed one byte at a time");
    let Released { links, hashes, mut seals, is_complete, error } = whole;
    let released = Vec::from_iter(seals.iter().map(|it| it.0));
    if let Some(error) = error {
        let found = json!({ "cause": cause(&error), "released": released });
        let stop = match error {
            BadProof::Malformed(kind) => Stop::from(kind),
            other => Stop::invalid(&other.to_string()),
        };
        return Err(stop.with(found));
    }
    if !is_complete {
        return Err(Stop::Incomplete);
    }
    let (_, seal) = seals.pop().unwrap();
    let stored = Message { links, interims: seals, seal }.to_stored();
    let hashes = Vec::from_iter(hashes.iter().map(|it| hex(it.0)));
    Ok(json!({ "released": released, "hashes": hashes, "stored": hex(stored) }))
}

/// Pushes the case's input to a new verifier, `chunk_size` bytes at a time.
fn read(case: &Case, chunk_size: usize) -> Released {
    let mut known = Vec::new();
    for list in case.list("keyLists") {
        known.push(Arc::new(KeyList::from_bytes(to_bytes(list)).unwrap().verify().unwrap()));
    }
    let lists = SeenLists(RefCell::new(known));
    let mut verifier = InlineVerifier::new(ExpectedCall {
        pin: case.text("pin").parse().unwrap(),
        salt: Salt(case.array("salt")),
        body: Bytes::from(case.bytes("body")),
        body_max: case.number("bodyMax"),
    });
    let mut released = Released::default();
    let input = case.bytes("input");
    for chunk in input.chunks(chunk_size) {
        verifier.push(Bytes::copy_from_slice(chunk));
        if let Err(error) = drain(&mut verifier, &lists, &mut released) {
            released.error = Some(error);
            break;
        }
    }
    assert_eq!(verifier.is_over(), released.is_complete);
    released
}

fn drain(
    verifier: &mut InlineVerifier,
    lists: &SeenLists,
    released: &mut Released,
) -> Result<(), BadProof> {
    while let Some(part) = verifier.next(lists)? {
        for (link, hash) in part.links {
            released.links.push(link);
            released.hashes.push(hash);
        }
        released.seals.push((u32::try_from(released.links.len()).unwrap(), part.seal));
        released.is_complete = part.is_final;
    }
    Ok(())
}

const fn cause(error: &BadProof) -> &'static str {
    match error {
        BadProof::Malformed(_) => "malformed",
        BadProof::KeyList => "key-list",
        BadProof::OtherNode(_) => "other-node",
        BadProof::OtherRequest => "other-request",
        BadProof::Invalid(_) => "invalid",
        BadProof::NotInNode => "not-in-node",
        BadProof::NotDurable => "not-durable",
        BadProof::StolenKey | BadProof::ReplacedKey | BadProof::RevokedNode => "stolen-key",
        BadProof::Process => "process",
    }
}
