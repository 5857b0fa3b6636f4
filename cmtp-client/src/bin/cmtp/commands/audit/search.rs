//! `cmtp audit search`.

mod csv;
mod filter;
mod hints;
mod printer;
mod target;

use std::collections::BTreeMap;

use anyhow::anyhow;
use clap::Args;
use cmtp_client::audit::RecordSearch;
use cmtp_codec::journal::Commit;

use crate::commands::audit::commits::{Commits, Source};
use crate::commands::audit::request::{Content, Names, Request};
use crate::commands::audit::search::filter::Filter;
use crate::commands::audit::search::hints::Hints;
use crate::commands::audit::search::printer::{Layout, Printer};
use crate::exit::{Exit, Failure, Outcome};
use crate::terminal::{count, say};

/// List the requests in a journal, one per line.
///
/// Prints each request that matches all filters, with its entry, time (UTC), status, method, caller
/// and target. Pass the entry to `cmtp audit show` to read the message. A search does not check the
/// journal for tampering, so run `cmtp audit verify` first.
///
///   cmtp audit search archive --keys archive.keys --target shop/v1/orders/7 --writes
///   cmtp audit search archive --keys archive.keys --since 2026-03-01 --until 2026-04-01
///   cmtp audit search archive --keys archive.keys --member ada --method DELETE --csv > ada.csv
///   cmtp audit search ~/.local/share/cmtpd --target 'shop:v1:orders:**' --status 5xx --json
///   cmtp audit search ~/.local/share/cmtpd --method WEBSOCKET --text 'order 7'
///
/// A write to the key-value store has the method PUT, DELETE or BATCH. Other requests without an
/// HTTP method are GET or POST. A warning counts the requests that might match, but were erased or
/// have expired. Another counts those that were left out because they are below a --target.
///
/// Exit codes: 0 success, even if nothing matches, 2 usage error, 4 the journal is damaged.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Search {
    #[command(flatten)]
    source: Source,
    #[command(flatten)]
    filter: Filter,
    /// Print one JSON object per request.
    #[arg(long, conflicts_with = "csv")]
    json: bool,
    /// Print CSV with a header. No cell is a formula for a spreadsheet.
    #[arg(long)]
    csv: bool,
}

/// A search in progress.
struct Scan<'a> {
    filter: &'a Filter,
    commits: Commits,
    printer: Printer,
    names: Names,
    hints: Hints<'a>,
    text: Option<RecordSearch<'a>>,
    /// The requests in the period that have not ended, by their first entry.
    open: BTreeMap<u64, Request>,
    found: usize,
    /// Requests of which too little is readable to apply the filters.
    undecided: usize,
    first_damaged: Option<u64>,
}

impl Search {
    pub(crate) fn run(self) -> Outcome {
        self.filter.check()?;
        let commits = Commits::open(&self.source)?;
        let path = self.source.path.display();
        if let Some(option) = self.filter.needs_keys().filter(|_| !commits.journal.has_keys()) {
            return Err(Failure::usage(anyhow!(
                "{path}: {option} searches messages, which can't be read without their keys; pass --keys FILE"
            )));
        }
        let layout = match (self.json, self.csv) {
            (true, _) => Layout::Json,
            (_, true) => Layout::Csv,
            _ => Layout::Table,
        };
        let mut scan = Scan {
            filter: &self.filter,
            commits,
            printer: Printer::new(layout),
            names: Names::default(),
            hints: Hints::new(&self.filter),
            text: self.filter.text.as_deref().map(RecordSearch::new),
            open: BTreeMap::new(),
            found: 0,
            undecided: 0,
            first_damaged: None,
        };
        let scanned = scan.run();
        // The requests before any damage are still printed.
        let Scan { commits, mut printer, hints, found, undecided, first_damaged, .. } = scan;
        drop(commits);
        printer.flush()?;
        let is_complete = scanned?;
        if undecided > 0 {
            let requests = count(undecided, "more request");
            say!(
                "cmtp: warning: {requests} might match, but can't be read (erased, expired or damaged); to list them, filter only by time"
            );
        } else if found == 0 {
            say!("cmtp: no request matches");
        }
        if is_complete {
            hints.print(found > 0);
        }
        match first_damaged {
            Some(index) => Err(Failure::invalid(anyhow!(
                "{path}: entry {index} can't be decrypted; check that the keys belong to this archive, and run `cmtp audit verify`"
            ))),
            None => Ok(Exit::Success),
        }
    }
}

impl Scan<'_> {
    /// Returns `false` if it stopped early, because standard output was closed.
    fn run(&mut self) -> Outcome<bool> {
        while let Some(commit) = self.commits.read()? {
            // [JRN-8] Entry times do not decrease.
            if self.open.is_empty() && self.filter.ends_before(commit.time) {
                break;
            }
            self.read(&commit);
            if self.printer.is_due() && !self.commits.progress.suspend(|| self.printer.flush())? {
                return Ok(false);
            }
        }
        for request in std::mem::take(&mut self.open).into_values() {
            self.finish(&request);
        }
        Ok(true)
    }

    fn read(&mut self, commit: &Commit) {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            self.names.learn(index, record);
            self.hints.learn(index, record);
            if !record.entry.is_of_message() {
                continue;
            }
            let mut request = if record.begin != index {
                let Some(mut request) = self.open.remove(&record.begin) else { continue };
                request.extend(index, record);
                request
            } else if self.filter.is_in_period(record.entry.time) {
                Request::new(index, record, &self.names, &mut self.commits)
            } else {
                continue;
            };
            request.has_text |= self.text.as_mut().is_some_and(|text| text.push(index, record));
            if record.entry.ends_message() {
                self.finish(&request);
            } else {
                self.open.insert(request.begin, request);
            }
        }
    }

    fn finish(&mut self, request: &Request) {
        if request.content == Content::Damaged {
            self.first_damaged.get_or_insert(request.begin);
        }
        match self.filter.matches(request) {
            Some(true) => {
                self.found += 1;
                self.printer.add(request);
            }
            Some(false) => self.hints.add(request),
            None => self.undecided += 1,
        }
    }
}
