//! `cmtp audit replay`.

use std::cell::OnceCell;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use anyhow::anyhow;
use bytes::Bytes;
use clap::{Args, ColorChoice};
use cmtp_client::audit::{Executed, execute, open_journal};
use cmtp_client::{Existing, write_whole};
use cmtp_client_audit::find_inner_calls;
use cmtp_spec::limits;
use cmtp_view::{CallTree, Exchange, TreeCall, TreeEvidence, evaluate};
use serde_json::json;

use crate::commands::contract::with_stack;
use crate::commands::verify::{self, TrustedNodes, display};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal;

/// Step through saved exchanges: their layers, hashes, signatures, seal and receipts.
///
/// On a terminal, press Enter for the next step or q to skip the rest. Otherwise, or with --all, every step
/// is printed. --html writes a self-contained page for readers who do not know CMTP. It shows a
/// timeline, the request, the response and what they prove. It also embeds the whole file as a
/// download, up to 16 MiB; use `cmtp disclose` first to withhold parts.
///
///   cmtp audit replay response.cmtp
///   cmtp audit replay *.cmtp --all --pin did:key:z6Mk… --key-list archive/key-list | less
///   cmtp audit replay response.cmtp --html response.html
///   cmtp audit show ~/.local/share/cmtpd 17 --save message.cmtp && cmtp audit replay message.cmtp
///
/// A call with inner calls ends with their tree. It has those in the other files, or with --archive all
/// of them. The exit code is 4 if one is missing from the archive or swapped.
///
///   cmtp audit replay order.cmtp --archive audit --keys audit.keys
///
/// --execute runs a contract write again on the code and rows in the node's archive, and reports
/// the first difference. It trusts the archive's earlier entries; `cmtp audit verify --execute`
/// checks all of them. For a forwarded call, pass the archive of the node that served it.
///
///   cmtp audit replay transfer.cmtp --execute --archive audit --keys audit.keys
///
/// The verdict and the exit code are those of `cmtp verify`: 0 authentic, 2 no such file, 4 invalid,
/// 5 not authentic. --execute needs an authentic file, and exits 4 for a difference.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Replay {
    /// Files from `cmtp call --save` or `cmtp audit show --save`. With several, the worst result sets
    /// the exit code: 4, then 2, then 5.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    #[command(flatten)]
    nodes: TrustedNodes,
    /// Print every step without pausing.
    #[arg(long, conflicts_with = "json")]
    all: bool,
    /// Write an HTML page to this file instead, replacing any existing file.
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    html: Option<PathBuf>,
    /// Run the contract again, and compare the response and the changes.
    #[arg(long, requires = "archive", conflicts_with_all = ["all", "html"])]
    execute: bool,
    /// Archive from `cmtp audit export`, or a node's data directory, for inner calls and --execute.
    #[arg(long, value_name = "DIR", conflicts_with = "html")]
    archive: Option<PathBuf>,
    /// File with the keys of the archive's records.
    #[arg(long, value_name = "FILE", requires = "archive")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

