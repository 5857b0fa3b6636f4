//! `cmtp audit accept`.

use anyhow::anyhow;
use clap::Args;
use cmtp_client::audit::accept;
use cmtp_client::{Home, KnownNodes};
use cmtp_codec::PublicKey;
use serde_json::json;

use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;

/// Accept a node's restore, inconsistent log or lost entries, after its operator has explained them.
///
/// Calls and audits exit 4 if a node's log has lost or changed entries that you saw earlier. The
/// cause may be a restore from a backup, or a split view. Ask the operator first, and not through
/// the node. Audits exit 5 after any other restore, and for a lost node of a fleet.
///
/// The next call accepts the node's current log, and later audits accept the restores and losses
/// that the last one reported. Your earlier checkpoints move to CMTP_HOME/evidence.
/// The node signed them, so they prove what the log was.
///
///   cmtp audit accept did:key:z6Mk…
///   cmtp audit accept cmtp://node.example
///
/// Exit codes: 0 success, 2 no log of this node is known.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Accept {
    /// The node's DID, or a URL at which it is known. CMTP_URL is not used, to prevent accidents
    #[arg(value_name = "DID|URL")]
    node: String,
    #[command(flatten)]
    format: Format,
}

impl Accept {
    pub(crate) fn run(self) -> Outcome {
        let home = Home::from_env().map_err(Failure::usage)?;
        let node = self.node(&home)?;
        let mut accepted = accept(&home, &node).map_err(Failure::usage)?;
        if accepted.is_empty() {
            return Err(Failure::usage(anyhow!(
                "no log of {node} is known, so there is nothing to accept"
            )));
        }
        accepted.sort_by(|(_, one), (_, other)| one.cmp(other));
        accepted.dedup();
        let (mut text, mut logs) = (String::new(), Vec::new());
        for (known, path) in accepted {
            let file = path.display().to_string();
            text += &format!("{} with {} entries: {file}\n", known.origin, known.size);
            logs.push(json!({ "log": known.origin, "size": known.size, "evidence": file }));
        }
        text += "saved as evidence; the next call accepts the node's current log, but running doors and programs need a restart";
        self.format.print(&text, &json!({ "node": node.to_string(), "logs": logs }))?;
        Ok(Exit::Success)
    }

    fn node(&self, home: &Home) -> Result<PublicKey, Failure> {
        let node = &self.node;
        if let Ok(did) = node.parse() {
            return Ok(did);
        }
        let url = Endpoint::of_node(node)
            .map_err(|error| anyhow!("{node}: neither a DID (did:key:…) nor a URL: {error}"))?;
        let known = KnownNodes::load(home).map_err(Failure::usage)?;
        let at_url = || known.lookup(&url.host, url.port).map(|node| node.root);
        url.did.filter(|_| !url.is_fleet).or_else(at_url).ok_or_else(|| {
            let address = url.authority();
            Failure::usage(anyhow!(
                "no node is known at {address}; pass its DID instead: did:key:…"
            ))
        })
    }
}
