//! The gateway and the console of `cmtpd serve`: their flags, their start and their stop.

use std::path::PathBuf;
use std::str::FromStr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use clap::{Args, ValueEnum};
use cmtp_client::text;
use cmtp_codec::http::ApiName;
use cmtp_server::https::{Https, prepare_apis};
use cmtp_server::{Config, ConsoleSettings, HttpsSettings, Node};
use cmtp_server_core::config::has_tunnel;
use cmtp_server_gateway::listener::bind;
use futures::future::OptionFuture;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::task::JoinHandle;

use crate::terminal::note;
use crate::{error_chain, owner};

/// The flags that turn the gateway on or off, and choose its certificate.
#[derive(Args)]
pub(super) struct HttpsFlags {
    /// Serve the API over HTTPS under this host name, such as api.example.com or localhost:8443.
    ///
    /// Without API=, the host name goes to the one API that has none yet. If there are several such
    /// APIs, pass the flag once for each, as in --https orders=orders.example.com. For localhost, the
    /// node makes its own certificate and listens only on this machine. Create API keys with `cmtpd
    /// api-key add`. The value `off` overrides `[https]` and `console` in the configuration file.
    #[arg(long, value_name = "[API=]HOST[:PORT]")]
    https: Vec<Public>,
    /// Accept signed calls through a WebSocket on the gateway, for networks without UDP and for web pages.
    ///
    /// Everyone who reaches the gateway can then log in and use the permits of your policies, as on the UDP
    /// port. With this flag, --https needs no API. It is the same as `tunnel = true` under `[https]`.
    #[arg(long)]
    tunnel: bool,
    /// Get and renew the certificates from Let's Encrypt, or from this ACME directory.
    ///
    /// This accepts the certificate authority's terms. It must reach the gateway on port 443.
    #[arg(long, value_name = "URL", num_args = 0..=1, default_missing_value = HttpsSettings::LETS_ENCRYPT)]
    acme: Option<String>,
    /// PEM file with the certificate for --https and its intermediates. Reloaded when it changes.
    #[arg(long, value_name = "FILE", requires = "key", conflicts_with = "acme")]
    cert: Option<PathBuf>,
    /// PEM file with the certificate's private key.
    #[arg(long, value_name = "FILE", requires = "cert")]
    key: Option<PathBuf>,
    /// The party that checks the credentials of calls to the APIs of --api [default: node]
    #[arg(long, value_name = "PARTY", requires_all = ["api", "https"])]
    auth: Option<Auth>,
    /// Serve the console, a page for finding calls and their proofs [default: 127.0.0.1:9435]
    ///
    /// On a loopback address, open it with `cmtpd console`. With a host name of its own, such as
    /// console.example.com, the gateway serves it to staff and customers.
    #[arg(long, value_name = "HOST|ADDRESS", num_args = 0..=1, default_missing_value = ConsoleSettings::DEFAULT)]
    console: Option<ConsoleSettings>,
}

/// A value of `--auth`.
#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Auth {
    /// Callers need an API key of the node, or the token of an identity provider
    Node,
    /// Every request reaches the API, which authenticates its callers itself
    Api,
}

/// A value of `--https`.
#[derive(Clone)]
enum Public {
    Off,
    Host { api: Option<ApiName>, host: String, port: Option<u16> },
}

/// A listener that serves.
pub(super) struct Serving {
    pub(super) https: Arc<Https>,
    task: JoinHandle<std::io::Result<()>>,
}

impl HttpsFlags {
    /// Returns whether the node has a gateway, or a console on a loopback address.
    pub(super) fn has_gateway(&self, config: &Config) -> bool {
        let is_off = matches!(self.https[..], [Public::Off]) && self.console.is_none();
        config.https.is_some() || config.console_address().is_some() && !is_off
    }

    /// Runs a `step` of the gateway's start, if there is a gateway. If that has only the console of the
    /// configuration file, a failure is a warning, because such a file has always started a node.
    pub(super) fn start<T, E: Into<anyhow::Error>>(
        &self,
        config: &Config,
        step: impl FnOnce() -> Result<T, E>,
    ) -> anyhow::Result<Option<T>> {
        match self.has_gateway(config).then(step).transpose().map_err(Into::into) {
            Err(error) if config.https.is_none() && self.console.is_none() => {
                tracing::warn!("the console is not served: {}", error_chain(&error));
                Ok(None)
            }
            result => result,
        }
    }

    /// Gives the console and each new public API their directories and their policies.
    pub(super) async fn prepare(&self, node: &Node, config: &Config) -> anyhow::Result<()> {
        if self.has_gateway(config) {
            prepare_apis(node, config, |write| owner::in_policy_folder(config, write))?;
            node.reload_policies().await;
        }
        Ok(())
    }

