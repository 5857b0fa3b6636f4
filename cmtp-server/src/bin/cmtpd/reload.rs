//! `cmtpd reload`.

mod report;
mod request;

use std::fs;
use std::process::ExitCode;

use clap::Args;
use cmtp_server_gateway::listener::self_signed;

pub(crate) use self::report::Report;
pub(crate) use self::request::{Request, Requests, announce_policy};
use crate::data::Data;
use crate::operator;
use crate::output::Output;
use crate::terminal::note;

/// Reload a running node, and report the result.
///
/// Like SIGHUP, this applies the node's configuration file, keys, policies and certificate without
/// closing connections. It then prints each error, each setting that needs a restart, and the node's
/// warnings. The node reads the file that it was started with; --config only locates the node.
///
/// A cluster member applies nothing, and reports how its file differs from the settings in force.
/// Change a cluster's configuration and policies with `cmtpd cluster apply`.
///
///   cmtpd reload
///   cmtpd reload --config /etc/cmtpd/cmtpd.toml --json
///
/// Exit codes: 0 if everything is in force; 1 if something was rejected, or the node does not respond; 2
/// for a usage error; 3 if no node is running on the data directory; 4 if a setting needs a restart.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Reload {
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

impl Reload {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let directory = self.data.directory()?;
        if !operator::is_running(&directory)? {
            return Ok(ExitCode::from(operator::NO_NODE));
        }
        let certificate = self_signed::path(&directory);
        let before = fs::read(&certificate).ok();
        let mut report = request::send(&directory)?;
        if let Some(now) = fs::read(&certificate).ok().filter(|it| Some(it) != before.as_ref()) {
            let is_extended = before.is_some_and(|it| now.starts_with(&it));
            let names = if is_extended { "the new host name" } else { "all local host names" };
            report.warnings.push(format!(
                "the node made a certificate; callers of {names} need the current {}",
                certificate.display()
            ));
        }
        self.output.print(&report, report.summary())?;
        report.errors.iter().for_each(note);
        for key in &report.needs_restart {
            note(format_args!("{key} has changed, but takes effect only after a restart"));
        }
        for warning in &report.warnings {
            note(format_args!("warning: {warning}"));
        }
        Ok(match (report.errors.is_empty(), report.needs_restart.is_empty()) {
            (false, _) => ExitCode::FAILURE,
            (true, false) => ExitCode::from(NEEDS_RESTART),
            (true, true) => ExitCode::SUCCESS,
        })
    }
}

const NEEDS_RESTART: u8 = 4;