impl Replay {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        self.nodes.check()?;
        if self.html.is_some() && self.files.len() > 1 {
            return Err(anyhow!("--html writes the page of one proof; pass one file").into());
        }
        let calls = OnceCell::new();
        verify::each_file(&self.files, self.format, |file| self.replay(file, &calls, color))
    }

    fn replay(&self, file: &str, calls: &OnceCell<Vec<TreeCall>>, color: ColorChoice) -> Outcome {
        let bytes = Bytes::from(terminal::read_file(file, limits::STORED_MAX)?);
        let (expected, pin) = self.nodes.choose(&self.nodes.expectations(&bytes)?, file, &bytes);
        let report = evaluate(bytes.clone(), &expected);
        self.nodes.check_signer(&report)?;
        let authentic = verify::authentic(&report, pin).map_err(|it| it.about(file.to_owned()));
        if let Some(archive) = self.archive.as_ref().filter(|_| self.execute) {
            let replay = &authentic?.replay;
            let journal = open_journal(archive, self.keys.clone()).map_err(Failure::usage)?;
            return with_stack(|| match execute(replay, journal) {
                Ok(executed) => self.print_executed(executed),
                Err(error) if error.is_invalid() => Err(Failure::invalid(error)),
                Err(error) => Err(Failure::usage(error)),
            });
        }
        let shown = report.valid().filter(|_| self.html.is_none());
        let tree = shown.map(|exchange| self.tree(exchange, calls)).transpose()?.flatten();
        let fault = tree.as_ref().and_then(CallTree::fault);
        if self.format.json {
            let mut message = display::json(&report, pin);
            let view = &mut message.members;
            view["file"] = json!(file);
            if let Some(tree) = &tree {
                view["inner_calls"] = tree.json();
            }
            if fault.is_some() {
                view["verdict"] = json!(INVALID);
            }
            terminal::write_message(&message)?;
        } else if let Some(exchange) = &report.exchange {
            // The steps of a file that is not authentic are shown before the error.
            match &self.html {
                Some(path) => write_page(path, exchange, file, &bytes)?,
                None => self.print_steps(exchange, tree.is_some(), color)?,
            }
        }
        if let Some(tree) = tree.filter(|_| !self.format.json) {
            let verdict = if fault.is_some() { INVALID } else { report.verdict.name() };
            terminal::write_line(&format!(
                "{}verdict  {verdict}, with {}",
                tree.text(),
                tree.summary()
            ))?;
        }
        match fault {
            Some(fault) => Err(Failure::invalid(anyhow!(fault)).about(file.to_owned())),
            None => authentic.map(|_| Exit::Success),
        }
    }

    /// Returns the tree of a call that has inner calls. `calls` caches those of all files.
    fn tree(
        &self,
        exchange: &Exchange,
        calls: &OnceCell<Vec<TreeCall>>,
    ) -> Outcome<Option<CallTree>> {
        let message = &exchange.replay.message;
        let root = TreeCall::of(message);
        let mut evidence = TreeEvidence::default();
        if let Some(archive) = &self.archive {
            let journal = open_journal(archive, self.keys.clone()).map_err(Failure::usage)?;
            evidence = find_inner_calls(message, exchange.node, journal).map_err(Failure::usage)?;
        }
        if self.files.len() > 1 && root.as_parent().is_some() {
            let all = || self.files.iter().filter_map(|file| self.authentic_call(file)).collect();
            evidence.calls.extend_from_slice(calls.get_or_init(all));
        }
        Ok(CallTree::new(&root, &evidence))
    }

    /// Reads a file ahead of its own replay, which reports any error. A pipe can be read only once.
    fn authentic_call(&self, file: &str) -> Option<TreeCall> {
        let file = Some(file).filter(|it| Path::new(it).is_file())?;
        let bytes = Bytes::from(terminal::read_file(file, limits::STORED_MAX).ok()?);
        let (expected, _) = self.nodes.choose(&self.nodes.expectations(&bytes).ok()?, file, &bytes);
        let report = evaluate(bytes.clone(), &expected);
        let exchange = report.valid().filter(|_| report.verdict.is_success())?;
        Some(TreeCall::of(&exchange.replay.message))
    }

    fn print_executed(&self, executed: Executed) -> Outcome {
        let Executed { entry, rows_read, rows_written, is_after_gap, .. } = executed;
        let source = match is_after_gap {
            false => "verified against earlier entries",
            true => "as the node reports them, because earlier entries have expired",
        };
        let text = format!(
            "executed again: the same response and the same changes (entry {entry})\n  \
             rows written {rows_written}\n  rows read    {rows_read}, {source}\n  {TRUSTED}"
        );
        let result = json!({
            "entry": entry,
            "rows_written": rows_written,
            "rows_read": rows_read,
            "after_gap": is_after_gap,
        });
        self.format.print(&text, &result)?;
        Ok(Exit::Success)
    }

    fn print_steps(
        &self,
        exchange: &Exchange,
        has_tree: bool,
        color: ColorChoice,
    ) -> anyhow::Result<()> {
        let waits = !self.all && io::stdout().is_terminal() && io::stdin().is_terminal();
        let mut steps = exchange.walk(terminal::style(&io::stdout(), color));
        let notes = display::known_node(exchange).into_iter().chain(exchange.full_caveats());
        if let Some(verdict) = steps.last_mut() {
            // The only verdict follows the tree.
            if has_tree {
                *verdict = verdict.replacen("verdict  ", "proof    ", 1);
            }
            verdict.extend(notes.map(|note| format!("    {note}\n")));
        }
        for step in steps {
            terminal::write_out(format!("{step}\n").as_bytes())?;
            if waits && !proceed() {
                break;
            }
        }
        Ok(())
    }
}

/// Writes the page for the `exchange` in `file`, which has `bytes`.
fn write_page(path: &Path, exchange: &Exchange, file: &str, bytes: &[u8]) -> anyhow::Result<()> {
    terminal::check_output("--html", path)?;
    let page = exchange.page_with_download(&download_name(file), bytes);
    let written = write_whole(path, page.as_bytes(), Existing::Replace);
    written.map_err(|error| anyhow!("{}: {error}", path.display()))
}

/// Returns the file's name, unless a shell would interpret it. The page has it in a command, and
/// the file's sender chose it.
fn download_name(file: &str) -> String {
    let name = Path::new(file).file_name().unwrap_or_default().to_string_lossy();
    let is_plain = name.chars().all(|it| it.is_alphanumeric() || "._-".contains(it));
    if is_plain && !name.starts_with('-') { name.into_owned() } else { "proof.cmtp".to_owned() }
}

/// Waits for Enter. Returns `false` if the user quits.
fn proceed() -> bool {
    eprint!("[Enter] ");
    let mut line = String::new();
    let read = io::stderr().flush().and_then(|()| io::stdin().read_line(&mut line));
    matches!(read, Ok(1..)) && !line.trim().eq_ignore_ascii_case("q")
}

const INVALID: &str = "invalid";
const TRUSTED: &str =
    "earlier entries were trusted, not executed; `cmtp audit verify --execute` checks them";
