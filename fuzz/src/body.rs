//! Bodies as text, and the search for text in them.

use std::collections::HashSet;

use cmtp_client::audit::search::Filter;
use cmtp_codec::http::grpc;
use cmtp_codec::{Field, Layer, Link, PublicKey, Salt};
use cmtp_spec::{FieldIndex, Status, Step};
use cmtp_view::{BodyFormat, BodyText, Conversation, DuplexMessage, SearchGap, Terms, TextSearch};

/// Reads a byte of flags, the size of a piece, three lines and a body. The lines are the content type, the
/// coding and the text to find.
///
/// - The decoded body has at most [`BodyText::MAX`] bytes, and each of its readings a fixed multiple of its
///   length. The description of a gap is safe for a terminal.
/// - The WebSocket or gRPC messages do not depend on how the body is split into layers.
/// - Neither does the result of a search, unless a frame is invalid.
/// - A search finds the text if any reading of the body has it, or any message.
/// - `[LOK-20]` A Bloom filter has each term of an ASCII text that is found, and knows the gap of any other.
///   Whatever the text, a search has the same result with the filter as without it.
pub fn body(data: &[u8]) {
    let Some((&[flags, size], rest)) = data.split_first_chunk::<2>() else { return };
    let parts = Vec::from_iter(rest.splitn(4, |byte| *byte == b'\n'));
    let [content_type, coding, text, bytes] = parts[..] else { return };
    let content_type = String::from_utf8_lossy(content_type);
    let coding = String::from_utf8_lossy(coding);
    let format = BodyFormat {
        content_type: Some(&*content_type).filter(|it| !it.is_empty()),
        content_encoding: Some(&*coding).filter(|it| !it.is_empty() && flags & PER_MESSAGE == 0),
    };
    let body = BodyText::new(bytes, format);
    check_bounds(&body);
    if format.content_encoding.is_none() && bytes.len() <= BodyText::MAX {
        assert_eq!(body.decoded(), bytes);
    }
    if text.is_empty() || bytes.len().max(body.decoded().len()) > SEARCHED_MAX {
        return;
    }

    let message_coding = Some(&*coding).filter(|it| !it.is_empty() && flags & PER_MESSAGE != 0);
    let Some(call) = Call::new(flags, format, message_coding) else { return };
    let whole = call.in_pieces(bytes, bytes.len().max(1));
    let pieces = call.in_pieces(bytes, usize::from(size) + 1);
    let messages = messages_of(&whole);
    assert_eq!(messages_of(&pieces), messages);

    let outcome = search(flags, text, &whole);
    let split_outcome = search(flags, text, &pieces);
    // After an invalid frame, the search also reads the raw bytes of the layer that has it.
    if messages.iter().all(|message| message.fault.is_none()) {
        assert_eq!(split_outcome, outcome);
    }
    if flags & WEBSOCKET == 0 {
        assert_eq!(search(flags, text, &call.in_head(bytes)), outcome);
        let mut filter = Filter::default();
        filter.text = Some(String::from_utf8_lossy(text).into_owned());
        filter.ignore_case = flags & IGNORE_CASE != 0;
        crate::bloom::check(&filter, &call.in_head(bytes));
    }

    if text.is_ascii() {
        check_terms(text, &pieces, &split_outcome);
    }

    let has_text = |reading: &[u8]| reading.windows(text.len()).any(|it| it == text);
    let is_framed = flags & WEBSOCKET != 0 || grpc::is_content_type(content_type.as_bytes());
    // A search reads the content of a compressed file, even if no header announces a coding.
    let is_file = COMPRESSED_FILES.iter().any(|start| bytes.starts_with(start));
    let is_one_body = !is_framed && (format.content_encoding.is_some() || !is_file);
    let is_present = is_one_body && body.any_reading(has_text)
        || messages.iter().any(|message| has_text(&message.content));
    if is_present && flags & (IGNORE_CASE | WHOLE_WORD) == 0 {
        assert_eq!(outcome, Outcome::Found);
        assert_eq!(split_outcome, Outcome::Found);
    }
}

/// The layers before a body, and the step of its pieces.
struct Call {
    head: Vec<Layer>,
    step: Step,
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Found,
    Absent(Option<SearchGap>),
}

