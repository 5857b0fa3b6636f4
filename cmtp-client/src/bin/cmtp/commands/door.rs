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

/// Let programs of this machine call a node by HTTP.
///
/// The path is a target. What asks needs no library: the door calls the node as `cmtp call` does, signed by your identity, and
/// verifies each answer. Programs may read all that you may; --scope lets them read less, --write lets them write.
///
///   cmtp door cmtp://127.0.0.1 --socket ~/.cmtp-door/socket &
///   curl --unix-socket ~/.cmtp-door/socket http://d/0xS:echo -d hi
///   curl --unix-socket ~/.cmtp-door/socket http://d/0xS:echo -d hi -H 'accept: application/cmtp' > hi.cmtp
///   cmtp verify hi.cmtp --asked 0xS:echo --data hi
///   cmtp door cmtp://127.0.0.1 --socket ~/.cmtp-door/socket --write '0xS:0x001:**'
///   cmtp door cmtp://127.0.0.1 --open
///
/// Whoever reaches the socket calls as you, so its folder has to be yours alone (mode 0700). The door runs until Ctrl-C or SIGTERM.
///
/// Exit codes: 0; 2 for usage; 3 where there is no node, or another than the one meant.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Door {
    #[command(flatten)]
    node: NodeArg,
    /// Where programs reach the door: a unix socket, made in a folder that is yours alone [default: door/socket in CMTP_HOME].
    #[arg(long, value_name = "PATH")]
    socket: Option<PathBuf>,
    /// Open a page in your browser that shows each call through this door, and verifies it there.
    #[arg(long)]
    open: bool,
    /// A pattern of what programs may read, such as '0xS:**'; may be repeated. Without this, all that you may.
    /// A name needs a pattern for itself and one for its target.
    #[arg(long, value_name = "PATTERN", value_parser = Pattern::parse)]
    scope: Vec<Pattern>,
    /// A pattern of what programs may write, such as '0xS:0x001:**'; may be repeated. Without this, nothing.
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
        config.keeps_recent = self.open;
        config.warn = |warning| say!("cmtp: {warning}");
        let home = caller.home.as_ref();
        let socket = self.socket.or_else(|| Some(home?.file("door/socket")));
        let socket = socket.context("--socket: there is no CMTP_HOME to put it in; name a path");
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

/// Reads a pattern of writes, which may be spelled in the write form, as targets are.
fn write_pattern(text: &str) -> Result<Pattern, cmtp_codec::PatternError> {
    match text.split_once(':') {
        Some((opcode, rest)) if opcode.starts_with("0x") => {
            Pattern::parse(&format!("{}:{rest}", opcode.trim_end_matches('W')))
        }
        _ => Pattern::parse(text),
    }
}
