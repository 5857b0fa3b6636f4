//! `cmtpd console`.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Context, bail};
use clap::Args;
use cmtp_client_door::PageAccess;
use cmtp_server::ConsoleSettings;
use cmtp_server_core::config::JOURNAL;
use cmtp_server_store::journal::is_in_use;

use crate::data::Data;
use crate::terminal::{note, print_line};

/// Open the console in a browser, to find calls and download their proofs.
///
/// The node must run on this machine with `cmtpd serve --console`. The command prints a link, and
/// opens it if there is a browser. The link works once, and logs in the user console/owner, who sees
/// all calls. On a server, forward the port with `ssh -L 9435:127.0.0.1:9435`, and open the link on
/// your own machine.
///
///   cmtpd console
///   cmtpd console --config /etc/cmtpd.toml
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Console {
    #[command(flatten)]
    data: Data,
}

impl Console {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        open(&self.data.path()?)
    }
}

/// Prints the link to the console of the node that runs on `data`, and opens it in a browser.
pub(crate) fn open(data: &Path) -> anyhow::Result<()> {
    let file = std::path::absolute(data.join(ConsoleSettings::LINK_FILE))?;
    let launcher = read_when_ready(data, &file)?;
    let link = PageAccess::link_in(&launcher);
    print_line(link.with_context(|| format!("{} is damaged; restart the node", file.display()))?)?;
    // Without a browser, the user opens the link.
    let mut opener = Command::new(PageAccess::OPENER);
    let _opened =
        opener.arg(&file).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).spawn();
    note("if no browser has opened, use this link; it works once");
    Ok(())
}

/// Reads the link's file. The node may have been started just before.
fn read_when_ready(data: &Path, file: &Path) -> anyhow::Result<String> {
    let deadline = Instant::now() + START_TIMEOUT;
    loop {
        let is_running = is_in_use(&data.join(JOURNAL)).unwrap_or(false);
        match fs::read_to_string(file) {
            Ok(launcher) if is_running => return Ok(launcher),
            Err(error) if error.kind() != ErrorKind::NotFound => {
                bail!("can't read {}: {error}; run this as the node's user", file.display());
            }
            _ if Instant::now() < deadline => sleep(Duration::from_millis(50)),
            _ if is_running => bail!(
                "the node in {} has no console on a loopback address. If its console has a host name, log in \
                 there with a key from `cmtpd api-key add NAME --for console --group GROUP`; otherwise see its log, or restart it with --console",
                data.display()
            ),
            _ => bail!(
                "no node is running on {}; start one with `cmtpd serve --console`, or pass its --data or --config",
                data.display()
            ),
        }
    }
}

const START_TIMEOUT: Duration = Duration::from_secs(3);
