//! An IRMA signature session, in which the user's Yivi app signs the login text.

use std::time::{Duration, Instant};

use anyhow::{anyhow, ensure};
use cmtp_client::program::Shutdown;
use cmtp_client::{PrintableJson, printable};
use cmtp_codec::session::{IrmaSession, LoginText};
use http::Uri;
use serde_json::{Value, json};

use super::provider_http::ProviderHttp;
use super::{qr, unverified_claims};
use crate::exit::{Exit, Failure, Outcome};
use crate::terminal::say;

/// One session at an IRMA server.
pub(super) struct IrmaLogin<'a> {
    pub(super) http: ProviderHttp,
    pub(super) session: &'a IrmaSession,
    pub(super) text: &'a LoginText,
    /// Whether to print the QR code's content instead of drawing it.
    pub(super) as_text: bool,
}

impl IrmaLogin<'_> {
    /// Shows a QR code, waits for the wallet, and returns the server's signed result.
    pub(super) async fn obtain(&self, shutdown: &mut Shutdown) -> Outcome<String> {
        let invalid = |error| Failure::new(Exit::Invalid, error);
        let wanted = requested(&self.session.request, self.text).map_err(invalid)?;
        let (base, request) =
            (self.session.url.trim_end_matches('/'), self.session.request.clone());
        let started = self.http.post(&format!("{base}/session"), "text/plain", request).await?;
        let started = started.success("the node's session request")?.json();
        let token =
            started["token"].as_str().filter(|it| it.bytes().all(|it| it.is_ascii_alphanumeric()));
        let token =
            token.ok_or_else(|| invalid(anyhow!("the IRMA server sent no session token")))?;
        let url = format!("{base}/session/{token}");
        let signing = async {
            self.show(&started["sessionPtr"], &wanted).map_err(invalid)?;
            self.wait(&url).await
        };
        let result =
            shutdown.or(signing).await.unwrap_or_else(|signal| Err(super::stopped(signal)));
        if result.is_err() {
            // Otherwise the QR code would work until the session times out.
            let _cancelled = tokio::time::timeout(CANCEL_TIMEOUT, self.http.delete(&url)).await;
        }
        result
    }

    fn show(&self, pointer: &Value, wanted: &[String]) -> anyhow::Result<()> {
        // [ISS-20] A client MUST NOT send the wallet to another server.
        let server = self.http.check(&self.session.url)?;
        let target = pointer["u"].as_str().and_then(|it| self.http.check(it).ok());
        ensure!(
            target.is_some_and(|it| origin(&it) == origin(&server)),
            "the IRMA server sends the wallet to {}, which is not at {server}; its `url` setting must match \
             the node's",
            printable(pointer["u"].as_str().unwrap_or("no address"))
        );
        ensure!(
            pointer["irmaqr"] == "signing",
            "the IRMA server did not start a signature session"
        );
        say!("The node asks you to prove: {}", printable(&wanted.join(", ")));
        say!("Scan this code with the Yivi app:");
        // Only the members that were checked reach the wallet.
        let content = PrintableJson(&json!({ "u": pointer["u"], "irmaqr": "signing" })).to_string();
        say!("{}", if self.as_text { content } else { qr::draw(&content)? });
        // [ISS-20] Only the user can tell whether the wallet signs this login.
        say!("Sign only if your phone shows this text:\n\n{}\n", self.text);
        Ok(())
    }

    async fn wait(&self, url: &str) -> Outcome<String> {
        let (deadline, mut failures) = (Instant::now() + WAIT_MAX, 0);
        while Instant::now() < deadline {
            tokio::time::sleep(POLL_INTERVAL).await;
            let status = self.http.get(&format!("{url}/status")).await;
            let status = match status.and_then(|it| it.success("a status request")) {
                Ok(status) => status.json(),
                // A brief outage or a proxy's rate limit should not cost the user a login.
                Err(_) if failures < FAILURES_MAX => {
                    failures += 1;
                    continue;
                }
                Err(error) => return Err(error),
            };
            failures = 0;
            match status.as_str() {
                Some("DONE") => {
                    let result = self.http.get(&format!("{url}/result-jwt")).await?;
                    return Ok(result.success("the result request")?.body.trim().to_owned());
                }
                Some("CANCELLED") => {
                    let message =
                        "the session was cancelled in the app, or the app lacks the credential";
                    return Err(Failure::new(Exit::Rejected, anyhow!(message)));
                }
                Some("TIMEOUT") => break,
                _ => {}
            }
        }
        Err(Failure::new(Exit::Rejected, anyhow!("the QR code has expired; log in again")))
    }
}

