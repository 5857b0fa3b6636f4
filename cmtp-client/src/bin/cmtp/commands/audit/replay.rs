//! `cmtp audit replay`.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::{Args, ColorChoice};
use cmtp_client::audit::open_journal;
use cmtp_client::{Existing, SavedFile, page, walk, write_whole};
use cmtp_codec::{Digest, PublicKey, Verdict};
use cmtp_spec::limits;

use crate::commands::audit::execute::execute;
use crate::commands::contract::with_stack;
use crate::commands::verify;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal;

/// Walk through a saved exchange step by step: each layer, what is hashed of it, who signed it, the seal, the receipts.
///
/// On a terminal each step waits for the Enter key (q ends it); else, and with --all, everything is printed. With
/// --html one page is written that needs no other file and loads nothing: first who asked what of whom, what was answered and what
/// that proves, for readers who know nothing of CMTP.
///
///   cmtp audit replay answer.cmtp
///   cmtp audit replay answer.cmtp --all | less
///   cmtp audit replay answer.cmtp --html answer.html
///   cmtpd journal export 17 > message.cmtp && cmtp audit replay message.cmtp
///
/// With --execute a contract's write is run again, on the code and rows that the node's archive has, and the first difference
/// is named. The archive's earlier entries are trusted; `cmtp audit verify --execute` checks all of them.
///
///   cmtp audit replay transfer.cmtp --execute --archive audit --keys audit.keys
///
/// Exit codes: 0, 2 where there is no such file, 4 where something does not hold; with --execute 5 for an unknown node.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Replay {
    /// A file that `cmtp call --save` or `cmtpd journal export` wrote.
    file: String,
    /// The DID of the node to trust; without it all known nodes are (file known_nodes in CMTP_HOME).
    #[arg(long, value_name = "DID")]
    pin: Option<PublicKey>,
    /// Print everything, and wait for nobody.
    #[arg(long, conflicts_with = "json")]
    all: bool,
    /// Write a page of HTML to this file instead; one that is there is replaced.
    #[arg(long, value_name = "FILE", conflicts_with = "json")]
    html: Option<PathBuf>,
    /// Run the contract again, and compare answer and changes.
    #[arg(long, requires = "archive", conflicts_with_all = ["all", "html"])]
    execute: bool,
    /// For --execute: what `cmtp audit export` wrote, or a node's data folder.
    #[arg(long, value_name = "FOLDER", requires = "execute")]
    archive: Option<PathBuf>,
    /// The keys of the archive's records.
    #[arg(long, value_name = "FILE", requires = "archive")]
    keys: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

impl Replay {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        let bytes = terminal::read_file(&self.file, limits::STORED_MAX)?;
        let replay = verify::replay(&bytes, self.pin, None);
        let replay = replay.map_err(|fault| Failure::invalid(fault.context(self.file.clone())))?;
        if let Some(archive) = &self.archive {
            verify::check_process(&replay).map_err(Failure::invalid)?;
            if replay.verdict != Verdict::Authentic {
                let error = anyhow::anyhow!(
                    "{} is of no node that you know; name it with --pin",
                    self.file
                );
                return Err(Failure::new(Exit::NotAuthentic, error));
            }
            let journal = open_journal(archive, self.keys).map_err(Failure::usage)?;
            return with_stack(|| execute(&replay.message, journal, self.format));
        }
        if let Some(path) = &self.html {
            terminal::check_parent_dir("--html", path)?;
            let name = Path::new(&self.file).file_name().unwrap_or_default();
            let name = name.to_string_lossy().into_owned();
            let page = page(&replay, Some(&SavedFile { name, digest: Digest::of(&bytes) }));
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
        verify::check_process(&replay).map_err(Failure::invalid)?;
        Ok(Exit::Success)
    }
}

/// Waits for the Enter key; `false` where the reader has seen enough.
fn proceed() -> bool {
    eprint!("[Enter] ");
    let mut line = String::new();
    let read = io::stderr().flush().and_then(|()| io::stdin().read_line(&mut line));
    matches!(read, Ok(1..)) && !line.trim().eq_ignore_ascii_case("q")
}
