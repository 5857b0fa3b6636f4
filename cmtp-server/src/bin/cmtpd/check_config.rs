//! `cmtpd check-config`.

use std::error::Error;
use std::path::PathBuf;

use anyhow::{Context, bail};
use clap::Args;
use cmtp_bus::BusServer;
use cmtp_client::policy::Policies;
use cmtp_server::https::Https;
use cmtp_server::{
    Bus, Config, ConfigError, Destination, KeySource, NodeError, Services, check_export_files,
};
use cmtp_server_core::access::issuers::{IrmaCheck, IssuerCheck};
use serde_json::json;

use crate::output::{Output, print_json};
use crate::owner;
use crate::policy::mcp_warnings;
use crate::terminal::{note, write_out};

/// Validate a configuration file and print the effective settings.
///
/// The output includes defaults. Nothing is started, fetched or written. An error names the file
/// and the problem, and usually a line: that of the key or of its table. Run `cmtpd init -` to see
/// every key. A certificate that clients would reject gives a warning.
///
///   cmtpd check-config /etc/cmtpd.toml && cmtpd reload --config /etc/cmtpd.toml
///   cmtpd check-config cmtpd.toml --json | jq .effective.limits
///
/// Exit codes: 0 if the file is valid; 1 if it is not; 2 for a usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct CheckConfig {
    /// Configuration file to validate.
    file: PathBuf,
    /// Accept routes with bus-auth = "none", as `cmtpd serve --insecure-bus` does.
    #[arg(long)]
    insecure_bus: bool,
    #[command(flatten)]
    output: Output,
}

impl CheckConfig {
    pub(crate) fn run(self) -> anyhow::Result<()> {
        let mut config = Config::from_file(&self.file)?;
        config.insecure_bus = self.insecure_bus;
        config.remarks.iter().for_each(note);
        config
            .check()
            .map_err(anyhow::Error::from)
            .and_then(|()| Ok(check_routes(&config)?))
            .and_then(|()| check_bus(&config))
            .and_then(|()| check_issuers(&config))
            .and_then(|()| check_certificate(&config))
            .and_then(|()| Ok(config.export.iter().try_for_each(check_export_files)?))
            .with_context(|| self.file.display().to_string())?;
        check_policies(&config);
        if self.output.is_json() {
            let effective: serde_json::Value = toml::from_str(&config.to_toml())?;
            print_json(&json!({ "good": true, "effective": effective }))?;
        } else {
            write_out(config.to_toml().as_bytes())?;
        }
        Ok(())
    }
}

/// A certificate that clients reject is only a warning, because the node starts with it.
fn check_certificate(config: &Config) -> anyhow::Result<()> {
    Https::check_files(config)?.iter().for_each(note);
    Ok(())
}

/// Warns of policies that tools escape. `cmtpd policy check` reports those that can't be loaded.
fn check_policies(config: &Config) {
    if config.mcp_endpoints().is_empty() {
        return;
    }
    if let Ok(policies) =
        owner::in_policy_folder(config, || Policies::load(&config.policy_folder()))
    {
        for warning in mcp_warnings(config, &policies) {
            note(format_args!("warning: {warning}"));
        }
    }
}

/// Checks that each route has a destination.
///
/// A missing NATS URL is only a warning, because it may be given on the command line.
fn check_routes(config: &Config) -> Result<(), NodeError> {
    let services = Services::default();
    for route in &config.routes {
        match route.service() {
            Destination::Local(name) if !services.has(name) => {
                return Err(NodeError::no_service(name, &services));
            }
            Destination::Nats(_) | Destination::PlainNats(_) if config.bus == Bus::Local => {
                let target = route.target.to_string();
                note(NodeError::NoBus { target });
            }
            Destination::Http(http) => {
                let target = route.target.to_string();
                http.check_files().map_err(|error| ConfigError::Http { target, error })?;
            }
            _ => {}
        }
    }
    if config.audit.stream && config.bus == Bus::Local {
        note(NodeError::NoBusForAudit);
    }
    Ok(())
}

/// Checks the credential and TLS files of the NATS URL.
fn check_bus(config: &Config) -> anyhow::Result<()> {
    if let Bus::Nats(url) = &config.bus
        && let Err(error) = BusServer::all_in(url)
    {
        bail!("bus: {}", error.source().unwrap_or(&error));
    }
    Ok(())
}

/// Checks that key set files are readable. `cmtpd issuer check` covers key sets at a URL.
fn check_issuers(config: &Config) -> anyhow::Result<()> {
    for issuer in &config.issuers {
        if let KeySource::File(_) = issuer.jwks {
            IssuerCheck::new(issuer).with_context(|| format!("issuer {:?}", issuer.name))?;
        }
    }
    for irma in &config.irma {
        IrmaCheck::new(irma).with_context(|| format!("issuer {:?}", irma.name))?;
    }
    Ok(())
}
