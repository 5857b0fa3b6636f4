//! Certificates, rosters and erasure statements.

use serde_json::json;

use super::{Case, Outcome, Stop, hex};
use crate::KeyList;
use crate::fleet::{Certificate, ErasedEntries, Roster, RosterNode};

pub(super) fn certificate(case: &Case) -> Outcome {
    let list = KeyList::from_bytes(case.bytes("keyList")).unwrap();
    let certificate = Certificate::of(&list).ok_or_else(|| Stop::invalid("no certificate"))?;
    Ok(json!({ "fleet": hex(certificate.fleet.0), "number": certificate.number }))
}

pub(super) fn roster(case: &Case) -> Outcome {
    let roster = Roster::verify(case.text("input").as_bytes())?;
    let node = |it: &RosterNode| json!({ "name": it.name, "did": it.did.to_string(), "state": it.state.as_str(), "size": it.size() });
    let nodes = Vec::from_iter(roster.nodes.iter().map(node));
    let erasures = Vec::from_iter(roster.erasures.iter().map(ToString::to_string));
    Ok(json!({ "number": roster.number, "nodes": nodes, "erasures": erasures }))
}

pub(super) fn erased(case: &Case) -> Outcome {
    let statement = ErasedEntries::verify(case.text("input").as_bytes(), &case.key("fleet"))?;
    let pieces = Vec::from_iter(statement.pieces.iter().map(|it| [it.start(), it.end()]));
    Ok(json!({ "node": statement.node.to_string(), "pieces": pieces }))
}

pub(super) fn follows(case: &Case) -> Outcome {
    let [later, earlier] =
        ["input", "earlier"].map(|it| Roster::verify(case.text(it).as_bytes()).unwrap());
    later.check_follows(&earlier)?;
    Ok(json!({}))
}
