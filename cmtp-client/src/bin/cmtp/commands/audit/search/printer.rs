//! The output of `cmtp audit search`, written as requests are found.

use std::time::{Duration, Instant};

use cmtp_codec::PublicKey;
use cmtp_view::value;

use crate::commands::audit::request::{COLUMNS, Content, Direction, Request};
use crate::commands::audit::search::csv;
use crate::terminal::{self, printable};

/// An output format.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Table,
    Json,
    Csv,
}

/// A buffer of lines for standard output.
pub(super) struct Printer {
    layout: Layout,
    lines: String,
    is_first: bool,
    flushed: Instant,
}

impl Printer {
    pub(super) fn new(layout: Layout, is_fleet: bool) -> Self {
        // A program that reads CSV needs the header even if nothing matches.
        let end = if is_fleet { ",node\r\n" } else { "\r\n" };
        let lines = if layout == Layout::Csv { COLUMNS.join(",") + end } else { String::new() };
        Self { layout, lines, is_first: true, flushed: Instant::now() }
    }

    pub(super) fn add(&mut self, request: &Request, node: Option<u32>) {
        if std::mem::take(&mut self.is_first) && self.layout == Layout::Table {
            self.lines += &line(["ENTRY", "TIME", "STATUS", "METHOD", "CALLER", "TARGET"]);
        }
        self.lines += &match self.layout {
            Layout::Table => row(request, node),
            Layout::Json => {
                let mut json = request.json();
                node.into_iter().for_each(|node| json["node"] = node.into());
                format!("{}\n", terminal::Json(&json))
            }
            Layout::Csv => csv::record(&Vec::from_iter(
                request.values().into_iter().chain(node.map(Into::into)),
            )),
        };
    }

    /// Whether the buffer is full, or its lines have waited long enough.
    pub(super) fn is_due(&self) -> bool {
        self.lines.len() >= BUFFER || !self.lines.is_empty() && self.flushed.elapsed() >= DELAY
    }

    /// Writes the lines. Returns whether standard output is still open.
    pub(super) fn flush(&mut self) -> anyhow::Result<bool> {
        self.flushed = Instant::now();
        terminal::write_on(std::mem::take(&mut self.lines).as_bytes())
    }
}

fn row(request: &Request, node: Option<u32>) -> String {
    let status = match request.entry.status.0 {
        0 => "-".to_owned(),
        status => status.to_string(),
    };
    line([
        &format!("{}{}", node.map(|it| format!("{it}/")).unwrap_or_default(), request.index),
        &value::calendar(request.time, |at| format!("{at:.0}")),
        &status,
        request.method().unwrap_or("-"),
        &printable(&caller(request)),
        &printable(&target(request)),
    ])
}

/// Aligns the cells. The widths are fixed, because later rows are not known yet.
fn line([entry, time, status, method, caller, target]: [&str; 6]) -> String {
    format!("{entry:>7}  {time:20}  {status:6}  {method:7}  {caller:20}  {target}\n")
}

/// Formats the caller as `cmtp audit entries` does: `NAME`, `DOOR(USER)` or `NAME@PEER`.
fn caller(request: &Request) -> String {
    let name = request.name.clone().or_else(|| request.caller().map(abbreviated));
    let name = name.unwrap_or_else(|| "-".to_owned());
    match request.user() {
        // [DOR-9] The user is the door's claim, so the line names both.
        Some(user) => format!("{name}({user})"),
        None if request.direction == Some(Direction::From) => format!("{name}@{}", peer(request)),
        None => name,
    }
}

/// Formats the target, or else the opcode, followed by any notes.
fn target(request: &Request) -> String {
    let opcode = request.entry.opcode.name().unwrap_or("-");
    let mut text = request.target.as_deref().unwrap_or(opcode).to_owned();
    if let Some(resolved) = request.resolved().last() {
        text += &format!(" -> {resolved}");
    }
    if request.direction == Some(Direction::To) && request.peer.is_some() {
        text += &format!(" at {}", peer(request));
    }
    let content = (request.content != Content::Readable).then_some(request.content.as_str());
    let cut = request.cut_note();
    let notes: Vec<_> =
        content.into_iter().chain(request.outcome()).chain(cut.as_deref()).collect();
    if notes.is_empty() { text } else { format!("{text} ({})", notes.join(", ")) }
}

fn peer(request: &Request) -> String {
    let name = request.peer_name.clone().or_else(|| request.peer.map(abbreviated));
    name.unwrap_or_else(|| "?".to_owned())
}

fn abbreviated(key: PublicKey) -> String {
    key.multibase().chars().take(KEY_WIDTH).collect()
}

/// Number of characters shown of a key, as in `cmtp audit entries`.
const KEY_WIDTH: usize = 12;
/// Bytes of output after which it is written.
const BUFFER: usize = 1 << 16;
/// The time between writes of a buffer that is not full.
const DELAY: Duration = Duration::from_millis(100);
