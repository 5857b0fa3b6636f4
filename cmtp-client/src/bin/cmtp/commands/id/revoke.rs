//! `cmtp id revoke`.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use cmtp_base::clock;
use cmtp_client::{Existing, Home, write_whole};
use serde_json::json;

use crate::caller::anonymous;
use crate::commands::{id, login};
use crate::connect::with_channel;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal;

/// Permanently revoke a persona whose key is compromised.
///
/// Signs a revocation with the persona's recovery key. A node that receives it rejects the persona
/// from then on, and this can't be undone. The revocation is a JSON file without secrets, so anyone
/// can deliver it.
///
///   cmtp id revoke work --file work.revocation
///   cmtp id revoke work --at cmtp://node.example --at cmtp://127.0.0.1
///
/// A node accepts it only if the persona registered its recovery key at its first login there.
/// Every --at is tried, even if an earlier one fails. It does not default to CMTP_URL.
///
/// Exit codes: 0 success, 1 rejected by a node, 2 no such persona, its root is on another device,
/// or the file can't be written, 3 connection or trust error. With several nodes, the highest exit code
/// applies.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Revoke {
    /// Name of the persona.
    name: String,
    /// Write the revocation to this file, replacing any existing file.
    #[arg(long, value_name = "FILE", required_unless_present = "at")]
    file: Option<PathBuf>,
    /// Send the revocation to this node; may be repeated.
    #[arg(long, value_name = "URL", value_parser = Endpoint::of_node)]
    at: Vec<Endpoint>,
    #[command(flatten)]
    format: Format,
}

impl Revoke {
    pub(crate) fn run(self, home: &Home) -> Outcome {
        if let Some(file) = self.file.as_deref() {
            terminal::check_output("--file", file)?;
        }
        let keyring = id::load(home)?;
        let now = clock::now();
        let statement = keyring.revoke(&self.name, now).map_err(Failure::usage)?;
        if let Some(file) = &self.file {
            let text = format!("{}\n", statement.to_json());
            write_whole(file, text.as_bytes(), Existing::Replace)
                .with_context(|| format!("--file {}", file.display()))?;
            eprintln!("send {} to each node that knows {}", file.display(), statement.persona);
        }
        // The node need not learn who delivers the revocation.
        let caller = anonymous(home)?;
        let (mut worst, mut nodes) = (Exit::Success, Vec::new());
        for url in &self.at {
            let address = || url.authority();
            let outcome = with_channel(&caller, url, None, async |channel| {
                let connection = channel.connect().await.map_err(Failure::no_node)?;
                let result = connection.revoke(&statement).await;
                result.map_err(|error| login::failed(error).about(address()))?;
                let node = connection.node();
                eprintln!("{node} at {} has permanently revoked {}", address(), statement.persona);
                if connection.fleet().is_some() {
                    return Err(login::reached_only_part_of_fleet(statement.persona));
                }
                Ok(Exit::Success)
            });
            // Continue after a failure: the stolen key works at the other nodes too.
            let exit = outcome.unwrap_or_else(|failure| {
                failure.print();
                failure.exit()
            });
            nodes.push(json!({ "address": address(), "revoked": exit == Exit::Success }));
            worst = worst.max(exit);
        }
        self.format.print_if_json(&json!({
            "did": statement.persona.to_string(),
            "file": self.file.map(|file| file.display().to_string()),
            "nodes": nodes,
        }))?;
        Ok(worst)
    }
}
