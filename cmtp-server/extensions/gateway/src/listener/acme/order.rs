//! The steps of an order, from whichever state it is in (RFC 8555 section 7.4).

use std::time::Duration;

use instant_acme::{AuthorizationStatus, ChallengeStatus, ChallengeType, Order, OrderStatus};
use rcgen::{CertificateParams, CustomExtension, DistinguishedName, KeyPair};
use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::CertifiedKey;
use tokio::time::{Instant, sleep};

use crate::listener::acme::AcmeError;
use crate::listener::acme::client::RetryAfter;
use crate::listener::certificates::Certificates;
use crate::listener::error::HttpsError;

/// Completes an order for `host` and `key`, and returns the chain in PEM.
pub(super) async fn complete(
    order: &mut Order,
    host: &str,
    key: &KeyPair,
    certificates: &Certificates,
    retry_after: &RetryAfter,
) -> Result<String, AcmeError> {
    if order.state().status == OrderStatus::Pending {
        if let Err(error) = accept_challenge(order, host, certificates).await {
            // An authority may finish the validation first, and respond with its result.
            let has_failed = error.is_rejection()
                && order.refresh().await.is_ok_and(|it| it.status == OrderStatus::Invalid);
            if !has_failed {
                return Err(error);
            }
        }
        wait_while(order, OrderStatus::Pending, retry_after).await?;
        if order.state().status == OrderStatus::Invalid {
            let cause = challenge_error(order).await;
            return Err(AcmeError::Validation(cause.unwrap_or_else(|| order_error(order))));
        }
    }
    if order.state().status == OrderStatus::Ready {
        // An earlier delay was about the authorization.
        retry_after.take();
        order.finalize_csr(&signing_request(host, key)?).await?;
    }
    wait_while(order, OrderStatus::Processing, retry_after).await?;
    match order.state().status {
        OrderStatus::Valid => {
            order.certificate().await?.ok_or(AcmeError::Unfinished { retry_after: None })
        }
        OrderStatus::Invalid => Err(AcmeError::NotIssued(order_error(order))),
        _ => Err(AcmeError::Unfinished { retry_after: None }),
    }
}

/// Serves the response to the challenge, and asks the authority to check it.
async fn accept_challenge(
    order: &mut Order,
    host: &str,
    certificates: &Certificates,
) -> Result<(), AcmeError> {
    let mut authorizations = order.authorizations();
    while let Some(mut authorization) = authorizations.next().await.transpose()? {
        if authorization.status != AuthorizationStatus::Pending {
            continue;
        }
        let challenge = authorization.challenge(ChallengeType::TlsAlpn01);
        let mut challenge = challenge.ok_or(AcmeError::NoChallenge)?;
        let response = challenge_response(host, challenge.key_authorization().digest().as_ref())?;
        certificates.set_challenge(host, Some(response));
        // An earlier attempt may have asked already.
        if challenge.status == ChallengeStatus::Pending {
            challenge.set_ready().await?;
        }
    }
    Ok(())
}

/// Polls the order, but not before the `Retry-After` of the order, its authorization or its challenge.
async fn wait_while(
    order: &mut Order,
    status: OrderStatus,
    retry_after: &RetryAfter,
) -> Result<(), AcmeError> {
    let deadline = Instant::now() + PATIENCE;
    let mut interval = FIRST_INTERVAL;
    while order.state().status == status {
        let requested = retry_after.take().min(REQUESTED_INTERVAL_MAX);
        if Instant::now() + requested > deadline {
            return Err(AcmeError::Unfinished { retry_after: Some(requested) });
        }
        sleep(interval.max(requested)).await;
        interval = (interval * 2).min(INTERVAL_MAX);
        order.refresh().await?;
    }
    Ok(())
}

async fn challenge_error(order: &mut Order) -> Option<String> {
    let mut authorizations = order.authorizations();
    let mut authorization = authorizations.next().await?.ok()?;
    let challenges = &authorization.refresh().await.ok()?.challenges;
    challenges.iter().find_map(|it| Some(it.error.as_ref()?.to_string()))
}

fn order_error(order: &mut Order) -> String {
    let problem = order.state().error.as_ref();
    problem.map_or_else(|| "the order is invalid".to_owned(), ToString::to_string)
}

/// RFC 8737 section 3: a self-signed certificate with the digest of the key authorization.
fn challenge_response(host: &str, digest: &[u8]) -> Result<CertifiedKey, HttpsError> {
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.custom_extensions.push(CustomExtension::new_acme_identifier(digest));
    let pair = KeyPair::generate()?;
    let certificate = params.self_signed(&pair)?;
    let key = any_supported_type(&PrivateKeyDer::Pkcs8(pair.serialize_der().into()));
    let key = key.map_err(|_unsupported| rcgen::Error::UnsupportedSignatureAlgorithm)?;
    Ok(CertifiedKey::new(vec![certificate.der().clone()], key))
}

fn signing_request(host: &str, key: &KeyPair) -> Result<Vec<u8>, HttpsError> {
    let mut params = CertificateParams::new([host.to_owned()])?;
    params.distinguished_name = DistinguishedName::new();
    Ok(params.serialize_request(key)?.der().to_vec())
}

/// Time after which the node warns about an order that does not advance. It then resumes the order.
const PATIENCE: Duration = Duration::from_secs(120);
const FIRST_INTERVAL: Duration = Duration::from_millis(250);
const INTERVAL_MAX: Duration = Duration::from_secs(2);
/// Some authorities request a day, although they finish within minutes.
const REQUESTED_INTERVAL_MAX: Duration = Duration::from_secs(600);
