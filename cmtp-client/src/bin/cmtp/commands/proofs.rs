//! `cmtp proofs`.

mod listing;
mod summary;

use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::SystemTime;

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_client::{Home, program, text};
use cmtp_codec::http::ApiName;
use serde_json::Value;
use uuid::Uuid;

use crate::commands::proofs::listing::{COLUMNS, Entry, Proof, subdirectories};
use crate::commands::proofs::summary::RequestSummary;
use crate::exit::{Exit, Failure, Outcome};
use crate::http;
use crate::output::Format;
use crate::terminal::{self, printable, say};

/// List or find the proofs that `cmtp door --for` has stored.
///
/// Prints the newest proofs first, each with the time of its call (UTC). With ID or
/// --last, it prints only the path of one file. This command verifies nothing: it shows what the
/// files claim. Use `cmtp verify` to check one.
///
///   cmtp proofs
///   cmtp proofs --for orders --method POST --status 5xx --since 2h
///   cmtp proofs --path /v1/orders/7 --json | jq -r '.[].file'
///   cmtp verify $(cmtp proofs --last)
///   cmtp inspect $(cmtp proofs 3f9a1c)
///
/// A proof is marked incomplete while its response is streamed, and stays so if the connection to
/// the node was lost. It is marked damaged if the file can't be read to its end.
///
/// Exit codes: 0 success, 1 no proof matches or ID matches several, 2 usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Proofs {
    /// The cmtp-message-id of a response, or a unique start or end of it.
    #[arg(value_parser = id_digits, conflicts_with_all = ["last", "limit"])]
    id: Option<String>,
    /// Print the path of the newest complete proof that matches.
    #[arg(long, conflicts_with = "limit")]
    last: bool,
    /// Only proofs of this API.
    #[arg(long = "for", value_name = "API")]
    api: Option<ApiName>,
    /// Only requests whose path with its query contains this text.
    #[arg(long, value_name = "TEXT")]
    path: Option<String>,
    /// Only requests with this method, such as POST.
    #[arg(long, value_parser = http::method)]
    method: Option<String>,
    /// Only responses with this status, such as 404, or of this class, such as 5xx.
    #[arg(long, value_parser = text::status_class)]
    status: Option<RangeInclusive<u16>>,
    /// Only proofs of calls since this time, such as 2h or 2026-12-24T20:00Z.
    #[arg(long, value_name = "TIME", value_parser = text::time)]
    since: Option<SystemTime>,
    /// Only proofs of calls before this time.
    #[arg(long, value_name = "TIME", value_parser = text::time)]
    until: Option<SystemTime>,
    /// Only calls whose headers or bodies contain this text, as in `cmtp audit search`. This reads each file.
    #[arg(long, value_parser = clap::builder::NonEmptyStringValueParser::new())]
    text: Option<String>,
    /// Maximum number of proofs to list, at least 1.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = limit)]
    limit: usize,
    /// The door's --keep directory [default: every directory in CMTP_HOME/proofs]
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

impl Proofs {
    pub(crate) fn run(self) -> Outcome {
        let root = match &self.keep {
            Some(path) => text::path(path).context("--keep")?,
            None => Home::from_env().context("no directory of proofs; pass --keep")?.file("proofs"),
        };
        let directories = match (&self.keep, &self.api) {
            (Some(_), _) => vec![root.clone()],
            (None, Some(api)) => {
                Vec::from_iter(Some(root.join(api.as_str())).filter(|path| path.exists()))
            }
            (None, None) => subdirectories(&root)?,
        };
        let entries = Entry::list(&directories)?;
        let proofs = self.find(&entries)?;
        let is_listing = self.id.is_none() && !self.last;
        if is_listing {
            self.format.print_if_json(&Value::from_iter(proofs.iter().map(Proof::json)))?;
        }
        if is_listing && proofs.len() == self.limit && entries.len() > self.limit {
            say!("cmtp: these are the newest {}; for more, raise --limit", self.limit);
        }
        match proofs.as_slice() {
            [] => {
                let root = printable(&root.to_string_lossy());
                return Err(Failure::new(Exit::Rejected, self.no_match(&root, entries.len())));
            }
            _ if is_listing && self.format.json => {}
            _ if is_listing => terminal::write_out(table(&proofs).as_bytes())?,
            [proof] => {
                let path = terminal::one_line(&proof.path.to_string_lossy());
                self.format.print(&path, &proof.json())?;
                if let Some(fault) = proof.fault() {
                    say!("cmtp: this proof is {fault}");
                }
            }
            _ => {
                let table = table(&proofs);
                let cause = anyhow!("several proofs match; pass more digits\n{}", table.trim_end());
                return Err(Failure::new(Exit::Rejected, cause));
            }
        }
        Ok(Exit::Success)
    }

