//! `cmtpd grant`.

use std::time::Duration;

use anyhow::Context;
use clap::Args;
use cmtp_base::clock;
use cmtp_client::text;
use cmtp_codec::{Pattern, PublicKey, Scope};
use cmtp_spec::limits;
use serde_json::json;

use crate::data::Data;
use crate::operator;
use crate::output::Output;
use crate::terminal::note;

/// Issue a token that lets an identity call this node.
///
/// The token works only with the identity's private key. It is signed with the node's key, so this
/// command needs the node's data directory. The node may be running.
///
/// Pass at least one --read or --write pattern. A pattern is an API's path or a target, in which * matches
/// one whole element and a final ** matches the rest. Calling a name needs an 0xR pattern for the name and
/// another pattern for the target that it resolves to.
///
///   cmtpd grant --to did:key:z6Mk… --read 0xS:echo --read '0xR:**'
///   cmtpd grant --to did:key:z6Mk… --read 'orders/**' --write 'orders/v1/orders/*' --ttl 5m
///   export CMTP_TOKEN=$(cmtpd grant --to "$(cmtp id show)" --read '0xS:**')
///
/// --json prints `token`, `to` and `expires` (seconds since 1970).
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Grant {
    /// DID of the identity, as printed by `cmtp id show`.
    #[arg(long, value_name = "DID", value_parser = text::did)]
    to: PublicKey,
    /// Allow reads of targets that match this pattern; may be repeated.
    #[arg(long = "read", value_name = "PATTERN", required_unless_present = "write")]
    scope: Vec<String>,
    /// Allow writes to targets that match this pattern; may be repeated.
    #[arg(long, value_name = "PATTERN")]
    write: Vec<String>,
    /// Lifetime of the token, from 1s to 15m. For longer access, open a session with `cmtp login`.
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = lifetime)]
    ttl: Duration,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Grant {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let grant = cmtp_server::Grant {
            to: self.to,
            scope: Scope::new(patterns("--read", &self.scope)?, patterns("--write", &self.write)?)?,
            lifetime: self.ttl,
        };
        // Validate the arguments first, so that a mistake does not create keys.
        let keys = self.data.keys()?;
        let token = grant.mint(&keys, clock::now_seconds())?;
        let expires = clock::now_seconds() + self.ttl.as_secs();
        let json = json!({ "token": token, "to": self.to.to_string(), "expires": expires });
        self.output.print(&json, &token)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let directory = self.data.directory()?;
        if let Err(error) = runtime.block_on(operator::check_keys(&directory, &keys)) {
            note(error);
        }
        Ok(())
    }
}

pub(crate) fn patterns(flag: &str, texts: &[String]) -> anyhow::Result<Vec<Pattern>> {
    let parse = |text: &String| {
        let text = &*text::pattern(text).with_context(|| format!("{flag} {text}"))?;
        // `--write 0xSW:x` equals `--write 0xS:x`. Tokens use the read opcode.
        let spelled = match text.split_once(':') {
            Some((opcode, rest)) if flag == "--write" => {
                format!("{}:{rest}", opcode.strip_suffix('W').unwrap_or(opcode))
            }
            _ => text.to_owned(),
        };
        Pattern::parse(&spelled).with_context(|| {
            format!("invalid pattern in {flag} {text} (examples: 'orders/v1/**', 0xS:echo)")
        })
    };
    texts.iter().map(parse).collect()
}

fn lifetime(typed: &str) -> Result<Duration, text::BadDuration> {
    // [ADM-4] exp − iat MUST be at most `token-lifetime-max`.
    text::seconds(typed, limits::TOKEN_LIFETIME_MAX).map(Duration::from_secs)
}
