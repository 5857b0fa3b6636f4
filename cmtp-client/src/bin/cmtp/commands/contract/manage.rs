//! The `cmtp contract` commands that call targets under `0xA:code`.

use std::path::PathBuf;

use anyhow::Context;
use clap::Args;
use cmtp_client::contracts::{self, ContractAction, Deployment, DeploymentKind};
use cmtp_client::{Answer, Request};
use cmtp_codec::{Fqmn, Pattern};
use cmtp_contract::{Rule, Version};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::caller::CallerArgs;
use crate::commands::contract::{build, call};
use crate::endpoint::{Endpoint, NodeArg};
use crate::exit::Outcome;
use crate::output::Format;
use crate::remote::{Remote, check_write};
use crate::terminal::{self, printable};

/// Upload code to a node, and create a contract that you own.
///
/// Your session or token needs a write pattern that starts with 0xA:code:, such as --write
/// '0xA:code:**'. A broader wildcard is not enough. A contract's name is never released.
///
///   cmtp contract deploy cmtp://127.0.0.1/greeter greeter
///   cmtp contract deploy cmtp://127.0.0.1/coin cw20_base.wasm --message @coin.json --upgrade immutable
///   cmtp contract deploy cmtp://127.0.0.1/shop shop --reads '0xS:0x001:prices:*' \
///     --reads 0xA:coin:balance
///
/// Exit codes: 0 success, 1 rejected by contract or node, 2 usage error, 3 connection or trust
/// error, 7 local error after the write.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Deploy {
    #[command(flatten)]
    code: Code,
    /// Version of the contract, which callers can require.
    #[arg(long, default_value = "1.0.0")]
    version: Version,
    /// Permanent upgrade rule: immutable, owner, or "owner after N days" from an announcement.
    #[arg(long, value_name = "RULE", default_value = "owner")]
    upgrade: Rule,
    /// Permanent row quota, up to 10,000,000 [default: 100,000]
    #[arg(long, value_name = "N", value_parser = cmtp_client::text::number)]
    rows: Option<u64>,
    /// Storage quota in bytes, up to 4 GiB [default: 64 MiB]
    #[arg(long, value_name = "N", value_parser = cmtp_client::text::number)]
    bytes: Option<u64>,
}

/// Replace the code of a contract that you own.
///
/// Its address and storage stay. So do its declared reads, unless you replace them.
///
///   cmtp contract upgrade cmtp://127.0.0.1/greeter greeter --version 1.1.0
///
/// Exit codes: 0 success, 1 rejected by contract or node, 2 usage error, 3 connection or trust
/// error, 7 local error after the write.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Upgrade {
    #[command(flatten)]
    code: Code,
    /// New version, which must be later than the current one.
    #[arg(long)]
    version: Version,
    /// Only announce the upgrade, as "owner after N days" requires. Later, repeat the command
    /// without this flag.
    #[arg(long)]
    announce: bool,
    /// Remove all declared reads.
    #[arg(long, conflicts_with = "reads")]
    no_reads: bool,
}

/// List the names of a node's contracts.
///
///   cmtp contract list cmtp://127.0.0.1
///
/// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct ListContracts {
    #[command(flatten)]
    node: NodeArg,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    format: Format,
}

#[derive(Args)]
struct Code {
    #[command(flatten)]
    named: ContractArgs,
    /// Directory to build, or a .wasm file
    #[arg(default_value = ".")]
    contract: PathBuf,
    /// Message for instantiate, or for migrate in an upgrade: JSON or @FILE [default: {}]
    #[arg(long, value_name = "JSON")]
    message: Option<String>,
    /// State keys (0xS:…) or contract methods (0xA:NAME:METHOD) that it may read, up to 64. You
    /// need access to all of them
    #[arg(long, value_name = "PATTERN", value_parser = Pattern::parse)]
    reads: Vec<Pattern>,
}

#[derive(Args)]
pub(crate) struct ContractArgs {
    /// Contract: cmtp://HOST:PORT/NAME, or NAME with CMTP_URL
    url: Endpoint,
    #[command(flatten)]
    caller: CallerArgs,
    /// Print the response as JSON.
    #[arg(long)]
    json: bool,
}

/// A module to upload, and the body of the request that installs it.
struct Upload {
    module: Vec<u8>,
    settings: Vec<u8>,
}

impl Deploy {
    pub(super) fn run(self) -> Outcome {
        let Self { code, version, upgrade, rows, bytes } = self;
        code.send(DeploymentKind::New { upgrade, rows, bytes }, version)
    }
}

