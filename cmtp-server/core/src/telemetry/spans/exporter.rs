//! The connection to a collector, with OTLP over HTTP.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use cmtp_base::HttpLimits;
use cmtp_base::pem::{self, CertificateError, ReadFile};
use cmtp_server_store::proxy::optional_proxy;
use hyper::{Request, Response, Uri};
use opentelemetry_http::{HttpClient, HttpError};
use opentelemetry_otlp::{
    ExporterBuildError, OTEL_EXPORTER_OTLP_TIMEOUT_DEFAULT, Protocol, WithExportConfig,
    WithHttpConfig,
};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SpanData, SpanExporter};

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

/// The exporter's HTTP client.
#[derive(Debug)]
struct Collector {
    client: cmtp_base::HttpClient,
    limits: HttpLimits,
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
        let client = cmtp_base::HttpClient::new("cmtpd", optional_proxy());
        let client = match (uri.scheme_str(), setting("CERTIFICATE")) {
            (Some("https"), Some(file)) => client.trusting(pem::trusted(Path::new(&file), read)?),
            (Some("http" | "https"), _) => client,
            _ => return Err(SettingError::Endpoint),
        };
        let limits = HttpLimits { timeout, body_max: RESPONSE_MAX };
        let exporter = opentelemetry_otlp::SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(url)
            .with_timeout(timeout)
            .with_http_client(Collector { client, limits, is_failing: AtomicBool::new(false) })
            .build()?;
        tracing::info!(host = uri.host(), port = uri.port_u16(), "sending spans to a collector");
        Ok(Self(exporter))
    }
}

impl Collector {
    async fn send(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let (head, body) = self.client.send(request.into(), self.limits).await?.into_parts();
        Ok(Response::from_parts(head, body?.into()))
    }

    /// Logs the start and the end of an outage.
    fn report(&self, result: &Result<Response<Bytes>, HttpError>) {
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
        let result = self.send(request).await;
        self.report(&result);
        result
    }
}

/// Returns a setting of the exporter. The variable for traces overrides the general one.
fn setting(name: &str) -> Option<String> {
    let of = |signal: &str| variable(&format!("OTEL_EXPORTER_OTLP_{signal}{name}"));
    of("TRACES_").or_else(|| of(""))
}

/// Maximum bytes of a collector's response, as in the exporter's own clients.
const RESPONSE_MAX: u64 = 4 << 20;
