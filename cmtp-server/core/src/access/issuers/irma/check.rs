//! Diagnostics of an IRMA provider, for the operator.

use std::time::Duration;

use cmtp_base::{HttpClient, HttpError, HttpLimits, HttpRequest, HttpResponse};
use cmtp_codec::PublicKey;
use cmtp_codec::session::{LoginText, Parties};
use cmtp_codec::token::OutsideToken;
use cmtp_policy::Subject;
use cmtp_server_store::clock::Micros;
use serde_json::Value;

use super::{ExpectedLogin, Irma, public_key, verify};
use crate::access::issuers::error::{IssuerError, IssuerRefusal};
use crate::access::issuers::keys::KeySetError;
use crate::access::issuers::source::client;
use crate::config::IrmaSettings;

/// A diagnostic view of one IRMA provider, for testing its server and its results.
#[derive(Debug)]
pub struct IrmaCheck(Irma);

/// A problem with an IRMA server or its configuration.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum IrmaServerError {
    /// The server is unreachable.
    #[error("can't reach the server: {0}")]
    Http(#[from] HttpError),
    /// The server's key is not the configured one.
    #[error(
        "the server's /publickey is not the key in `key`; check `url` and the server's jwt_privkey"
    )]
    Key,
    /// The server, or a proxy, does not serve the key.
    #[error(
        "GET /publickey has the status {status}; check `url`, and that the server runs and has a jwt_privkey"
    )]
    NoKey {
        /// The HTTP status.
        status: u16,
    },
    /// The server's results would be rejected.
    #[error(
        "the server's results are rejected: {0}; `iss` must be its jwt_issuer, and the clocks must agree"
    )]
    Result(IssuerRefusal),
    /// The server accepts requests that nobody signed.
    #[error(
        "the server accepts unsigned requests, so anyone can weaken a login; set no_auth to false"
    )]
    Open,
    /// The server rejects the node's requests.
    #[error(
        "the server rejects the node's request with {status} ({description:?}); check `requestor`, \
         `secret-file`, the IDs, that requestor's sign_perms, and both clocks. List a credential \
         without revocation in `irrevocable`"
    )]
    Rejected {
        /// The HTTP status.
        status: u16,
        /// The server's explanation.
        description: String,
    },
}

impl IrmaCheck {
    /// Reads the provider's key files.
    ///
    /// # Errors
    /// [`KeySetError`] names the unusable file.
    pub fn new(settings: &IrmaSettings) -> Result<Self, KeySetError> {
        Irma::open(settings).map(Self)
    }

    /// Checks that the server has the configured key, rejects unsigned requests, and accepts the
    /// node's. Blocks until done. `now` is in microseconds since 1970.
    ///
    /// # Errors
    /// [`IrmaServerError`] for the first check that fails.
    pub fn probe(&self, now: u64) -> Result<(), IrmaServerError> {
        let (irma, url) = (&self.0, &self.0.settings.url);
        let client = client();
        let response =
            client.send_blocking(HttpRequest::get(format!("{url}/publickey")), LIMITS)?;
        if response.status() != 200 {
            return Err(IrmaServerError::NoKey { status: response.status().as_u16() });
        }
        if public_key(&text(response)?).is_none_or(|key| key.as_ref() != irma.key.as_ref()) {
            return Err(IrmaServerError::Key);
        }
        // No persona has this key, so a signature of this text is useless.
        let nobody = PublicKey([0; 32]);
        let login = LoginText::new(&Parties { exporter: [0; 32], node: nobody, persona: nobody });
        match self.try_session(&client, "application/json", irma.request(&login).to_string()) {
            Ok(_) => return Err(IrmaServerError::Open),
            Err(IrmaServerError::Rejected { .. }) => {}
            Err(error) => return Err(error),
        }
        let request = irma.session(&login, Micros(now).seconds()).map(|it| it.request);
        let result = self.try_session(&client, "text/plain", request.unwrap_or_default())?;
        // The status is checked after the issuer, the signature and the times.
        match self.verify(&[result.trim()], &ExpectedLogin::default(), now) {
            Err(rejection) if rejection.error != IssuerError::IrmaStatus => {
                Err(IrmaServerError::Result(rejection))
            }
            _ => Ok(()),
        }
    }

    /// Verifies the results of one login as the node would at `now` (microseconds since 1970).
    ///
    /// # Errors
    /// [`IssuerRefusal`] names the failed check.
    pub fn verify(
        &self,
        results: &[&str],
        login: &ExpectedLogin,
        now: u64,
    ) -> Result<Subject, IssuerRefusal> {
        let token = match results {
            [] | [_] => OutsideToken::read(results.first().unwrap_or(&""))?,
            _ => return Err(IssuerError::Repeated.into()),
        };
        Ok(verify([&self.0].into_iter(), &token, login, Micros(now).seconds())?.subject)
    }

    /// Starts a session, cancels it, and returns its unfinished result.
    fn try_session(
        &self,
        client: &HttpClient,
        kind: &'static str,
        body: String,
    ) -> Result<String, IrmaServerError> {
        let url = format!("{}/session", self.0.settings.url);
        let send = |request| client.send_blocking(request, LIMITS);
        let response = send(HttpRequest::post(&url, kind, body))?;
        let status = response.status().as_u16();
        let body: Value = serde_json::from_str(&text(response)?).unwrap_or_default();
        let Some(token) = body["token"].as_str().filter(|_| status == 200) else {
            let description = body["message"].as_str().or(body["description"].as_str());
            let description = description.unwrap_or_default().chars().take(200).collect();
            return Err(IrmaServerError::Rejected { status, description });
        };
        let result = send(HttpRequest::get(format!("{url}/{token}/result-jwt"))).and_then(text);
        // An abandoned session also times out.
        let _cancelled = send(HttpRequest::delete(format!("{url}/{token}")));
        Ok(result?)
    }
}

fn text(response: HttpResponse) -> Result<String, HttpError> {
    Ok(String::from_utf8_lossy(&response.into_body()?).into_owned())
}

const LIMITS: HttpLimits = HttpLimits { timeout: Duration::from_secs(10), body_max: 64 * 1024 };
