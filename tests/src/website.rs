//! A web site with a self-signed certificate. All methods panic on failure.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use data_encoding::BASE64;
use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

use crate::{Home, Node, OutputExt};

/// An HTTPS server for `localhost` that gives one response to every request.
#[derive(Debug)]
pub struct Website {
    /// Its port on loopback.
    pub port: u16,
    /// The certificate, as PEM.
    pub authority: String,
    response: Arc<Mutex<String>>,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Website {
    /// Starts a server that runs until the process exits.
    pub fn start() -> Self {
        Self::start_as(IsCa::NoCa)
    }

    /// Like [`Website::start`], but the certificate has `CA:TRUE`, as from `openssl req -x509`.
    pub fn with_authority_as_server() -> Self {
        Self::start_as(IsCa::Ca(BasicConstraints::Unconstrained))
    }

    fn start_as(is_ca: IsCa) -> Self {
        let key = KeyPair::generate().unwrap();
        let mut fields = CertificateParams::new(["localhost".to_owned()]).unwrap();
        fields.is_ca = is_ca;
        let certificate = fields.self_signed(&key).unwrap();
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![certificate.der().clone()], key.into())
            .unwrap();
        let (listener, config) = (TcpListener::bind("127.0.0.1:0").unwrap(), Arc::new(config));
        let body = BASE64.encode(certificate.der());
        let site = Self {
            port: listener.local_addr().unwrap().port(),
            authority: format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n"),
            response: Arc::default(),
            requests: Arc::default(),
        };
        let (response, requests) = (Arc::clone(&site.response), Arc::clone(&site.requests));
        thread::spawn(move || {
            for stream in listener.incoming() {
                let session = ServerConnection::new(Arc::clone(&config)).unwrap();
                let mut stream = StreamOwned::new(session, stream.unwrap());
                // A client that does not trust the certificate sends no line.
                let lines = BufReader::new(&mut stream).lines().map_while(Result::ok);
                let head: Vec<String> = lines.take_while(|line| !line.is_empty()).collect();
                requests.lock().unwrap().extend(head.into_iter().next());
                let response = response.lock().unwrap().clone();
                let _gone = stream.write_all(response.as_bytes()).and_then(|()| stream.flush());
            }
        });
        site
    }

    /// Returns the `did:web` of this site.
    pub fn did(&self) -> String {
        format!("did:web:localhost%3A{}", self.port)
    }

    /// Returns the node's document for a path of this site.
    pub fn document(&self, node: &Node, path: &str) -> String {
        let output = node.cmtpd(&["did", "--web", &format!("localhost:{}{path}", self.port)]);
        output.succeeded().out()
    }

    /// Sets the response. `status` is the code and its reason, and headers may follow.
    pub fn serve(&self, status: &str, body: &str) {
        *self.response.lock().unwrap() =
            format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    }

    /// Returns the first line of each request so far.
    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().unwrap().clone()
    }

    /// Runs `cmtp` with trust in this site's certificate. Words are separated by spaces.
    #[track_caller]
    pub fn cmtp(&self, home: &Home, line: &str, code: i32) -> String {
        fs::write(home.file("ca.pem"), &self.authority).unwrap();
        let mut command = home.command();
        command.env("SSL_CERT_FILE", home.file("ca.pem")).current_dir(home.file(""));
        command.args(line.split(' ')).output().unwrap().exited(code).err()
    }
}
