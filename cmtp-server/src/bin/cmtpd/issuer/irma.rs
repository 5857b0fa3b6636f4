//! `cmtpd issuer check` for an IRMA provider.

use anyhow::{Context, anyhow};
use cmtp_base::clock;
use cmtp_client::printable;
use cmtp_server::{Config, IrmaSettings, NodeKeys};
use cmtp_server_core::access::issuers::{ExpectedLogin, IrmaCheck};
use serde_json::json;

use super::{Check, print_subject, read_token, rejection_json};
use crate::output::print_json;
use crate::terminal::print_line;

impl Check {
    /// Verifies the result in `--token`, or else tests the server.
    pub(super) fn run_irma(&self, config: &Config, settings: &IrmaSettings) -> anyhow::Result<()> {
        let (name, url) = (&settings.name, &settings.url);
        let irma = IrmaCheck::new(settings).with_context(|| format!("issuer {name:?}"))?;
        let Some(path) = &self.token else {
            irma.probe(clock::now()).with_context(|| format!("issuer {name:?}, {url}"))?;
            let text = format!(
                "issuer {name}: {url} has the configured key, accepts the node's requests, and rejects \
                 unsigned ones"
            );
            return self.output.print(&json!({ "issuer": name, "url": url }), text);
        };
        let mut login = ExpectedLogin::default();
        (login.persona, login.code) = (self.persona, self.code.clone());
        if NodeKeys::is_in(&config.data) {
            login.node = Some(NodeKeys::load_or_create(&config.data)?.public());
        }
        let results = read_token(path)?;
        let verified =
            irma.verify(&Vec::from_iter(results.split_whitespace()), &login, clock::now());
        if self.output.is_json() {
            print_json(&json!({
                "issuer": name, "url": url, "good": verified.is_ok(), "subject": verified.as_ref().ok(),
                "refusal": verified.as_ref().err().map(rejection_json),
            }))?;
        } else if let Ok(subject) = &verified {
            print_line("the result is valid")?;
            for (is_checked, part) in [
                (
                    login.node.is_some(),
                    "node was not checked; set `data` in the configuration file",
                ),
                (login.persona.is_some(), "persona was not checked; pass --persona DID"),
                (login.code.is_some(), "connection was not checked; pass --code CODE"),
            ] {
                if !is_checked {
                    print_line(format_args!("  its {part}"))?;
                }
            }
            print_subject(subject)?;
        }
        let rejected = |it: cmtp_server::IssuerRefusal| {
            anyhow!("the result is rejected: {}", printable(&it.to_string()))
        };
        verified.map(drop).map_err(rejected)
    }
}
