//! `cmtp watch`.

use clap::Args;
use cmtp_client::{State, Watched};
use data_encoding::BASE64;
use serde_json::{Value, json};

use crate::ask::Stopped;
use crate::events::shown;
use crate::exit::Outcome;
use crate::state::KeyArgs;
use crate::terminal;

/// Print a key and those below it, then the line caught-up, then each change.
///
/// No change is missed or told twice, also where the connection is lost. That a value's ttl ends is no change.
///
///   cmtp watch cmtp://127.0.0.1/0x001
///   cmtp watch cmtp://127.0.0.1/0x001:color --count 1 --json
///
/// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node; 130 for Ctrl-C.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Watch {
    #[command(flatten)]
    key: KeyArgs,
    /// End after so many changes.
    #[arg(long, value_name = "NUMBER")]
    count: Option<u64>,
    /// Leave the values out, each of which takes a request.
    #[arg(long)]
    keys_only: bool,
    /// Print each line as JSON.
    #[arg(long)]
    json: bool,
}

impl Watch {
    pub(crate) fn run(self) -> Outcome {
        let changes = format!("0xE:{}", self.key.target("0xS")?.target());
        self.key.act("0xS", async |state, key| {
            let (mut watch, mut left) = (state.watch(key).await?, None);
            let stopped = |error| match Stopped::from(error) {
                Stopped::Refused(refusal, _) => {
                    Stopped::Refused(refusal, cmtp_codec::Fqmn::parse_target(&changes).ok())
                }
                other => other,
            };
            while left != Some(0)
                && let Some(watched) = watch.next().await.map_err(stopped)?
            {
                left = if watched == Watched::CaughtUp {
                    self.count
                } else {
                    left.map(|left| left - 1)
                };
                let line = self.line(&state, watched).await?;
                if !terminal::write_on(format!("{line}\n").as_bytes())? {
                    break;
                }
            }
            Ok(())
        })
    }

    async fn line(&self, state: &State, watched: Watched) -> Result<String, Stopped> {
        let (kind, key, version) = match watched {
            Watched::Put { key, version } => ("put", key, version),
            Watched::Delete { key, version } => ("delete", key, version),
            Watched::CaughtUp if self.json => return Ok(json!({"type": "caught-up"}).to_string()),
            Watched::CaughtUp => return Ok("caught-up".to_owned()),
        };
        let target = format!("0xS:{key}");
        let mut line = json!({"type": kind, "target": target, "version": version});
        if kind == "put" && !self.keys_only {
            match state.get_version(&key, version).await? {
                Some(kept) => match std::str::from_utf8(&kept.data) {
                    Ok(text) => line["data"] = json!(text),
                    Err(_no_text) => line["base64"] = json!(BASE64.encode(&kept.data)),
                },
                None => line["erased"] = Value::Bool(true),
            }
        }
        if self.json {
            return Ok(terminal::Json(&line).to_string());
        }
        let line =
            format!("{kind} {}  version {version}  {}", terminal::printable(&target), shown(&line));
        Ok(line.trim_end().to_owned())
    }
}
