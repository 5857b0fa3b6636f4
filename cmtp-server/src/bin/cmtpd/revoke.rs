//! `cmtpd revoke`.

use std::time::Duration;

use clap::Args;
use cmtp_codec::session::GrantName;
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_spec::binding;
use serde_json::json;

use crate::data::Data;
use crate::operator;
use crate::output::Output;
use crate::root::Root;

/// Revoke a session, a token, or all access granted to a persona so far.
///
/// The node rejects the revoked tokens at once, on every connection, and closes their streams. A
/// revocation survives restarts. The argument is one of:
///
///   session ID  from `cmtpd sessions`, or the `jti` of any token of the session
///   token ID    the `jti` of a token from `cmtpd grant`, which starts with "op."
///   DID         all sessions of a persona, and its tokens from `cmtpd grant`
///
/// A well-formed ID is accepted even if no token has it. The persona can log in again. To block it
/// too, use `cmtpd member remove DID`.
///
///   cmtpd revoke 3q2-7wAAAAAAAAAAAAAAAA
///   cmtpd revoke did:key:z6Mk… --json
///
/// Exit codes: 0 on success; 1 if the node is not running or can't record the revocation; 2 for a
/// usage error, including a malformed argument.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Revoke {
    /// Session ID, token ID or DID to revoke.
    #[arg(value_name = "JTI|DID", value_parser = parse_subject, allow_hyphen_values = true)]
    subject: String,
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    root: Root,
    #[command(flatten)]
    output: Output,
}

impl Revoke {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let directory = self.data.directory()?;
        let target = Fqmn::parse(binding::SESSION_HANGUP)?.with_words([self.subject.as_str()])?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(operator::call_as_root(&directory, &self.root, target, TIMEOUT))?;
        let subject = &self.subject;
        let (kind, text) = if subject.parse::<PublicKey>().is_ok() {
            let text = format!(
                "revoked all sessions and tokens of {subject}; this DID can log in again, unless you run: cmtpd member remove {subject}"
            );
            ("persona", text)
        } else {
            let kind = if GrantName::of_jti(subject).is_some() { "session" } else { "token" };
            (kind, format!("revoked {kind} {subject}"))
        };
        self.output.print(&json!({ "revoked": subject, "kind": kind }), text)
    }
}

/// Checks the form of the argument. The node accepts any word as a `jti`, and would miss a typo.
fn parse_subject(text: &str) -> Result<String, String> {
    let is_valid = text.parse::<PublicKey>().is_ok()
        || GrantName::of_jti(text).is_some()
        || text.strip_prefix(binding::OPERATOR_TOKEN).is_some_and(|id| !id.is_empty());
    let expected = "expected a session ID (22 characters, from `cmtpd sessions`), the `jti` of a token from \
                    `cmtpd grant` (op.…), or a persona's DID (did:key:z6Mk…)";
    is_valid.then(|| text.to_owned()).ok_or_else(|| expected.to_owned())
}

/// Time allowed for the node to make one journal entry durable.
const TIMEOUT: Duration = Duration::from_secs(30);
