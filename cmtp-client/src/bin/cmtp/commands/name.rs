//! `cmtp name`. See `cmtp-spec/spec/28-names.md`.

use anyhow::{Context, anyhow, ensure};
use clap::{Args, Subcommand};
use cmtp_client::{PeerRef, Request};
use cmtp_codec::Fqmn;
use serde_json::Value;

use crate::caller::CallerArgs;
use crate::endpoint::{Endpoint, NodeArg};
use crate::exit::{Failure, Outcome};
use crate::remote::Remote;
use crate::terminal;

/// Register and look up names.
///
/// A name maps to a target. The first registrant owns it for a year. For 30 days after it expires,
/// only its owner can register it again. A name that looks like one in use is rejected.
///
///   cmtp name register cmtp://127.0.0.1/helloWorld.mcom 0xS:0x001:hello_world
///   cmtp call cmtp://127.0.0.1/helloworld.mcom
///   cmtp name whois cmtp://127.0.0.1/helloworld.mcom
///
/// Exit codes: 0 success, 1 name taken or rejected, 2 usage error, 3 connection or trust error.
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Name {
    /// Register a name for a year; if you own it already, change its target and renew it.
    ///
    ///   cmtp name register cmtp://127.0.0.1/hello.mcom 0xS:0x001:hello_world
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    Register {
        #[command(flatten)]
        name: NameArgs,
        /// Target that it maps to, such as 0xS:0x001:hello_world, or another name
        target: String,
    },
    /// Show a name's owner, target and expiry.
    ///
    ///   cmtp name whois cmtp://127.0.0.1/hello.mcom
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    Whois(NameArgs),
    /// Transfer a name to another owner.
    ///
    ///   cmtp name transfer cmtp://127.0.0.1/hello.mcom did:key:z6Mk…
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    Transfer {
        #[command(flatten)]
        name: NameArgs,
        /// DID of the new owner, such as did:key:z6Mk…
        did: String,
    },
    /// Renew a name for a year from now.
    ///
    ///   cmtp name renew cmtp://127.0.0.1/hello.mcom
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    Renew(NameArgs),
    /// Release a name, so that anyone can register it.
    ///
    ///   cmtp name release cmtp://127.0.0.1/hello.mcom
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    Release(NameArgs),
    /// List your names at a node.
    ///
    ///   cmtp name list cmtp://127.0.0.1 --json | jq -r '.names[].name'
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    List(ListArgs),
}

#[derive(Args)]
pub(crate) struct NameArgs {
    /// Name: cmtp://HOST:PORT/NAME, or NAME with CMTP_URL
    url: Endpoint,
    #[command(flatten)]
    caller: CallerArgs,
    /// Print the response as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    node: NodeArg,
    #[command(flatten)]
    caller: CallerArgs,
    /// Print the response as JSON.
    #[arg(long)]
    json: bool,
}

impl Name {
    pub(crate) fn run(self) -> Outcome {
        match self {
            Self::Register { name, target } => {
                check_local(&target)?;
                let target = Fqmn::from_sugar(&target).with_context(|| target.clone());
                let target = target.map_err(Failure::usage)?;
                name.request("0xRW:register:", &format!(":{}", target.target()))
            }
            Self::Whois(name) => name.request("0xR:whois:", ""),
            Self::Transfer { name, did } => name.request("0xRW:transfer:", &format!(":{did}")),
            Self::Renew(name) => name.request("0xRW:renew:", ""),
            Self::Release(name) => name.request("0xRW:release:", ""),
            Self::List(ListArgs { node, caller, json }) => {
                show(Remote::new(&caller, &node.url()?), "0xR:list", json)
            }
        }
    }
}

impl NameArgs {
    fn request(&self, before: &str, after: &str) -> Outcome {
        let path = self.url.path.trim_start_matches("0xR:");
        // [NAM-6] On the wire a name has its DNS form: lower case, with xn--… for non-ASCII labels.
        let name = idna::domain_to_ascii(path).map_err(|_has_no_details| {
            Failure::usage(anyhow!("{path:?} is not a valid domain name; {INVALID_NAME}"))
        })?;
        show(Remote::new(&self.caller, &self.url), &format!("{before}{name}{after}"), self.json)
    }
}

/// [MSH-2] A name must not resolve to a target at a peer.
fn check_local(target: &str) -> anyhow::Result<()> {
    ensure!(
        !matches!(PeerRef::split(target), Ok((Some(_), _))),
        "a name can't map to {target}, which is at a peer; register the name at that peer: \
         @PEER/NAME"
    );
    Ok(())
}

/// Calls `target`, and prints the names in the response.
fn show(remote: Remote<'_>, target: &str, json: bool) -> Outcome {
    let target = Fqmn::parse_target(target).with_context(|| target.to_owned());
    let target = target.map_err(Failure::usage)?;
    remote.request_pages(&target, Request::new(target.clone()), "names", |body| {
        if json {
            terminal::write_line(&format!("{:#}", terminal::Json(&body)))?;
            return Ok(());
        }
        let names =
            body["names"].as_array().map_or_else(|| vec![&body], |names| names.iter().collect());
        names.into_iter().try_for_each(|name| terminal::write_line(&line(name)))?;
        Ok(())
    })
}

fn line(name: &Value) -> String {
    let text = |key: &str| terminal::printable(name[key].as_str().unwrap_or_default());
    match name["target"].as_str() {
        Some(_) => {
            let (name, target, owner, until) =
                (text("name"), text("target"), text("owner"), text("until"));
            format!("{name} stands for {target}\n  owner {owner}, until {until}")
        }
        None => format!("{} is free", text("name")),
    }
}

const INVALID_NAME: &str =
    "check it for invisible characters, mixed writing directions and invalid xn-- labels";
