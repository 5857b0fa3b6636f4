//! `cmtp login --show`: obtaining tokens from the identity providers that a node offers.

use anyhow::anyhow;
use clap::Args;
use cmtp_client::program::Shutdown;
use cmtp_client::{Connection, printable};
use cmtp_codec::session::Ask;

use super::irma::IrmaLogin;
use super::provider_http::ProviderHttp;
use super::{device, failed, stopped};
use crate::exit::{Exit, Failure, Outcome};

/// The providers that the user chose. [ISS-18] No other is contacted.
#[derive(Args)]
pub(super) struct Providers {
    /// Prove groups and attributes with this identity provider of the node; may be repeated. IRMA
    /// shows a QR code for the Yivi app, and OpenID Connect a link for a browser.
    #[arg(long = "show", value_name = "PROVIDER", conflicts_with = "always")]
    names: Vec<String>,
    /// Print the content of a QR code instead of drawing it.
    #[arg(long, requires = "names")]
    qr_text: bool,
}

impl Providers {
    pub(super) const fn is_empty(&self) -> bool {
        self.names.is_empty()
    }

    /// Returns a token from each provider. An IRMA result is valid only on `connection`.
    pub(super) async fn tokens(&self, connection: &Connection) -> Outcome<Vec<String>> {
        if self.is_empty() {
            return Ok(Vec::new());
        }
        let http = ProviderHttp {
            is_node_local: connection.remote_address().ip().to_canonical().is_loopback(),
        };
        let asks = connection.login_options().await.map_err(failed)?.asks;
        // Report a wrong name before the user does anything.
        self.names.iter().try_for_each(|name| find(&asks, name).map(drop))?;
        let mut shutdown = Shutdown::listen().map_err(Failure::usage)?;
        let mut tokens = Vec::new();
        for (position, name) in self.names.iter().enumerate() {
            if self.names[..position].contains(name) {
                continue;
            }
            // An IRMA server accepts a request only briefly, so each provider gets a new one.
            let options = connection.login_options().await.map_err(failed)?;
            let (ask, text) = (find(&options.asks, name)?, &options.text);
            if let Some(session) = &ask.irma {
                let login = IrmaLogin { http, session, text, as_text: self.qr_text };
                tokens.push(login.obtain(&mut shutdown).await?);
            } else if let Some(flow) = &ask.device {
                let token = shutdown.or(device::obtain(http, flow, &text.persona)).await;
                tokens.push(token.map_err(stopped)??);
            }
        }
        // The signal handlers can't be removed, and Ctrl-C must still work at the next prompt.
        tokio::spawn(
            async move { std::process::exit(Exit::stopped_by(shutdown.recv().await) as i32) },
        );
        Ok(tokens)
    }
}

fn find<'a>(asks: &'a [Ask], name: &str) -> Outcome<&'a Ask> {
    let providers = || asks.iter().filter_map(|ask| Some((ask.what.strip_prefix("issuer:")?, ask)));
    let error = match providers().find(|(listed, _)| *listed == name) {
        Some((_, ask)) if ask.has_flow() => return Ok(ask),
        Some(_) => anyhow!(
            "the node offers no device flow for {name}; pass a token with --outside FILE, or ask the operator to \
             set device-flow = true"
        ),
        None => {
            let names = providers().map(|(name, _)| printable(name)).collect::<Vec<_>>().join(", ");
            let names = if names.is_empty() { "none" } else { &names };
            anyhow!("the node has no identity provider {}; it has {names}", printable(name))
        }
    };
    Err(Failure::usage(error))
}
