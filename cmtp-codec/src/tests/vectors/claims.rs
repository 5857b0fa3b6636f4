//! Values, amounts and claims.

use serde_json::json;

use super::{Case, Outcome, Stop, hex};
use crate::claim::Claim;
use crate::values::{Decimal, Found, Opening, amount_units, find};
use crate::{ProcessVerdict, Unverified, Verdict};

pub(super) fn value(case: &Case) -> Outcome {
    let body = case.bytes("body");
    match find(&body, &[&case.text("pointer").parse()?]).as_deref() {
        Some([Found::Value(json)]) => Ok(json!({ "value": json })),
        _ => Err(Stop::invalid("no value")),
    }
}

pub(super) fn amount(case: &Case) -> Outcome {
    let units = amount_units(case.text("input"), case.number("decimals"));
    Ok(json!({ "units": units.ok_or_else(|| Stop::invalid("no amount"))?.to_string() }))
}

pub(super) fn commitment(case: &Case) -> Outcome {
    let random = [case.array::<32>("blinding"), [0; 32]].concat().try_into().unwrap();
    let opening = Opening::new("/a".parse()?, case.text("units").parse().unwrap(), &random);
    Ok(json!({ "commitment": hex(opening.commit(0).encoded) }))
}

pub(super) fn claim(case: &Case) -> Outcome {
    let (pins, reader) = (case.list("pins"), case.value("reader").as_str());
    let claim = Claim::from_bytes(&case.bytes("input").into())?;
    let checked = claim.check()?;
    let mut is_authentic = true;
    for stored in &claim.responses {
        let message = Unverified::from_stored(stored.clone()).unwrap();
        let root = message.untrusted().seal.keys.as_ref().map(|it| it.root);
        let pin = root.filter(|it| pins.contains(&json!(it.to_string())));
        let replay = message.verify(pin.as_ref()).map_err(|it| Stop::invalid(&it.to_string()))?;
        assert!(!matches!(replay.process, ProcessVerdict::Breaks(_)));
        is_authentic &= replay.verdict == Verdict::Authentic;
    }
    let verdict = match checked.repeat {
        _ if reader.is_some_and(|it| it != claim.reader) => "other-reader",
        _ if !is_authentic => "consistent",
        Some(_) => "repeated",
        None => "authentic",
    };
    let [lower, upper] =
        [claim.bounds.lower, claim.bounds.upper].map(|it| it.as_ref().map(Decimal::to_string));
    let signers = Vec::from_iter(checked.signers.iter().map(ToString::to_string));
    Ok(json!({ "verdict": verdict, "lower": lower, "upper": upper, "signers": signers }))
}
