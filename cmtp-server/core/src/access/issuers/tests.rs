//! Tests with valid and invalid tokens from identity providers.
#![expect(clippy::unwrap_used, clippy::panic, reason = "a test fails by panicking")]

mod fetching;
mod forge;
mod rfc;

use std::fs;
use std::path::Path;

use cmtp_codec::{PublicKey, SigningKey};
use cmtp_policy::Subject;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::limits;
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};
use tempfile::TempDir;

use self::forge::{Forge, Secret, b64, jwk_of, other_rsa, rsa};
use super::keys::{KeySet, KeySetError, KeyTrouble};
use super::{IssuerCheck, IssuerError, Issuers};
use crate::access::token::Token;
use crate::config::Config;

/// The node's clock in these tests, in seconds since 1970.
const NOW: u64 = 1_800_000_000;

fn persona() -> PublicKey {
    SigningKey::from_seed(&[7; 32]).unwrap().public()
}

/// Returns a configuration with one issuer, whose keys are in a file in the data directory.
fn config(dir: &Path, more: &str) -> Config {
    let jwks = dir.join("corp.jwks.json");
    let config = format!(
        "data = {dir:?}\n[[issuer]]\nname = \"corp\"\niss = \"https://login.example\"\naudience = \"cmtp-node-1\"\n\
         algorithms = [\"RS256\", \"RS384\", \"PS256\", \"ES256\", \"EdDSA\"]\njwks = {jwks:?}\ngroups = \"groups\"\n\
         attributes = {{ department = \"dept\", level = \"level\" }}\nmax-age = 600\n{more}"
    );
    Config::from_toml(&config).unwrap()
}

fn open(keys: &Value) -> (TempDir, Issuers) {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("corp.jwks.json"), keys.to_string()).unwrap();
    let issuers = Issuers::open(&config(dir.path(), "")).unwrap();
    (dir, issuers)
}

fn verify(issuers: &Issuers, token: &str) -> Result<Subject, IssuerError> {
    issuers.verify(token, &persona(), NOW * 1_000_000)
}

/// Returns a key set with both usable and unusable keys.
fn keys() -> Value {
    let with = |mut key: Value, more: Value| {
        key.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        key
    };
    let es = jwk_of(&Secret::es256(1), "es");
    let ed = jwk_of(&Secret::ed25519(1), "ed");
    json!({ "keys": [
        jwk_of(&rsa(), "rsa"),
        with(jwk_of(&rsa(), "rs384"), json!({ "alg": "RS384", "use": "sig", "key_ops": ["verify"] })),
        es,
        ed,
        jwk_of(&Secret::es384(), "es384"),
        // Two keys with one `kid` that `alg` distinguishes, and two that it does not.
        jwk_of(&rsa(), "both"),
        with(ed.clone(), json!({ "kid": "both" })),
        with(es.clone(), json!({ "kid": "twin" })),
        jwk_of(&Secret::es256(2), "twin"),
        with(es.clone(), json!({ "kid": "enc", "use": "enc" })),
        with(es.clone(), json!({ "kid": "ops", "key_ops": ["sign"] })),
        with(es.clone(), json!({ "kid": "private", "d": b64([1; 32]) })),
        json!({ "kid": "secret", "kty": "oct", "k": b64([1; 32]) }),
        with(es.clone(), json!({ "kid": "es512", "alg": "ES512" })),
        with(es.clone(), json!({ "kid": "for-rsa", "alg": "RS256" })),
        with(es.clone(), json!({ "kid": "p521", "crv": "P-521" })),
        with(es.clone(), json!({ "kid": "off", "x": b64([1; 32]) })),
        with(es.clone(), json!({ "kid": "long", "x": b64([1; 33]) })),
        with(es.clone(), json!({ "kid": "garbled", "x": "a b" })),
        with(ed.clone(), json!({ "kid": "small", "x": b64([0; 32]) })),
        json!({ "kid": "weak", "kty": "RSA", "n": b64([0xc5; 128]), "e": "AQAB" }),
        json!({ "kid": "almost", "kty": "RSA", "n": b64([&[0x7f; 1][..], &[0xc5; 255]].concat()), "e": "AQAB" }),
        json!({ "kid": "huge", "kty": "RSA", "n": b64([0xc5; 1_025]), "e": "AQAB" }),
        with(jwk_of(&rsa(), "one"), json!({ "e": "AAAB" })),
        with(jwk_of(&rsa(), "even"), json!({ "e": "AQAA" })),
        with(jwk_of(&rsa(), "none"), json!({ "e": "" })),
        json!({ "kid": "post-quantum", "kty": "AKP", "pub": "x" }),
        json!({ "kid": 5, "kty": "OKP" }),
    ]})
}

