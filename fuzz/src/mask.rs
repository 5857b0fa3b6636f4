//! The search for secrets in a call, and the frames that mask them.

use bytes::{Bytes, BytesMut};

use cmtp_codec::http::Secrets;
use cmtp_codec::journal::Masked;
use cmtp_codec::{Digest, Field, Layer, PublicKey, Salt};
use cmtp_spec::{Status, Step, binding};
use cmtp_view::Masker;

/// Reads a byte of flags, the size of a piece, three lines and a body. The lines are the content type, the
/// coding, and a text that is both the request's query and its `authorization`.
///
/// - `[WHD-8]` The frame of each masked layer decodes to itself.
/// - `[WHD-12]` Each text differs from its original only by `*`, and the box's content restores the layer.
/// - Masking changes no hash.
pub fn mask(data: &[u8]) {
    let Some((&[flags, size], rest)) = data.split_first_chunk::<2>() else { return };
    let parts = Vec::from_iter(rest.splitn(4, |byte| *byte == b'\n'));
    let [content_type, coding, query, body] = parts[..] else { return };
    let mut secrets = Secrets::default();
    if secrets.push("authorization", query.to_vec()).is_err() {
        return;
    }
    let origin = with_field(layer(Step::ORIGIN), binding::HTTP_QUERY, query);
    let status = match (flags & WEBSOCKET != 0, flags & ERROR != 0) {
        (true, _) => Status::SWITCHING_PROTOCOLS,
        (false, true) => Status::BAD_REQUEST,
        (false, false) => Status::OK,
    };
    let serve = layer(Step::SERVE).with_status(status);
    let with_headers = |head: Layer| {
        let head = with_field(head, "content-type", content_type);
        let head = with_field(head, "content-encoding", coding);
        with_field(head, "etag", b"\"1\"")
    };
    let mut layers = if flags & WEBSOCKET != 0 {
        vec![origin, serve]
    } else if flags & RESPONSE != 0 {
        vec![origin, with_headers(serve)]
    } else {
        vec![with_headers(origin)]
    };
    if size == 0 && flags & WEBSOCKET == 0 {
        let head = layers.pop().expect("a call has an origin");
        layers.push(head.with_body(SALT, body.to_vec()));
    } else {
        let step = if flags & RESPONSE != 0 { Step::SEGMENT } else { Step::INPUT };
        let pieces = body.chunks(usize::from(size).max(1));
        layers.extend(pieces.map(|piece| layer(step).with_body(SALT, piece.to_vec())));
    }
    check(&layers, &secrets);
}

fn check(layers: &[Layer], secrets: &Secrets) {
    let mut node = Masker::new(Some(secrets));
    let mut reader = Masker::default();
    for (number, whole) in (0_u32..).zip(layers) {
        let parts = node.parts(whole, true);
        assert!(reader.is_faithful(whole, &parts), "{parts:?}");
        if parts.is_empty() {
            continue;
        }
        let frame = Masked { layer: number, parts, boxed: Bytes::new() };
        let mut withheld = whole.clone();
        frame.withhold(&mut withheld);
        assert!(frame.parts.iter().all(|part| part.disclosed_in(&withheld).is_none()));
        assert_eq!(withheld.core(number, Digest::ZERO), whole.core(number, Digest::ZERO));
        let originals = frame.originals(whole).freeze();
        assert_eq!(frame.restore(&withheld, &originals).as_ref(), Some(whole));

        let mut encoded = BytesMut::new();
        frame.encode(&mut encoded);
        let (decoded, _) = Masked::split(encoded.freeze()).expect("a codec reads what it wrote");
        assert_eq!(decoded, [frame]);
    }
}

/// Adds a private field, unless the value is empty or too long.
fn with_field(layer: Layer, name: &str, value: &[u8]) -> Layer {
    match Field::new(name, value.to_vec()) {
        Ok(field) if !value.is_empty() => layer.with_private(SALT, field),
        _ => layer,
    }
}

const fn layer(step: Step) -> Layer {
    Layer::new(step, PublicKey([0; 32]), 0, SALT)
}

const RESPONSE: u8 = 0x01;
const WEBSOCKET: u8 = 0x02;
const ERROR: u8 = 0x04;

const SALT: Salt = Salt([0; 16]);