    /// Overrides the settings of the configuration file.
    pub(super) fn apply(&self, config: &mut Config) -> anyhow::Result<()> {
        if self.auth == Some(Auth::Api) {
            config.leave_auth_to_added_apis();
        }
        config.console = self.console.clone().or(config.console.take());
        let has_console_host = self.console.as_ref().is_some_and(|it| it.host().is_some());
        if self.tunnel {
            let has_listener = config.https.is_some() || !self.https.is_empty();
            ensure!(has_listener, "--tunnel needs the gateway; add --https HOST");
            config.https.get_or_insert_default().tunnel = true;
        }
        let mut ports = Vec::new();
        for public in &self.https {
            let Public::Host { api, host, port } = public else {
                ensure!(self.https.len() == 1, "--https off can't be combined with a host name");
                ensure!(!has_console_host, "{CONSOLE_HOST}; remove --https off");
                ensure!(!self.tunnel, "--tunnel needs the gateway; remove --https off");
                config.https = None;
                return Ok(());
            };
            config.add_public_host(api.as_ref(), host)?;
            ports.extend(*port);
        }
        ports.dedup();
        ensure!(ports.len() <= 1, "--https names several ports, but all APIs share one");
        let address = config.https_address();
        let Some(https) = &mut config.https else {
            ensure!(
                self.acme.is_none() && self.cert.is_none(),
                "name the host of the certificate with --https"
            );
            ensure!(
                !has_console_host,
                "{CONSOLE_HOST}; add --https, or pass --console without a value"
            );
            if config.console.as_ref().is_some_and(|it| it.host().is_some()) {
                tracing::warn!("`console` is set, but nothing serves it; add the table [https]");
            }
            if config.has_public_api() {
                tracing::warn!(
                    "a route has `public`, but nothing serves it; add the table [https]"
                );
            }
            return Ok(());
        };
        if let Some((address, port)) = address.zip(ports.pop()) {
            https.listen = Some((address.ip(), port).into());
        }
        if self.acme.is_some() || self.cert.is_some() {
            (https.acme, https.plain) = (self.acme.clone(), false);
            https.cert = self.cert.as_deref().map(text::path).transpose()?;
            https.key = self.key.as_deref().map(text::path).transpose()?;
        }
        Ok(())
    }
}

impl FromStr for Public {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "off" {
            return Ok(Self::Off);
        }
        let (api, place) =
            text.split_once('=').map_or((None, text), |(api, place)| (Some(api), place));
        let api = api.map(str::parse::<ApiName>).transpose().map_err(|error| error.to_string())?;
        let place = place.strip_prefix("https://").unwrap_or(place).trim_end_matches('/');
        let (host, port) = match place.rsplit_once(':').filter(|_| !place.ends_with(']')) {
            Some((host, port)) => (host, Some(port.parse().or(Err(EXPECTED))?)),
            None => (place, None),
        };
        if host.is_empty() || host.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(EXPECTED.to_owned());
        }
        Ok(Self::Host { api, host: host.to_owned(), port })
    }
}

impl Serving {
    /// Starts to serve HTTPS on `port`, and the console on its loopback address.
    pub(super) fn start(
        https: Arc<Https>,
        port: Option<TcpListener>,
        config: &Config,
        runtime: &Handle,
    ) -> anyhow::Result<Self> {
        if let Some(port) = &port {
            Self::announce(&https, port, config)?;
        }
        let console = config.console_address().map(|address| {
            let port =
                bind(address).context("choose another port, as in --console 127.0.0.1:9436")?;
            note(format_args!("serving the console on http://{}", port.local_addr()?));
            note("  open it: cmtpd console");
            anyhow::Ok(https.serve_console(port, config)?)
        });
        let console = OptionFuture::from(console.transpose()?);
        let serving = Arc::clone(&https);
        let task = runtime.spawn(async move {
            let (served, console) = match port {
                Some(port) => tokio::join!(serving.serve(port), console),
                None => (Ok(()), serving.maintain_during(console).await),
            };
            served.and(console.unwrap_or(Ok(())))
        });
        Ok(Self { https, task })
    }

    /// Tells the operator how to call.
    fn announce(https: &Https, port: &TcpListener, config: &Config) -> anyhow::Result<()> {
        let address = port.local_addr().context("the HTTPS port")?;
        tracing::info!(%address, "the gateway is up");
        for (api, url) in https.urls(config, address.port()) {
            note(format_args!("serving {api} on {url}"));
            let Ok(api) = api.parse() else { continue };
            if config.apis_with_own_credentials().contains(&&api) {
                note("  every request reaches the API, which must check its own credentials");
            } else if config.fleet.is_none() && !config.api_key_file(&api).path().exists() {
                note(format_args!("  create an API key: cmtpd api-key add NAME --for {api}"));
            }
        }
        if has_tunnel(config) {
            note(format_args!(
                "serving signed calls through tunnels on TCP port {}",
                address.port()
            ));
        }
        if let Some(file) = Https::self_signed(config) {
            note(owner::with_named_paths(format!(
                "  trust the certificate: curl --cacert {}",
                file.display()
            )));
        }
        if let Some(url) = https.console_url(config, address.port()) {
            note(format_args!("serving the console on {url}"));
            note("  create a key for it: cmtpd api-key add NAME --for console --group GROUP");
        }
        Ok(())
    }

    /// Waits until the listener has stopped, and its requests have finished.
    pub(super) async fn finish(self) {
        if let Ok(Err(error)) = self.task.await {
            tracing::error!(%error, "the gateway failed");
        }
    }
}

const CONSOLE_HOST: &str = "a console with a host name needs the gateway";
const EXPECTED: &str =
    "expected a host name and an optional port, such as api.example.com or localhost:8443";
