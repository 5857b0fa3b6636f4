//! `cmtpd sessions`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use clap::Args;
use cmtp_base::clock;
use cmtp_client::printable;
use cmtp_codec::Fqmn;
use cmtp_server::NodeKeys;
use cmtp_server_builtin::operator::{NodeSession, SessionPage};
use cmtp_spec::binding;

use crate::amounts::span;
use crate::data::Data;
use crate::operator::{self, Operator, QUERY_TIMEOUT};
use crate::output::{Output, print_json};
use crate::terminal::print_line;

/// List the open sessions of a running node.
///
/// Sessions are grouped by persona, with a member's name and the user at an identity provider.
/// Each row has the session ID to pass to `cmtpd revoke`, the session's age, its remaining lifetime,
/// and the address that opened it. The address is unknown after a restart. Tokens from `cmtpd grant`
/// are not sessions, and the node has no list of them.
///
///   cmtpd sessions
///   cmtpd sessions --json | jq -r 'select(.address == "192.0.2.7").grant'
///
/// --json prints one object per line, with times in seconds since 1970.
///
/// Exit codes: 0 on success; 1 if the node does not respond; 2 for a usage error; 3 if no node is
/// running on the data directory.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Sessions {
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Sessions {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let directory = self.data.directory()?;
        let Some(mut sessions) = operator::query(&directory, all_sessions)? else {
            return Ok(ExitCode::from(operator::NO_NODE));
        };
        if self.output.is_json() {
            sessions.iter().try_for_each(print_json)?;
        } else if sessions.is_empty() {
            print_line("no sessions")?;
        } else {
            let own = NodeKeys::load_or_create(&directory)?.identity()?.did();
            sessions.sort_by(|a, b| (&a.persona, a.begun).cmp(&(&b.persona, b.begun)));
            print_line(table(&sessions, &own.to_string()))?;
        }
        Ok(ExitCode::SUCCESS)
    }
}

/// Formats sessions, which must be sorted by persona. `own` is the node's persona.
fn table(sessions: &[NodeSession], own: &str) -> String {
    let now = clock::now_seconds();
    let mut lines = vec![row(["SESSION", "OPENED", "ENDS IN", "FROM"])];
    for group in sessions.chunk_by(|a, b| a.persona == b.persona) {
        let Some(NodeSession { persona, name, .. }) = group.first() else { continue };
        let name = if persona == own { Some("the node's own") } else { name.as_deref() };
        let users: BTreeSet<_> = group.iter().filter_map(|it| it.user.as_deref()).collect();
        let names = name.into_iter().chain(users).map(printable).collect::<Vec<_>>().join(", ");
        let suffix = if names.is_empty() { names } else { format!(" ({names})") };
        lines.push(format!("{persona}{suffix}"));
        lines.extend(group.iter().map(|session| {
            let (opened, left) =
                (now.saturating_sub(session.begun), session.ends.saturating_sub(now));
            let address = session.address.map_or_else(|| "?".to_owned(), |it| it.to_string());
            row([&session.grant, &span(opened), &span(left), &address])
        }));
    }
    lines.join("\n")
}

/// Formats a row. It fits in 80 columns even with the longest IPv6 address.
fn row([session, opened, left, address]: [&str; 4]) -> String {
    format!("{session:<24}{opened:<8}{left:<8}{address}")
}

pub(crate) async fn all_sessions(operator: &Operator) -> anyhow::Result<Vec<NodeSession>> {
    let (mut sessions, mut next) = (Vec::new(), Some(Vec::<String>::new()));
    while let Some(after) = next {
        let target = Fqmn::parse(binding::NODE_SESSIONS)?;
        let target = target.with_words(after.iter().map(String::as_str))?;
        let page: SessionPage =
            serde_json::from_slice(&operator.call(target, QUERY_TIMEOUT).await?)?;
        sessions.extend(page.sessions);
        next = page.next;
    }
    Ok(sessions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_longest_row_fits_80_columns() {
        let address = std::net::Ipv6Addr::from([0x1234; 8]).to_string();
        let row = row(["3q2-7wAAAAAAAAAAAAAAAA", "119 min", "30 days", &address]);
        assert!(row.len() <= 80 && row.ends_with(&format!(" {address}")), "{row}");
    }
}
