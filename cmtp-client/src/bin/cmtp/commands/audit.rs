//! `cmtp audit`.

mod accept;
mod bucket;
mod commits;
mod compare;
mod entries;
mod export;
mod progress;
mod replay;
mod search;
mod show;
pub(super) mod verdict;
mod verify;

use std::convert::Infallible;
use std::env;
use std::path::{Path, PathBuf};

use clap::{ColorChoice, Subcommand};
use cmtp_base::files::default_node_data;
use cmtp_client::text;
use cmtp_codec::http::{DoorUser, UserIdError};

use crate::exit::Outcome;
use crate::terminal::say;

/// Audit a node's log, its journal and its callers' receipts.
///
/// An audit does not depend on the node or its cooperation. It needs only a copy of the data
/// directory, an archive in a directory or in S3, or the log that the node serves. It changes none of
/// these, and the node may keep running.
///
///   cmtp audit verify ~/.local/share/cmtpd --pin did:key:z6Mk…
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Audit {
    Verify(Box<verify::Verify>),
    Compare(compare::Compare),
    Export(export::Export),
    Search(Box<search::Search>),
    Show(Box<show::Show>),
    Entries(Box<entries::Entries>),
    Replay(replay::Replay),
    Accept(accept::Accept),
}

impl Audit {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        match self {
            Self::Verify(verify) => verify.run(color),
            Self::Compare(compare) => compare.run(color),
            Self::Export(export) => export.run(),
            Self::Search(search) => search.run(),
            Self::Show(show) => show.run(),
            Self::Entries(entries) => entries.run(),
            Self::Replay(replay) => replay.run(color),
            Self::Accept(accept) => accept.run(),
        }
    }
}

/// Returns the data directory of `cmtpd`, unless it is the `first` argument already. The parser gives the
/// first typed argument to the data directory, even if it is meant for the next one.
fn omitted_data(first: &Path) -> Option<PathBuf> {
    let named = env::var_os("CMTPD_DATA").filter(|data| !data.is_empty()).map(PathBuf::from);
    named
        .or_else(|| Some(default_node_data()).filter(|it| it.is_dir()))
        .filter(|data| data != first)
}

/// Parses the user to search for. A name alone is an API key, as in the lines of a search. An impossible
/// user matches nothing, and gets a note.
fn searched_user(typed: &str) -> Result<String, Infallible> {
    let user = match text::user(typed) {
        Err(UserIdError::NoSource { user }) => text::user(&format!("{}/{user}", DoorUser::API_KEY)),
        user => user,
    };
    Ok(user.unwrap_or_else(|error| {
        say!("cmtp: {error}");
        typed.to_owned()
    }))
}
