//! The OAuth device flow (RFC 8628), which obtains an ID token from an OpenID Connect provider.

use std::time::{Duration, Instant};

use anyhow::anyhow;
use cmtp_client::{entropy, outside_nonce, printable, text};
use cmtp_codec::session::DeviceFlow;
use cmtp_codec::{Digest, PublicKey};
use data_encoding::BASE64URL_NOPAD;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde::de::DeserializeOwned;

use super::provider_http::{ProviderHttp, Response};
use super::unverified_claims;
use crate::exit::{Exit, Failure, Outcome};
use crate::terminal::say;

/// The part of a provider's discovery document that the flow needs.
#[derive(Deserialize)]
struct Discovery {
    issuer: String,
    device_authorization_endpoint: Option<String>,
    token_endpoint: String,
}

/// The response to a device authorization request.
#[derive(Deserialize)]
struct Authorization {
    device_code: String,
    user_code: String,
    /// Google uses the name from a draft of RFC 8628.
    #[serde(alias = "verification_url")]
    verification_uri: String,
    verification_uri_complete: Option<String>,
    expires_in: u64,
    interval: Option<u64>,
}

/// Asks the user to log in with a browser, and returns the ID token.
pub(super) async fn obtain(
    http: ProviderHttp,
    flow: &DeviceFlow,
    persona: &PublicKey,
) -> Outcome<String> {
    let url = format!("{}/.well-known/openid-configuration", flow.iss.trim_end_matches('/'));
    let discovery: Discovery = parse(http.get(&url).await?, "the discovery request")?;
    let iss = printable(&flow.iss);
    if discovery.issuer != flow.iss {
        let other = printable(&discovery.issuer);
        return Err(Failure::no_node(anyhow!(
            "the provider at {iss} calls itself {other}; the node's `iss` must match"
        )));
    }
    let endpoint = discovery.device_authorization_endpoint.ok_or_else(|| {
        rejected(format!(
            "{iss} does not support the device flow; pass a token with --outside FILE"
        ))
    })?;
    let nonce = outside_nonce(persona);
    // Keycloak may require PKCE (RFC 7636) here. Other providers ignore the parameters.
    let verifier = BASE64URL_NOPAD.encode(&random()?);
    let challenge = BASE64URL_NOPAD.encode(&Digest::of(verifier.as_bytes()).0);
    let request = [
        ("client_id", &*flow.client),
        ("scope", &flow.scope),
        ("nonce", &nonce),
        ("code_challenge", &challenge),
        ("code_challenge_method", "S256"),
    ];
    let response = post_form(http, &endpoint, &request).await?;
    let authorization: Authorization = parse(response, "the device authorization request")?;
    let page =
        authorization.verification_uri_complete.as_ref().unwrap_or(&authorization.verification_uri);
    http.check(page).map_err(Failure::no_node)?;
    // A hostile node could name another node's client, whatever it says about binding.
    say!(
        "The node will receive your ID token from {iss} (client {}, scope {}). Continue only if you expect that.",
        printable(&flow.client),
        printable(&flow.scope)
    );
    if !flow.bound {
        say!(
            "The node does not need it to be bound to your persona, so anyone who gets it may be able to use it."
        );
    }
    say!("Open {} and confirm the code {}", printable(page), printable(&authorization.user_code));
    let token = poll(http, &discovery.token_endpoint, flow, &authorization, &verifier).await?;
    // [ISS-19] An unbound token would be a bearer credential, so it never leaves this process.
    if flow.bound && unverified_claims(&token)["nonce"] != *nonce {
        return Err(rejected(format!(
            "{iss} did not bind the ID token to your persona, because its device flow ignores `nonce`; the \
             token was not sent. The node's operator can accept unbound tokens with bind = \"none\""
        )));
    }
    Ok(token)
}

/// Polls the token endpoint until the user has decided (RFC 8628 section 3.5).
async fn poll(
    http: ProviderHttp,
    endpoint: &str,
    flow: &DeviceFlow,
    authorization: &Authorization,
    verifier: &str,
) -> Outcome<String> {
    let deadline = Instant::now() + Duration::from_secs(authorization.expires_in.min(WAIT_MAX));
    let mut interval = authorization.interval.unwrap_or(INTERVAL).clamp(1, INTERVAL_MAX);
    let secret = text::variable(CLIENT_SECRET).map_err(Failure::usage)?;
    let mut request = vec![
        ("grant_type", GRANT_TYPE),
        ("device_code", &authorization.device_code),
        ("client_id", &flow.client),
        ("code_verifier", verifier),
    ];
    request.extend(secret.as_deref().map(|secret| ("client_secret", secret)));
    let mut failures = 0;
    while Instant::now() < deadline {
        tokio::time::sleep(Duration::from_secs(interval)).await;
        let response = match post_form(http, endpoint, &request).await {
            Ok(response) if response.status < 500 => response,
            // A brief outage should not cost the user a login.
            _ if failures < FAILURES_MAX => {
                failures += 1;
                continue;
            }
            failed => failed?,
        };
        failures = 0;
        match response.json()["error"].as_str() {
            Some("authorization_pending") => {}
            Some("slow_down") => interval += INTERVAL,
            // The second is Entra ID's name.
            Some("access_denied" | "authorization_declined") => {
                return Err(rejected("the login at the identity provider was denied".to_owned()));
            }
            Some("expired_token") => break,
            Some(error)
                if secret.is_none()
                    && (error == "invalid_client" || response.body.contains("client_secret")) =>
            {
                return Err(rejected(format!(
                    "the identity provider requires a client secret; get it from the node's operator, and set {CLIENT_SECRET}"
                )));
            }
            _ => {
                let token = response.success("the token request")?.json()["id_token"]
                    .as_str()
                    .map(str::to_owned);
                return token.ok_or_else(|| {
                    rejected("the identity provider issued no ID token".to_owned())
                });
            }
        }
    }
    Err(rejected("the code has expired; log in again".to_owned()))
}

async fn post_form(http: ProviderHttp, url: &str, fields: &[(&str, &str)]) -> Outcome<Response> {
    let encode = |(name, value): &(&str, &str)| {
        format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC))
    };
    let body = fields.iter().map(encode).collect::<Vec<_>>().join("&");
    http.post(url, "application/x-www-form-urlencoded", body).await
}

fn parse<T: DeserializeOwned>(response: Response, step: &str) -> Outcome<T> {
    serde_json::from_str(&response.success(step)?.body).map_err(|error| {
        let error = printable(&error.to_string());
        Failure::no_node(anyhow!("the identity provider's response to {step} is invalid: {error}"))
    })
}

fn random() -> Outcome<[u8; 32]> {
    let mut bytes = [0; 32];
    entropy::fill(&mut bytes).map_err(Failure::usage)?;
    Ok(bytes)
}

fn rejected(message: String) -> Failure {
    Failure::new(Exit::Rejected, anyhow!(message))
}

const CLIENT_SECRET: &str = "CMTP_CLIENT_SECRET";
const GRANT_TYPE: &str = "urn:ietf:params:oauth:grant-type:device_code";
/// Seconds between polls, and their increase after `slow_down`: RFC 8628 sections 3.2 and 3.5.
const INTERVAL: u64 = 5;
const INTERVAL_MAX: u64 = 60;
/// Seconds. Providers let a code live for 5 to 30 minutes.
const WAIT_MAX: u64 = 3_600;
const FAILURES_MAX: u32 = 3;
