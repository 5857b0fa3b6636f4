//! The caller's chain over the input of a duplex call.

use serde_json::json;

use super::frames::encoded;
use super::{Case, Outcome, hex, to_array, to_bytes};
use crate::frame::Frame;
use crate::hash::Salt;
use crate::input::{InputChain, InputLength};
use crate::key::SigningKey;

pub(super) fn input(case: &Case) -> Outcome {
    // [DUP-4] [DUP-7]
    let key = SigningKey::from_seed(&case.array("seed")).unwrap();
    let mut caller = InputChain::new(key.public(), case.digest("origin"), InputLength(None));
    let mut node = caller.clone();
    for piece in case.list("pieces") {
        let total_salt = (piece["last"] == true).then(|| Salt(to_array(&piece["totalSalt"])));
        let (salt, bytes) = (Salt(to_array(&piece["salt"])), to_bytes(&piece["bytes"]));
        let signed = caller.sign(&key, salt, bytes.into(), total_salt).piece().clone();
        assert_eq!(json!(signed.total.map(|(_, total)| total.to_string())), piece["total"]);
        assert_eq!(json!(hex(encoded(&Frame::Input(Box::new(signed.clone()))))), piece["frame"]);
        node.verify(signed).unwrap();
    }
    Ok(json!({ "key": hex(key.public().0) }))
}
