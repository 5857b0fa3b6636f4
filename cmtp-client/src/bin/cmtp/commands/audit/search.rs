//! `cmtp audit search`.

mod notes;
mod printer;
mod table;

use std::io::{self, IsTerminal};
use std::rc::Rc;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use clap::Args;
use cmtp_client::audit::Journal;
use cmtp_client::audit::search::{
    CommitSource, Filter, Listed, Listing, MissingEntries, Request, Unsearched, search,
};
use cmtp_client::program::Progress;
use cmtp_client_audit::summary::DIRECTORY;
use cmtp_client_audit::summary::bloom::BloomQuery;
use cmtp_codec::http::Attribution;
use cmtp_codec::journal::Commit;

use crate::commands::audit::commits::{Commits, Source, name_files, pruned_note, warn_of_damage};
use crate::commands::audit::search::printer::{Layout, Printer};
use crate::commands::audit::{bucket, searched_user};
use crate::exit::{Exit, Failure, Outcome};
use crate::terminal::say;

/// List the requests in a journal, one per line.
///
/// Prints each request that matches all filters, with its entry, time (UTC), user, method, path and
/// status. With -v or in a pipe, a line has the signer's DID and the target with its opcode. Pass the
/// entry to `cmtp audit show` to read the message. A search does not check the journal for tampering,
/// so run `cmtp audit verify` first.
///
///   cmtp audit search ~/.local/share/cmtpd --user api_key/acme --text müller --ignore-case
///   cmtp audit search archive --keys archive.keys --target shop/v1/orders/7 --writes
///   cmtp audit search archive --keys archive.keys --since 2026-03-01 --until 2026-04-01
///   cmtp audit search archive --keys archive.keys --member ada --method DELETE --csv > ada.csv
///   cmtp audit search ~/.local/share/cmtpd --target 'shop:v1:orders:**' --status 5xx --json
///   cmtp audit search ~/.local/share/cmtpd --method WEBSOCKET --text 'order 7'
///   cmtp audit search s3://evidence/prod --user api_key/acme
///
/// For a fleet, it lists the requests of all nodes by time, and each entry as NODE/ENTRY. JSON and CSV
/// have the further column `node`.
///
/// A write to the key-value store has the method PUT, DELETE or BATCH. Other requests without an
/// HTTP method are GET or POST. A --target does not match longer targets or paths unless it ends in **,
/// and a note counts the requests that were omitted for that reason.
///
/// A warning counts the requests that might match, but were not fully searched: a body is hashed,
/// damaged, binary data such as a PDF file, or too large. A note counts the erased and expired ones.
/// --unsearched lists them all. --text never searches masked passwords and tokens, and a note says so.
///
/// Exit codes: 0 success, even if nothing matches, 2 usage error, 3 S3 is unreachable, 4 the journal is
/// damaged, or shorter than its checkpoint.
#[derive(Args)]
#[command(verbatim_doc_comment, mut_arg("user", |user| user.value_parser(searched_user)))]
pub(crate) struct Search {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    filter: Filter,
    /// List the requests that were not fully searched, with the reason, instead of the matches.
    #[arg(long)]
    unsearched: bool,
    /// Read every call, without the Bloom filters of the node's console.
    #[arg(long)]
    scan: bool,
    /// On a terminal, show DIDs, targets and opcodes, as in a pipe.
    #[arg(short, long)]
    verbose: bool,
    /// Print one JSON object per request.
    #[arg(long, conflicts_with = "csv")]
    json: bool,
    /// Print CSV with a header. Cells are escaped so that a spreadsheet does not run them as formulas.
    #[arg(long)]
    csv: bool,
}

