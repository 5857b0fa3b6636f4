//! A real IRMA server with the guide's configuration, a timestamp server, and wallets.

use std::fs::{self, File};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, Output};

use aws_lc_rs::encoding::AsDer;
use aws_lc_rs::rsa::{KeyPair, KeySize};
use aws_lc_rs::signature::RSA_PKCS1_SHA256;
use cmtp_tests::cluster::write_policies;
use cmtp_tests::login::{Finished, Login, guide_block};
use cmtp_tests::witness::{http, until};
use cmtp_tests::{Home, Node, OutputExt, Running, copy, reserve_port, stdout_of};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use serde_json::{Value, json};
use tempfile::TempDir;

pub const CARD: &str = "irma-demo.RU.studentCard";
/// The token of a second requestor, which may start any session.
const OTHER_REQUESTOR: &str = "university";

pub struct Server {
    _processes: [Running; 2],
    pub directory: TempDir,
    pub address: String,
    pub key: KeyPair,
}

pub fn program(name: &str) -> Command {
    Command::new(installed().join(name))
}

fn installed() -> PathBuf {
    std::env::var_os("CMTP_IRMA").expect("tests/run sets CMTP_IRMA").into()
}

impl Server {
    pub fn start() -> Self {
        Self::start_with(|_| {})
    }

    pub fn start_with(change: impl FnOnce(&mut Value)) -> Self {
        let (directory, port) = (tempfile::tempdir().unwrap(), reserve_port());
        let (address, stamps) =
            (format!("127.0.0.1:{port}"), format!("127.0.0.1:{}", reserve_port()));
        let file = |name: &str| directory.path().join(name);
        // The scheme names servers on the internet, so it is pointed at loopback and signed again.
        copy(&installed().join("schemes"), &file("schemes"));
        let description = file("schemes/irma-demo/description.xml");
        let mut xml = fs::read_to_string(&description).unwrap();
        for (tag, url) in [("<Url>", &address), ("<TimestampServer>", &stamps)] {
            let start = xml.find(tag).unwrap() + tag.len();
            xml.replace_range(
                start..start + xml[start..].find('<').unwrap(),
                &format!("http://{url}/"),
            );
        }
        fs::write(description, xml).unwrap();
        let sign = ["irma", "scheme", "sign", "schemes/irma-demo/sk.pem", "schemes/irma-demo"];
        stdout_of(program("yivi").args(sign).current_dir(&directory));

        let key = KeyPair::generate(KeySize::Rsa2048).unwrap();
        let pem = BASE64.encode(key.as_der().unwrap().as_ref());
        fs::write(
            file("irma.key"),
            format!("-----BEGIN PRIVATE KEY-----\n{pem}\n-----END PRIVATE KEY-----\n"),
        )
        .unwrap();
        fs::write(file("irma-request.key"), BASE64.encode(&[7; 32]) + "\n").unwrap();
        let mut config: Value =
            serde_json::from_str(&guide_block("identity/irma.md", "json")).unwrap();
        let local = json!({
            "url": format!("http://{address}"), "port": port, "production": false,
            "schemes_path": "schemes", "schemes_update": 0, "privkeys": installed().join("keys"),
        });
        config.as_object_mut().unwrap().extend(local.as_object().unwrap().clone());
        config["requestors"]["other"] = json!({
            "auth_method": "token", "key": OTHER_REQUESTOR,
            "issue_perms": ["*"], "disclose_perms": ["*"], "sign_perms": ["*"],
        });
        change(&mut config);
        fs::write(file("irma.json"), config.to_string()).unwrap();
        let log = File::create(file("log")).unwrap();
        let mut yivi = program("yivi");
        yivi.args(["irma", "server", "--config", "irma.json"]).current_dir(&directory);
        let mut processes = [
            Running::start(yivi.stdout(log.try_clone().unwrap()).stderr(log)),
            Running::start(program("timestamps").arg(&stamps)),
        ];
        until("the IRMA server listens", || {
            assert!(!processes[0].has_exited(), "{}", fs::read_to_string(file("log")).unwrap());
            TcpStream::connect(&address).and(TcpStream::connect(&stamps)).ok()
        });
        let server = Self { _processes: processes, directory, address, key };
        fs::write(server.file("irma.pem"), server.get("/publickey")).unwrap();
        server
    }

