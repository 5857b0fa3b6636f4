//! NATS connections and key transport, for the CMTP node and its services:
//! `cmtp-spec/spec/11-nats.md`.

mod credentials;
mod files;
mod hint;
mod sealing;
mod server;
mod tls;
mod url;

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_nats::{AuthError, Client, ConnectError, ConnectErrorKind, ConnectOptions, ServerAddr};
use aws_lc_rs::rand;
use data_encoding::HEXLOWER;

use self::hint::with_hint;
pub use self::sealing::{OpenedKeys, SealError, SealingKey, seal_keys};
pub use self::server::BusServer;
use self::url::ParsedUrl;
pub use self::url::{
    BusUrl, BusUrlError, is_open_to_local_users, relocate_files, without_credentials,
};

/// Connects to NATS. `url` has the syntax of [`BusUrl`], and `name` is the client name that the
/// server's operator sees.
///
/// The client reconnects automatically and rereads the URL's files each time. A connection that
/// used TLS never falls back to plain text. Replies use a random [`inbox_prefix`].
///
/// # Errors
/// [`ConnectError`] if no server responds within five seconds, or the server rejects the
/// credentials.
pub async fn connect(url: &str, name: &str) -> Result<Client, ConnectError> {
    connect_with(url, |options| options.name(name).custom_inbox_prefix(inbox_prefix(url))).await
}

/// Like [`connect`], but `complete` sets the remaining options, including the name and the inbox
/// prefix.
///
/// # Errors
/// As [`connect`].
pub async fn connect_with(
    url: &str,
    complete: impl Fn(ConnectOptions) -> ConnectOptions,
) -> Result<Client, ConnectError> {
    let parsed = parse_checked(url)?;
    let options = complete(parsed.options());
    connect_boxed(&parsed, &parsed.servers, parsed.is_tls, options).await
}

/// Parses a URL, and checks the files that it names.
fn parse_checked(url: &str) -> Result<Arc<ParsedUrl>, ConnectError> {
    let parsed = ParsedUrl::parse(url)
        .map_err(|error| ConnectError::with_source(ConnectErrorKind::ServerParse, error))?;
    parsed
        .check_files()
        .map_err(|error| ConnectError::with_source(ConnectErrorKind::Configuration, error))?;
    Ok(Arc::new(parsed))
}

#[inline(never)]
fn connect_boxed<'a>(
    url: &'a Arc<ParsedUrl>,
    servers: &'a [ServerAddr],
    is_tls: bool,
    options: ConnectOptions,
) -> Pin<Box<dyn Future<Output = Result<Client, ConnectError>> + Send + 'a>> {
    Box::pin(async move {
        connect_to(url, servers, is_tls, options).await.map_err(|error| with_hint(error, url))
    })
}

async fn connect_to(
    url: &Arc<ParsedUrl>,
    servers: &[ServerAddr],
    is_tls: bool,
    options: ConnectOptions,
) -> Result<Client, ConnectError> {
    // The library requires TLS once it has our TLS configuration, so it gets that only if the URL
    // or the server requires TLS.
    if !is_tls {
        match options.clone().connect(servers).await {
            Ok(client) if !client.server_info().tls_required => return Ok(client),
            Err(error) if cmtp_base::tls::cause(&error).is_none() => return Err(error),
            // This server requires TLS. Require it too, or a reconnect to another server could
            // send the password in plain text.
            _ => {}
        }
    }
    let tls = url
        .tls_config()
        .map_err(|error| ConnectError::with_source(ConnectErrorKind::Tls, error))?;
    options.require_tls(true).tls_client_config(tls).connect(servers).await
}

/// Generates an unguessable prefix for the reply subjects of one connection.
///
/// It starts with the URL's `inbox` option. The default is `_INBOX.`, which NATS permissions
/// usually expect.
pub fn inbox_prefix(url: &str) -> String {
    let mut nonce = [0; 16];
    // Without entropy the prefix is not secret, but the library still appends its own random part.
    let _no_entropy = rand::fill(&mut nonce);
    let prefix = ParsedUrl::parse(url).ok().and_then(|parsed| parsed.inbox);
    format!("{}.{}", prefix.as_deref().unwrap_or("_INBOX"), HEXLOWER.encode(&nonce))
}

impl ParsedUrl {
    /// Returns the options of a connection, without its TLS configuration.
    fn options(self: &Arc<Self>) -> ConnectOptions {
        let url = Arc::clone(self);
        let options = ConnectOptions::with_auth_callback(move |nonce| {
            ready(url.credentials(&nonce).map_err(AuthError::new))
        });
        let options = options.connection_timeout(CONNECT_TIMEOUT);
        if self.is_tls_first { options.tls_first() } else { options }
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