impl Upgrade {
    pub(super) fn run(self) -> Outcome {
        let Self { code, version, announce, no_reads } = self;
        code.send(DeploymentKind::Upgrade { announce, no_reads }, version)
    }
}

impl ListContracts {
    pub(super) fn run(self) -> Outcome {
        let (url, list) = (self.node.url()?, target(contracts::LIST)?);
        let mut all = Vec::new();
        Remote::new(&self.caller, &url).request(&list, Request::new(list.clone()), |response| {
            let names: Vec<String> = read(response)?;
            let next = names.last().map(|last| list.extended(&[last]));
            if !self.format.json {
                names.iter().try_for_each(|name| terminal::write_line(&printable(name)))?;
            } else if names.is_empty() {
                self.format.print_if_json(&serde_json::json!(all))?;
            } else {
                all.extend_from_slice(&names);
            }
            Ok(next.transpose()?.map(Request::new))
        })
    }
}

impl Code {
    fn send(self, kind: DeploymentKind, version: Version) -> Outcome {
        let message =
            self.message.map(|it| anyhow::Ok(RawValue::from_string(call::message(&it)?)?));
        let message = message.transpose().context("--message")?;
        let module = build::module(&self.contract)?;
        let deployment = Deployment { kind, version, message, reads: self.reads };
        let settings = deployment.body(&module).context("can't encode the settings")?;
        self.named.request(deployment.verb(), Some(Upload { module, settings }))
    }
}

impl ContractArgs {
    pub(super) fn run(&self, action: ContractAction) -> Outcome {
        self.request(action.verb(), None)
    }

    /// Calls `verb` and prints the contract in the response. Sends the `upload` first, if any.
    fn request(&self, verb: &str, upload: Option<Upload>) -> Outcome {
        let name = self.url.path.trim_start_matches("0xAW:").trim_start_matches("0xA:");
        let (deploy, target) = (target(contracts::UPLOAD)?, target(&format!("{verb}:{name}"))?);
        Remote::new(&self.caller, &self.url).run(&target, async |channel| {
            let mut request = Request::new(target.clone());
            if let Some(Upload { module, settings }) = upload {
                check_write(
                    &deploy,
                    channel.call(Request::new(deploy.clone()).body(module)).await,
                )?;
                request = request.body(settings);
            }
            let contract: Value = read(&check_write(&target, channel.call(request).await)?)?;
            Format { json: self.json }.print(&shown(&contract), &contract)?;
            if contract["reads"].is_null() {
                terminal::write_error(format_args!("warning: {UNDECLARED}"));
            }
            Ok(())
        })
    }
}

fn target(text: &str) -> anyhow::Result<Fqmn> {
    Fqmn::parse_target(text).with_context(|| text.to_owned())
}

fn read<T: serde::de::DeserializeOwned>(response: &Answer) -> anyhow::Result<T> {
    serde_json::from_slice(&response.body().unwrap_or_default())
        .context("the node's response is invalid")
}

fn shown(contract: &Value) -> String {
    let of = |path: &str| match contract.pointer(&format!("/{path}")) {
        Some(Value::String(text)) => printable(text),
        other => other.and_then(Value::as_u64).unwrap_or_default().to_string(),
    };
    let paused = if contract["paused"] == true { ", paused" } else { "" };
    let mut lines = vec![format!("{} {}{paused}", of("name"), of("version"))];
    lines.extend(["address", "owner", "code", "upgrade"].map(|it| format!("{it:9} {}", of(it))));
    lines.extend(["rows", "bytes"].map(|it| {
        format!("{it:9} {} of {}", of(&format!("used/{it}")), of(&format!("quota/{it}")))
    }));
    lines.push(format!("{:9} {}", "reads", reads(&contract["reads"])));
    let due = contract["announced"]["not_before"].as_i64().map(jiff::Timestamp::from_microsecond);
    if let Some(Ok(due)) = due {
        lines.push(format!("announced {}, not before {due:.0}", of("announced/version")));
        lines.push(format!("{:9} {}", "", of("announced/code")));
        lines.push(format!("{:9} reads {}", "", reads(&contract["announced"]["reads"])));
    }
    lines.join("\n  ")
}

fn reads(declared: &Value) -> String {
    match declared.as_array().map(Vec::as_slice) {
        None => "not declared".to_owned(),
        Some([]) => "nothing".to_owned(),
        Some(patterns) => {
            printable(&Vec::from_iter(patterns.iter().filter_map(Value::as_str)).join(" "))
        }
    }
}

const UNDECLARED: &str = "this contract does not declare its reads, so it can read and store anything that its caller \
    may read. Its owner can limit that with `cmtp contract upgrade --reads`";
