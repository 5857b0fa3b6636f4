//! The output for a `.cmtp.part` file: a streamed exchange without its final seal.

use cmtp_codec::PublicKey;
use cmtp_view::{Exchange, ProofVerdict, Unproved};
use serde_json::{Value, json};

use crate::commands::verify::display;

/// It is never authentic, because the file does not show how the exchange ended.
pub(crate) const VERDICT: ProofVerdict = ProofVerdict::Consistent(Unproved::Incomplete);

/// Returns whether `file` has the name of a partial proof.
pub(crate) fn has_name(file: &str) -> bool {
    file.ends_with(".cmtp.part")
}

pub(crate) fn headline(exchange: &Exchange) -> String {
    let signer = match (signer(exchange), exchange.unproved) {
        (Some(node), _) => format!("are signed by {node}"),
        (None, None | Some(Unproved::NoKeyList)) => {
            format!("{UNTIED}; pass --pin, and --key-list unless the file is from ?partial=keys")
        }
        (None, Some(Unproved::UnknownNode(_))) => format!("{UNTIED}; pass --pin, or check its DID"),
        (None, Some(Unproved::UnpinnedNode(_))) => format!("{UNTIED}; pass --pin"),
        (None, Some(cause)) => format!("{UNTIED}: {cause}"),
    };
    let layers = exchange.replay.message.links.len();
    format!("incomplete: the response has no end, and its first {layers} layers {signer}")
}

/// Adds the members that only the JSON of a partial file has.
pub(crate) fn describe(exchange: &Exchange, view: &mut Value) {
    view["sealed_layers"] = json!(exchange.replay.message.links.len());
    display::add_addresses(exchange, view);
    view["node"] = json!(signer(exchange).map(|node| node.to_string()));
}

/// Returns the trusted node that has signed the layers.
fn signer(exchange: &Exchange) -> Option<PublicKey> {
    exchange.node.filter(|_| exchange.unproved.is_none())
}

const UNTIED: &str = "are consistent, but not tied to a node";
