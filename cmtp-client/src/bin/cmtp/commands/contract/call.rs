//! `cmtp contract call` and `query`.

use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use cmtp_client::contracts::{message_target, method_target};
use cmtp_client::{Answer, Request, text};
use cmtp_codec::Fqmn;
use cmtp_contract::check_message;
use cmtp_spec::limits;
use data_encoding::BASE64;
use serde_json::json;

use crate::caller::CallerArgs;
use crate::endpoint::Endpoint;
use crate::exit::Outcome;
use crate::output::Format;
use crate::proof_file::ProofFile;
use crate::remote::{Remote, check_write, parse_target};
use crate::terminal::BodyOut;

#[derive(Args)]
pub(crate) struct Call {
    /// Contract: cmtp://HOST:PORT/NAME, or NAME with CMTP_URL; ~1.2:NAME requires a matching
    /// version
    url: Endpoint,
    /// A method, or a whole message as JSON or @FILE
    message: String,
    /// Arguments of the method: `greet Ada` sends {"greet":["Ada"]}. A single JSON object replaces
    /// the list
    #[arg(allow_negative_numbers = true)]
    arguments: Vec<String>,
    /// Save the exchange to this file, even if the call fails, for `cmtp verify` and
    /// `cmtp audit replay`.
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    #[command(flatten)]
    caller: CallerArgs,
    #[command(flatten)]
    format: Format,
}

impl Call {
    pub(super) fn run(self, opcode: &str) -> Outcome {
        let file = ProofFile::new(self.save.as_deref())?;
        let (target, request) = self.request(opcode)?;
        let outcome = Remote::new(&self.caller, &self.url).run(&target, async |channel| {
            let response = channel.call(request).await;
            if let Ok(response) = &response {
                file.hold(|| response.to_saved().into());
            }
            Ok(print(&check_write(&target, response)?, self.format)?)
        });
        file.finish(outcome)
    }

    fn request(&self, opcode: &str) -> anyhow::Result<(Fqmn, Request)> {
        let contract = parse_target(&self.url, opcode).context("expected cmtp://host:port/NAME")?;
        if self.message.trim_start().starts_with(['{', '[', '"', '@']) {
            ensure!(
                self.arguments.is_empty(),
                "a JSON message must be one argument; put it in single quotes"
            );
            let message = message(&self.message)?;
            let target = message_target(&contract, &message)?;
            return Ok((target.clone(), Request::new(target).body(message)));
        }
        let target = method_target(&contract, &self.message)?;
        let target = match &self.arguments[..] {
            [] => target,
            [object] if object.starts_with('{') => target.with_args(&format!("[{object}]"))?,
            words => target.with_words(words.iter().map(String::as_str))?,
        };
        Ok((target.clone(), Request::new(target)))
    }
}

fn print(response: &Answer, format: Format) -> anyhow::Result<()> {
    let (status, body) = (response.status().0, response.body().unwrap_or_default());
    if format.json {
        return format.print_if_json(&match str::from_utf8(&body) {
            Ok(text) => json!({ "status": status, "data": text }),
            Err(_not_text) => json!({ "status": status, "base64": BASE64.encode(&body) }),
        });
    }
    let mut out = BodyOut::new();
    out.write(&body);
    out.end()
}

/// Returns a JSON message, given literally or as `@FILE`.
pub(super) fn message(typed: &str) -> anyhow::Result<String> {
    let message = match typed.strip_prefix('@') {
        Some(path) => text::read(&text::path(Path::new(path))?, limits::CONTRACT_MESSAGE_MAX)?,
        None => typed.to_owned(),
    };
    check_message(message.as_bytes()).map_err(|stop| anyhow!(stop.detail))?;
    Ok(message.trim().to_owned())
}
