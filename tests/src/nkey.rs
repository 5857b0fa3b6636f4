//! Keys and JWTs of NATS operators, accounts and users.

use std::time::{SystemTime, UNIX_EPOCH};

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use data_encoding::{BASE32_NOPAD, BASE64URL_NOPAD};
use serde_json::{Value, json};

/// A NATS key (nkey). The first letter of the public key gives its type.
#[derive(Debug)]
pub struct Key(Ed25519KeyPair, [u8; 32], u8);

impl Key {
    /// Derives a key of the type `letter` from `seed`.
    pub fn new(letter: u8, seed: u8) -> Self {
        Self(Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).expect("a key"), [seed; 32], letter)
    }

    /// Returns the public key.
    pub fn public(&self) -> String {
        encoded([&[self.2 << 3], self.0.public_key().as_ref()].concat())
    }

    /// Returns the secret seed.
    pub fn seed(&self) -> String {
        encoded([&[(18 << 3) | (self.2 >> 2), (self.2 & 3) << 6][..], &self.1].concat())
    }

    /// Issues a JWT for `to`.
    pub fn jwt(&self, to: &Self, mut claims: Value) -> String {
        (claims["iss"], claims["sub"]) = (self.public().into(), to.public().into());
        (claims["jti"], claims["iat"]) = ("1".into(), now().into());
        claims["nats"]["version"] = 2.into();
        let part = |value: &Value| BASE64URL_NOPAD.encode(value.to_string().as_bytes());
        let text =
            format!("{}.{}", part(&json!({"typ": "JWT", "alg": "ed25519-nkey"})), part(&claims));
        let signature = BASE64URL_NOPAD.encode(self.0.sign(text.as_bytes()).as_ref());
        format!("{text}.{signature}")
    }
}

/// Returns the configuration of a server whose operator has issued `account`.
pub fn operator_config(account: &Key) -> String {
    let operator = Key::new(OPERATOR, 1);
    let limits = json!({"subs": -1, "data": -1, "payload": -1, "imports": -1, "exports": -1,
        "wildcards": true, "conn": -1, "leaf": -1});
    format!(
        "operator: {}\nresolver: MEMORY\nresolver_preload: {{ {}: {} }}\n",
        operator.jwt(&operator, json!({"name": "o", "nats": {"type": "operator"}})),
        account.public(),
        operator.jwt(account, json!({"name": "a", "nats": {"type": "account", "limits": limits}})),
    )
}

/// Appends a CRC-16 and encodes as Base32.
fn encoded(mut bytes: Vec<u8>) -> String {
    let mut crc = 0_u16;
    for byte in &bytes {
        crc ^= u16::from(*byte) << 8;
        for _ in 0..8 {
            crc = if crc & 0x8000 == 0 { crc << 1 } else { (crc << 1) ^ 0x1021 };
        }
    }
    bytes.extend(crc.to_le_bytes());
    BASE32_NOPAD.encode(&bytes)
}

/// Returns the time of a JWT, in seconds.
pub fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock").as_secs()
}

const OPERATOR: u8 = 14;
/// The type of an account's key.
pub const ACCOUNT: u8 = 0;
/// The type of a user's key.
pub const USER: u8 = 20;