#[test]
fn accepts_valid_tokens() {
    let (_dir, issuers) = open(&keys());
    assert_eq!(issuers.names().collect::<Vec<_>>(), ["corp"]);
    let nested = json!({ "realm_access": { "roles": ["a"] }, "x.y": ["b"], "x": { "y": ["c"] }, "scope": "read write",
        "resource_access": { "app": { "roles": ["other"] }, "app.example": { "roles": ["e"] } } });
    let groups = |all: &[&str]| Subject {
        groups: all.iter().map(|group| format!("corp/{group}")).collect(),
        ..Subject::default()
    };
    let by = |kid: &'static str, alg: &'static str, key: Secret| {
        Forge::new(key).header("alg", alg).header("kid", kid)
    };
    let plain = || by("ed", "EdDSA", Secret::ed25519(1));
    let table = [
        ("RS256", by("rsa", "RS256", rsa())),
        ("PS256", by("rsa", "PS256", rsa())),
        ("RS384, with a key restricted to it", by("rs384", "RS384", rsa())),
        ("ES256", by("es", "ES256", Secret::es256(1))),
        ("EdDSA", plain()),
        ("two keys of one name: RSA", by("both", "RS256", rsa())),
        ("two keys of one name: Ed25519", by("both", "EdDSA", Secret::ed25519(1))),
        // [ISS-6]
        ("two keys of one name and kind: one", by("twin", "ES256", Secret::es256(1))),
        ("two keys of one name and kind: the other", by("twin", "ES256", Secret::es256(2))),
        ("no kid, and several keys", plain().without_header("kid")),
        // [ISS-3] Type names are case-insensitive, and other members are ignored.
        ("no typ", plain().without_header("typ")),
        ("an access token", plain().header("typ", "at+jwt")),
        ("a media type", plain().header("typ", "application/AT+JWT")),
        ("a thumbprint beside kid", plain().header("x5t", "x").header("cty", "x")),
        ("a URL for keys, which is not followed", plain().header("jku", "https://evil.example")),
        ("a URL for certificates", plain().header("x5u", "https://evil.example")),
        ("certificates", plain().header("x5c", json!(["MII"]))),
        // [ISS-10]
        ("several audiences", plain().claim("aud", json!(["a", "cmtp-node-1"]))),
        ("for this client", plain().claim("azp", "cmtp-node-1")),
        // [ISS-11] Boundary values.
        ("a clock that is ahead", plain().claim("iat", NOW + 60).claim("nbf", NOW + 60)),
        ("maximum age", plain().claim("iat", NOW - 660)),
        ("expired by a slow clock", plain().claim("exp", NOW - 59)),
        ("no nbf", plain().without("nbf")),
        ("fractions", plain().claim("iat", NOW as f64 + 0.25).claim("exp", NOW as f64 + 0.75)),
        ("a zero fraction", plain().claim("nbf", NOW as f64)),
        ("just before expiry", plain().claim("exp", NOW as f64 - 58.1)),
        ("just within the leeway", plain().claim("iat", NOW as f64 + 59.1)),
        // [ISS-13]
        ("one group as a string", plain().claim("groups", "staff")),
        // [ISS-17]
        ("no groups were left out", plain().claim("hasgroups", false)),
        ("another claim is elsewhere", plain().claim("_claim_names", json!({ "address": "src1" }))),
    ];
    for (case, forge) in table {
        let found = verify(&issuers, &forge.token());
        assert_eq!(found, Ok(groups(&["staff"])), "{case}");
    }
    // [ISS-13]
    for none in [plain().without("groups"), plain().claim("groups", Value::Null)] {
        // [ISS-29]
        let found = verify(&issuers, &none.token()).unwrap();
        assert!(found.groups.is_empty() && found.attributes["groups-missing"] == "corp");
    }
    for text in ["Domain Users", "CN=Staff,OU=Groups,DC=corp", "CORP\\staff"] {
        let found = verify(&issuers, &plain().claim("groups", text).token());
        assert_eq!(found.unwrap().groups, groups(&[text]).groups);
    }
    // The most groups that Entra ID sends, as ids.
    let ids: Vec<_> = (0..200).map(|i| format!("{i:08}-0000-4000-8000-000000000000")).collect();
    let found = verify(&issuers, &plain().claim("groups", json!(ids)).token()).unwrap();
    assert_eq!(found.groups.len(), 200);
    assert!(verify(&issuers, &plain().claim("groups", json!(["x".repeat(251)])).token()).is_ok());
    let with_attributes = plain().claim("dept", "Räder & Söhne").claim("level", 7);
    let found = verify(&issuers, &with_attributes.token()).unwrap().attributes;
    assert_eq!(
        found.into_iter().collect::<Vec<_>>(),
        [
            ("department".to_owned(), "Räder & Söhne".to_owned()),
            ("level".to_owned(), "7".to_owned()),
        ]
    );
    let found = verify(&issuers, &plain().claim("level", true).token()).unwrap();
    assert_eq!(found.attributes["level"], "true");
    let none = plain().claim("level", Value::Null).token();
    assert!(verify(&issuers, &none).unwrap().attributes.is_empty());

    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("corp.jwks.json"), keys().to_string()).unwrap();
    for (path, expected) in [
        ("realm_access.roles", &["a"][..]),
        ("x.y", &["b"]),
        ("x.z", &[]),
        ("sub.x", &[]),
        ("scope", &["read", "write"]),
        ("resource_access.app.example.roles", &["e"]),
        ("resource_access.app.roles", &["other"]),
    ] {
        let mut config = config(dir.path(), "");
        config.issuers[0].groups = Some(path.to_owned());
        let issuers = Issuers::open(&config).unwrap();
        let mut forge = plain();
        forge.claims.extend(nested.as_object().unwrap().clone());
        let found = verify(&issuers, &forge.token()).unwrap();
        assert_eq!(found.groups, groups(expected).groups, "{path}");
    }
}

