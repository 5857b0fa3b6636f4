//! The command line and the files of a shared door. [`ApiDoor::shared`] starts one.
//!
//! With `CMTP_DOOR=node`, [`DoorState::start`] uses the node's own HTTPS listener instead.

use std::os::unix::fs::symlink;
use std::path::PathBuf;
use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;

use crate::door::ApiDoor;
use crate::{Node, binary, reserve_port, stdout_of};

/// The state directory of a shared door, with a certificate for `localhost`.
#[derive(Debug)]
pub struct DoorState {
    api: String,
    directory: TempDir,
    /// The port of the node's listener.
    port: u16,
}

impl DoorState {
    /// Creates the directory for a door of `api`.
    ///
    /// # Panics
    /// If it cannot be written.
    pub fn new(api: &str) -> Self {
        let directory = tempfile::tempdir().expect("the temporary directory is writable");
        let state = Self { api: api.to_owned(), directory, port: reserve_port() };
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
        self.cmtpd(&[&["door"], arguments].concat())
    }

    /// Returns `cmtpd` with these arguments, for this door.
    pub fn cmtpd(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary("cmtpd"));
        command.args(arguments).args(["--for", &self.api, "--state"]);
        command.arg(self.directory.path());
        command
    }

    /// Creates an API key, and returns it.
    pub fn add_key(&self, name: &str, options: &[&str]) -> String {
        stdout_of(self.cmtpd(&["api-key", "add", name]).args(options)).trim().to_owned()
    }

    /// Returns whether the tests run against the node's own listener.
    pub fn is_in_node() -> bool {
        env::var_os("CMTP_DOOR").is_some_and(|it| it == "node")
    }

    /// Starts a shared door, or restarts the node with the same settings for its own listener.
    ///
    /// # Panics
    /// If it does not start.
    pub fn start(&self, node: &Node, options: &[&str]) -> ApiDoor {
        if !Self::is_in_node() {
            return self.start_process(node, options);
        }
        let (api, doors) = (&self.api, node.data().join("doors"));
        let permit = format!(
            r#"permit (principal in Group::"api_key/{api}", action, resource in Fqmn::"0xS:{api}");"#
        );
        fs::write(node.data().join("policies/keys.cedar"), permit).expect("a policy directory");
        for directory in [&doors, &self.file(api), &self.file("saved")] {
            fs::create_dir_all(directory).expect("the directory is writable");
        }
        let _exists = symlink(self.file(api), doors.join(api));
        self.configure(node, options);
        node.relaunch();
        ApiDoor::in_node(node, self.port, self.file("saved"))
    }

    /// Adds the table `[https]` that has the effect of a door's `options` to the node's configuration.
    ///
    /// # Panics
    /// If there is no such key.
    pub fn configure(&self, node: &Node, options: &[&str]) {
        let (mut keys, mut tables) =
            (vec![format!("listen = \"127.0.0.1:{}\"", self.port)], String::new());
        let mut words = options.iter();
        while let Some(name) = words.next().and_then(|flag| flag.strip_prefix("--")) {
            let mut value = || *words.next().expect("a value");
            match name {
                "plain" | "anonymous" => keys.push(format!("{name} = true")),
                "rate" | "concurrency" => keys.push(format!("{name} = {}", value())),
                "daily-bytes" => keys.push(format!("{name} = {}", value().replace("MB", "000000"))),
                "cors" => keys.push(format!("cors = [{:?}]", value())),
                "proxy" => keys.push(format!("proxies = [{:?}]", value())),
                "http" => tables += &format!("[http]\nlisten = {:?}\n", value()),
                "config" => tables += &fs::read_to_string(value()).expect("a file"),
                _ => panic!("the listener has no --{name}"),
            }
        }
        keys.extend(tables.contains("name = \"corp\"").then(|| "issuers = [\"corp\"]".to_owned()));
        if !options.contains(&"--plain") {
            keys.push(format!(
                "cert = {:?}\nkey = {:?}",
                self.file("cert.pem"),
                self.file("key.pem")
            ));
        }
        let (file, route) = (node.data().join("cmtpd.toml"), format!("api = \"{}\"\n", self.api));
        let text = fs::read_to_string(&file).expect("the node has a configuration");
        let base = match text.split_once("\n[https]\n") {
            Some((base, _)) => base.to_owned(),
            None => text.replacen(&route, &format!("{route}public = [\"*\"]\n"), 1),
        };
        fs::write(file, format!("{base}\n[https]\n{}\n{tables}", keys.join("\n"))).expect("a file");
    }

    /// Starts `cmtpd door` for a node on this machine, with TLS unless `options` has `--plain`.
    pub fn start_process(&self, node: &Node, options: &[&str]) -> ApiDoor {
        let mut command = self.command(options);
        command.arg("--data").arg(node.data());
        if !options.contains(&"--plain") {
            command.arg("--cert").arg(self.file("cert.pem")).arg("--key").arg(self.file("key.pem"));
        }
        ApiDoor::shared(&mut command, self.file(&self.api).join("proofs"))
    }
}