impl Search {
    pub(crate) fn run(self) -> Outcome {
        self.filter.check().map_err(Failure::usage)?;
        if self.unsearched && self.filter.needs_keys().is_none() {
            return Err(Failure::usage(anyhow!(
                "--unsearched needs a filter that reads messages; add one, such as --text"
            )));
        }
        let mut journals = self.journals()?;
        let path = self.source.path.display();
        let without_keys = journals.iter().find(|it| !it.journal.has_keys());
        if let Some((option, commits)) = self.filter.needs_keys().zip(without_keys) {
            let keys = bucket::keys_option(commits.journal.archive());
            return Err(Failure::usage(anyhow!(
                "{path}: {option} searches messages, which can't be read without their keys; pass {keys}"
            )));
        }
        // [DOR-38] The credentials of an API's own user can be in any earlier call.
        let needs_all = self.filter.user.as_deref().is_some_and(Attribution::is_attributed);
        if let Some(since) = self.filter.since.filter(|_| !needs_all) {
            journals.iter_mut().try_for_each(|it| it.skip_until(since))?;
        }
        for it in &mut journals {
            it.uses_filters = !self.scan && it.is_data_directory();
        }
        let started = Instant::now();
        let layout = match (self.json, self.csv) {
            (true, _) => Layout::Json,
            (_, true) => Layout::Csv,
            _ if io::stdout().is_terminal() && !self.verbose => Layout::Calls,
            _ => Layout::Table,
        };
        let is_fleet =
            journals.iter().any(|it| it.journal.archive().and_then(bucket::number).is_some());
        let mut printer = Printer::new(layout, is_fleet, self.unsearched);
        let listed = if self.unsearched { Listed::Unsearched } else { Listed::Matches };
        // Only a directory has any, and that is the only source then.
        let damage = journals.first().map(|it| Rc::clone(&it.damage)).unwrap_or_default();
        let since = self.filter.since.unwrap_or(0);
        let pruned =
            Vec::from_iter(journals.iter().filter_map(|it| pruned_note(&it.journal, since)));
        let summary = search(&self.filter, journals, listed, &mut printer);
        // The requests before an error are still printed.
        printer.flush()?;
        warn_of_damage(&damage.borrow());
        let summary = summary?;
        if !self.unsearched {
            if summary.matches == 0 {
                say!("cmtp: no request matches");
            }
            notes::unsearched(&summary.unsearched);
            notes::credentials(&summary.credentials, &self.filter);
            summary.hints.iter().for_each(notes::hint);
        } else if summary.is_complete
            && !summary.lacks_entries
            && summary.unsearched.is_empty()
            && pruned.is_empty()
        {
            say!("cmtp: the filters could be applied to every request");
        }
        pruned.iter().for_each(|note| say!("cmtp: note: {note}"));
        if self.filter.text.is_some() {
            say!("cmtp: note: {}", Unsearched::MASKED_NOTE);
        }
        let has_filters = !self.scan && self.source.path.join(DIRECTORY).is_dir();
        let lacks_terms = self.filter.text.is_some() && BloomQuery::of(&self.filter).is_empty();
        if has_filters && lacks_terms && started.elapsed() > SLOW_SEARCH {
            say!("cmtp: note: {}", BloomQuery::SCAN_REASON);
        }
        if !damage.borrow().is_empty() || summary.lacks_entries {
            return Err(Failure::invalid(anyhow!(
                "{path}: the journal is damaged, so requests may be missing; run `cmtp audit verify`"
            )));
        }
        let Some(index) = summary.first_damaged else { return Ok(Exit::Success) };
        let failure = Failure::invalid(anyhow!(
            "{path}: entry {index} can't be decrypted; check that the keys belong to this archive, and run `cmtp audit verify`"
        ));
        Err(name_files(failure, &self.source.path, index))
    }

    /// Opens the one journal, or all those of a fleet.
    fn journals(&self) -> Outcome<Vec<Commits>> {
        let Some(fleet) = self.source.in_bucket()?.filter(|it| it.roster.is_some()) else {
            return Ok(vec![Commits::open(&self.source)?]);
        };
        // [FLT-13] Without its key list, a node has no line to compare its entries with.
        for node in fleet.nodes.iter().filter(|it| it.listed.is_none()) {
            let line = fleet.roster.as_ref().and_then(|it| it.roster.find(&node.did));
            if let Some(line) = line.filter(|it| it.size() > 0) {
                say!(
                    "cmtp: warning: the archive lacks the certificate of node {}, so its requests may be \
                     missing; run `cmtp audit verify`",
                    line.certificate.number
                );
            }
        }
        let progress = Rc::new(Progress::new(None));
        Ok(fleet
            .nodes
            .into_iter()
            .map(|it| Commits::of_archive(it, Rc::clone(&progress)))
            .collect())
    }
}

impl CommitSource for Commits {
    type Error = Failure;

    fn journal(&self) -> &Journal {
        &self.journal
    }

    fn next_commit(&mut self) -> Outcome<Option<Box<Commit>>> {
        let mut commit = self.read()?;
        commit.iter_mut().for_each(|it| self.check_keys(it, |_| true));
        Ok(commit)
    }

    fn is_expired(&mut self, index: u64) -> bool {
        Self::is_expired(self, index)
    }

    fn skippable(&mut self) -> Option<&mut Journal> {
        self.uses_filters.then_some(&mut self.journal)
    }
}

impl Listing<Commits> for Printer {
    fn add(&mut self, request: &Request, node: Option<u32>) {
        Self::add(self, request, node);
    }

    /// Stops the search once standard output is closed.
    fn should_continue(&mut self, commits: &Commits) -> Outcome<bool> {
        Ok(!self.is_due() || commits.print(|| self.flush())?)
    }

    fn warn(&mut self, commits: &Commits, missing: MissingEntries) {
        let MissingEntries { node, found, expected, .. } = missing;
        let of_node = node.map(|it| format!(" of node {it}")).unwrap_or_default();
        commits.progress.suspend(|| {
            say!("cmtp: warning: the journal{of_node} has only {found} of its {expected} entries");
        });
    }
}

const SLOW_SEARCH: Duration = Duration::from_secs(3);
