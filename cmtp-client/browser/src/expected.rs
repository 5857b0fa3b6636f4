//! The reader's inputs to `verify.html`, as expectations.

use std::str::FromStr;
use std::sync::Arc;

use cmtp_codec::DidError;
use cmtp_codec::fleet::Pin;
use cmtp_codec::log::Policy;
use cmtp_view::{Expectations, Roots};
use serde_json::{Value, json};

/// Parses the inputs, with one result for each DID in `node`. Spaces separate those. An error is the JSON of the verdict, whose `cause` names the input.
///
/// `options` may have `now` and `cutoff` in milliseconds since 1970, `acceptsEarlier`, and the lengths of
/// `policy` (UTF-8), `keyList`, `roots` and `stamps`, which `take` returns in that order.
pub(crate) fn read(
    node: &[u8],
    peer: &[u8],
    options: &Value,
    mut take: impl FnMut(usize) -> Vec<u8>,
) -> Result<Vec<Expectations<'static>>, Value> {
    let [policy, key_list, roots, stamps] = ["policy", "keyList", "roots", "stamps"]
        .map(|name| options[name].as_u64().map(|length| take(length as usize)));
    let pins = node
        .split(|byte| *byte == b' ')
        .map(|it| parse::<Pin>(it, "node-did"))
        .collect::<Result<Vec<_>, _>>()?;
    let mut expected = Expectations::default();
    expected.peer = (!peer.is_empty()).then(|| parse(peer, "peer-did")).transpose()?;
    if let Some(policy) = policy {
        let policy = String::from_utf8_lossy(&policy).parse::<Policy>();
        expected.witnesses = Some(Arc::new(policy.map_err(|error| unusable("policy", error))?));
    }
    let roots = roots.map(|file| Roots::read(&file).map_err(|error| unusable("roots", error)));
    expected.timestamps.roots = roots.transpose()?.map(Arc::new);
    expected.timestamps.file = stamps.map(Into::into);
    expected.timestamps.now = options["now"].as_u64().unwrap_or_default().saturating_mul(1000);
    expected.timestamps.accepts_earlier = options["acceptsEarlier"] == true;
    expected.timestamps.cutoff = options["cutoff"].as_u64().map(|it| it.saturating_mul(1000));
    let mut all = vec![expected; pins.len()];
    for (expected, pin) in all.iter_mut().zip(pins) {
        expected.node = pin.node();
        expected.fleet = pin.fleet();
    }
    // A node may be trusted both by its DID and by its fleet's ID.
    let add = |list: Vec<u8>| {
        all.iter_mut().map(|it| it.add_key_list(list.clone().into())).filter(|it| *it).count()
    };
    match key_list.map(add) {
        Some(0) => Err(unusable("key-list", "expected a key list that the node has signed")),
        _ => Ok(all),
    }
}

fn parse<T: FromStr<Err = DidError>>(text: &[u8], input: &str) -> Result<T, Value> {
    String::from_utf8_lossy(text).parse().map_err(|error| unusable(input, error))
}

fn unusable(input: &str, fault: impl ToString) -> Value {
    json!({ "verdict": "invalid", "cause": input, "fault": fault.to_string() })
}
