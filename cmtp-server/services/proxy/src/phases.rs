//! The phases of an authorized call to an HTTP service. [`HttpCall::call`] lists them.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use cmtp_codec::input::InputLength;
use cmtp_server_core::service::input::Input;
use cmtp_server_core::service::plan::{Context, Extras, Outcome, Running, Work};
use cmtp_server_core::service::{Call, Reply, boxed, check_reply};
use cmtp_server_core::telemetry::ClientSpan;
use cmtp_server_core::upstream::trace::name_span;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::offload::Offload;
use cmtp_server_store::share::pool::Portion;
use cmtp_server_store::task_creators::TaskCreators;
use cmtp_spec::http_headers;
use hyper::header::{
    ACCEPT_ENCODING, CONNECTION, CONTENT_LENGTH, HOST, HeaderMap, HeaderValue, TE,
    TRANSFER_ENCODING,
};
use hyper::{Method, Request, StatusCode};
use tokio::time::Instant;

use crate::api::FORWARDED_HOST;
use crate::connections::{HttpExchange, SendOptions};
use crate::duplex::RequestBody;
use crate::protocol::Protocol;
use crate::response::RequestInfo;
use crate::reuse::allows_reuse;
use crate::upload::{StreamedBody, UnsentInput};
use crate::websocket::Handshake;
use crate::{CallKind, HttpCall};

impl Work for HttpCall<'_> {
    fn run<'a>(mut self: Box<Self>, context: Context<'a, '_>) -> Running<'a>
    where
        Self: 'a,
    {
        let Context { call, budget, input, span, tasks, is_callers_deadline, .. } = context;
        self.is_callers_deadline = is_callers_deadline;
        boxed(move || async move {
            if self.kind.is_websocket() {
                self.line.method = Method::GET;
            }
            let method = self.line.method.as_str();
            let mut span = ClientSpan::start_http(span, method, call.origin, call.time_left);
            if !self.service.responses.is_external {
                name_span(&mut self.headers, &self.line.query, &span);
            }
            let mut extras = Extras::default();
            let reply = self.call(input, call, tasks, budget, &mut extras, &mut span).await;
            span.end(reply.as_ref().err());
            Ok(Outcome { reply, extras })
        })
    }
}

