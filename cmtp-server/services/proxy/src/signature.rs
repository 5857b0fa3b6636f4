//! HTTP Message Signatures (RFC 9421), which prove to a service that the caller headers come from
//! the node.

use std::ops::Range;

use aws_lc_rs::hmac;
use cmtp_codec::{Digest, PublicKey};
use cmtp_server_store::clock::Micros;
use cmtp_server_store::node_keys::HttpSigner;
use data_encoding::BASE64;
use hyper::header::{HeaderMap, HeaderValue};

use crate::request::RequestLine;

/// A key for signing requests.
pub(super) enum Signer {
    /// A secret shared with the service, and the node's root key as the key id.
    Secret(hmac::Key, PublicKey),
    /// The node's HTTP key, whose public half is published.
    Key(HttpSigner),
}

impl Signer {
    /// [HTP-7] Signs the method, path, query, body and all headers set so far. `validity` is in
    /// microseconds since 1970.
    pub(super) fn sign(
        &self,
        headers: &mut HeaderMap,
        line: &RequestLine,
        body: &[u8],
        validity: Range<u64>,
    ) {
        let digest = format!("sha-256=:{}:", BASE64.encode(&Digest::of(body).0));
        insert(headers, "content-digest", &digest);
        let (key, algorithm) = match self {
            Self::Secret(_, node) => (node.to_string(), "hmac-sha256"),
            Self::Key(key) => (key.id().to_owned(), "ed25519"),
        };
        let created = Micros(validity.start).seconds();
        let expires = Micros(validity.end).seconds_rounded_up();
        let parameters = format!(
            "created={created};expires={expires};keyid=\"{key}\";alg=\"{algorithm}\";tag=\"cmtp\""
        );
        let (parameters, base) = signature_base(headers, line, &parameters);
        let signature = match self {
            Self::Secret(secret, _) => hmac::sign(secret, &base).as_ref().to_vec(),
            Self::Key(key) => key.sign(&base),
        };
        insert(headers, "signature-input", &format!("cmtp={parameters}"));
        insert(headers, "signature", &format!("cmtp=:{}:", BASE64.encode(&signature)));
    }
}

/// Returns the signature parameters and the signature base: RFC 9421, section 2.5.
fn signature_base(headers: &HeaderMap, line: &RequestLine, parameters: &str) -> (String, Vec<u8>) {
    let mut covered = Vec::new();
    let mut base = Vec::new();
    let mut cover = |component: String, value: &[u8]| {
        base.extend([component.as_bytes(), b": ", value, b"\n"].concat());
        covered.push(component);
    };
    cover("\"@method\"".to_owned(), line.method.as_str().as_bytes());
    cover("\"@path\"".to_owned(), line.path.as_bytes());
    cover("\"@query\"".to_owned(), format!("?{}", line.query).as_bytes());
    for name in headers.keys() {
        let values = headers.get_all(name).iter().map(|value| value.as_bytes().trim_ascii());
        let values: Vec<_> = values.collect();
        // RFC 9421 section 2.1.3: the base must be ASCII, so other values are wrapped.
        if values.iter().all(|value| value.is_ascii()) {
            cover(format!("\"{name}\""), &values.join(&b", "[..]));
        } else {
            let wrapped = values.iter().map(|value| format!(":{}:", BASE64.encode(value)));
            cover(format!("\"{name}\";bs"), wrapped.collect::<Vec<_>>().join(", ").as_bytes());
        }
    }
    let parameters = format!("({});{parameters}", covered.join(" "));
    base.extend_from_slice(format!("\"@signature-params\": {parameters}").as_bytes());
    (parameters, base)
}

fn insert(headers: &mut HeaderMap, name: &'static str, value: &str) {
    // The values are printable ASCII, so this succeeds.
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use data_encoding::HEXLOWER;
    use hyper::header::HeaderName;
    use hyper::{Method, Uri};
    use serde_json::Value;

    use super::*;

    #[test]
    fn signature_base_follows_rfc_9421() {
        // RFC 9421, section 2.5
        let mut headers = HeaderMap::new();
        headers.insert("date", HeaderValue::from_static("Tue, 20 Apr 2021 02:07:55 GMT"));
        headers.append("x-list", HeaderValue::from_static(" a "));
        headers.append("x-list", HeaderValue::from_static("b"));
        let line = RequestLine {
            method: Method::POST,
            path: "/foo".to_owned(),
            query: "param=Value&Pet=dog".to_owned(),
            uri: Uri::from_static("/foo?param=Value&Pet=dog"),
        };
        let (parameters, base) = signature_base(&headers, &line, "created=1618884473");
        let covered = "(\"@method\" \"@path\" \"@query\" \"date\" \"x-list\");created=1618884473";
        assert_eq!(parameters, covered);
        let expected = format!(
            "\"@method\": POST\n\"@path\": /foo\n\"@query\": ?param=Value&Pet=dog\n\
             \"date\": Tue, 20 Apr 2021 02:07:55 GMT\n\"x-list\": a, b\n\"@signature-params\": {covered}"
        );
        assert_eq!(String::from_utf8(base).unwrap(), expected);
    }

    #[test]
    fn http_signature_vectors() {
        // [HTP-7] cmtp-spec/vectors/http-signature.json
        let file =
            concat!(env!("CARGO_MANIFEST_DIR"), "/../../../cmtp-spec/vectors/http-signature.json");
        let file: Value = serde_json::from_slice(&std::fs::read(file).unwrap()).unwrap();
        let groups = file["testGroups"].as_array().unwrap().iter();
        let groups = groups.filter(|group| group["type"] == "http-sign");
        let tests: Vec<_> = groups.flat_map(|group| group["tests"].as_array().unwrap()).collect();
        assert!(tests.len() >= 7, "{}", tests.len());
        for test in tests {
            let text = |name: &str| test[name].as_str().unwrap();
            let bytes = |name: &str| HEXLOWER.decode(text(name).as_bytes()).unwrap();
            let number = |name: &str| test[name].as_u64().unwrap();
            let signer = match test["secret"].as_str() {
                Some(secret) => Signer::Secret(
                    hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes()),
                    PublicKey(bytes("node").try_into().unwrap()),
                ),
                None => {
                    Signer::Key(HttpSigner::from_seed(&bytes("seed").try_into().unwrap()).unwrap())
                }
            };
            let line = RequestLine {
                method: text("method").parse().unwrap(),
                path: text("path").to_owned(),
                query: text("query").to_owned(),
                uri: Uri::from_static("/"),
            };
            let mut headers = HeaderMap::new();
            for pair in test["headers"].as_array().unwrap() {
                let [name, value] = [0, 1].map(|at| pair[at].as_str().unwrap());
                let name: HeaderName = name.parse().unwrap();
                headers.append(name, HeaderValue::from_bytes(value.as_bytes()).unwrap());
            }
            let validity = number("created")..number("expires");
            signer.sign(&mut headers, &line, &bytes("payload"), validity);
            for pair in test["added"].as_array().unwrap() {
                let found = headers[pair[0].as_str().unwrap()].to_str().unwrap();
                assert_eq!(found, pair[1].as_str().unwrap(), "{}", test["comment"]);
            }
        }
    }
}
