//! NATS connections and key transport, for the CMTP node and its services:
//! `cmtp-spec/spec/11-nats.md`.

mod credentials;
mod sealing;
mod server;
mod url;

use std::future::ready;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use async_nats::{AuthError, Client, ConnectError, ConnectErrorKind, ConnectOptions, ServerAddr};
use aws_lc_rs::rand;
use data_encoding::HEXLOWER;

pub use self::sealing::{OpenedKeys, SealError, SealingKey, seal_keys};
pub use self::server::BusServer;
pub use self::url::{BusUrl, BusUrlError, without_credentials};
use self::url::{ParsedUrl, has_encoded_login};

/// Connects to NATS. `url` has the syntax of [`BusUrl`], and `name` is the client name that the
/// server's operator sees.
///
/// The client reconnects automatically and rereads its credentials each time. A connection that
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
    let (servers, is_tls) = (parsed.servers.clone(), parsed.is_tls);
    let options = complete(parsed.into_options());
    connect_boxed(url, servers, is_tls, options).await
}

/// Parses a URL, and checks the files that it names.
fn parse_checked(url: &str) -> Result<ParsedUrl, ConnectError> {
    let parsed = ParsedUrl::parse(url)
        .map_err(|error| ConnectError::with_source(ConnectErrorKind::ServerParse, error))?;
    parsed.check_files().map_err(|error| ConnectError::with_source(ConnectErrorKind::Io, error))?;
    Ok(parsed)
}

#[inline(never)]
fn connect_boxed(
    url: &str,
    servers: Vec<ServerAddr>,
    is_tls: bool,
    options: ConnectOptions,
) -> Pin<Box<dyn Future<Output = Result<Client, ConnectError>> + Send + '_>> {
    Box::pin(connect_to(url, servers, is_tls, options))
}

async fn connect_to(
    url: &str,
    servers: Vec<ServerAddr>,
    is_tls: bool,
    options: ConnectOptions,
) -> Result<Client, ConnectError> {
    let client = options.clone().connect(&servers).await.map_err(|error| match error.kind() {
        kind @ ConnectErrorKind::AuthorizationViolation if has_encoded_login(url) => {
            let hint = "the password was percent-decoded; if it has a literal %, percent-encode that as %25";
            ConnectError::with_source(kind, hint)
        }
        _ => error,
    })?;
    if is_tls || !client.server_info().tls_required {
        return Ok(client);
    }
    // This server requires TLS. Require it too, or a reconnect to another server could send the
    // password in plain text.
    drop(client);
    options.require_tls(true).connect(servers).await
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
    fn into_options(self) -> ConnectOptions {
        let parsed = Arc::new(self);
        let for_callback = Arc::clone(&parsed);
        let mut options = ConnectOptions::with_auth_callback(move |nonce| {
            ready(for_callback.credentials(&nonce).map_err(AuthError::from))
        });
        options = options.connection_timeout(CONNECT_TIMEOUT).require_tls(parsed.is_tls);
        if let Some(ca) = &parsed.ca {
            options = options.add_root_certificates(ca.clone());
        }
        if let Some((certificate, key)) = &parsed.certificate {
            options = options.add_client_certificate(certificate.clone(), key.clone());
        }
        if parsed.is_tls_first { options.tls_first() } else { options }
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
