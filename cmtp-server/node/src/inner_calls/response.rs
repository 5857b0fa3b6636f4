//! Conversion of an inner call's response to a NATS reply.

use async_nats::header::{HeaderMap, HeaderName, HeaderValue};
use bytes::{Bytes, BytesMut};
use cmtp_client_core::in_process::SealedPart;
use cmtp_codec::http::{header_name, is_reserved, is_service_error};
use cmtp_codec::{Layer, Link};
use cmtp_server_store::clock;
use cmtp_spec::{FieldIndex, LayerFlags, Status, Step, binding, headers};
use cmtp_view::StatusText;
use data_encoding::HEXLOWER;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// A reply to the parent's service.
pub(super) struct NatsReply {
    pub(super) headers: HeaderMap,
    pub(super) payload: Bytes,
    /// Replaces a reply that exceeds `max_payload`.
    pub(super) if_too_large: Option<Box<Self>>,
}

/// The reader of one inner call's response.
pub(super) struct Collector {
    pub(super) id: [u8; 16],
    pub(super) is_write: bool,
    pub(super) body_max: u64,
    /// The parent's deadline, in microseconds since 1970.
    pub(super) deadline: u64,
    pub(super) parent_ended: CancellationToken,
    /// Cuts a streamed response.
    pub(super) stop: CancellationToken,
}

/// The layers of a response that its reply needs.
#[derive(Default)]
struct Collected {
    serve: Option<Layer>,
    /// The last layer that has a status, or is a cut.
    verdict: Option<Layer>,
    body: BytesMut,
    is_too_large: bool,
    is_sealed: bool,
}

impl NatsReply {
    /// Returns the error for a call that has no message ID, and had no effect.
    pub(super) fn rejection(status: Status) -> Self {
        Self::error(status, "the node rejected the inner call, which had no effect", false)
    }

    fn error(status: Status, text: &str, is_outcome_unknown: bool) -> Self {
        let mut headers = HeaderMap::new();
        headers.insert(ERROR_CODE, status.0.to_string());
        headers.insert(ERROR_TEXT, text);
        state_outcome(&mut headers, is_outcome_unknown);
        Self { headers, payload: Bytes::new(), if_too_large: None }
    }
}

impl Collector {
    /// Reads the response until its exchange has ended.
    pub(super) async fn collect(self, mut parts: mpsc::Receiver<SealedPart>) -> NatsReply {
        let mut collected = Collected::default();
        while !collected.is_sealed {
            let is_streaming = collected.serve.is_some() && !self.stop.is_cancelled();
            tokio::select! {
                biased;
                // [INR-17] The pipeline cancels a read whose receiver is dropped. A write runs to its end.
                () = self.parent_ended.cancelled(), if !self.is_write => break,
                () = clock::sleep_until(self.deadline), if is_streaming => self.stop.cancel(),
                part = parts.recv() => match part {
                    Some(part) => collected.add(part, self.body_max),
                    None => break,
                },
            }
            if collected.is_too_large && !self.is_write {
                break;
            }
        }
        self.reply(collected)
    }

    fn reply(
        &self,
        Collected { serve, verdict, body, is_too_large, is_sealed }: Collected,
    ) -> NatsReply {
        let too_large = self.failure(Status::BAD_SERVICE_ANSWER, self.is_write);
        if is_too_large {
            return too_large;
        }
        let Some(verdict) = verdict.filter(|_| is_sealed) else {
            return self.failure(Status::UNAVAILABLE, self.is_write);
        };
        let is_cut = verdict.has(LayerFlags::CUT);
        if is_cut || verdict.refuses() && !is_service_error(&verdict) {
            let status =
                if verdict.refuses() { verdict.status } else { Status::BAD_SERVICE_ANSWER };
            return self.failure(status, verdict.value(FieldIndex::OUTCOME_UNKNOWN).is_some());
        }
        let mut headers = self.headers_of(serve.iter());
        // NATS has no statuses, and a redirect is no success.
        if verdict.status.0 >= 300 {
            let is_text = |text: &&str| text.bytes().all(|it| it == b' ' || it.is_ascii_graphic());
            let stated = |name| verdict.literal(name).filter(is_text);
            let code = stated(binding::SERVICE_ERROR_CODE).filter(|it| !it.is_empty());
            let text = stated(binding::SERVICE_ERROR_TEXT).map(str::to_owned);
            headers.insert(
                ERROR_CODE,
                code.map_or_else(|| verdict.status.0.to_string(), str::to_owned),
            );
            headers.insert(
                ERROR_TEXT,
                text.unwrap_or_else(|| StatusText::http(verdict.status).to_string()),
            );
            let has_no_effect = verdict.value(FieldIndex::NO_EFFECT).is_some();
            state_outcome(&mut headers, self.is_write && !has_no_effect);
        }
        NatsReply { headers, payload: body.freeze(), if_too_large: Some(Box::new(too_large)) }
    }

    /// [INR-19] Returns an error of the node. Its own `detail` may name a subject, and services pass errors on.
    fn failure(&self, status: Status, is_outcome_unknown: bool) -> NatsReply {
        let id = HEXLOWER.encode(&self.id);
        let effect = if is_outcome_unknown { "its outcome is unknown" } else { "had no effect" };
        let mut reply = NatsReply::error(
            status,
            &format!("the inner call {id} failed, and {effect}"),
            is_outcome_unknown,
        );
        reply.headers.insert(headers::MESSAGE_ID, id);
        reply
    }

    /// Returns the service's headers. Some versions of nats-py discard all if one value is not ASCII.
    fn headers_of<'a>(&self, serve: impl Iterator<Item = &'a Layer>) -> HeaderMap {
        let mut passed = HeaderMap::new();
        for field in serve.flat_map(Layer::fields) {
            let name = header_name(field).filter(|it| !is_reserved(it) && !OWN.contains(it));
            let name = name.map(|it| if it == "content-type" { "Content-Type" } else { it });
            let value = str::from_utf8(&field.value).ok().filter(|it| it.is_ascii());
            if let Some(name) = name.and_then(|it| it.parse::<HeaderName>().ok())
                && let Some(value) = value.and_then(|it| it.parse::<HeaderValue>().ok())
            {
                passed.append(name, value);
            }
        }
        passed.insert(headers::MESSAGE_ID, HEXLOWER.encode(&self.id));
        passed
    }
}

impl Collected {
    fn add(&mut self, SealedPart { links, is_final, .. }: SealedPart, body_max: u64) {
        self.is_sealed = is_final;
        for layer in links.iter().filter_map(Link::layer) {
            let data = layer.data().map_or(&[][..], |it| it);
            self.is_too_large |= (self.body.len() + data.len()) as u64 > body_max;
            if !self.is_too_large {
                self.body.extend_from_slice(data);
            }
            if layer.step == Step::SERVE {
                self.serve = Some(layer.clone());
            }
            if layer.status != Status::NONE || layer.has(LayerFlags::CUT) {
                self.verdict = Some(layer.clone());
            }
        }
    }
}

/// [INR-19] Tells the service whether it can safely repeat a call that has failed.
fn state_outcome(headers: &mut HeaderMap, is_unknown: bool) {
    headers.insert(binding::OUTCOME_HEADER, if is_unknown { "unknown" } else { "no-effect" });
}

const ERROR_CODE: &str = "Nats-Service-Error-Code";
const ERROR_TEXT: &str = "Nats-Service-Error";
/// The fields in which the node records a micro error.
const OWN: [&str; 2] = [binding::SERVICE_ERROR_CODE, binding::SERVICE_ERROR_TEXT];