    /// Returns the newest matches, and opens no more files than that takes.
    fn find(&self, entries: &[Entry<'_>]) -> anyhow::Result<Vec<Proof>> {
        let limit = if self.last { 1 } else { self.limit };
        let is_recent = |entry: &Entry<'_>| self.since.is_none_or(|since| entry.time >= since);
        let entries = &entries[..entries.partition_point(is_recent)];
        let is_late = |entry: &Entry<'_>| self.until.is_some_and(|until| entry.time >= until);
        let entries = &entries[entries.partition_point(is_late)..];
        let mut unsearched = 0;
        // File times are coarse, so the requests' own times order the files that share one.
        let ties = entries.chunk_by(|one, other| one.time == other.time);
        let mut proofs = Vec::new();
        for tie in ties.flat_map(|tie| tie.chunks(TIE_MAX)) {
            let start = proofs.len();
            for entry in tie.iter().filter(|entry| self.matches_name(entry)) {
                let proof = entry.read(|request| self.matches_request(request))?;
                let Some(proof) = proof.filter(|proof| self.matches_response(proof)) else {
                    continue;
                };
                match self.text.as_deref().map_or(Some(true), |text| proof.has_text(text)) {
                    Some(true) => proofs.push(proof),
                    Some(false) => {}
                    None => unsearched += 1,
                }
            }
            proofs[start..].sort_by_key(|proof| Reverse(proof.request.as_ref().map(|it| it.time)));
            if proofs.len() >= limit {
                break;
            }
        }
        proofs.truncate(limit);
        if unsearched > 0 {
            say!(
                "cmtp: warning: {} could not be fully searched, and may match too",
                cmtp_view::value::count(unsearched, "proof", "proofs")
            );
        }
        Ok(proofs)
    }

    fn matches_name(&self, entry: &Entry<'_>) -> bool {
        let Some(digits) = &self.id else { return entry.file.is_complete || !self.last };
        let mut buffer = Uuid::encode_buffer();
        let id = entry.file.id.simple().encode_lower(&mut buffer);
        id.starts_with(digits) || id.ends_with(digits)
    }

    fn matches_request(&self, request: Option<&RequestSummary>) -> bool {
        // Without `--keep`, the directory has selected the API, also for a damaged file.
        let api = self.api.as_ref().filter(|_| self.keep.is_some());
        let Some(request) = request else {
            return api.is_none() && self.method.is_none() && self.path.is_none();
        };
        api.is_none_or(|api| request.api.as_deref() == Some(api.as_str()))
            && (self.method.is_none() || request.method == self.method)
            && self.path.as_ref().is_none_or(|text| request.path.contains(text))
    }

    fn matches_response(&self, proof: &Proof) -> bool {
        let has_status = |range: &RangeInclusive<u16>| {
            proof.response.status.is_some_and(|status| range.contains(&status.0))
        };
        self.status.as_ref().is_none_or(has_status) && (!self.last || proof.fault().is_none())
    }

    /// Explains an empty result, given the `count` of proofs in or below `root`.
    fn no_match(&self, root: &str, count: usize) -> anyhow::Error {
        let of_api = self.api.as_ref().map(|api| format!(" of {api}")).unwrap_or_default();
        if count == 0 {
            return anyhow!(
                "no proofs{of_api} in {root}; `cmtp door --for API` stores them, and if it has \
                 --keep, pass the same here"
            );
        }
        let count = cmtp_view::value::count(count, "proof", "proofs");
        let complete = if self.last { "complete " } else { "" };
        anyhow!(
            "no {complete}proof{of_api} matches among {count} in {root}; a door with --keep-for or \
             --keep-max removes old proofs"
        )
    }
}

fn table(proofs: &[Proof]) -> String {
    program::table([COLUMNS.map(str::to_owned)].into_iter().chain(proofs.iter().map(Proof::row)))
}

fn id_digits(typed: &str) -> anyhow::Result<String> {
    text::id_digits(typed).ok().context(
        "expected a message id, or its first or last digits; to search by path, use --path",
    )
}

fn limit(typed: &str) -> anyhow::Result<usize> {
    typed.parse().ok().filter(|limit| *limit > 0).context("expected a whole number of at least 1")
}

/// Maximum number of files with the same time that are read to order them. A copy of a directory
/// may give all files one time.
const TIE_MAX: usize = 256;