impl Call {
    /// Returns `None` if a header does not fit in a field.
    fn new(flags: u8, format: BodyFormat<'_>, message_coding: Option<&str>) -> Option<Self> {
        let headers = [
            ("content-type", format.content_type),
            ("content-encoding", format.content_encoding),
            ("grpc-encoding", message_coding),
        ];
        let with_headers = |mut layer: Layer| {
            for (name, value) in headers {
                let Some(value) = value else { continue };
                layer = layer.with_private(SALT, Field::new(name, value.to_owned()).ok()?);
            }
            Some(layer)
        };
        let origin = layer(Step::ORIGIN)
            .with_public(Field::bytes(FieldIndex::MESSAGE_ID, MESSAGE_ID))
            .with_public(Field::key(FieldIndex::AUDIENCE, PublicKey([0; 32])))
            .with_public(Field::bytes(FieldIndex::TARGET, "0xS:shop"))
            .with_public(Field::number(FieldIndex::NOT_AFTER, 1));
        let head = if flags & WEBSOCKET != 0 {
            vec![origin, layer(Step::SERVE).with_status(Status::SWITCHING_PROTOCOLS)]
        } else if flags & RESPONSE != 0 {
            let serve = layer(Step::SERVE).with_status(Status::OK);
            vec![with_headers(origin)?, with_headers(serve)?]
        } else {
            vec![with_headers(origin)?]
        };
        Some(Self { head, step: if flags & RESPONSE != 0 { Step::SEGMENT } else { Step::INPUT } })
    }

    fn in_pieces(&self, bytes: &[u8], size: usize) -> Vec<Link> {
        let pieces = bytes.chunks(size).map(|it| layer(self.step).with_body(SALT, it.to_vec()));
        self.head.iter().cloned().chain(pieces).map(Link::Layer).collect()
    }

    /// Returns the call with the body in the layer of its headers.
    fn in_head(&self, bytes: &[u8]) -> Vec<Link> {
        let mut layers = self.head.clone();
        let last = layers.pop().expect("a call has an origin");
        layers.push(last.with_body(SALT, bytes.to_vec()));
        layers.into_iter().map(Link::Layer).collect()
    }
}

fn check_bounds(body: &BodyText) {
    let length = body.decoded().len();
    assert!(length <= BodyText::MAX);
    assert!(body.text().unwrap_or_default().len() <= length * GROWTH_MAX);
    let joined = body.joined().into_iter().flat_map(|it| &it.texts);
    assert!(joined.map(|it| it.text.len()).sum::<usize>() <= length * GROWTH_MAX);
    // A form is converted once more, after its escapes are removed.
    assert!(!body.any_reading(|reading| reading.len() > length * GROWTH_MAX * GROWTH_MAX));
    let gap = body.gap().map(ToString::to_string).unwrap_or_default();
    assert!(!gap.contains(char::is_control), "{gap:?}");
}

fn check_terms(text: &[u8], links: &[Link], outcome: &Outcome) {
    let terms = Terms::default();
    let mut search = TextSearch::collecting(terms.clone());
    assert!(!links.iter().any(|link| search.push(link)) && !search.end());
    let Some(terms) = terms.take().map(HashSet::<u64>::from_iter) else { return };
    match outcome {
        Outcome::Found | Outcome::Absent(Some(SearchGap::UnclearWord)) => {
            assert!(Terms::of(text).all(|term| terms.contains(&term)));
        }
        Outcome::Absent(gap) => assert_eq!(gap.as_ref(), search.gap()),
    }
}

/// Returns the messages of a WebSocket or of gRPC input, without the numbers of their layers.
fn messages_of(links: &[Link]) -> Vec<DuplexMessage> {
    let mut messages = Vec::new();
    Conversation::each_message(links, usize::MAX, |mut message| {
        assert!(!message.to_string().contains(char::is_control), "{message:?}");
        message.layer = 0;
        messages.push(message);
    });
    messages
}

fn search(flags: u8, text: &[u8], links: &[Link]) -> Outcome {
    let mut search = TextSearch::new(text);
    if flags & IGNORE_CASE != 0 {
        search = search.ignore_case();
    }
    if flags & WHOLE_WORD != 0 {
        search = search.extent(cmtp_view::Extent::Word);
    }
    if links.iter().any(|link| search.push(link)) || search.end() {
        return Outcome::Found;
    }
    assert_eq!(search.buffered(), 0);
    Outcome::Absent(search.gap().cloned())
}

const fn layer(step: Step) -> Layer {
    Layer::new(step, PublicKey([0; 32]), 0, SALT)
}

const RESPONSE: u8 = 0x01;
const WEBSOCKET: u8 = 0x02;
const IGNORE_CASE: u8 = 0x04;
const WHOLE_WORD: u8 = 0x08;
/// The coding is that of gRPC's messages, and not that of the body.
const PER_MESSAGE: u8 = 0x10;

/// The starts of gzip and zstd.
const COMPRESSED_FILES: [&[u8]; 2] = [b"\x1f\x8b\x08", b"\x28\xb5\x2f\xfd"];
/// The most bytes of UTF-8 for one byte in another charset.
const GROWTH_MAX: usize = 3;
/// A longer body may be searched in slices. Their ends depend on the pieces, and so does the guess of a charset.
const SEARCHED_MAX: usize = 256 << 10;
/// A UUID of version 7.
const MESSAGE_ID: &[u8] = &[1, 1, 1, 1, 1, 1, 0x71, 1, 0x81, 1, 1, 1, 1, 1, 1, 1];
const SALT: Salt = Salt([0; 16]);
