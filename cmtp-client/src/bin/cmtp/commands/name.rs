//! `cmtp name`. See `cmtp-spec/spec/28-names.md`.

use clap::{Args, Subcommand};
use cmtp_client::{NameAction, Request};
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
/// Exit codes: 0 success, 1 name taken or rejected, 2 usage error, 3 connection or trust error,
/// 7 local error after the write.
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Name {
    /// Register a name for a year; if you own it already, change its target and renew it.
    ///
    ///   cmtp name register cmtp://127.0.0.1/hello.mcom 0xS:0x001:hello_world
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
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
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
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
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
    #[command(verbatim_doc_comment)]
    Renew(NameArgs),
    /// Release a name, so that anyone can register it.
    ///
    ///   cmtp name release cmtp://127.0.0.1/hello.mcom
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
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
            Self::Register { name, target } => name.request(&NameAction::Register(target)),
            Self::Whois(name) => name.request(&NameAction::Whois),
            Self::Transfer { name, did } => name.request(&NameAction::Transfer(did)),
            Self::Renew(name) => name.request(&NameAction::Renew),
            Self::Release(name) => name.request(&NameAction::Release),
            Self::List(ListArgs { node, caller, json }) => {
                let list = Fqmn::parse_target("0xR:list").map_err(Failure::usage)?;
                show(Remote::new(&caller, &node.url()?), &list, json)
            }
        }
    }
}

impl NameArgs {
    fn request(&self, action: &NameAction) -> Outcome {
        let target = action.target(&self.url.path).map_err(Failure::usage)?;
        show(Remote::new(&self.caller, &self.url), &target, self.json)
    }
}

/// Calls `target`, and prints the names in the response.
fn show(remote: Remote<'_>, target: &Fqmn, json: bool) -> Outcome {
    remote.request_pages(target, Request::new(target.clone()), "names", |body| {
        if json {
            return terminal::write_json(&body);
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
