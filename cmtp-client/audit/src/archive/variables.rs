//! The `AWS_` variables, which configure the client.

use std::ffi::OsString;
use std::time::Duration;

use cmtp_codec::http::is_loopback_host;
use object_store::aws::{AmazonS3, AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::{ClientConfigKey, RetryConfig};

use crate::archive::error::{ArchiveError, innermost};
use crate::archive::transport::Connector;

/// Checks the variables, and returns the settings of a client for `bucket`.
pub(super) fn read(bucket: &str) -> Result<AmazonS3Builder, ArchiveError> {
    // An environment file that was saved on Windows leaves a CR in each value.
    let is_broken = |(name, value): &(OsString, OsString)| {
        name.as_encoded_bytes().starts_with(b"AWS_") && value.as_encoded_bytes().ends_with(b"\r")
    };
    if let Some((name, _)) = std::env::vars_os().find(is_broken) {
        return Err(ArchiveError::LineEnd(name.to_string_lossy().into_owned()));
    }
    let mut builder = AmazonS3Builder::from_env().with_bucket_name(bucket);
    let value = |setting: Setting| builder.get_config_value(&setting);
    let endpoint = value(Setting::S3Endpoint).or(value(Setting::Endpoint));
    check_credentials(&builder, endpoint.as_deref().is_none_or(is_amazon))?;
    if let Some(endpoint) = endpoint.filter(|it| !it.starts_with("https://")) {
        let allow_http = Setting::Client(ClientConfigKey::AllowHttp);
        let is_allowed = value(allow_http).is_some_and(|it| ["true", "1"].contains(&&*it));
        if !endpoint.starts_with("http://") || !is_allowed && !is_loopback_host(host(&endpoint)) {
            return Err(ArchiveError::Endpoint);
        }
        builder = builder.with_config(allow_http, "true");
    }
    if std::env::var_os("AWS_TIMEOUT").is_none() {
        builder = builder.with_config(Setting::Client(ClientConfigKey::Timeout), TIMEOUT);
    }
    let retry = RetryConfig { max_retries: 3, retry_timeout: RETRY_TIME, ..RetryConfig::default() };
    Ok(builder.with_retry(retry).with_http_connector(Connector))
}

/// Builds a client. An error names the variable with the value that the library has rejected.
pub(super) fn build(builder: AmazonS3Builder, url: &str) -> Result<AmazonS3, ArchiveError> {
    builder.build().map_err(|error| {
        let cause = cmtp_view::printable(&innermost(&error)).to_string();
        let is_rejected = |(name, value): &(String, String)| {
            name.starts_with("AWS_")
                && name.to_ascii_lowercase().parse::<Setting>().is_ok()
                && cause.contains(&format!("\"{value}\""))
        };
        let mut variables = std::env::vars_os()
            .filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok()));
        let advice = if cause.ends_with("Duration") { "; add a unit, as in 120s" } else { "" };
        match variables.find(is_rejected) {
            Some((name, _)) => ArchiveError::Variable { name, cause: cause + advice },
            None => ArchiveError::Storage { url: url.to_owned(), cause },
        }
    })
}

/// Fails if the library would ask the cloud's metadata address, although the user means other credentials.
/// It would also send that response to an endpoint that is not Amazon's.
fn check_credentials(builder: &AmazonS3Builder, is_amazon: bool) -> Result<(), ArchiveError> {
    let has = |name: &str| {
        let setting = name.to_ascii_lowercase().parse::<Setting>();
        setting.is_ok_and(|it| builder.get_config_value(&it).is_some())
    };
    // In the library's order.
    if has("AWS_ACCESS_KEY_ID") || WEB_IDENTITY.into_iter().all(has) {
        return Ok(());
    }
    if has("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI") {
        return if is_amazon { Ok(()) } else { Err(ArchiveError::NoCredentials) };
    }
    if POD_IDENTITY.into_iter().all(has) {
        return Ok(());
    }
    let is_filled = |name: &str| std::env::var_os(name).is_some_and(|it| !it.is_empty());
    for [first, second] in [WEB_IDENTITY, POD_IDENTITY] {
        match (is_filled(first), is_filled(second)) {
            (true, false) => return Err(ArchiveError::IncompleteCredentials(first, second)),
            (false, true) => return Err(ArchiveError::IncompleteCredentials(second, first)),
            _ => {}
        }
    }
    if is_filled("AWS_PROFILE") {
        return Err(ArchiveError::Profile);
    }
    if is_amazon { Ok(()) } else { Err(ArchiveError::NoCredentials) }
}

fn host(endpoint: &str) -> &str {
    let rest = endpoint.split_once("://").map_or(endpoint, |(_, rest)| rest);
    let authority = rest.split('/').next().unwrap_or(rest);
    let port = authority.rsplit_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    port.map_or(authority, |(host, _)| host).trim_matches(['[', ']'])
}

fn is_amazon(endpoint: &str) -> bool {
    host(endpoint).ends_with(".amazonaws.com")
}

const WEB_IDENTITY: [&str; 2] = ["AWS_ROLE_ARN", "AWS_WEB_IDENTITY_TOKEN_FILE"];
const POD_IDENTITY: [&str; 2] =
    ["AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"];
/// The time for one request: a part of 4 MiB at 0.6 Mbit/s.
const TIMEOUT: &str = "60s";
const RETRY_TIME: Duration = Duration::from_secs(10);
