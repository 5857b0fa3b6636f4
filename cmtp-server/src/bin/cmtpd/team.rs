//! The team of a running node, as its operator reads it.

use std::path::Path;

use anyhow::{Context, bail};
use cmtp_base::clock;
use cmtp_client::printable;
use cmtp_codec::team::{ListedMember, MemberState, Page, check_name};
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_server_core::config::JOURNAL;
use cmtp_server_store::journal::is_in_use;
use cmtp_spec::binding;

use crate::operator::{self, Operator, QUERY_TIMEOUT};
use crate::terminal::note;

/// A member's name or a DID, as typed.
#[derive(Clone, Debug)]
pub(crate) enum Who {
    Name(String),
    Did(PublicKey),
}

impl Who {
    pub(crate) fn parse(text: &str) -> anyhow::Result<Self> {
        let name = cmtp_client::text::name(text);
        if check_name(&name).is_err() {
            return Ok(Self::Did(cmtp_client::text::did(text)?));
        }
        Ok(Self::Name(name))
    }

    /// Returns the DID. If several have had a name, it means the current one.
    pub(crate) fn resolve(&self, team: &[ListedMember]) -> anyhow::Result<PublicKey> {
        let name = match self {
            Self::Did(did) => return Ok(*did),
            Self::Name(name) => name,
        };
        let named = team.iter().filter(|it| it.name.as_ref() == Some(name));
        let rank = |it: &&ListedMember| {
            (it.state == MemberState::Active, it.ends > Some(clock::now_seconds()), it.since)
        };
        match named.max_by_key(rank) {
            Some(member) => Ok(member.did),
            None => bail!(
                "no member is named {}; see `cmtpd member list`, or pass a DID",
                printable(name)
            ),
        }
    }
}

/// Fetches the team. Prints a note and returns `None` if no node is running.
pub(crate) fn fetch(data: &Path) -> anyhow::Result<Option<Vec<ListedMember>>> {
    operator::query(data, all_pages)
}

/// Fetches the team for a command that also works without it. A directory without a journal has an
/// empty team. Returns `None` if the team is unknown.
pub(crate) fn fetch_if_possible(data: &Path) -> Option<Vec<ListedMember>> {
    let journal = data.join(JOURNAL);
    if !journal.exists() {
        return Some(Vec::new());
    }
    let team = match is_in_use(&journal) {
        Ok(true) => fetch(data),
        _ => Ok(None),
    };
    let team = team.and_then(|team| team.context("the node is not running"));
    team.inspect_err(|error| {
        note(format_args!("members and their groups are not considered: {error:#}"))
    })
    .ok()
}

async fn all_pages(operator: &Operator) -> anyhow::Result<Vec<ListedMember>> {
    let (mut members, mut after) = (Vec::new(), None::<String>);
    loop {
        let target = Fqmn::parse(binding::TEAM_LIST)?.with_words(after.as_deref())?;
        let page: Page = serde_json::from_slice(&operator.call(target, QUERY_TIMEOUT).await?)?;
        members.extend(page.members);
        after = page.next;
        if after.is_none() {
            return Ok(members);
        }
    }
}
