//! A test identity provider: keys, tokens and a JWKS server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use cmtp_client::outside_nonce;
use cmtp_codec::PublicKey;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

use crate::wire::now;

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a key")
}

/// Returns a key set with the key for this seed and a key that nodes must not accept.
pub fn keys_of(seed: u8) -> String {
    let x = BASE64URL_NOPAD.encode(key(seed).public_key().as_ref());
    let good = json!({ "kid": "k1", "kty": "OKP", "crv": "Ed25519", "x": x, "use": "sig" });
    json!({ "keys": [good, { "kid": "k2", "kty": "oct", "k": "c2VjcmV0" }] }).to_string()
}

/// Returns a token for `persona` with one custom claim, signed by the key for this seed.
///
/// # Panics
/// If `persona` is not a DID.
pub fn token_of(seed: u8, persona: &str, claim: &str, value: Value) -> String {
    let now = now() / 1_000_000;
    let persona: PublicKey = persona.parse().expect("a DID");
    let mut claims = json!({
        "iss": "https://login.example", "aud": ["cmtp-node-1"], "iat": now, "exp": now + 300,
        "nonce": outside_nonce(&persona), "realm_access": { "roles": ["admins"] }, "dept": "R&D",
    });
    claims[claim] = value;
    sign(seed, &claims)
}

/// Returns a token with these claims, signed by the key for this seed.
pub fn sign(seed: u8, claims: &Value) -> String {
    sign_as("EdDSA", seed, claims)
}

/// Like [`sign`], with this name for the algorithm.
pub fn sign_as(algorithm: &str, seed: u8, claims: &Value) -> String {
    let part = |part: &Value| BASE64URL_NOPAD.encode(part.to_string().as_bytes());
    let signed = format!("{}.{}", part(&json!({ "alg": algorithm, "kid": "k1" })), part(claims));
    let signature = key(seed).sign(signed.as_bytes());
    format!("{signed}.{}", BASE64URL_NOPAD.encode(signature.as_ref()))
}

/// Returns the node configuration for this provider. `jwks` is the location of its keys.
pub fn issuer(jwks: &str) -> String {
    format!(
        "[[issuer]]\nname = \"corp\"\niss = \"https://login.example\"\naudience = \"cmtp-node-1\"\nalgorithms = [\"EdDSA\"]\n\
         jwks = {jwks:?}\ngroups = \"realm_access.roles\"\nattributes = {{ department = \"dept\" }}\n"
    )
}

/// An HTTP server that serves one replaceable text.
#[derive(Debug)]
pub struct KeyServer {
    /// URL of the text.
    pub url: String,
    text: Arc<Mutex<Option<String>>>,
}

impl KeyServer {
    /// Starts a server that serves `keys` until the process exits.
    ///
    /// # Panics
    /// If no port is available.
    pub fn new(keys: String) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let url = format!("http://{}/jwks", listener.local_addr().expect("its number"));
        let text = Arc::new(Mutex::new(Some(keys)));
        let given = Arc::clone(&text);
        thread::spawn(move || {
            for stream in listener.incoming() {
                let Ok(stream) = stream else { continue };
                let mut stream = BufReader::new(stream);
                let mut head = String::new();
                while !head.ends_with("\r\n\r\n")
                    && stream.read_line(&mut head).is_ok_and(|length| length > 0)
                {}
                let text = given.lock().unwrap_or_else(PoisonError::into_inner).clone();
                let Some(text) = text else { continue };
                let length = text.len();
                let head =
                    format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}");
                let _gone = write!(stream.get_mut(), "{head}\r\n\r\n{text}");
            }
        });
        Self { url, text }
    }

    /// Replaces the text. With `None`, the server closes each connection without a response.
    pub fn set(&self, text: Option<String>) {
        *self.text.lock().unwrap_or_else(PoisonError::into_inner) = text;
    }
}
