//! `cmtp watch`.

use clap::Args;
use cmtp_client::{RemovalCause, State, Update, Watched};
use data_encoding::BASE64;
use serde_json::json;

use crate::channels::event_text;
use crate::commands::state::KeyArgs;
use crate::exit::Outcome;
use crate::output::until_closed;
use crate::remote::Stopped;
use crate::terminal;

/// Watch a key and the keys below it.
///
/// Prints the current values, then the line caught-up, then each change. No change is missed or
/// repeated, even if the connection is lost. An erased or expired key is printed as a delete with
/// (erased) or (expired). The command exits 1 if the node is restored from a backup, and 0 when its
/// output is closed.
///
///   cmtp watch cmtp://127.0.0.1/0x001
///   cmtp watch cmtp://127.0.0.1/0x001:color --count 1 --json
///
/// Exit codes: 0 success, 1 rejected, 2 usage error, 3 connection or trust error, 130 Ctrl-C.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Watch {
    #[command(flatten)]
    key: KeyArgs,
    /// Exit after this many changes.
    #[arg(long, value_name = "NUMBER")]
    count: Option<u64>,
    /// Omit the values. Each large value otherwise costs a request.
    #[arg(long)]
    keys_only: bool,
    /// Print each line as JSON.
    #[arg(long)]
    json: bool,
}

impl Watch {
    pub(crate) fn run(self) -> Outcome {
        self.key.act("0xS", async |state, key| until_closed(self.follow(&state, key)).await)
    }

    /// Prints updates until `--count` is reached. Returns whether standard output is still open.
    async fn follow(&self, state: &State, key: &str) -> Result<bool, Stopped> {
        let mut watch = match self.keys_only {
            true => state.watch(key).await?,
            false => state.watch_with_values(key).await?,
        };
        let stopped = |error| match Stopped::from(error) {
            Stopped::Rejected(rejection, _) => Stopped::Rejected(
                rejection,
                cmtp_codec::Fqmn::parse_target(&format!("0xE:0xS:{key}")).ok(),
            ),
            other => other,
        };
        let mut left = None;
        while left != Some(0)
            && let Some(update) = watch.next_update().await.map_err(stopped)?
        {
            left = match update.watched {
                Watched::CaughtUp => self.count,
                _ => left.map(|left| left - 1),
            };
            if !terminal::write_on(format!("{}\n", self.line(update)).as_bytes())? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn line(&self, update: Update) -> String {
        let (kind, key, version) = match update.watched {
            Watched::Put { key, version } => ("put", key, version),
            Watched::Delete { key, version } => ("delete", key, version),
            Watched::CaughtUp if self.json => return json!({"type": "caught-up"}).to_string(),
            Watched::CaughtUp => return "caught-up".to_owned(),
        };
        let target = format!("0xS:{key}");
        let mut line = json!({"type": kind, "target": target, "version": version});
        match update.value.as_deref().map(|value| (value, str::from_utf8(value))) {
            Some((_, Ok(text))) => line["data"] = json!(text),
            Some((value, Err(_no_text))) => line["base64"] = json!(BASE64.encode(value)),
            None => {}
        }
        let cause =
            update.cause.map(|it| if it == RemovalCause::Expired { "expired" } else { "erased" });
        if let Some(cause) = cause {
            line[cause] = json!(true);
        }
        if self.json {
            return terminal::Json(&line).to_string();
        }
        let value = cause.map_or_else(|| event_text(&line), |cause| format!("({cause})"));
        let gap = if value.is_empty() { "" } else { "  " };
        terminal::one_line(&format!("{kind} {target}  version {version}{gap}{value}"))
    }
}
