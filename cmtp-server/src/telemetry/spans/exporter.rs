//! The connection to a collector, with OTLP over HTTP.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cmtp_base::pem::{self, CertificateError, ReadFile};
use cmtp_base::{http_agent, system_tls, tls_trusting};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{
    ExporterBuildError, OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT, Protocol, WithExportConfig,
    WithHttpConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};
use ureq::Agent;
use ureq::http::{Request, Response, Uri};
use ureq::tls::TlsConfig;

use crate::proxy::optional_proxy;
use crate::telemetry::variables::variable;

/// The OTLP exporter, without its errors. The SDK would log one for each batch.
#[derive(Debug)]
pub(super) struct Exporter(opentelemetry_otlp::SpanExporter);

/// A setting with which no spans can be sent. It never quotes the endpoint, which may have a password.
#[derive(Debug, thiserror::Error)]
pub(super) enum SettingError {
    #[error("the OTLP endpoint is invalid; expected a URL such as http://localhost:4318")]
    Endpoint,
    #[error(
        "OTLP over gRPC is not supported; set OTEL_EXPORTER_OTLP_PROTOCOL=http/protobuf, and use the collector's port for HTTP"
    )]
    Grpc,
    #[error("OTEL_EXPORTER_OTLP_CERTIFICATE: {0}")]
    Certificate(#[from] CertificateError),
    #[error(transparent)]
    Exporter(#[from] ExporterBuildError),
}

/// The exporter's HTTP client. It blocks the SDK's thread, which has no other work.
#[derive(Debug)]
struct Collector {
    agent: Agent,
    /// Whether the last request has failed, so that an outage is logged once.
    is_failing: AtomicBool,
}

impl Exporter {
    pub(super) fn new(url: &str, read: ReadFile) -> Result<Self, SettingError> {
        if setting("PROTOCOL").is_some_and(|it| it.eq_ignore_ascii_case("grpc")) {
            return Err(SettingError::Grpc);
        }
        let uri: Uri = url.parse().or(Err(SettingError::Endpoint))?;
        // The exporter limits only its retries to this time, and leaves a request to its client.
        let millis = setting("TIMEOUT").and_then(|it| it.parse::<u32>().ok()).filter(|it| *it > 0);
        let timeout = millis
            .map_or(OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT, |it| Duration::from_millis(it.into()));
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .timeout_global(Some(timeout))
            .max_redirects(0)
            .proxy(optional_proxy(url));
        let config = match uri.scheme_str() {
            Some("http") => config,
            Some("https") => config.tls_config(tls(read)?),
            _ => return Err(SettingError::Endpoint),
        };
        let agent = http_agent(config.build());
        let exporter = opentelemetry_otlp::SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(url)
            .with_timeout(timeout)
            .with_http_client(Collector { agent, is_failing: AtomicBool::new(false) })
            .build()?;
        tracing::info!(host = uri.host(), port = uri.port_u16(), "sending spans to a collector");
        Ok(Self(exporter))
    }
}

impl Collector {
    fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, ureq::Error> {
        let (head, spans) = request.into_parts();
        let (head, mut body) = self.agent.run(Request::from_parts(head, &spans[..]))?.into_parts();
        let body = body.with_config().limit(RESPONSE_MAX).read_to_vec()?;
        Ok(Response::from_parts(head, body.into()))
    }

    /// Logs the start and the end of an outage.
    fn report(&self, result: &Result<Response<Bytes>, ureq::Error>) {
        let error = match result {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(format!("it responds with {}", response.status())),
            Err(error) => Some(error.to_string()),
        };
        match (self.is_failing.swap(error.is_some(), Ordering::Relaxed), error) {
            (false, Some(error)) => {
                tracing::warn!(error, "the collector accepts no spans, so some may be lost");
            }
            (true, None) => tracing::info!("the collector accepts spans again"),
            (false, None) | (true, Some(_)) => {}
        }
    }
}

impl SpanExporter for Exporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let _collector_has_logged = self.0.export(batch).await;
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}

#[async_trait]
impl HttpClient for Collector {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let result = self.send(request);
        self.report(&result);
        result.map_err(HttpError::from)
    }
}

/// Returns a setting of the exporter. The variable for traces overrides the general one.
fn setting(name: &str) -> Option<String> {
    let of = |signal: &str| variable(&format!("OTEL_EXPORTER_OTLP_{signal}{name}"));
    of("TRACES_").or_else(|| of(""))
}

/// Trusts the certificates of the setting, or else the system's.
fn tls(read: ReadFile) -> Result<TlsConfig, CertificateError> {
    let Some(file) = setting("CERTIFICATE") else { return Ok(system_tls()) };
    Ok(tls_trusting(&pem::trusted(Path::new(&file), read)?))
}

/// Maximum bytes of a collector's response, as in the exporter's own clients.
const RESPONSE_MAX: u64 = 4 << 20;