impl HttpCall<'_> {
    /// Calls the service, and charges the connection and the response to the account of `budget`.
    async fn call(
        &mut self,
        mut input: Option<Input>,
        call: &Call<'_>,
        tasks: &Arc<TaskCreators>,
        budget: &mut Portion<'_>,
        extras: &mut Extras,
        span: &mut ClientSpan,
    ) -> Result<Reply, Refusal> {
        let replaced = self.service.replaced_field(call.origin)?;
        if let Some(mcp) = &mut self.mcp {
            Box::pin(mcp.start(tasks)).await?;
        }
        let body = call.origin.data().cloned().unwrap_or_default();
        self.complete_head(call, &body)?;
        self.choose_reuse(&body, &budget.account().offload).await;
        let host = self.headers.get(HOST).or_else(|| self.headers.get(FORWARDED_HOST)).cloned();
        let upload = input.take_if(|_| !self.kind.is_websocket());
        let (request, unsent) = self.build_request(call, body, upload);
        let options = self.send_options(call);
        let info = RequestInfo {
            line: &self.line,
            replaced: replaced.as_ref(),
            host: host.as_ref().and_then(|host| host.to_str().ok()),
            is_write: call.target.is_write(),
            is_grpc: self.kind.grpc().is_some(),
            has_path: self.has_path,
            hides_secrets: self.hides_secrets,
            is_of_listener: self.is_of_listener,
            deadline: options.deadline,
        };
        let mut reply = match self.connections.send(request, options, budget.account()).await {
            Ok(mut exchange) => {
                self.note_response(&exchange, span);
                let status = exchange.response.status();
                exchange.lease.success = unsent.and_then(|it| it.check_for(status));
                self.read_response(exchange, input, info, budget, extras).await
            }
            Err(failure) => Err(failure.refusal(!info.is_write)),
        };
        if let Some(mcp) = self.mcp.take() {
            reply = Box::pin(mcp.end_with(reply, tasks)).await;
        }
        self.explain(reply)
    }

    /// Gives the request its final path, and the node's headers.
    fn complete_head(&mut self, call: &Call<'_>, body: &Bytes) -> Result<(), Refusal> {
        let Self { service, line, headers, kind, mcp, .. } = self;
        if let Some(api) = &service.api {
            if mcp.is_some() {
                api.restore_endpoint(line)?;
            }
            api.add_base_path(line, headers)?;
        }
        if let CallKind::Grpc(grpc) = kind {
            grpc.update_timeout(headers);
        }
        service.add_own_headers(headers, call, line, body);
        // The signature does not cover the headers below.
        if !self.has_path {
            // Unless the caller requested an encoding, it may be unable to decode one.
            headers.entry(ACCEPT_ENCODING).or_insert(HeaderValue::from_static("identity"));
        }
        match kind {
            CallKind::Plain => {}
            CallKind::Grpc(_) => drop(headers.insert(TE, HeaderValue::from_static("trailers"))),
            CallKind::WebSocket(_) => Handshake::add_headers(headers),
        }
        Ok(())
    }

    /// [HTP-24] Asks the service to close the connection, unless another request may follow on it.
    async fn choose_reuse(&mut self, body: &Bytes, offload: &Offload) {
        if self.protocol() == Protocol::Http2 || self.kind.is_websocket() {
            return;
        }
        let keepalive = self.connections.settings.keepalive;
        // [DUP-15] A service that ignores a streamed body might take it for the next request.
        let may_reuse =
            self.duplex.is_none() && keepalive.unwrap_or(self.owner.is_some() || body.is_empty());
        if !may_reuse || !allows_reuse(&self.line.method, body, offload).await {
            self.headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
    }

    /// Joins the head with `upload`, or else with `body`.
    fn build_request(
        &mut self,
        call: &Call<'_>,
        body: Bytes,
        upload: Option<Input>,
    ) -> (Request<RequestBody>, Option<UnsentInput>) {
        let mut request = Request::new(RequestBody::Whole(body));
        *request.method_mut() = self.line.method.clone();
        *request.uri_mut() = self.line.uri.clone();
        *request.headers_mut() = mem::take(&mut self.headers);
        let Some(upload) = upload else { return (request, None) };
        let length = InputLength::of(call.origin).and_then(|it| it.0);
        announce_input(request.headers_mut(), length, self.protocol() == Protocol::Http2);
        let (body, unsent) = StreamedBody::new(upload, length);
        *request.body_mut() = RequestBody::Streamed(body);
        // A gRPC service may end a call at any time, and a read has no effect to lose.
        (request, (call.target.is_write() && self.kind.grpc().is_none()).then_some(unsent))
    }

    fn send_options(&self, call: &Call<'_>) -> SendOptions<'_> {
        SendOptions {
            protocol: self.protocol(),
            is_repeatable: self.is_repeatable,
            is_of_door: self.is_of_door,
            is_duplex: self.duplex.is_some(),
            deadline: Instant::now() + call.time_left,
            is_callers_deadline: self.is_callers_deadline,
            affinity: self.affinity.as_deref(),
            owner: self.owner.unwrap_or_default(),
        }
    }

    fn note_response(
        &self,
        HttpExchange { response, lease }: &HttpExchange,
        span: &mut ClientSpan,
    ) {
        // The route's base path may have a secret, as that of a webhook does.
        let path = match &self.service.api {
            Some(api) => api.without_base_path(&self.line.path),
            None => &self.line.path,
        };
        span.set_response(lease.origin(), path, response.status().as_u16());
    }

    /// Converts the response to a reply. `input` is that of a WebSocket.
    async fn read_response(
        &self,
        mut exchange: HttpExchange,
        input: Option<Input>,
        info: RequestInfo<'_>,
        budget: &mut Portion<'_>,
        extras: &mut Extras,
    ) -> Result<Reply, Refusal> {
        let responses = &self.service.responses;
        let status = exchange.response.status();
        if let (CallKind::WebSocket(handshake), Some(input)) = (&self.kind, input) {
            if status == StatusCode::SWITCHING_PROTOCOLS {
                responses.remove_unfit(exchange.response.headers_mut());
                let origin = exchange.lease.origin();
                let own = responses.own_fields(origin, exchange.response.headers(), info);
                let opening = handshake.open(exchange, input, &responses.filter, extras);
                let mut reply = Box::pin(opening).await?;
                reply.fields.extend(own);
                // [HTP-50] A service's frames are neither masked nor compressed.
                reply.segments = reply.segments.take().map(|it| responses.sent.guard(it, false));
                return Ok(reply);
            }
            // [DUP-17] The service has taken the handshake for a plain `GET`.
            if status < StatusCode::BAD_REQUEST
                && self.service.api.as_ref().is_some_and(|api| !api.accepts("GET"))
            {
                return Err(Refusal::bad_response(
                    "the service did not accept the WebSocket, and the route's methods lack GET",
                ));
            }
        }
        if let Some(mcp) = &self.mcp {
            mcp.bind(exchange.response.headers_mut());
        }
        responses.read(exchange, info, budget, extras).await.and_then(check_reply)
    }

    /// Explains a gRPC call's error.
    fn explain(&self, reply: Result<Reply, Refusal>) -> Result<Reply, Refusal> {
        match self.kind.grpc() {
            Some(grpc) => reply.map_err(|refusal| grpc.explain(refusal)),
            None => reply,
        }
    }

    fn protocol(&self) -> Protocol {
        match self.kind {
            CallKind::Plain => self.connections.protocol,
            // [HTP-25] A node MUST send a gRPC call over HTTP/2.
            CallKind::Grpc(_) => Protocol::Http2,
            CallKind::WebSocket(_) => Protocol::Http1,
        }
    }
}

/// Replaces the headers that describe a request without a body.
fn announce_input(headers: &mut HeaderMap, length: Option<u64>, is_http2: bool) {
    // The time for the response starts when the input ends.
    headers.remove(http_headers::DEADLINE);
    headers.remove(CONTENT_LENGTH);
    // Without this header, hyper would leave out the body of a `GET`.
    if !is_http2 && length.is_none_or(|it| it == 0) {
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
}