#[test]
fn rejects_invalid_tokens_with_the_right_error() {
    use IssuerError as E;
    let (_dir, issuers) = open(&keys());
    let plain = || Forge::new(Secret::ed25519(1)).header("alg", "EdDSA").header("kid", "ed");
    let by = |kid: &'static str, alg: &'static str, key: Secret| {
        Forge::new(key).header("alg", alg).header("kid", kid)
    };
    let with_header = |header: &str| plain().token_of(header, &plain().claims_text());
    let with_claims = |claims: &str| plain().token_of(&plain().header_text(), claims);
    let good = plain().token();
    let (signed, signature) = good.rsplit_once('.').unwrap();
    let parts: Vec<&str> = good.split('.').collect();
    let flipped = |at: usize| {
        let mut bytes = BASE64URL_NOPAD.decode(signature.as_bytes()).unwrap();
        bytes[at] ^= 1;
        format!("{signed}.{}", b64(bytes))
    };
    let times = |name: &'static str, time: Value| plain().claim(name, time).token();
    let es_header = r#"{"alg":"ES256","kid":"es"}"#;
    let es_signed = format!("{}.{}", b64(es_header), parts[1]);
    let es_der = format!("{es_signed}.{}", b64(Secret::es256(1).sign_der(es_signed.as_bytes())));
    let hs = |secret: &[u8]| {
        let signed = format!("{}.{}", b64(r#"{"alg":"HS256","kid":"rsa"}"#), parts[1]);
        format!("{signed}.{}", b64(forge::hmac(secret, signed.as_bytes())))
    };
    let modulus =
        BASE64URL_NOPAD.decode(keys()["keys"][0]["n"].as_str().unwrap().as_bytes()).unwrap();
    let long = || json!(vec!["x".repeat(150); 80]);
    let table = [
        // [ISS-2]
        ("too long", plain().claim("groups", long()).token(), E::TooLong),
        ("empty", String::new(), E::Encoding),
        ("two parts", format!("{}.{}", parts[0], parts[1]), E::Encoding),
        ("four parts", format!("{good}.x"), E::Encoding),
        ("five parts, as in JWE", format!("{good}.x.y"), E::Encoding),
        ("padded", format!("{}=.{}.{}", parts[0], parts[1], parts[2]), E::Encoding),
        ("stray bits", format!("{signed}.{}", stray(signature)), E::Encoding),
        (
            "the other alphabet",
            format!("{}.{}.+/{}", parts[0], parts[1], &parts[2][2..]),
            E::Encoding,
        ),
        ("white space", format!("{good}\n"), E::Encoding),
        ("not JSON", with_header("hello"), E::Json),
        ("a list as header", with_header("[]"), E::Json),
        ("a list as claims", with_claims("[]"), E::Json),
        ("alg twice", with_header(r#"{"alg":"EdDSA","kid":"ed","alg":"none"}"#), E::Json),
        (
            "a claim twice",
            with_claims(&plain().claims_text().replacen('{', r#"{"groups":["root"],"#, 1)),
            E::Json,
        ),
        (
            "a claim twice, escaped",
            with_claims(&plain().claims_text().replacen('{', r#"{"gr\u006fups":["root"],"#, 1)),
            E::Json,
        ),
        (
            "a member twice, deep in a list",
            with_claims(&plain().claims_text().replacen('{', r#"{"a":[{"b":1,"b":2}],"#, 1)),
            E::Json,
        ),
        ("trailing data", with_claims(&format!("{} x", plain().claims_text())), E::Json),
        (
            "nested too deep",
            with_claims(&format!("{{\"a\":{}{}}}", "[".repeat(200), "]".repeat(200))),
            E::Json,
        ),
        ("not UTF-8", format!("{}.{}.{}", parts[0], b64(b"{\"a\":\"\xff\"}"), parts[2]), E::Json),
        // [ISS-3]
        (
            "a key of its own",
            plain().header("jwk", jwk_of(&Secret::ed25519(1), "ed")).token(),
            E::Header,
        ),
        ("crit", plain().header("crit", json!(["exp"])).token(), E::Header),
        ("empty crit", plain().header("crit", json!([])).token(), E::Header),
        ("b64", plain().header("b64", false).token(), E::Header),
        ("no alg", plain().without_header("alg").token(), E::Header),
        ("alg is a number", plain().header("alg", 5).token(), E::Header),
        ("kid is a list", plain().header("kid", json!(["ed"])).token(), E::Header),
        ("a node's token", plain().header("typ", "cmtp+jwt").token(), E::Type),
        ("a logout token", plain().header("typ", "logout+jwt").token(), E::Type),
        ("typ is null", plain().header("typ", Value::Null).token(), E::Type),
        // [ISS-4]
        ("another issuer", plain().claim("iss", "https://login.example.evil").token(), E::Issuer),
        ("a trailing slash", plain().claim("iss", "https://login.example/").token(), E::Issuer),
        ("upper case", plain().claim("iss", "https://LOGIN.example").token(), E::Issuer),
        (
            "a list of issuers",
            plain().claim("iss", json!(["https://login.example"])).token(),
            E::Issuer,
        ),
        ("no issuer", plain().without("iss").token(), E::Issuer),
        // [ISS-5]
        ("unsecured", format!("{}.{}.", b64(r#"{"alg":"none"}"#), parts[1]), E::Algorithm),
        (
            "unsecured, in capitals",
            format!("{}.{}.", b64(r#"{"alg":"NONE","kid":"ed"}"#), parts[1]),
            E::Algorithm,
        ),
        ("the public key as a secret", hs(&modulus), E::Algorithm),
        ("the key set as a secret", hs(keys().to_string().as_bytes()), E::Algorithm),
        (
            "an algorithm that is not on the list",
            by("es384", "ES384", Secret::es384()).token(),
            E::Algorithm,
        ),
        ("an algorithm in lower case", by("rsa", "rs256", rsa()).token(), E::Algorithm),
        // [ISS-6]
        ("an unknown kid", plain().header("kid", "other").token(), E::UnknownKey),
        ("an empty kid", plain().header("kid", "").token(), E::UnknownKey),
        ("kid is a path", plain().header("kid", "../../etc/passwd").token(), E::UnknownKey),
        (
            "neither of the two keys with this kid",
            by("twin", "ES256", Secret::es384()).token(),
            E::Signature,
        ),
        (
            "no kid, and by none of the keys",
            Forge::new(Secret::ed25519(2)).header("alg", "EdDSA").token(),
            E::Signature,
        ),
        // [ISS-7]
        ("RS256 by an EC key", by("es", "RS256", rsa()).token(), E::KeyMismatch),
        ("ES256 by an RSA key", by("rsa", "ES256", Secret::es256(1)).token(), E::KeyMismatch),
        ("EdDSA by an EC key", by("es", "EdDSA", Secret::ed25519(1)).token(), E::KeyMismatch),
        ("ES256 by a key of P-384", by("es384", "ES256", Secret::es256(1)).token(), E::KeyMismatch),
        ("RS256 by a key that is for RS384", by("rs384", "RS256", rsa()).token(), E::KeyMismatch),
        ("PS256 by a key that is for RS384", by("rs384", "PS256", rsa()).token(), E::KeyMismatch),
        ("a key for encryption", by("enc", "ES256", Secret::es256(1)).token(), E::UnknownKey),
        ("a key for signing only", by("ops", "ES256", Secret::es256(1)).token(), E::UnknownKey),
        (
            "a key with a published secret",
            by("private", "ES256", Secret::es256(1)).token(),
            E::UnknownKey,
        ),
        ("a key of 1,024 bits", by("weak", "RS256", rsa()).token(), E::UnknownKey),
        ("a key of small order", by("small", "EdDSA", Secret::ed25519(1)).token(), E::UnknownKey),
        ("a symmetric key", by("secret", "RS256", rsa()).token(), E::UnknownKey),
        ("the first bit of R", flipped(0), E::Signature),
        ("the last byte of S", flipped(63), E::Signature),
        ("a signature too short", format!("{signed}.{}", &signature[..84]), E::Signature),
        ("no signature", format!("{signed}."), E::Signature),
        (
            "another Ed25519 key",
            Forge::new(Secret::ed25519(2)).header("alg", "EdDSA").header("kid", "ed").token(),
            E::Signature,
        ),
        ("another EC key", by("es", "ES256", Secret::es256(2)).token(), E::Signature),
        ("another RSA key", by("rsa", "RS256", other_rsa()).token(), E::Signature),
        (
            "PS256, said to be RS256",
            by("rsa", "RS256", rsa()).signed_as("PS256").token(),
            E::Signature,
        ),
        (
            "RS256, said to be PS256",
            by("rsa", "PS256", rsa()).signed_as("RS256").token(),
            E::Signature,
        ),
        ("ES256 in DER", es_der, E::Signature),
        ("ES256 of zeros", format!("{es_signed}.{}", b64([0; 64])), E::Signature),
        (
            "claims of another token",
            format!(
                "{}.{}.{}",
                parts[0],
                b64(plain().claim("groups", json!(["root"])).claims_text()),
                parts[2]
            ),
            E::Signature,
        ),
        // [ISS-10]
        ("another audience", plain().claim("aud", "cmtp-node-2").token(), E::Audience),
        ("other audiences", plain().claim("aud", json!(["a", "b"])).token(), E::Audience),
        (
            "a list with a number",
            plain().claim("aud", json!(["cmtp-node-1", 1])).token(),
            E::Audience,
        ),
        ("a list in a list", plain().claim("aud", json!([["cmtp-node-1"]])).token(), E::Audience),
        ("a prefix of the audience", plain().claim("aud", "cmtp-node").token(), E::Audience),
        ("no audience", plain().without("aud").token(), E::Audience),
        // [ISS-11]
        ("no iat", plain().without("iat").token(), E::Times),
        ("no exp", plain().without("exp").token(), E::Times),
        ("a fraction too far ahead", times("iat", json!(NOW as f64 + 60.1)), E::NotYet),
        ("expired by a fraction", times("exp", json!(NOW as f64 - 59.1)), E::Expired),
        ("milliseconds", times("iat", json!(NOW * 1000)), E::NotYet),
        ("before 1970", times("nbf", json!(-1)), E::Times),
        ("a fraction before 1970", times("nbf", json!(-1.5)), E::Times),
        ("far out of range", times("exp", json!(1e30)), E::Times),
        ("a time as text", times("exp", json!("1800000100")), E::Times),
        ("nbf is null", times("nbf", Value::Null), E::Times),
        (
            "beyond 64 bits",
            with_claims(&plain().claims_text().replace("1800000300", "18446744073709551616")),
            E::Times,
        ),
        ("made in the future", times("iat", json!(NOW + 61)), E::NotYet),
        ("valid in the future", times("nbf", json!(NOW + 61)), E::NotYet),
        ("expired", times("exp", json!(NOW - 60)), E::Expired),
        ("expired in 1970", times("exp", json!(0)), E::Expired),
        ("too old", times("iat", json!(NOW - 661)), E::TooOld),
        // [ISS-12]
        ("no nonce", plain().without("nonce").token(), E::Nonce),
        (
            "another persona's nonce",
            plain().claim("nonce", cmtp_base::outside_nonce(&PublicKey([1; 32]))).token(),
            E::Nonce,
        ),
        (
            "a padded nonce",
            plain().claim("nonce", format!("{}=", cmtp_base::outside_nonce(&persona()))).token(),
            E::Nonce,
        ),
        (
            "the key without a tag",
            plain().claim("nonce", b64(cmtp_codec::Digest::of(&persona().0).0)).token(),
            E::Nonce,
        ),
        (
            "a list of nonces",
            plain().claim("nonce", json!([cmtp_base::outside_nonce(&persona())])).token(),
            E::Nonce,
        ),
        // [ISS-13]
        ("a list as one text", plain().claim("groups", "[staff, admins]").token(), E::Groups),
        ("a list with commas", plain().claim("groups", "staff,admins").token(), E::Groups),
        ("a list with semicolons", plain().claim("groups", "staff; admins").token(), E::Groups),
        ("an empty string", plain().claim("groups", "").token(), E::Groups),
        ("groups is an object", plain().claim("groups", json!({ "staff": 1 })).token(), E::Groups),
        ("a number among groups", plain().claim("groups", json!(["staff", 1])).token(), E::Groups),
        ("an empty group", plain().claim("groups", json!([""])).token(), E::Groups),
        ("a line feed in a group", plain().claim("groups", json!(["a\nb"])).token(), E::Groups),
        (
            "more than groups-max",
            plain()
                .claim(
                    "groups",
                    json!((0..=limits::GROUPS_MAX).map(|i| i.to_string()).collect::<Vec<_>>()),
                )
                .token(),
            E::Excess,
        ),
        // [ISS-17]
        (
            "groups that are elsewhere",
            plain().without("groups").claim("_claim_names", json!({ "groups": "src1" })).token(),
            E::Excess,
        ),
        (
            "an attribute that is elsewhere",
            plain().claim("_claim_names", json!({ "dept": "src1" })).token(),
            E::Excess,
        ),
        ("elsewhere, in no known form", plain().claim("_claim_names", "groups").token(), E::Excess),
        ("too many groups", plain().without("groups").claim("hasgroups", true).token(), E::Excess),
        (
            "too many, as a text",
            plain().without("groups").claim("hasgroups", "true").token(),
            E::Excess,
        ),
        (
            "a group of 252 bytes, 257 with its issuer",
            plain().claim("groups", json!(["x".repeat(252)])).token(),
            E::Excess,
        ),
        ("an attribute of 257 bytes", plain().claim("dept", "x".repeat(257)).token(), E::Excess),
        ("an attribute as a list", plain().claim("dept", json!(["a"])).token(), E::Attribute),
        ("an attribute with a fraction", plain().claim("level", 1.5).token(), E::Attribute),
        ("an attribute that is empty", plain().claim("dept", "").token(), E::Attribute),
        ("an escape in an attribute", plain().claim("dept", "\u{1b}[2J").token(), E::Attribute),
    ];
    println!("{} bad tokens", table.len());
    for (case, token, error) in &table {
        assert_eq!(verify(&issuers, token), Err(*error), "{case}");
    }
    assert_eq!(verify(&Issuers::default(), &good), Err(E::Issuer));
    assert!(verify(&issuers, &good).is_ok());
    // [ISS-1] Even a valid provider token is not accepted as a node token.
    let node = NodeKeys::from_seed(&[1; 32]).unwrap();
    assert!(Token::verify(good.as_bytes(), &node, 0).is_err());
}

/// Returns a non-canonical encoding of the same bytes, with an unused bit set in the last digit.
fn stray(text: &str) -> String {
    assert_eq!(text.len() % 4, 2, "two digits encode the last byte");
    let (head, last) = text.split_at(text.len() - 1);
    let next = char::from(last.as_bytes()[0] + 1);
    assert!("BCDEFGHIJKLMNOPQRSTUVWXYZbcdefghijklmnopqrstuvwxyz123456789".contains(next));
    format!("{head}{next}")
}

#[test]
fn ignores_unusable_keys_with_a_reason() {
    // [ISS-7]
    let set = KeySet::parse(keys().to_string().as_bytes()).unwrap();
    let named =
        |kid: &str| set.listed().iter().find(|key| key.kid.as_deref() == Some(kid)).unwrap();
    for kid in ["rsa", "rs384", "es", "ed", "es384", "both", "twin"] {
        assert_eq!(named(kid).trouble, None, "{kid}");
    }
    assert_eq!(
        (named("rsa").kind.as_str(), named("ed").kind.as_str()),
        ("RSA 2048", "OKP Ed25519")
    );
    for (kid, trouble) in [
        ("enc", KeyTrouble::Use),
        ("ops", KeyTrouble::Operations),
        ("private", KeyTrouble::Secret),
        ("secret", KeyTrouble::Secret),
        ("es512", KeyTrouble::Algorithm),
        ("for-rsa", KeyTrouble::Algorithm),
        ("p521", KeyTrouble::Kind),
        ("off", KeyTrouble::Point),
        ("long", KeyTrouble::Number),
        ("garbled", KeyTrouble::Number),
        ("small", KeyTrouble::Ed25519(cmtp_codec::SignatureError::SmallOrder)),
        ("weak", KeyTrouble::RsaSize { bits: 1_024 }),
        ("almost", KeyTrouble::RsaSize { bits: 2_047 }),
        ("huge", KeyTrouble::RsaSize { bits: 8_200 }),
        ("one", KeyTrouble::Exponent),
        ("even", KeyTrouble::Exponent),
        ("none", KeyTrouble::Exponent),
        ("post-quantum", KeyTrouble::Kind),
    ] {
        assert_eq!(named(kid).trouble, Some(trouble), "{kid}");
    }
    assert_eq!(set.listed().last().unwrap().trouble, Some(KeyTrouble::Malformed));
    assert_eq!(set.len(), 9);
}

#[test]
fn accepts_other_spellings_of_a_key() {
    // [ISS-7] The point of P-256 whose x is 0.
    let y = data_encoding::HEXLOWER
        .decode(b"66485c780e2f83d72433bd5d84a06bb6541c2af31dae871728bf856a174f93f4")
        .unwrap();
    for zeros in [1, 31, 32, 33] {
        let key = json!({ "kty": "EC", "crv": "P-256", "x": b64(vec![0; zeros]), "y": b64(&y) });
        assert_eq!(KeySet::parse(key.to_string().as_bytes()).unwrap().len(), 1, "{zeros}");
    }
    let mut key = jwk_of(&rsa(), "rsa");
    for name in ["n", "e"] {
        let number = BASE64URL_NOPAD.decode(key[name].as_str().unwrap().as_bytes()).unwrap();
        key[name] = data_encoding::BASE64.encode(&[vec![0], number].concat()).into();
    }
    let (_dir, issuers) = open(&key);
    assert!(verify(&issuers, &Forge::new(rsa()).header("alg", "RS256").token()).is_ok());
}

#[test]
fn rejects_oversized_or_malformed_key_sets() {
    // [ISS-8]
    let keys =
        |count| json!({ "keys": vec![jwk_of(&Secret::ed25519(1), "ed"); count] }).to_string();
    assert_eq!(KeySet::parse(keys(64).as_bytes()).unwrap().len(), 64);
    assert_eq!(KeySet::parse(br#"{"keys":[],"x":1}"#).unwrap().len(), 0);
    let parse = |text: &str| KeySet::parse(text.as_bytes()).unwrap_err();
    assert!(matches!(parse(&keys(65)), KeySetError::TooMany { count: 65 }));
    let mut long = keys(1);
    long.push_str(&" ".repeat(262_145 - long.len()));
    assert!(KeySet::parse(&long.as_bytes()[..262_144]).is_ok());
    assert!(matches!(parse(&long), KeySetError::TooLong));
    for bad in ["", "[]", r#"{"keys":[],"keys":[]}"#, r#"{"keys":[{"kid":"a","kid":"b"}]}"#] {
        assert!(matches!(parse(bad), KeySetError::Json(_)), "{bad}");
    }
    for bad in ["{}", r#"{"keys":{}}"#, r#"{"Keys":[]}"#] {
        assert!(matches!(parse(bad), KeySetError::NoList), "{bad}");
    }
}

#[test]
fn accepts_or_explains_common_file_formats() {
    // [ISS-8]
    let key = jwk_of(&Secret::ed25519(1), "ed");
    let set = serde_json::to_string_pretty(&json!({ "keys": [key] })).unwrap();
    for (case, text) in [
        ("as it is", set.clone()),
        ("by Notepad", format!("\u{feff}{set}")),
        ("on Windows", set.replace('\n', "\r\n") + "\r\n"),
        ("with blanks", format!("\n  {set}\t \n\n")),
        ("the key alone", key.to_string()),
        ("the key alone, by Notepad", format!("\u{feff}{key}\r\n")),
    ] {
        let read = KeySet::parse(text.as_bytes()).unwrap_or_else(|error| panic!("{case}: {error}"));
        assert_eq!((read.len(), read.listed()[0].kid.as_deref()), (1, Some("ed")), "{case}");
    }
    let pem = "-----BEGIN PUBLIC KEY-----\nMCow\n-----END PUBLIC KEY-----\n";
    let found = r#"{"issuer":"https://login.example","jwks_uri":"https://login.example/keys"}"#;
    for (bytes, fragment) in [
        (pem.into(), "expected a JWK Set"),
        (b"<!DOCTYPE html><title>Log in</title>".to_vec(), "expected a JWK Set"),
        (found.into(), "its keys are at https://login.example/keys"),
        (json!([key]).to_string().into(), "expected a JWK Set"),
    ] {
        let message = KeySet::parse(&bytes).unwrap_err().to_string();
        assert!(message.contains(fragment), "{fragment}: {message}");
    }
}

#[test]
fn token_without_kid_matches_any_fitting_key() {
    // [ISS-6] Unusable keys do not count.
    let only = json!({ "keys": [keys()["keys"][9], jwk_of(&Secret::ed25519(1), "ed")] });
    let (_dir, issuers) = open(&only);
    let forge = || Forge::new(Secret::ed25519(1)).header("alg", "EdDSA").without_header("kid");
    assert!(verify(&issuers, &forge().token()).is_ok());
    let other = Forge::new(Secret::es256(1)).header("alg", "ES256").without_header("kid");
    assert_eq!(verify(&issuers, &other.token()), Err(IssuerError::KeyMismatch));
    let (_dir, issuers) = open(&json!({ "keys": [] }));
    assert_eq!(verify(&issuers, &forge().token()), Err(IssuerError::KeyNotNamed));
    // An issuer without `kid`s: first during a rotation, then with too many keys.
    let unnamed = |seed| {
        let mut key = jwk_of(&Secret::ed25519(seed), "");
        key.as_object_mut().unwrap().remove("kid");
        key
    };
    let (_dir, issuers) = open(&json!({ "keys": [unnamed(2), unnamed(1)] }));
    assert!(verify(&issuers, &forge().token()).is_ok());
    let (_dir, issuers) = open(&json!({ "keys": (1..=9).map(unnamed).collect::<Vec<_>>() }));
    assert_eq!(verify(&issuers, &forge().token()), Err(IssuerError::KeyAmbiguous));
}

#[test]
fn merges_issuers_and_rejects_conflicts() {
    // [ISS-14]
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("corp.jwks.json"), keys().to_string()).unwrap();
    let other = format!(
        "[[issuer]]\nname = \"school\"\niss = \"school\"\naudience = \"cmtp-node-1\"\nalgorithms = [\"EdDSA\"]\njwks = {:?}\n\
         groups = \"groups\"\nattributes = {{ department = \"faculty\" }}\nbind = \"none\"\n",
        dir.path().join("corp.jwks.json")
    );
    let issuers = Issuers::open(&config(dir.path(), &other)).unwrap();
    assert_eq!(issuers.names().collect::<Vec<_>>(), ["corp", "school"]);
    let plain = || Forge::new(Secret::ed25519(1)).header("alg", "EdDSA").header("kid", "ed");
    let school = || plain().claim("iss", "school").without("nonce");
    let all = |tokens: &[Forge]| {
        let tokens: Vec<_> = tokens.iter().map(Forge::token).collect();
        issuers.verify_all(tokens.iter().map(String::as_str), &persona(), NOW * 1_000_000)
    };
    assert_eq!(all(&[]), Ok(Subject::default()));
    let joined = all(&[plain().claim("dept", "x"), school().claim("faculty", "x")]).unwrap();
    let groups: Vec<_> = joined.groups.iter().map(String::as_str).collect();
    assert_eq!(
        (groups.as_slice(), joined.attributes["department"].as_str()),
        (&["corp/staff", "school/staff"][..], "x")
    );
    let contradicted = all(&[plain().claim("dept", "x"), school().claim("faculty", "y")]);
    assert_eq!(contradicted, Err(IssuerError::Conflict));
    let neither = all(&[plain().without("groups"), school().without("groups")]).unwrap();
    assert_eq!(neither.attributes["groups-missing"], "corp school");
    assert_eq!(all(&[plain(), plain()]), Err(IssuerError::Repeated));
    let half = limits::GROUPS_MAX / 2 + 1;
    let many = json!((0..half).map(|i| i.to_string()).collect::<Vec<_>>());
    let excess = all(&[plain().claim("groups", many.clone()), school().claim("groups", many)]);
    assert_eq!(excess, Err(IssuerError::Excess));
    // Together they exceed the size limit of a grant.
    let long = json!((0..50).map(|i| format!("{i:0150}")).collect::<Vec<_>>());
    assert!(all(&[plain().claim("groups", long.clone())]).is_ok());
    let excess = all(&[plain().claim("groups", long.clone()), school().claim("groups", long)]);
    assert_eq!(excess, Err(IssuerError::Excess));
    assert_eq!(all(&[plain(), school().claim("aud", "x")]), Err(IssuerError::Audience));
}

#[test]
fn only_the_operator_sees_error_details() {
    // [ISS-15] The node's error has no values; the operator's check includes them.
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("corp.jwks.json"), keys().to_string()).unwrap();
    let check = IssuerCheck::new(&config(dir.path(), "").issuers[0]).unwrap();
    // A key that fits none of the issuer's algorithms is ignored.
    let trouble = |kid: &str| {
        check.keys().iter().find(|key| key.kid.as_deref() == Some(kid)).unwrap().trouble
    };
    assert_eq!(trouble("es384"), Some(KeyTrouble::NotAsked));
    assert_eq!((trouble("es"), trouble("weak")), (None, Some(KeyTrouble::RsaSize { bits: 1_024 })));
    let plain = || Forge::new(Secret::ed25519(1)).header("alg", "EdDSA").header("kid", "ed");
    let now = NOW * 1_000_000;
    // Without a persona, the nonce is not checked.
    assert!(check.judge(&plain().without("nonce").token(), None, now).is_ok());
    for (forge, fragment) in [
        (
            plain().claim("iss", "x"),
            "issued by another issuer: iss is \"x\", not https://login.example",
        ),
        (
            plain().claim("aud", "x"),
            "issued for another audience: aud is \"x\", not \"cmtp-node-1\"",
        ),
        (plain().claim("exp", NOW - 90), "expired: 90 s ago"),
        (
            plain().claim("iat", NOW - 700),
            "older than max-age: issued 700 s ago, but the limit is 600 s",
        ),
        (plain().claim("nbf", NOW + 90), "the clocks may differ: nbf is 90 s in the future"),
        (
            plain().header("kid", "weak"),
            "the issuer has no such key: kid \"weak\" is ignored: the RSA key has 1024 bits",
        ),
        (
            plain().header("kid", "rs384"),
            "does not match alg: kid \"rs384\" (Rsa, for RS384 only), EdDSA",
        ),
        (plain().header("alg", "HS256"), "alg is not one of the issuer's algorithms: HS256"),
        (plain().header("jwk", 1), "forbidden member: jwk"),
        (plain().claim("nonce", "x"), "does not match the persona: \"x\", not \""),
        (plain().claim("dept", json!("x".repeat(9_000))), "xxx…"),
    ] {
        let message = check.judge(&forge.token(), Some(&persona()), now).unwrap_err().to_string();
        assert!(message.contains(fragment), "{fragment}: {message}");
        assert!(message.len() < 600, "{message}");
    }
}

#[test]
fn reloads_a_changed_file_and_retains_old_keys_on_error() {
    let of = |seed, kid| json!({ "keys": [jwk_of(&Secret::ed25519(seed), kid)] });
    let (dir, issuers) = open(&of(1, "a"));
    let path = dir.path().join("corp.jwks.json");
    let put = |text: &str| {
        let new = dir.path().join("new");
        fs::write(&new, text).unwrap();
        fs::rename(&new, &path).unwrap();
    };
    let check = |seed, kid| {
        let forge = Forge::new(Secret::ed25519(seed)).header("alg", "EdDSA").header("kid", kid);
        verify(&issuers, &forge.token()).map(|_subject| ())
    };
    assert_eq!((check(1, "a"), check(2, "b")), (Ok(()), Err(IssuerError::UnknownKey)));
    put(&of(2, "b").to_string());
    assert_eq!((check(1, "a"), check(2, "b")), (Err(IssuerError::UnknownKey), Ok(())));
    for bad in ["", "hello", "{}", &" ".repeat(300_000)] {
        put(bad);
        assert_eq!(check(2, "b"), Ok(()), "{:.9}", bad);
    }
    fs::remove_file(&path).unwrap();
    assert_eq!(check(2, "b"), Ok(()));
    fs::create_dir(&path).unwrap();
    assert_eq!(check(2, "b"), Ok(()));
    fs::remove_dir(&path).unwrap();
    put(&of(3, "b").to_string());
    assert_eq!((check(2, "b"), check(3, "b")), (Err(IssuerError::Signature), Ok(())));
    // An empty set withdraws all keys.
    put(r#"{"keys":[]}"#);
    assert_eq!(check(3, "b"), Err(IssuerError::UnknownKey));
}

#[test]
fn reports_an_unusable_key_file_at_startup() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("corp.jwks.json");
    let open = || Issuers::open(&config(dir.path(), "")).unwrap_err().to_string();
    for (text, fragment) in [
        (None, "No such file"),
        (Some("<html>"), "expected a JWK Set"),
        (Some("{}"), "missing the list `keys`"),
    ] {
        if let Some(text) = text {
            fs::write(&path, text).unwrap();
        }
        let error = open();
        assert!(error.contains("issuer \"corp\": key set") && error.contains(fragment), "{error}");
    }
    fs::remove_file(&path).unwrap();
    fs::create_dir(&path).unwrap();
    assert!(open().contains("not a regular file"), "{}", open());
}

#[tokio::test]
async fn reopening_adds_new_issuers() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("corp.jwks.json"), keys().to_string()).unwrap();
    let (before, more) = (
        config(dir.path(), ""),
        config(
            dir.path(),
            "[[issuer]]\nname = \"x\"\niss = \"x\"\naudience = \"x\"\nalgorithms = [\"ES256\"]\njwks = \"http://127.0.0.1:1/\"",
        ),
    );
    let old = Issuers::open(&before).unwrap();
    assert_eq!(old.names().collect::<Vec<_>>(), ["corp"]);
    let new = super::reopen_issuers(&old, &more).unwrap();
    assert_eq!(new.names().collect::<Vec<_>>(), ["corp", "x"]);
    // The existing issuer retains its keys; the new one has none yet.
    assert!(std::sync::Arc::ptr_eq(&old.oidc[0].source, &new.oidc[0].source));
    let forge = || Forge::new(Secret::es256(1)).header("alg", "ES256").header("kid", "es");
    assert_eq!(verify(&new, &forge().claim("iss", "x").token()), Err(IssuerError::NoKeys));
    assert!(verify(&new, &forge().token()).is_ok());
}
