//! The certificates that the node makes for `localhost`.
//!
//! None is a certificate authority, so a client that trusts them trusts nothing else. A later host name gets a
//! certificate of its own, with the same key and in the same file, so that copies of the file keep working.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use cmtp_base::pem::{self, CertificateError};
use cmtp_codec::Digest;
use cmtp_server_core::config::{ANY_HOST, CERTIFICATES};
use rcgen::{CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair};

use crate::listener::certificate::Certificate;
use crate::listener::error::HttpsError;
use crate::listener::files::write_private;

/// Returns the file of the certificates, which has no secret.
pub fn path(data: &Path) -> PathBuf {
    data.join(CERTIFICATES).join("localhost.pem")
}

/// Returns whether clients would reject the certificate, or it is near its end.
pub(crate) fn is_due(certificate: &Certificate) -> bool {
    certificate.has_defect() || certificate.current().is_due()
}

/// Loads the certificates, and makes those that are missing or due. The first one also serves clients that
/// name no host. Each has its share of `hosts`.
pub(crate) fn load_or_create(
    data: &Path,
    hosts: &[String],
) -> Result<Vec<Certificate>, HttpsError> {
    if let Some(stored) = extend(data, hosts) {
        return Ok(stored);
    }
    let file = path(data);
    if file.exists() {
        tracing::warn!(file = %file.display(), "replacing the local certificate; clients must trust the new one");
    }
    let mut names = [hosts, &["localhost", "127.0.0.1", "::1"].map(str::to_owned)].concat();
    names.sort_unstable();
    names.dedup();
    let pair = KeyPair::generate()?;
    let certificate = create(&names, &pair)?;
    write_private(&key_path(data), pair.serialize_pem().as_bytes())?;
    write_private(&file, certificate.as_bytes())?;
    Ok(load(data, hosts)?)
}

/// Returns the stored certificates, with a new one for the names that they lack. Returns `None` if they
/// must be replaced.
fn extend(data: &Path, hosts: &[String]) -> Option<Vec<Certificate>> {
    let mut stored = load(data, hosts).ok()?;
    let first = stored.first()?;
    let is_missing = |host: &&String| *host != ANY_HOST && !first.current().covers(host);
    let missing: Vec<_> = first.hosts().iter().filter(is_missing).cloned().collect();
    // A client that connects to an address sends no name.
    if !missing.is_empty() && !missing.iter().any(|it| is_address(it)) {
        let read = |file: &Path| pem::read(file, pem::FILE_MAX).ok();
        let pair = KeyPair::from_pem(&read(&key_path(data))?).ok()?;
        let all = format!("{}\n{}", read(&path(data))?.trim_end(), create(&missing, &pair).ok()?);
        write_private(&path(data), all.as_bytes()).ok()?;
        tracing::warn!(file = %path(data).display(), "added a local certificate; clients of {} must trust it", missing.join(", "));
        stored = load(data, hosts).ok()?;
    }
    Some(stored).filter(|all| !all.iter().any(is_due))
}

/// Gives each of `hosts` to the first stored certificate that covers it, or else to the first of all.
fn load(data: &Path, hosts: &[String]) -> Result<Vec<Certificate>, CertificateError> {
    let all = Certificate::load(path(data), key_path(data))?.split();
    let owner = |host: &str| all.iter().position(|it| it.current().covers(host)).unwrap_or(0);
    let share = |number| hosts.iter().filter(|host| owner(host) == number).cloned().collect();
    Ok(all.iter().enumerate().map(|(number, it)| it.for_hosts(share(number))).collect())
}

/// Returns a new certificate in PEM.
fn create(names: &[String], pair: &KeyPair) -> Result<String, rcgen::Error> {
    let mut params = CertificateParams::new(names)?;
    // Clients look up a trusted certificate by its subject and key identifier, and may trust several.
    let id = Digest::of(&[pair.public_key_raw(), names.join(" ").as_bytes()].concat()).to_string();
    params.distinguished_name.push(DnType::CommonName, format!("cmtpd on localhost {}", &id[..16]));
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params.not_before = (SystemTime::now() - DAY).into();
    params.not_after = (SystemTime::now() + DAYS * DAY).into();
    Ok(params.self_signed(pair)?.pem())
}

fn key_path(data: &Path) -> PathBuf {
    path(data).with_extension("key")
}

fn is_address(host: &str) -> bool {
    host.parse::<IpAddr>().is_ok()
}

const DAY: Duration = Duration::from_secs(86_400);
/// Apple's systems reject a certificate for more than 825 days.
const DAYS: u32 = 820;
