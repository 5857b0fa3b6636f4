//! The command line and the files of a shared door. [`ApiDoor::shared`] starts one.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use crate::door::ApiDoor;
use crate::{Node, binary, stdout_of};

/// The state directory of a shared door, with a certificate for `localhost`.
#[derive(Debug)]
pub struct DoorState {
    api: String,
    directory: TempDir,
}

impl DoorState {
    /// Creates the directory for a door of `api`.
    ///
    /// # Panics
    /// If it cannot be written.
    pub fn new(api: &str) -> Self {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let state = Self { api: api.to_owned(), directory };
        state.renew_certificate();
        state
    }

    /// Writes a new self-signed certificate to `cert.pem`, and its key to `key.pem`.
    ///
    /// # Panics
    /// If the files cannot be written.
    pub fn renew_certificate(&self) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a key");
        for (name, label, der) in [
            ("key.pem", "PRIVATE KEY", &made.signing_key.serialize_der()[..]),
            ("cert.pem", "CERTIFICATE", made.cert.der()),
        ] {
            let text = data_encoding::BASE64_MIME.encode(der);
            let pem = format!("-----BEGIN {label}-----\n{text}-----END {label}-----\n");
            fs::write(self.file(name), pem).expect("the directory is writable");
        }
    }

    /// Returns the path of a file in the directory.
    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Returns `cmtpd door` with these arguments, for this door.
    pub fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary("cmtpd"));
        command.arg("door").args(arguments).args(["--for", &self.api, "--state"]);
        command.arg(self.directory.path());
        command
    }

    /// Creates an API key, and returns it.
    pub fn add_key(&self, name: &str, options: &[&str]) -> String {
        stdout_of(self.command(&["key", "add", name]).args(options)).trim().to_owned()
    }

    /// Starts the door for a node on this machine, with TLS unless `options` has `--plain`.
    pub fn start(&self, node: &Node, options: &[&str]) -> ApiDoor {
        let mut command = self.command(options);
        command.arg("--data").arg(node.data());
        if !options.contains(&"--plain") {
            command.arg("--cert").arg(self.file("cert.pem")).arg("--key").arg(self.file("key.pem"));
        }
        ApiDoor::shared(&mut command, self.file(&self.api).join("proofs"))
    }
}