/// [ISS-20] Checks that the node's request is for a signature of `text`, and returns the IDs that it
/// asks for.
fn requested(request: &str, text: &LoginText) -> anyhow::Result<Vec<String>> {
    let claims = unverified_claims(request);
    let request = &claims["absrequest"]["request"];
    let mut ids = Vec::new();
    ensure!(
        claims["sub"] == "signature_request"
            && request["message"] == *text.to_string()
            && has_only(&claims, &["iss", "sub", "iat", "absrequest"])
            && has_only(&claims["absrequest"], &["validity", "request"])
            && has_only(request, &["@context", "message", "disclose", "revocation"])
            && collect_ids(&request["disclose"], &mut ids),
        "the node asks your wallet for something other than a signature of this login; it may be relaying \
         another node's request"
    );
    Ok(ids)
}

/// Describes each requested ID. Returns whether all of them are well formed.
fn collect_ids(value: &Value, ids: &mut Vec<String>) -> bool {
    let described = match (value, value["type"].as_str(), value["value"].as_str()) {
        (Value::Array(items), ..) => return items.iter().all(|it| collect_ids(it, ids)),
        (Value::String(id), ..) => id.clone(),
        _ if !has_only(value, &["type", "value", "notNull"]) => return false,
        (_, Some(id), Some(required)) => format!("{id} = {required}"),
        (_, Some(id), None) => format!("the value of {id}"),
        (_, None, _) => return false,
    };
    ids.push(described);
    true
}

/// The server matches member names in any letter case, so an unknown one could replace a checked one.
fn has_only(object: &Value, names: &[&str]) -> bool {
    object.as_object().is_some_and(|it| it.keys().all(|name| names.contains(&name.as_str())))
}

fn origin(uri: &Uri) -> (bool, String, u16) {
    let is_tls = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    (is_tls, uri.host().unwrap_or_default().to_ascii_lowercase(), port)
}

const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The server's default lifetime of a session.
const WAIT_MAX: Duration = Duration::from_secs(15 * 60);
const CANCEL_TIMEOUT: Duration = Duration::from_secs(3);
const FAILURES_MAX: u32 = 10;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use cmtp_codec::PublicKey;
    use cmtp_codec::session::Parties;
    use data_encoding::BASE64URL_NOPAD;

    use super::*;

    #[test]
    fn only_a_signature_of_the_own_text_is_requested() {
        // [ISS-20]
        let own =
            Parties { exporter: [1; 32], node: PublicKey([2; 32]), persona: PublicKey([3; 32]) };
        let check = |parties: Parties, change: fn(&mut Value)| {
            let request = json!({ "message": LoginText::new(&parties).to_string(), "disclose": [[["a.b.c"]]] });
            let mut claims =
                json!({ "sub": "signature_request", "absrequest": { "request": request } });
            change(&mut claims);
            let jwt = format!("e30.{}.", BASE64URL_NOPAD.encode(claims.to_string().as_bytes()));
            requested(&jwt, &LoginText::new(&own))
        };
        assert_eq!(check(own, |_| {}).unwrap(), ["a.b.c"]);
        assert!(check(Parties { exporter: [9; 32], ..own }, |_| {}).is_err());
        assert!(check(Parties { node: own.persona, ..own }, |_| {}).is_err());
        assert!(check(Parties { persona: own.node, ..own }, |_| {}).is_err());
        assert!(check(own, |it| it["sub"] = json!("verification_request")).is_err());
        assert!(
            check(own, |it| it["absrequest"]["request"]["Message"] = json!("I owe you")).is_err()
        );
        assert!(
            check(own, |it| it["absrequest"]["callbackUrl"] = json!("https://a.example")).is_err()
        );
    }
}
