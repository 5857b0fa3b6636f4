//! Conversion of an API's response for an HTTP client.

use axum::http::{HeaderMap, HeaderName, HeaderValue, header, request};
use axum::response::Response;
use bytes::Bytes;
use cmtp_client_core::message::response::ResponseView;
use cmtp_codec::Layer;
use cmtp_codec::http::{is_service_error, strip_base};
use cmtp_spec::{Step, binding};

use crate::mapping::grpc;
use crate::mapping::headers;
use crate::mapping::response::complete_body;
use crate::problem::{Problem, forbid_retry, http_status, must_not_repeat};
use crate::user::Share;

/// The facts about a client's request that shape its response.
pub(crate) struct HttpClient<'a> {
    pub(crate) head: &'a request::Parts,
    pub(crate) share: &'a Share,
    pub(crate) is_https: bool,
    pub(crate) is_write: bool,
    pub(crate) is_grpc: bool,
}

impl HttpClient<'_> {
    /// Converts a response that has its final seal.
    pub(crate) fn complete(&self, answer: ResponseView<'_>) -> Result<Response, Problem> {
        let is_of_service =
            |layer: &&Layer| answer.is_success() && !answer.is_cut() || is_service_error(layer);
        let layer = answer.status_details().layer.filter(is_of_service);
        let layer = layer.and(answer.serve_layer());
        let layer = layer.ok_or_else(|| match Problem::from_response(answer, self.is_write) {
            problem if self.share.owner != 0 => problem.for_user(),
            problem => problem,
        })?;
        let memory = &self.share.memory;
        if !self.is_write {
            memory.check_share(answer.body().map_or(0, |body| body.len()))?;
        }
        let mut headers = self.headers(layer, answer.secrets());
        // [DOR-47] A NATS service has no reason to expect a browser, which would guess a missing type.
        if !headers.contains_key(header::CONTENT_TYPE) && is_from_nats(answer) {
            headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
        }
        let body = complete_body(answer, &self.head.method, &mut headers, memory);
        let must_not_repeat = must_not_repeat(answer, self.is_write);
        if must_not_repeat {
            forbid_retry(&mut headers);
        }
        let mut response = Response::new(body);
        *response.status_mut() = http_status(answer.status(), must_not_repeat);
        *response.headers_mut() = headers;
        Ok(if self.is_grpc { grpc::complete(response, answer) } else { response })
    }

    /// Returns the service's headers, with links to the upstream changed to lead to the door.
    pub(crate) fn headers<'a>(
        &self,
        layer: &'a Layer,
        secrets: impl Iterator<Item = (&'a str, &'a Bytes)>,
    ) -> HeaderMap {
        let mut headers = headers::of_service(layer, secrets);
        if layer.literal(binding::HTTP_BASE).is_some() {
            let path_of = |url: &str| strip_base(url, layer).map(str::to_owned);
            self.redirect_links(&mut headers, path_of);
            // An SDK would follow such a URL around the node, and send its key along.
            if layer.literal(binding::UPSTREAM_FIELD).is_some() {
                let is_other = |name: &&HeaderName| {
                    !URL_HEADERS.contains(name) && !name.as_str().starts_with("access-control-")
                };
                let others = Vec::from_iter(headers.keys().filter(is_other).cloned());
                self.redirect(&mut headers, &others, |url| {
                    if url.starts_with("http") { path_of(url) } else { None }
                });
            }
        }
        headers
    }

    /// Makes each link lead to the door for which `path_of` returns a path.
    pub(crate) fn redirect_links(
        &self,
        headers: &mut HeaderMap,
        path_of: impl Fn(&str) -> Option<String>,
    ) {
        self.redirect(headers, &URL_HEADERS, path_of);
    }

    fn redirect(
        &self,
        headers: &mut HeaderMap,
        names: &[HeaderName],
        path_of: impl Fn(&str) -> Option<String>,
    ) {
        let host = self.head.headers.get(header::HOST).and_then(|host| host.to_str().ok());
        let scheme = if self.is_https { "https" } else { "http" };
        let origin = format!("{scheme}://{}", host.unwrap_or("localhost"));
        for name in names {
            headers::rewrite_urls(headers, name, |url| Some(format!("{origin}{}", path_of(url)?)));
        }
    }
}

fn is_from_nats(answer: ResponseView<'_>) -> bool {
    let dispatches = answer.message.links.iter().filter(|link| link.step() == Step::DISPATCH);
    dispatches.filter_map(|link| link.layer()).any(|it| it.literal(binding::NATS_SUBJECT).is_some())
}

const URL_HEADERS: [HeaderName; 3] = [header::LOCATION, header::CONTENT_LOCATION, header::LINK];
