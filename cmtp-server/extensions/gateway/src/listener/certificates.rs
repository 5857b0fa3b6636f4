//! The certificates of a listener, and the choice among them in a TLS handshake.

use std::collections::{BTreeMap, HashMap};
use std::slice;
use std::sync::Arc;

use cmtp_base::pem::CertificateError;
use cmtp_server_core::config::ANY_HOST;
use parking_lot::RwLock;
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs::{Ticketer, default_provider};
use rustls::server::{ClientHello, ResolvesServerCert};
use rustls::sign::CertifiedKey;
use tokio_rustls::TlsAcceptor;

use crate::listener::certificate::Certificate;
use crate::listener::chain::Defect;

/// The certificates that are in use. Without any setting, the listener serves plain HTTP.
#[derive(Debug, Default)]
pub struct Certificates {
    choice: RwLock<Choice>,
    /// RFC 8737: the certificate that proves control of a name, while a certificate authority checks it.
    challenges: RwLock<HashMap<String, Arc<CertifiedKey>>>,
    /// The reason that the certificate which the settings name is not in use.
    settings_error: RwLock<Option<String>>,
}

#[derive(Debug, Default)]
enum Choice {
    #[default]
    Plain,
    /// One certificate for all names, which follows its files.
    Only(Arc<Certificate>),
    /// A name that has no certificate yet maps to `None`.
    ByName(BTreeMap<String, Option<Arc<Certificate>>>),
}

impl Certificates {
    /// Uses one certificate for all names, or else plain HTTP.
    pub(crate) fn use_only(&self, certificate: Option<Arc<Certificate>>) {
        *self.choice.write() = certificate.map_or(Choice::Plain, Choice::Only);
    }

    /// Uses `new` for all names, unless it fails one of its names that works now.
    pub(crate) fn replace_all(&self, new: Certificate) -> Result<(), CertificateError> {
        let mut choice = self.choice.write();
        match &*choice {
            Choice::Plain => {}
            Choice::Only(current) => new.may_replace(current, new.hosts())?,
            Choice::ByName(all) => {
                for (host, current) in all {
                    let is_served = new.hosts().iter().any(|it| it == host || it == ANY_HOST);
                    if let Some(current) = current.as_ref().filter(|_| is_served) {
                        new.may_replace(current, slice::from_ref(host))?;
                    }
                }
            }
        }
        *choice = Choice::Only(Arc::new(new));
        Ok(())
    }

    /// Uses each certificate for its host names, and the first one for all other clients.
    pub(crate) fn use_each(&self, all: &[Arc<Certificate>]) {
        if let [only] = all {
            return self.use_only(Some(Arc::clone(only)));
        }
        let named = all.iter().flat_map(|it| it.hosts().iter().map(move |host| (&**host, it)));
        // The empty name sorts first, which makes it the default.
        let entries = all.first().map(|it| ("", it)).into_iter().chain(named);
        self.use_by_name(
            entries.map(|(host, it)| (host.to_owned(), Some(Arc::clone(it)))).collect(),
        );
    }

    pub(crate) fn use_by_name(&self, certificates: BTreeMap<String, Option<Arc<Certificate>>>) {
        *self.choice.write() = Choice::ByName(certificates);
    }

    /// Sets or clears the response to a challenge for `name`.
    pub(crate) fn set_challenge(&self, name: &str, response: Option<CertifiedKey>) {
        match response {
            Some(response) => self.challenges.write().insert(name.to_owned(), Arc::new(response)),
            None => self.challenges.write().remove(name),
        };
    }

    /// Sets or clears the reason that the settings are not in force, and returns the previous one.
    pub(crate) fn set_settings_error(&self, error: Option<String>) -> Option<String> {
        std::mem::replace(&mut *self.settings_error.write(), error)
    }

