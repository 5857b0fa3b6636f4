//! `cmtpd grant`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use clap::Args;
use cmtp_client::text;
use cmtp_codec::{Pattern, PublicKey, Scope};
use cmtp_spec::limits;

use crate::data::Data;
use crate::operator;
use crate::terminal::{note, say};

/// Print a token that lets an identity call targets of this node.
///
/// The token is useless without the identity's key. It is signed with the node's key, so this runs where
/// the node's data directory is; the node may run meanwhile. Patterns are targets in which a whole element
/// may be * (one element) or, at the end, ** (the rest). A name is covered by an 0xR pattern, what it
/// stands for by its own.
///
///   cmtpd grant --to did:key:z6Mk… --scope 0xS:echo --scope '0xR:**'
///   cmtpd grant --to did:key:z6Mk… --scope '0xS:**' --write '0xS:0x001:*' --ttl 5m
///   export CMTP_TOKEN=$(cmtpd grant --to "$(cmtp id show)" --scope '0xS:**')
///
/// At least one of --scope and --write is needed. Exit codes: 0, 1, or 2 for usage.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Grant {
    /// DID of the identity: what `cmtp id show` prints.
    #[arg(long, value_name = "DID", value_parser = text::did)]
    to: PublicKey,
    /// Pattern of targets that may be read; may be repeated.
    #[arg(long, value_name = "PATTERN", required_unless_present = "write")]
    scope: Vec<String>,
    /// Pattern of targets that may be written; may be repeated.
    #[arg(long, value_name = "PATTERN")]
    write: Vec<String>,
    /// Lifetime of the token, from 1s to 15m. For longer access, use a session: cmtp login.
    #[arg(long, value_name = "TIME", default_value = "15m", value_parser = lifetime)]
    ttl: Duration,
    #[command(flatten)]
    data: Data,
}

impl Grant {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let grant = cmtp_server::Grant {
            to: self.to,
            scope: Scope::new(
                patterns("--scope", &self.scope)?,
                patterns("--write", &self.write)?,
            )?,
            lifetime: self.ttl,
        };
        let now =
            SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?;
        // Last, so that a mistake makes no key.
        let keys = self.data.keys()?;
        say(grant.mint(&keys, now.as_secs())?)?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let folder = self.data.folder()?;
        if let Err(error) = runtime.block_on(operator::check_keys(&folder, &keys)) {
            note(error);
        }
        Ok(())
    }
}

pub(crate) fn patterns(flag: &str, texts: &[String]) -> anyhow::Result<Vec<Pattern>> {
    let parse = |text: &String| {
        // `--write 0xSW:x` says the same as `--write 0xS:x`; tokens hold the read spelling.
        let spelled = match text.split_once(':') {
            Some((opcode, rest)) if flag == "--write" => {
                format!("{}:{rest}", opcode.strip_suffix('W').unwrap_or(opcode))
            }
            _ => text.clone(),
        };
        Pattern::parse(&spelled)
            .with_context(|| format!("{flag} {text} is no pattern, such as 0xS:echo or '0xS:**'"))
    };
    texts.iter().map(parse).collect()
}

fn lifetime(typed: &str) -> Result<Duration, text::BadDuration> {
    // [ADM-4] exp − iat MUST be at most `token-lifetime-max`.
    text::seconds(typed, limits::TOKEN_LIFETIME_MAX).map(Duration::from_secs)
}