    pub fn file(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    pub fn log(&self) -> String {
        fs::read_to_string(self.file("log")).unwrap()
    }

    pub fn get(&self, path: &str) -> String {
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        String::from_utf8(http(&self.address, request.as_bytes()).unwrap().1).unwrap()
    }

    /// Starts a session as the other requestor.
    pub fn session(&self, kind: &str, mut request: Value) -> Value {
        request["@context"] = json!(format!("https://irma.app/ld/request/{kind}/v2"));
        let body = request.to_string();
        let head = format!("authorization: {OTHER_REQUESTOR}\r\ncontent-type: application/json");
        let request = format!(
            "POST /session HTTP/1.0\r\n{head}\r\ncontent-length: {}\r\n\r\n{body}",
            body.len()
        );
        serde_json::from_slice(&http(&self.address, request.as_bytes()).unwrap().1).unwrap()
    }

    /// Runs a session of the other requestor with a wallet, and returns its token.
    pub fn complete(&self, wallet: &str, kind: &str, request: Value) -> String {
        let session = self.session(kind, request);
        let scanned = self.scan(wallet, &session["sessionPtr"].to_string());
        assert!(scanned.status.success(), "{session} {scanned:?}");
        session["token"].as_str().unwrap().to_owned()
    }

    pub fn result(&self, token: &str) -> String {
        self.get(&format!("/session/{token}/result-jwt"))
    }

    /// Returns the token of the newest session.
    pub fn last_token(&self) -> String {
        let log = self.log();
        let line = log.lines().rfind(|line| line.contains("Session started")).unwrap();
        line.split_once("session=").unwrap().1.split(' ').next().unwrap().to_owned()
    }

    /// Gives a wallet a student card.
    pub fn issue(&self, wallet: &str, id: &str, level: &str) {
        let attributes = json!({ "university": "Radboud", "studentCardNumber": id, "studentID": id, "level": level });
        self.complete(
            wallet,
            "issuance",
            json!({ "credentials": [{ "credential": CARD, "attributes": attributes }] }),
        );
    }

    pub fn scan(&self, wallet: &str, content: &str) -> Output {
        program("wallet")
            .args([wallet, "schemes", content])
            .current_dir(&self.directory)
            .output()
            .unwrap()
    }

    /// Signs claims as the server does.
    pub fn sign(&self, claims: &Value) -> String {
        sign(&self.key, claims)
    }

    /// Returns the guide's `[[issuer]]` table for this server, with more lines.
    pub fn table(&self, more: &str) -> String {
        let table = guide_block("identity/irma.md", "toml")
            .replace("https://irma.node.example", &format!("http://{}", self.address));
        table.replace("/etc/cmtpd", self.directory.path().to_str().unwrap()) + more
    }

    /// Logs in with a wallet.
    pub fn log_in(&self, wallet: &str, home: &Home, node: &Node, more: &[&str]) -> Finished {
        let mut login =
            Login::start(home, node, &[&["--show", "yivi", "--qr-text"], more].concat());
        let scanned = self.scan(wallet, &qr_content(&mut login));
        // The phone shows the text that the terminal shows.
        let (signed, finished) = (scanned.out(), login.finish());
        assert!(
            signed.contains("\nCode: ") && finished.stderr.contains(&signed),
            "{signed} {finished:?}"
        );
        finished
    }
}

/// Starts a node that logs everything, with the guide's policy.
pub fn start_node(config: &str) -> Node {
    let mut node = Node::start_logging(config);
    node.kill();
    let operator = "permit (principal, action, resource) when { context.granted == \"operator\" };";
    write_policies(&node, &(guide_block("identity/irma.md", "cedar") + operator));
    node.restart();
    node
}

pub fn qr_content(login: &mut Login) -> String {
    login.printed("Code: ").lines().find(|line| line.starts_with('{')).unwrap().to_owned()
}

pub fn claims_of(jwt: &str) -> Value {
    serde_json::from_slice(
        &BASE64URL_NOPAD.decode(jwt.split('.').nth(1).unwrap().as_bytes()).unwrap(),
    )
    .unwrap()
}

pub fn unsigned(algorithm: &str, claims: &Value) -> String {
    let parts = [&json!({ "alg": algorithm, "typ": "JWT" }), claims];
    parts.map(|part| BASE64URL_NOPAD.encode(part.to_string().as_bytes())).join(".")
}

pub fn sign(key: &KeyPair, claims: &Value) -> String {
    let (signed, mut signature) = (unsigned("RS256", claims), vec![0; key.public_modulus_len()]);
    key.sign(
        &RSA_PKCS1_SHA256,
        &aws_lc_rs::rand::SystemRandom::new(),
        signed.as_bytes(),
        &mut signature,
    )
    .unwrap();
    format!("{signed}.{}", BASE64URL_NOPAD.encode(&signature))
}
