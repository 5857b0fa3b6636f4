//! The nodes of an archive in S3, as the command line names them.

use std::path::Path;
use std::str::FromStr;

use anyhow::anyhow;
use cmtp_base::{BucketUrl, BucketUrlError};
use cmtp_client::text;
use cmtp_client_audit::archive::{Archive, ArchiveError, Contents, NodeArchive};
use cmtp_codec::PublicKey;

use crate::exit::{Failure, Outcome};

/// The value of `--node`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum NodeChoice {
    Number(u32),
    Did(PublicKey),
}

impl FromStr for NodeChoice {
    type Err = &'static str;

    fn from_str(typed: &str) -> Result<Self, Self::Err> {
        let number = text::value(typed).parse().map(Self::Number);
        number
            .or_else(|_| text::did(typed).map(Self::Did))
            .or(Err("expected the node's number or its DID; `cmtp audit verify` lists both"))
    }
}

/// Lists the nodes at `source`, or only the chosen one. Returns `None` unless `source` is in S3.
pub(super) fn open(
    source: &Path,
    keys: Option<&Path>,
    choice: Option<NodeChoice>,
    fleet: Option<PublicKey>,
) -> Outcome<Option<Contents>> {
    let Some(url) = url_of(source)? else {
        return match choice {
            Some(_) => Err(anyhow!("--node is for an archive in S3").into()),
            None => Ok(None),
        };
    };
    let not_in_s3 = || Failure::usage(anyhow!("--keys: {BucketUrlError}"));
    let keys = keys.map(|keys| url_of(keys)?.ok_or_else(not_in_s3)).transpose()?;
    let archive = Archive::open(&url, keys.as_ref()).map_err(Failure::usage)?;
    let mut contents = archive.contents(fleet).map_err(failure)?;
    contents.nodes.retain(|node| choice.is_none_or(|choice| is_chosen(node, choice)));
    if contents.nodes.is_empty() && choice.is_some() {
        return Err(anyhow!("{url} has no such node; `cmtp audit verify` lists its nodes").into());
    }
    Ok(Some(contents))
}

/// Returns the only node of `contents`.
pub(super) fn only_node(source: &Path, mut contents: Contents) -> Outcome<NodeArchive> {
    let source = source.display();
    match (contents.nodes.pop(), contents.nodes.first()) {
        (Some(node), None) => Ok(node),
        (None, _) => Err(anyhow!("{source}: no archive found; pass the node's archive.url").into()),
        (Some(last), Some(_)) => {
            let example = number(&last).map_or_else(|| last.did.to_string(), |it| it.to_string());
            Err(anyhow!("{source} has several nodes; choose one, as with --node {example}").into())
        }
    }
}

/// Returns the node's number in its fleet.
pub(super) fn number(node: &NodeArchive) -> Option<u32> {
    node.listed.as_ref().map(|it| it.certificate.number)
}

pub(super) fn failure(error: ArchiveError) -> Failure {
    match error {
        ArchiveError::Damaged { .. } => Failure::invalid(error),
        ArchiveError::Storage { .. } | ArchiveError::Frozen { .. } => Failure::no_node(error),
        error => Failure::usage(error),
    }
}

fn is_chosen(node: &NodeArchive, choice: NodeChoice) -> bool {
    choice == NodeChoice::Did(node.did) || Some(choice) == number(node).map(NodeChoice::Number)
}

pub(super) fn is_url(typed: &Path) -> bool {
    typed.to_str().is_some_and(|it| it.get(..3).is_some_and(|it| it.eq_ignore_ascii_case("s3:")))
}

/// Returns the option that provides the keys of an archive in S3, or else of one on disk.
pub(super) fn keys_option(archive: Option<&NodeArchive>) -> String {
    match archive.map(|it| it.recorded_keys().ok().flatten().flatten()) {
        Some(Some(url)) => format!("--keys {url}"),
        Some(None) => "--keys s3://BUCKET/PREFIX".to_owned(),
        None => "--keys FILE".to_owned(),
    }
}

fn url_of(typed: &Path) -> Outcome<Option<BucketUrl>> {
    let url = typed.to_str().filter(|_| is_url(typed));
    url.map(|url| url.parse().map_err(|error| anyhow!("{url}: {error}").into())).transpose()
}