    /// Returns the certificate that clients of `host` get.
    pub(crate) fn of_host(&self, host: &str) -> Option<Arc<Certificate>> {
        match &*self.choice.read() {
            Choice::Plain => None,
            Choice::Only(certificate) => Some(Arc::clone(certificate)),
            Choice::ByName(all) => all.get(host)?.clone(),
        }
    }

    /// Returns a reason that clients of one of `hosts` reject the certificate that they get.
    pub fn defect_for(&self, hosts: &[String]) -> Option<Defect> {
        let defect =
            |host: &String| self.of_host(host)?.current().defects(slice::from_ref(host)).next();
        hosts.iter().find_map(defect)
    }

    pub fn is_plain(&self) -> bool {
        matches!(*self.choice.read(), Choice::Plain)
    }

    pub(crate) fn reload(&self) {
        if let Choice::Only(certificate) = &*self.choice.read() {
            certificate.reload();
        }
    }

    /// Returns the reason that every client rejects the handshake, if there is one.
    pub(crate) fn trouble(&self) -> Option<String> {
        let all = self.all();
        if self.is_plain() || all.iter().any(|it| it.time_defect().is_none()) {
            return None;
        }
        let none = || Some("there is no certificate yet".to_owned());
        all.first().map_or_else(none, |it| it.time_defect())
    }

    /// Returns a warning for each certificate that clients reject, or soon will.
    pub(crate) fn warnings(&self) -> Vec<String> {
        self.all().iter().flat_map(|it| it.warnings()).collect()
    }

    /// Returns the reason that changed files or settings are not in use, if there is one.
    pub(crate) fn reload_error(&self) -> Option<String> {
        let of_settings = self.settings_error.read().clone();
        of_settings.or_else(|| self.all().iter().find_map(|it| it.reload_error()))
    }

    /// Returns whether every name has a certificate that is valid and matches its files.
    pub(crate) fn are_current(&self) -> bool {
        let has_gap = matches!(&*self.choice.read(), Choice::ByName(all) if all.values().any(Option::is_none));
        !has_gap && self.reload_error().is_none() && !self.all().iter().any(|it| it.has_defect())
    }

    /// Returns the earliest end of a certificate or an intermediate, in seconds since 1970.
    pub(crate) fn first_expiry(&self) -> Option<u64> {
        self.all().iter().filter_map(|it| it.current().expiry()).min()
    }

    pub(crate) fn acceptor(self: Arc<Self>) -> Result<TlsAcceptor, rustls::Error> {
        let mut config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()?
            .with_no_client_auth()
            .with_cert_resolver(self);
        config.alpn_protocols = [HTTP2, b"http/1.1", b"http/1.0", ACME].map(Vec::from).into();
        config.ticketer = Ticketer::new()?;
        Ok(TlsAcceptor::from(Arc::new(config)))
    }

    pub(super) fn all(&self) -> Vec<Arc<Certificate>> {
        match &*self.choice.read() {
            Choice::Plain => Vec::new(),
            Choice::Only(certificate) => vec![Arc::clone(certificate)],
            Choice::ByName(all) => all.values().flatten().cloned().collect(),
        }
    }
}

impl ResolvesServerCert for Certificates {
    fn resolve(&self, hello: ClientHello<'_>) -> Option<Arc<CertifiedKey>> {
        if hello.alpn().is_some_and(|offered| offered.eq([ACME])) {
            return self.challenges.read().get(hello.server_name()?).cloned();
        }
        let chain = match &*self.choice.read() {
            Choice::Plain => return None,
            Choice::Only(certificate) => certificate.current(),
            // A health check may connect by address.
            Choice::ByName(all) => match hello.server_name().and_then(|name| all.get(name)) {
                Some(own) => own.as_ref()?.current(),
                None => all.values().flatten().next()?.current(),
            },
        };
        Some(Arc::clone(&chain.certified))
    }
}

/// The ALPN name of HTTP/2.
pub(crate) const HTTP2: &[u8] = b"h2";
/// The ALPN name of the challenge TLS-ALPN-01.
pub(crate) const ACME: &[u8] = b"acme-tls/1";
