//! `cmtpd witness`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use cmtp_base::program::raise_descriptor_limit;
use cmtp_client::program::Shutdown;
use cmtp_codec::log::Policy;
use cmtp_server_ops::witness::{WitnessHttp, WitnessKey};
use serde_json::json;

use crate::output::Output;
use crate::owner;
use crate::serve::socket_address;
use crate::terminal::{self, print_line};

/// Run a witness that cosigns the checkpoints of transparency logs.
///
/// A witness never cosigns conflicting checkpoints of one log, which protects auditors from a split
/// view. It serves C2SP tlog-witness over HTTP. Ideally, it is run by a party other than the
/// operators of the logs, with its own key and disk.
///
/// Once it listens, it prints its URL and key. Add both to a node's [[log.witness]] table, and the
/// key to an auditor's policy.
///
/// The data directory has the key, which is created on the first start, and the cosigned
/// checkpoints. Restoring an older copy of it lets a log retract the entries added since.
///
/// The policy file lists the logs to witness:
///
///   log cmtp/z6Mk…/0+1b2c3d4e+AQ…     the output of: cmtpd did --log 0
///   quorum none
///
/// A restored node starts a new log. The witness cosigns it only if it has every entry that the
/// witness cosigned before. Otherwise the witness logs a line that you can add to the policy file to
/// accept the loss.
///
/// Start the witness, or print its key. --json requires --vkey.
///
///   cmtpd witness --policy logs.policy --listen 127.0.0.1:7380 --data /var/lib/witness
///   cmtpd witness --vkey --data /var/lib/witness
///
/// Exit codes: 0 after a signal; 1 if it can't start; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment, mut_arg("json", |json| json.requires("vkey")))]
pub(crate) struct Witness {
    /// Directory for the witness's key and state, created if it is missing.
    #[arg(long, value_name = "DIR")]
    data: PathBuf,
    /// TCP address to listen on; port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS", default_value = "127.0.0.1:7380", value_parser = socket_address)]
    listen: SocketAddr,
    /// Name of the key, without spaces or plus signs [default: cmtp-witness/ followed by the key]
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    /// Policy file (C2SP tlog-policy) with a `log KEY` line for each log to witness.
    #[arg(long, value_name = "FILE", required_unless_present = "vkey")]
    policy: Option<PathBuf>,
    /// Print the witness's verifier key and exit.
    #[arg(long)]
    vkey: bool,
    #[command(flatten)]
    output: Output,
}

impl Witness {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        owner::assume(&self.data)?;
        let signer = WitnessKey::load_or_create(&self.data, self.name.as_deref())?.into_signer();
        if self.vkey {
            let key = signer.public().to_string();
            return self.output.print(&json!({ "key": key }), &key);
        }
        let policy = self.policy.context("no logs to witness; pass --policy FILE")?;
        let policy_name = || policy.display().to_string();
        let text = owner::as_operator(|| cmtp_client::text::read(&policy, 1 << 20))?;
        let policy: Policy = text.parse().with_context(policy_name)?;
        let log = terminal::start_log();
        tracing_subscriber::fmt()
            .with_writer(move || log)
            .with_ansi(terminal::has_colours())
            .init();
        raise_descriptor_limit();
        let witness = cmtp_server_ops::witness::Witness::open(&self.data, signer, &policy)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let served = runtime.block_on(serve(Arc::new(witness), self.listen));
        log.flush();
        served
    }
}

async fn serve(
    witness: Arc<cmtp_server_ops::witness::Witness>,
    listen: SocketAddr,
) -> anyhow::Result<()> {
    // Handle signals before announcing the address, so that none is missed.
    let mut shutdown = Shutdown::listen()?;
    let key = witness.public().clone();
    let http = WitnessHttp::bind(witness, listen).await;
    let http = http.with_context(|| {
        format!("can't listen on {listen}; choose another address with --listen")
    })?;
    print_line(format_args!("cmtpd witness listens on http://{} as {key}", http.address()?))?;
    // Cancelling is safe: an unfinished request has not been acknowledged.
    let Err(_signal) = shutdown.or(http.run()).await;
    Ok(())
}
