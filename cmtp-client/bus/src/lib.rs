//! The bus behind nodes: how it is reached, and how keys travel over it. `cmtp-spec/spec/11-nats.md`.

mod credentials;
mod sealing;
mod url;

use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use async_nats::{AuthError, Client, ConnectError, ConnectErrorKind, ConnectOptions};
use aws_lc_rs::rand;
use data_encoding::HEXLOWER;

pub use self::sealing::{OpenedKeys, SealError, SealingKey, seal_keys};
pub use self::url::{BusUrl, BusUrlError, without_credentials};
use self::url::{Reach, has_encoded_login};

/// Connects to a bus; `url` is as [`BusUrl`] has it, and `name` is what the servers' operator sees.
///
/// The connection mends itself afterwards, by credentials that are read anew, and never without TLS where it had it. Replies come to a
/// prefix of this connection's own, which can't be guessed.
///
/// # Errors
/// [`ConnectError`] where there is no server within five seconds, or it lets nobody in with these credentials.
pub async fn connect(url: &str, name: &str) -> Result<Client, ConnectError> {
    connect_with(url, |options| options.name(name).custom_inbox_prefix(inbox_prefix(url))).await
}

/// The same with options of the caller's own, which `complete` adds.
///
/// # Errors
/// As [`connect`].
pub async fn connect_with(
    url: &str,
    complete: impl Fn(ConnectOptions) -> ConnectOptions,
) -> Result<Client, ConnectError> {
    let reach = Reach::read(url)
        .map_err(|error| ConnectError::with_source(ConnectErrorKind::ServerParse, error))?;
    reach.check_files().map_err(|error| ConnectError::with_source(ConnectErrorKind::Io, error))?;
    let (servers, is_tls) = (reach.servers.clone(), reach.is_tls);
    let options = complete(reach.into_options());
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
    // This server asked for TLS. The next one, after a reconnect, may be another that does not, and would be told the password.
    drop(client);
    options.require_tls(true).connect(servers).await
}

/// A prefix for the replies of one connection, which can't be guessed and so not be listened on by chance.
///
/// It begins with `_INBOX.`, as permissions on a bus expect, or as the URL says.
pub fn inbox_prefix(url: &str) -> String {
    let mut nonce = [0; 16];
    // Without entropy the library's own, random inboxes are still there; the prefix is then no secret.
    let _no_entropy = rand::fill(&mut nonce);
    let prefix = Reach::read(url).ok().and_then(|reach| reach.inbox);
    format!("{}.{}", prefix.as_deref().unwrap_or("_INBOX"), HEXLOWER.encode(&nonce))
}

impl Reach {
    fn into_options(self) -> ConnectOptions {
        let reach = Arc::new(self);
        let asked = Arc::clone(&reach);
        let mut options = ConnectOptions::with_auth_callback(move |nonce| {
            ready(asked.credentials(&nonce).map_err(AuthError::from))
        });
        options = options.connection_timeout(CONNECT_TIMEOUT).require_tls(reach.is_tls);
        if let Some(ca) = &reach.ca {
            options = options.add_root_certificates(ca.clone());
        }
        if let Some((certificate, key)) = &reach.certificate {
            options = options.add_client_certificate(certificate.clone(), key.clone());
        }
        if reach.is_tls_first { options.tls_first() } else { options }
    }
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
