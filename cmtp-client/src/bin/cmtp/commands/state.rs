//! Commands for State, the node's key-value store. See `cmtp-spec/spec/27-state.md`.

mod batch;
mod rows;
mod watch;

use std::time::Duration;

use anyhow::Context;
use clap::Args;
use cmtp_client::{Change, Request, State};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::FieldIndex;
use data_encoding::BASE64;
use futures::stream;
use serde_json::json;

use crate::caller::CallerArgs;
pub(crate) use crate::commands::state::batch::Batch;
pub(crate) use crate::commands::state::watch::Watch;
use crate::endpoint::Endpoint;
use crate::exit::{Failure, Outcome};
use crate::input::Text;
use crate::output::Format;
use crate::remote::{Remote, Stopped, parse_target};
use crate::terminal::{self, BodyOut};

/// A key, and the options for calling its node.
#[derive(Args)]
struct KeyArgs {
    /// Key, such as cmtp://127.0.0.1/0x001:color, or 0x001:color with CMTP_URL
    url: Endpoint,
    #[command(flatten)]
    caller: CallerArgs,
}

/// Print the value of a key.
///
///   cmtp get cmtp://127.0.0.1/0x001:color
///   cmtp get cmtp://127.0.0.1/0x001:color --version 3
///   cmtp get cmtp://127.0.0.1/@bank/rates:eur          at a peer of the node
///
/// Exit codes: 0 success, 1 no value or rejected, 2 usage error, 3 connection or trust error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Get {
    #[command(flatten)]
    key: KeyArgs,
    /// Read this version instead of the latest (see `cmtp history`).
    #[arg(long, value_name = "NUMBER")]
    version: Option<u64>,
    /// Print value and version as JSON.
    #[arg(long)]
    json: bool,
}

/// Store a value under a key, and print the new version.
///
///   cmtp put cmtp://127.0.0.1/0x001:color blue
///   cmtp put cmtp://127.0.0.1/0x001:photo @- < photo.jpg
///   cmtp put cmtp://127.0.0.1/0x001:leader me --if-absent --ttl 30s
///
/// Exit codes: 0 success, 1 condition failed or rejected, 2 usage error, 3 connection or trust
/// error, 7 local error after the write.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Put {
    #[command(flatten)]
    key: KeyArgs,
    #[command(flatten)]
    new: NewValue,
    #[command(flatten)]
    format: Format,
}

/// A value, with the conditions and lifetime of its write.
#[derive(Args)]
struct NewValue {
    #[command(flatten)]
    value: Text,
    /// Write only if the key has this version.
    #[arg(long, value_name = "NUMBER")]
    if_version: Option<u64>,
    /// Write only if the key has no value.
    #[arg(long, conflicts_with = "if_version")]
    if_absent: bool,
    /// Time after which the value expires, such as 30s, 5m or 7d.
    #[arg(long, value_name = "TIME", value_parser = |it: &str| cmtp_client::text::seconds(it, u64::MAX))]
    ttl: Option<u64>,
}

/// Remove the value of a key; its earlier versions stay readable.
///
///   cmtp del cmtp://127.0.0.1/0x001:color
///
/// Exit codes: 0 success, 1 no value or rejected, 2 usage error, 3 connection or trust error,
/// 7 local error after the write.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Del {
    #[command(flatten)]
    key: KeyArgs,
    /// Remove only if the key has this version.
    #[arg(long, value_name = "NUMBER")]
    if_version: Option<u64>,
    #[command(flatten)]
    format: Format,
}

/// List the keys below an address or a key.
///
///   cmtp list cmtp://127.0.0.1/0x001
///   cmtp list cmtp://127.0.0.1/0x001:users --json | jq -r '.[].target'
///
/// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct ListKeys {
    #[command(flatten)]
    key: KeyArgs,
    /// Print the list as JSON.
    #[arg(long)]
    json: bool,
}

/// List the versions of a key, newest first.
///
///   cmtp history cmtp://127.0.0.1/0x001:color
///
/// Exit codes: 0 success, 1 no such key or rejected, 2 usage error, 3 connection or trust error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct KeyHistory {
    #[command(flatten)]
    key: KeyArgs,
    /// Print the list as JSON.
    #[arg(long)]
    json: bool,
}

impl KeyArgs {
    /// Returns the key as a target with `opcode`.
    fn target(&self, opcode: &str) -> Outcome<Fqmn> {
        let target = parse_target(&self.url, opcode);
        target
            .with_context(|| format!("invalid key {}: expected ADDRESS:KEY", self.url.path))
            .map_err(Failure::usage)
    }

    /// Connects, and runs `act` with the node's State and the key.
    fn act(
        &self,
        opcode: &str,
        act: impl AsyncFnOnce(State, &str) -> Result<(), Stopped>,
    ) -> Outcome {
        let target = self.target(opcode)?;
        let key = target.target().split_once(':').map_or("", |(_, key)| key);
        Remote::new(&self.caller, &self.url)
            .run(&target, async |channel| act(State::new(channel.clone()), key).await)
    }

    /// Applies a change to the key, and prints its new version.
    fn write(&self, change: Change, format: Format) -> Outcome {
        self.act("0xSW", async |state, key| {
            let version = state.write(key, change).await?;
            let result = json!({ "target": format!("0xS:{key}"), "version": version });
            Ok(format.print(&format!("version {version}"), &result)?)
        })
    }
}

impl Get {
    pub(crate) fn run(self) -> Outcome {
        let target = self.key.target("0xS")?;
        let mut request = Request::new(target.clone());
        if let Some(version) = self.version {
            let version = Field::new("version", version.to_string());
            request = request.field(version.map_err(anyhow::Error::from)?);
        }
        Remote::new(&self.key.caller, &self.key.url).request(&target, request, |response| {
            let body = response.body().unwrap_or_default();
            if self.json {
                let mut shown = json!({ "target": target.target(), "version": response.number(FieldIndex::STATE_VERSION) });
                match std::str::from_utf8(&body) {
                    Ok(text) => shown["value"] = json!(text),
                    Err(_no_text) => shown["base64"] = json!(BASE64.encode(&body)),
                }
                terminal::write_json(&shown)?;
                return Ok(None);
            }
            let mut out = BodyOut::new();
            out.write(&body);
            out.end()?;
            Ok(None)
        })
    }
}

impl NewValue {
    /// Returns the change that writes `value` with these conditions.
    fn change(&self, value: Vec<u8>) -> Change {
        let change = conditional(Change::put(value), self.if_version);
        let change = if self.if_absent { change.if_absent() } else { change };
        match self.ttl {
            Some(seconds) => change.expires_after(Duration::from_secs(seconds)),
            None => change,
        }
    }
}

impl Put {
    pub(crate) fn run(self) -> Outcome {
        self.key.write(self.new.change(self.new.value.read()?), self.format)
    }
}

impl Del {
    pub(crate) fn run(self) -> Outcome {
        self.key.write(conditional(Change::remove(), self.if_version), self.format)
    }
}

impl ListKeys {
    pub(crate) fn run(self) -> Outcome {
        self.key.act("0xS", async |state, key| {
            rows::print(state.list_pages(key), self.json, |row| terminal::one_line(&row.target))
                .await
        })
    }
}

impl KeyHistory {
    pub(crate) fn run(self) -> Outcome {
        self.key.act("0xS", async |state, key| {
            rows::print(stream::once(state.history(key)), self.json, |_| String::new()).await
        })
    }
}

fn conditional(change: Change, version: Option<u64>) -> Change {
    match version {
        Some(version) => change.if_version(version),
        None => change,
    }
}
