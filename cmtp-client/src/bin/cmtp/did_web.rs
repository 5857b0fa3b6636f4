//! Trust by domain name: a `did:web` in place of a node's `did:key`.
//!
//! The document is fetched once, and its key is stored in `CMTP_HOME/known_domains`. Later commands
//! use only that key, so they work offline, and a new owner of the domain can't replace it.

use std::path::PathBuf;
use std::process;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use cmtp_base::{HttpClient, HttpError, HttpLimits, HttpRequest, ProxyUse, tls};
use cmtp_client::text::{self, WebDid};
use cmtp_client::{Home, KnownDomains};
use cmtp_client_core::https::document;
use cmtp_codec::{PublicKey, fleet};
use parking_lot::Mutex;
use rustls::CertificateError;

use crate::exit::{Exit, Failure};

/// Parses a DID argument, and looks up the key of a `did:web`.
///
/// Exits the process if the lookup fails, because clap would report that as a usage error.
pub(crate) fn parse_pin(typed: &str) -> anyhow::Result<PublicKey> {
    ensure!(!text::value(typed).starts_with(fleet::Pin::FLEET_PREFIX), NEEDS_NODE);
    parse_did(typed)?.node().context(NEEDS_NODE)
}

/// Parses a `did:key`, or a `did:web`, which may stand for a fleet.
fn parse_did(typed: &str) -> anyhow::Result<fleet::Pin> {
    if !text::value(typed).starts_with(WebDid::PREFIX) {
        return text::did(typed).map(fleet::Pin::Node).map_err(|error| {
            match of_address(text::value(typed)) {
                Some(did) => anyhow!("{error}; to trust a node by its domain name, pass {did}"),
                None => error.into(),
            }
        });
    }
    let did = WebDid::parse(text::value(typed)).context(
        "expected a domain name in ASCII, as in did:web:example.com; a port follows %3A, and the \
         parts of a path follow colons",
    )?;
    Ok(pinned_key(&did).unwrap_or_else(|error| {
        Failure::no_node(error.context(did.to_string())).print();
        process::exit(Exit::NoNode as i32)
    }))
}

/// Like [`parse_pin`], for a command that accepts a fleet too.
pub(crate) fn parse_pin_or_fleet(typed: &str) -> anyhow::Result<fleet::Pin> {
    match text::value(typed).starts_with(fleet::Pin::FLEET_PREFIX) {
        true => Ok(text::value(typed).parse()?),
        false if text::value(typed).starts_with("z6Mk") => {
            Err(anyhow!("expected did:key:z6Mk… for a node, or fleet:z6Mk… for a fleet"))
        }
        false => parse_did(typed),
    }
}

/// Returns the domain that stood for `key` on this command line, and the way to change its key.
pub(crate) fn explain_pin(key: &PublicKey) -> Option<String> {
    let used = USED.lock();
    let Pin { did, path, .. } = used.iter().find(|pin| pin.key == *key)?;
    Some(format!(
        "{did} is pinned as {key}. If its operator confirms a new key, note the old one for earlier \
         proofs, and remove {}",
        path.display()
    ))
}

/// A `did:web` argument, with its key and the file that holds the key.
struct Pin {
    did: String,
    key: PublicKey,
    path: PathBuf,
}

/// Returns the `did:web` for an address such as `example.com:8443`.
fn of_address(typed: &str) -> Option<WebDid> {
    // A key without its prefix is a valid host name too.
    WebDid::from_domain(typed).filter(|did| did.host().contains('.') || did.host() == "localhost")
}

/// Returns the pinned key. The first call fetches and pins it.
fn pinned_key(did: &WebDid) -> anyhow::Result<fleet::Pin> {
    let domains = KnownDomains::in_home(&Home::from_env()?);
    let pin = match domains.get(did)? {
        Some(pin) => pin,
        None => fetch_and_pin(did, &domains)?,
    };
    USED.lock().extend(pin.node().map(|key| Pin {
        did: did.to_string(),
        key,
        path: domains.path(did),
    }));
    Ok(pin)
}

fn fetch_and_pin(did: &WebDid, domains: &KnownDomains) -> anyhow::Result<fleet::Pin> {
    let fetched = fetch(did).map_err(|error| {
        let cause = certificate_error(&error).map(explain_certificate);
        let cause = cause.unwrap_or_else(|| format!("{error}; check the domain"));
        anyhow!("can't fetch {}: {cause}, or pass the node's did:key instead", did.url())
    })?;
    let pin = document::parse(&fetched)
        .and_then(|it| document::check_id(&it, did).and_then(|()| document::pin_in(&it)));
    let pin = pin.map_err(|error| {
        anyhow!(
            "{}: {error}; ask the node's operator to publish the output of `cmtpd did --web`",
            did.url()
        )
    })?;
    let pin = domains.pin(did, pin)?;
    eprintln!("cmtp: pinned {did} as {pin}");
    Ok(pin)
}

fn fetch(did: &WebDid) -> anyhow::Result<Vec<u8>> {
    let client = HttpClient::new("cmtp", ProxyUse::AnyScheme);
    let limits = HttpLimits { timeout: TIMEOUT, body_max: document::SIZE_MAX };
    let response = client.send_blocking(HttpRequest::get(did.url()), limits)?;
    let status = response.status();
    // A redirect would extend the trust to a host that the user did not name.
    ensure!(!status.is_redirection(), "it responded with a redirect, which is not followed");
    ensure!(status.as_u16() == 200, "it responded with {status}");
    Ok(response.into_body()?)
}

fn certificate_error(error: &anyhow::Error) -> Option<&CertificateError> {
    let HttpError::Connection { error, .. } = error.downcast_ref::<HttpError>()? else {
        return None;
    };
    match tls::cause(error)? {
        rustls::Error::InvalidCertificate(error) => Some(error),
        _ => None,
    }
}

/// Returns the cause and the fix. rustls displays most of these errors in their debug format.
fn explain_certificate(error: &CertificateError) -> String {
    match error {
        // The last two result from a trusted certificate with the issuer's name and another key.
        CertificateError::UnknownIssuer
        | CertificateError::BadSignature
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "no trusted authority signed the server's certificate; for a private authority, set \
             SSL_CERT_FILE to a PEM file with its certificate"
                .to_owned()
        }
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            "the server's certificate does not have this domain in its subjectAltName; check the \
             domain"
                .to_owned()
        }
        CertificateError::ExpiredContext { .. } | CertificateError::NotValidYetContext { .. } => {
            "the server's certificate has expired or is not valid yet; check your clock, ask its \
             operator to renew it"
                .to_owned()
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. } => {
            "the server's certificate has an unsupported signature algorithm; ask its operator for \
             a new one"
                .to_owned()
        }
        other => {
            format!("the server's certificate is invalid ({other}); ask its operator for a new one")
        }
    }
}

/// The `did:web` arguments of this process. A command gets only their keys from clap.
static USED: Mutex<Vec<Pin>> = Mutex::new(Vec::new());

const NEEDS_NODE: &str = "this needs the DID of one node, and not the ID of a fleet";
const TIMEOUT: Duration = Duration::from_secs(20);
