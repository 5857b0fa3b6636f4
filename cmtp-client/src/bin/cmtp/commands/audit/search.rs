//! `cmtp audit search`.

mod csv;
mod filter;
mod hints;
mod printer;
mod target;

use std::collections::BTreeMap;
use std::rc::Rc;

use anyhow::anyhow;
use clap::Args;
use cmtp_client::audit::RecordSearch;
use cmtp_client::program::Progress;
use cmtp_codec::journal::Commit;

use crate::commands::audit::bucket;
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
///   cmtp audit search s3://evidence/prod --user api_key/acme
///
/// For a fleet, it lists the requests of all nodes by time, and each entry as NODE/ENTRY. JSON and CSV
/// have the further column `node`.
///
/// A write to the key-value store has the method PUT, DELETE or BATCH. Other requests without an
/// HTTP method are GET or POST. A warning counts the requests that might match, but were erased or
/// have expired. Another counts those that were left out because they are below a --target.
///
/// Exit codes: 0 success, even if nothing matches, 2 usage error, 3 S3 is unreachable, 4 the journal is
/// damaged.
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
    printer: Printer,
    hints: Hints<'a>,
    found: usize,
    /// Requests of which too little is readable to apply the filters.
    undecided: usize,
    first_damaged: Option<u64>,
}

/// The state of the search in one node's journal.
struct NodeScan<'a> {
    commits: Commits,
    /// The node's number, in a fleet.
    number: Option<u32>,
    /// The commit to read next, unless the journal has not been started.
    next: Option<Box<Commit>>,
    names: Names,
    text: Option<RecordSearch<'a>>,
    /// The requests in the period that have not ended, by their first entry.
    open: BTreeMap<u64, Request>,
}

impl Search {
    pub(crate) fn run(self) -> Outcome {
        self.filter.check()?;
        let journals = self.journals()?;
        let path = self.source.path.display();
        let without_keys = journals.iter().find(|it| !it.journal.has_keys());
        if let Some((option, commits)) = self.filter.needs_keys().zip(without_keys) {
            let keys = bucket::keys_option(commits.journal.archive());
            return Err(Failure::usage(anyhow!(
                "{path}: {option} searches messages, which can't be read without their keys; pass {keys}"
            )));
        }
        let layout = match (self.json, self.csv) {
            (true, _) => Layout::Json,
            (_, true) => Layout::Csv,
            _ => Layout::Table,
        };
        let nodes = Vec::from_iter(journals.into_iter().map(|it| NodeScan::new(it, &self.filter)));
        let mut scan = Scan {
            filter: &self.filter,
            printer: Printer::new(layout, nodes.iter().any(|it| it.number.is_some())),
            hints: Hints::new(&self.filter),
            found: 0,
            undecided: 0,
            first_damaged: None,
        };
        let scanned = scan.run(nodes);
        // The requests before any damage are still printed.
        let Scan { mut printer, hints, found, undecided, first_damaged, .. } = scan;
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

    /// Opens the one journal, or all those of a fleet.
    fn journals(&self) -> Outcome<Vec<Commits>> {
        let Some(fleet) = self.source.in_bucket()?.filter(|it| it.roster.is_some()) else {
            return Ok(vec![Commits::open(&self.source)?]);
        };
        let progress = Rc::new(Progress::new(None));
        Ok(fleet
            .nodes
            .into_iter()
            .map(|it| Commits::of_archive(it, Rc::clone(&progress)))
            .collect())
    }
}

impl<'a> NodeScan<'a> {
    fn new(commits: Commits, filter: &'a Filter) -> Self {
        Self {
            number: commits.journal.archive().and_then(bucket::number),
            commits,
            next: None,
            names: Names::default(),
            text: filter.text.as_deref().map(RecordSearch::new),
            open: BTreeMap::new(),
        }
    }

    /// Returns the time of its next commit. A journal is started at the time of its certificate, so that
    /// only the nodes that ran at the same time have a part in memory.
    fn time(&self) -> u64 {
        let listed = self.commits.journal.archive().and_then(|it| it.listed.as_ref());
        self.next.as_ref().map(|commit| commit.time).or(listed.map(|it| it.since)).unwrap_or(0)
    }
}

impl Scan<'_> {
    /// Reads the commits of all nodes in the order of their times. Returns `false` if it stopped early,
    /// because standard output was closed.
    fn run(&mut self, nodes: Vec<NodeScan<'_>>) -> Outcome<bool> {
        let mut queue =
            BTreeMap::from_iter(nodes.into_iter().map(|it| ((it.time(), it.number), Box::new(it))));
        while let Some((_, mut node)) = queue.pop_first() {
            if let Some(commit) = node.next.take() {
                self.read(&mut node, &commit);
            }
            if self.printer.is_due() && !node.commits.progress.suspend(|| self.printer.flush())? {
                return Ok(false);
            }
            // [JRN-8] Entry times do not decrease.
            let is_past =
                |commit: &Commit| node.open.is_empty() && self.filter.ends_before(commit.time);
            node.next = node.commits.read()?.filter(|commit| !is_past(commit));
            if node.next.is_some() {
                queue.insert((node.time(), node.number), node);
            } else {
                node.open.values().for_each(|request| self.finish(request, node.number));
            }
        }
        Ok(true)
    }

    fn read(&mut self, node: &mut NodeScan<'_>, commit: &Commit) {
        for (index, record) in (commit.first..).zip(&commit.pieces) {
            node.names.learn(index, record);
            self.hints.learn(index, record);
            if !record.entry.is_of_message() {
                continue;
            }
            let mut request = if record.begin != index {
                let Some(mut request) = node.open.remove(&record.begin) else { continue };
                request.extend(index, record);
                request
            } else if self.filter.is_in_period(record.entry.time) {
                Request::new(index, record, &node.names, &mut node.commits)
            } else {
                continue;
            };
            request.has_text |= node.text.as_mut().is_some_and(|text| text.push(index, record));
            if record.entry.ends_message() {
                self.finish(&request, node.number);
            } else {
                node.open.insert(request.begin, request);
            }
        }
    }

    fn finish(&mut self, request: &Request, node: Option<u32>) {
        if request.content == Content::Damaged {
            self.first_damaged.get_or_insert(request.begin);
        }
        match self.filter.matches(request) {
            Some(true) => {
                self.found += 1;
                self.printer.add(request, node);
            }
            Some(false) => self.hints.add(request),
            None => self.undecided += 1,
        }
    }
}
