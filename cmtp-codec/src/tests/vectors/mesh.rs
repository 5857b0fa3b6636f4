//! Forwarded targets, links, lists of peers and forwarded messages.

use bytes::{Bytes, BytesMut};
use serde_json::json;

use cmtp_spec::{FrameType, KeyUse, limits, uses};

use super::messages::{read_to_end, verdict};
use super::{Case, Outcome, Stop, hex, to_array};
use crate::assemble::{Assembler, Part, Source};
use crate::chain::Chain;
use crate::frame::{Auth, Frame, FrameReader};
use crate::framing;
use crate::key::{PublicKey, SigningKey};
use crate::keylist::KeyList;
use crate::mesh::{ForwardedTarget, PeerError, PeerList, PeerSettings, link_payload};
use crate::message::{Fault, Invalid, Place, ProcessVerdict};
use crate::trust::Unverified;

pub(super) fn target(case: &Case) -> Outcome {
    let target = ForwardedTarget::parse(case.text("text"))?;
    assert_eq!(target.to_fqmn().unwrap().target(), case.text("text"));
    Ok(json!({ "server": hex(target.peer.0), "inner": target.inner.target() }))
}

pub(super) fn link_sign(case: &Case) -> Outcome {
    let key = SigningKey::from_seed(&case.array("seed"))?;
    let payload =
        link_payload(&case.array("exporter"), &case.key("server"), &case.key("forwarder"));
    let proof = key.sign(uses::LINK, &payload);
    let auth = [&[1][..], &proof.0, &key.public().0].concat();
    let token = Bytes::copy_from_slice(&key.public().0);
    assert_eq!(read_auth(&auth)?, Auth::Shown { proof, token });
    Ok(json!({ "payload": hex(payload), "auth": hex(auth) }))
}

/// The node makes this check. Here it is composed from the codec's parts.
pub(super) fn link(case: &Case) -> Outcome {
    let (keys, auth, now) = (case.bytes("keys"), case.bytes("auth"), case.number("at"));
    let (exporter, server) = (case.array("exporter"), case.key("server"));
    let keys = KeyList::from_bytes(keys)?.verify()?;
    let Auth::Shown { proof, token } = read_auth(&auth)? else {
        return Err(Stop::invalid("form 0"));
    };
    let key = PublicKey(token.as_ref().try_into().unwrap());
    if !keys.allows(KeyUse::TLS, &key, now) {
        return Err(Stop::invalid("not a valid TLS key"));
    }
    key.verify(uses::LINK, &link_payload(&exporter, &server, &keys.root), &proof)?;
    Ok(json!({ "forwarder": hex(keys.root.0) }))
}

pub(super) fn link_request(case: &Case) -> Outcome {
    let mut assembler = Assembler::new(Source::Request, limits::BODY_MAX).on_link();
    let (mut chain, mut hashes) = (Chain::default(), Vec::new());
    for part in read_to_end(&mut assembler, &case.bytes("input"))? {
        let Part::Link(link) = part else { panic!("{part:?} in a request on a link") };
        hashes.push(hex(chain.push(&link)?.0));
    }
    Ok(json!({ "hashes": hashes }))
}

pub(super) fn peers(case: &Case) -> Outcome {
    let list = PeerList::from_note(case.text("input").as_bytes())?;
    // The cases have their members in the order of chapter 34, and no white space.
    assert_eq!(str::from_utf8(&list.to_note())?, case.text("input"));
    let peers = list.peers().iter().map(|peer| json!([peer.name, hex(peer.did.0)]));
    Ok(json!({ "peers": peers.collect::<Vec<_>>() }))
}

pub(super) fn forwarded(case: &Case) -> Outcome {
    let (input, pin) = (case.bytes("input"), case.value("pin"));
    let pin = (!pin.is_null()).then(|| PublicKey(to_array(pin)));
    let verified = Unverified::from_stored(input).unwrap().verify(pin.as_ref());
    let replay = verified.as_ref().map_err(|invalid| {
        let check = match invalid {
            Invalid { place: Place::Layer(number), fault: Fault::PeerSeal(_) } => Some(*number),
            _ => None,
        };
        Stop::invalid(&invalid.to_string()).with(json!({ "badCheck": check }))
    })?;
    let forwarding = replay.forwarding().unwrap();
    Ok(json!({
        "verdict": verdict(&verified),
        "status": replay.message.status().0,
        "process": if replay.process == ProcessVerdict::Follows { "ok" } else { "not" },
        "served": forwarding.is_served,
        "vouched": forwarding.vouched.collect::<Vec<_>>(),
        "grades": (0..replay.heads.len()).map(|it| replay.grade_label(it)).collect::<Vec<_>>(),
    }))
}

fn read_auth(payload: &[u8]) -> Result<Auth, Stop> {
    let (mut frame, mut reader) = (BytesMut::new(), FrameReader::new(0));
    framing::write(FrameType::AUTH, &mut frame, |out| out.extend_from_slice(payload));
    reader.push(&frame);
    match reader.next_frame()? {
        Some(Frame::Auth(auth)) => Ok(auth),
        other => panic!("AUTH expected, {other:?} found"),
    }
}

#[test]
fn peers_are_sorted_and_limited() {
    let peer = |number: u64| {
        let key = SigningKey::from_seed(&crate::hash::Digest::of(&number.to_be_bytes()).0);
        PeerSettings::new(format!("peer-{number}"), key.unwrap().public())
    };
    let list = PeerList::new(vec![peer(2), peer(1)]).unwrap();
    assert_eq!(list.peers(), [peer(1), peer(2)]);
    assert_eq!((list.find(&peer(2).did), list.find(&peer(3).did)), (Some(&peer(2)), None));
    assert!(PeerList::new((0..limits::PEERS_MAX).map(peer).collect()).is_ok());
    let too_many = PeerList::new((0..=limits::PEERS_MAX).map(peer).collect());
    assert!(matches!(too_many, Err(PeerError::TooMany)));

    // A misspelt member must not be ignored.
    let misspelt = json!([{ "name": "a", "did": peer(1).did.to_string(), "journal_max": 1 }]);
    assert!(matches!(
        PeerList::from_note(misspelt.to_string().as_bytes()),
        Err(PeerError::Json(_))
    ));
}
