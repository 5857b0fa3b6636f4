//! `cmtp door`.

mod listener;
mod page;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use clap::Args;
use cmtp_client::door::{Gateway, GatewayConfig, Scope};
use cmtp_codec::Pattern;

use crate::caller::CallerArgs;
use crate::commands::door::listener::{Socket, serve};
use crate::commands::door::page::Page;
use crate::connect::with_channel;
use crate::endpoint::NodeArg;
use crate::exit::{Exit, Failure, Outcome, catch_signals};
use crate::terminal::{self, say};

/// Run the door, a local HTTP proxy to a node.
///
/// The HTTP path is the target, so programs need no CMTP library. Like `cmtp call`, the door calls
/// the node with your identity and verifies each response. By default, programs may read everything
/// that you may, and write nothing. --scope restricts reads, and --write allows writes.
///
///   cmtp door cmtp://127.0.0.1 --socket ~/.cmtp-door/socket &
///   curl --unix-socket ~/.cmtp-door/socket http://d/0xS:echo -d hi
///   curl --unix-socket ~/.cmtp-door/socket http://d/0xS:echo -d hi \
///     -H 'accept: application/cmtp' -o hi.cmtp
///   cmtp verify hi.cmtp --asked 0xS:echo --data hi
///   cmtp door cmtp://127.0.0.1 --socket ~/.cmtp-door/socket --write '0xS:0x001:**'
///   cmtp door cmtp://127.0.0.1 --open
///
/// Anyone who can reach the socket calls as you, so its directory must be private (mode 0700). The
/// door runs until Ctrl-C or SIGTERM.
///
/// Exit codes: 0 success, 2 usage error, 3 connection or trust error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Door {
    #[command(flatten)]
    node: NodeArg,
    /// Unix socket to listen on, in a private directory [default: door/socket in CMTP_HOME]
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Open a browser page that lists and verifies each call through this door.
    #[arg(long)]
    open: bool,
    /// Limit reads to this pattern, such as '0xS:**'; may be repeated. A name needs one pattern for
    /// itself and one for its target.
    #[arg(long, value_name = "PATTERN", value_parser = Pattern::parse)]
    scope: Vec<Pattern>,
    /// Allow writes to this pattern, such as '0xS:0x001:**'; may be repeated.
    #[arg(long, value_name = "PATTERN", value_parser = write_pattern)]
    write: Vec<Pattern>,
    #[command(flatten)]
    caller: CallerArgs,
}

impl Door {
    pub(crate) fn run(self) -> Outcome {
        let url = self.node.url()?;
        let caller = Arc::new(self.caller.caller().map_err(Failure::usage)?);
        let mut config = GatewayConfig::default();
        config.scope = Scope { read: self.scope, write: self.write };
        config.record_recent = self.open;
        config.warn = |warning| say!("cmtp: {warning}");
        let home = caller.home.as_ref();
        let socket = self.socket.or_else(|| Some(home?.file("door/socket")));
        let socket =
            socket.context("--socket: there is no CMTP_HOME for the default socket; pass a path");
        let socket = socket.map_err(Failure::usage)?;
        with_channel(&caller, &url, self.caller.pin, async |channel| {
            let (_socket, listener) = Socket::bind(&socket)?;
            let mut shutdown = catch_signals()?;
            let gateway = Gateway::new(channel.clone(), config);
            let path = terminal::printable(&socket.display().to_string());
            terminal::write_line(&format!("door to {} listens on {path}", url.authority()))?;
            let _launcher = match self.open {
                true => {
                    Some(Page::open(&gateway, channel, &caller, url.authority(), &socket).await?)
                }
                false => None,
            };
            let Err(signal) = shutdown.or(serve(listener, gateway.router())).await;
            say!("cmtp: stopped by {signal}");
            Ok(Exit::Success)
        })
    }
}

/// Parses a `--write` pattern. Its opcode may be in the read or the write form.
fn write_pattern(text: &str) -> Result<Pattern, cmtp_codec::PatternError> {
    match text.split_once(':') {
        Some((opcode, rest)) if opcode.starts_with("0x") => {
            Pattern::parse(&format!("{}:{rest}", opcode.trim_end_matches('W')))
        }
        _ => Pattern::parse(text),
    }
}
