//! A certificate authority and a timestamp authority, both OpenSSL:
//! `cmtp-server/examples/authority.py`. All helpers panic on failure.

use std::fs;
use std::process::Command;

use tempfile::TempDir;

use crate::http::Service;
use crate::{python, root, stdout_of};

/// A new root certificate, and a timestamp authority under it on a loopback port.
#[derive(Debug)]
pub struct Authority {
    service: Service,
    folder: TempDir,
}

impl Authority {
    /// Starts it.
    pub fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        Self { service: Service::start(script(&folder).arg("serve")), folder }
    }

    /// Returns the URL for timestamps.
    pub fn url(&self) -> String {
        format!("http://127.0.0.1:{}/", self.service.port())
    }

    /// Returns the path of one of its files, such as `root.pem`.
    pub fn file(&self, name: &str) -> String {
        self.folder.path().join(name).display().to_string()
    }

    /// Selects the certificate or the fault of the next replies.
    pub fn set_mode(&self, mode: &str) {
        // On a busy machine, finding RSA keys takes longer than a client waits for its reply.
        if mode.starts_with("tsa-rsa") || mode.starts_with("pss") {
            self.issue("tsa-rsa");
        }
        fs::write(self.file("new-mode"), mode).unwrap();
        fs::rename(self.file("new-mode"), self.file("mode")).unwrap();
    }

    /// Returns the content type and the credentials of each request so far.
    pub fn requests(&self) -> Vec<String> {
        fs::read_to_string(self.file("requests")).unwrap().lines().map(str::to_owned).collect()
    }

    /// Returns how many requests the mode `limit` has rejected.
    pub fn rejections(&self) -> usize {
        let statuses = fs::read_to_string(self.file("statuses")).unwrap_or_default();
        statuses.lines().filter(|it| *it != "200").count()
    }

    /// Writes `NAME.pem` and `NAME.key`.
    pub fn issue(&self, name: &str) {
        stdout_of(script(&self.folder).args(["issue", name]));
    }

    /// Writes `root.crl`, after revoking these certificates.
    pub fn write_crl(&self, revoked: &[&str]) {
        stdout_of(script(&self.folder).arg("crl").args(revoked));
    }

    /// Returns a node's `[timestamp]` table, with the shortest interval.
    pub fn timestamp_table(&self) -> String {
        format!("[timestamp]\nurl = \"{}\"\ninterval-ms = 1000\n", self.url())
    }

    /// Issues the certificate `name` and a revocation list, and returns a node's `[export]` table for them.
    pub fn export_table(&self, name: &str) -> String {
        self.issue(name);
        self.write_crl(&[]);
        let path = self.file(name);
        format!(
            "[export]\ncert = \"{path}.pem\"\ncrl = \"{}\"\nkey = \"{path}.key\"\n",
            self.file("root.crl")
        )
    }
}

fn script(folder: &TempDir) -> Command {
    let mut command = python();
    command.arg(root().join("cmtp-server/examples/authority.py")).arg(folder.path());
    command
}
