//! `cmtpd door`.

mod enrol;
pub(crate) mod key;
mod key_expiry;
pub(crate) mod key_store;
mod reload;
mod serve;
mod state;

use anyhow::Context;
use clap::{Args, Subcommand};
use cmtp_client::door::{ProofLimits, ProofStore};
use serde_json::json;

use crate::amounts::count;
use crate::door::state::StateArgs;
use crate::output::Output;
use crate::terminal::{LogFormat, note};

/// Run a shared door, an HTTPS proxy for callers who install nothing.
///
/// A node can do this itself: see `cmtpd serve --https`. Use a door to keep the node's keys off the
/// public machine, or to have a second process that verifies and stores each response.
///
/// The door serves one API of a node over HTTP/1.1, HTTP/2 and gRPC. Callers send an API key, or a
/// bearer token of an identity provider in the `[[issuer]]` tables of --config. The door signs each
/// request with its own key and names the user. Policies, the service and the audit see that user.
/// The header cmtp-proof of a response is the path from which the user can download its proof.
///
/// The first start adds a policy for the door to the node's policy directory. If the door can't
/// write there, or with --node, it prints the policy and waits for it.
///
///   cmtpd serve --api orders=http://127.0.0.1:8080 &
///   cmtpd door --for orders --listen 0.0.0.0:443 --cert chain.pem --key key.pem &
///   cmtpd api-key add billing --for orders
///   curl "$DOOR_URL/v1/orders/7" -H "Authorization: Bearer cmtp_…"
///
/// API keys, the certificate and the `[[issuer]]` tables are reloaded when their files change.
/// SIGINT and SIGTERM stop the door after the requests in flight have finished. Logs go to standard
/// error, filtered by RUST_LOG. Spans go to the collector in OTEL_EXPORTER_OTLP_ENDPOINT.
///
/// Exit codes: 0 after a signal; 1 if it can't start; 2 for a usage error.
#[derive(Args)]
#[command(
    verbatim_doc_comment,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true
)]
pub(crate) struct Door {
    #[command(subcommand)]
    command: Option<Command>,
    #[command(flatten)]
    serve: serve::Serve,
}

#[derive(Subcommand)]
enum Command {
    /// Permanently remove a user's proofs from a door's directory.
    ///
    /// The node's journal has its own copies. Erase those with `cmtpd erase --user`.
    ///
    ///   cmtpd door erase --for orders --user api_key/billing
    #[command(verbatim_doc_comment)]
    Erase {
        /// The user, such as api_key/billing or corp/ada.
        #[arg(long, value_name = "USER", value_parser = cmtp_client::text::user)]
        user: String,
        #[command(flatten)]
        state: StateArgs,
        #[command(flatten)]
        output: Output,
    },
    /// Print the policy that lets a door serve its API.
    ///
    /// Save it in the node's policy directory, or apply it to a cluster with `cmtpd cluster apply`.
    /// The door's key is created if it does not exist yet.
    ///
    ///   cmtpd door policy --for orders >policies/door-orders.cedar
    #[command(verbatim_doc_comment)]
    Policy {
        #[command(flatten)]
        state: StateArgs,
        #[command(flatten)]
        output: Output,
    },
}

impl Door {
    pub(crate) const fn log_format(&self) -> LogFormat {
        self.serve.log
    }

    pub(crate) fn run(self) -> anyhow::Result<()> {
        match self.command {
            None => self.serve.run()?,
            Some(Command::Erase { user, state, output }) => {
                let limits = ProofLimits::default();
                let directory = state.open_existing()?.directory.join("proofs");
                let erase =
                    || ProofStore::open(&directory, limits, |line| note(line))?.erase_user(&user);
                let removed = erase().with_context(|| directory.display().to_string())?;
                let text = format!("removed {} of {user}", count(removed, "proof", "proofs"));
                output.print(&json!({ "user": user, "removed": removed }), text)?;
            }
            Some(Command::Policy { state, output }) => {
                let state = state.open()?;
                let (did, policy) = (state.identity.did().to_string(), enrol::policy(&state));
                output.print(&json!({ "did": did, "policy": policy }), policy.trim_end())?;
            }
        }
        Ok(())
    }
}
