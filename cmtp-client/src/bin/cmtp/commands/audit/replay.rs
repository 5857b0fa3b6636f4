//! `cmtp audit replay`.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::{Args, ColorChoice};
use cmtp_client::audit::open_journal;
use cmtp_client::{Existing, walk, write_whole};
use cmtp_codec::Verdict;
use cmtp_codec::fleet::Pin;
use cmtp_spec::limits;
use cmtp_view::page_with_download;

use crate::commands::audit::execute::execute;
use crate::commands::contract::with_stack;
use crate::commands::verify;
use crate::did_web;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal;

/// Step through a saved exchange: its layers, hashes, signatures, seal and receipts.
///
/// On a terminal, press Enter for the next step or q to quit. Otherwise, or with --all, every step
/// is printed. --html writes a self-contained page for readers who do not know CMTP. It shows a
/// timeline, the request, the response and what they prove. It also embeds the whole file as a
/// download, up to 16 MiB; use `cmtp disclose` first to withhold parts.
///
///   cmtp audit replay response.cmtp
///   cmtp audit replay response.cmtp --all | less
///   cmtp audit replay response.cmtp --html response.html
///   cmtp audit show ~/.local/share/cmtpd 17 --save message.cmtp && cmtp audit replay message.cmtp
///
/// --execute runs a contract write again on the code and rows in the node's archive, and reports
/// the first difference. It trusts the archive's earlier entries; `cmtp audit verify --execute`
/// checks all of them. For a forwarded call, pass the archive of the node that served it.
///
///   cmtp audit replay transfer.cmtp --execute --archive audit --keys audit.keys
///
/// Exit codes: 0 success, 2 no such file, 4 verification failed, 5 steps that break the protocol's
/// rules, or an unknown node (with --execute).
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Replay {
    /// File from `cmtp call --save` or `cmtp audit show --save`.
    file: String,
    /// DID of the node to trust, did:web:DOMAIN, or the ID of a fleet [default: every node in CMTP_HOME/known_nodes]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin_or_fleet)]
    pin: Option<Pin>,
    /// Print every step without pausing.
    #[arg(long, conflicts_with = "json")]
    all: bool,
    /// Write an HTML page to this file instead, replacing any existing file.
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    html: Option<PathBuf>,
    /// Run the contract again, and compare the response and the changes.
    #[arg(long, requires = "archive", conflicts_with_all = ["all", "html"])]
    execute: bool,
    /// Archive from `cmtp audit export`, or a node's data directory, for --execute.
    #[arg(long, value_name = "DIR", requires = "execute")]
    archive: Option<PathBuf>,
    /// File with the keys of the archive's records.
    #[arg(long, value_name = "FILE", requires = "archive")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

impl Replay {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        let bytes = terminal::read_file(&self.file, limits::STORED_MAX)?;
        let report = verify::report(bytes.clone(), self.pin)?;
        let check = || verify::valid(&report, self.pin).map_err(|it| it.about(self.file.clone()));
        // Steps that break the process are shown before the error.
        let replay = report.exchange.as_deref().map_or_else(check, Ok)?.replay.clone();
        if let Some(archive) = &self.archive {
            check()?;
            if replay.verdict != Verdict::Authentic {
                let error = anyhow::anyhow!(
                    "{} is not from a known node; pass the node's DID with --pin",
                    self.file
                );
                return Err(Failure::new(Exit::NotAuthentic, error));
            }
            let journal = open_journal(archive, self.keys).map_err(Failure::usage)?;
            return with_stack(|| execute(&replay, journal, self.format));
        }
        if let Some(path) = &self.html {
            terminal::check_output("--html", path)?;
            let page = page_with_download(&replay, &download_name(&self.file), &bytes);
            let written = write_whole(path, page.as_bytes(), Existing::Replace);
            written.map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?;
        } else if self.format.json {
            self.format.print_if_json(&cmtp_client::json(&replay))?;
        } else {
            let waits = !self.all && io::stdout().is_terminal() && io::stdin().is_terminal();
            for step in walk(&replay, terminal::style(&io::stdout(), color)) {
                terminal::write_out(format!("{step}\n").as_bytes())?;
                if waits && !proceed() {
                    break;
                }
            }
        }
        check()?;
        Ok(Exit::Success)
    }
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
