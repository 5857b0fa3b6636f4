#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::io::Write;

use cmtp_codec::{Field, PublicKey, Salt};
use cmtp_spec::Status;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::*;
use crate::body_text::{BodyText, TextGap};

const ESCAPED: &str = r#"{"name": "M\u00fcller"}"#;

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn layer(step: Step, headers: &[(&str, &str)]) -> Layer {
    let mut layer = Layer::new(step, PublicKey([0; 32]), 0, Salt([0; 16]));
    for (name, value) in headers {
        layer = layer.with_private(Salt([1; 16]), Field::new(name, (*value).to_owned()).unwrap());
    }
    layer
}

fn piece(step: Step, bytes: &[u8]) -> Layer {
    layer(step, &[]).with_body(Salt([2; 16]), bytes.to_vec())
}

/// Returns a call for each way to send a body: whole or in pieces of `size`, in either direction.
fn calls(headers: &[(&str, &str)], body: &[u8], size: usize) -> [Vec<Layer>; 4] {
    let origin = layer(Step::ORIGIN, headers);
    let serve = layer(Step::SERVE, headers).with_status(Status::OK);
    let whole = |layer: &Layer| layer.clone().with_body(Salt([2; 16]), body.to_vec());
    let pieces = |step| Vec::from_iter(body.chunks(size).map(|bytes| piece(step, bytes)));
    [
        vec![whole(&origin)],
        vec![origin.clone(), whole(&serve)],
        [vec![origin.clone()], pieces(Step::INPUT)].concat(),
        [vec![origin, serve], pieces(Step::SEGMENT)].concat(),
    ]
}

/// Returns the number of matches that were reported, and the gap.
fn run(mut search: TextSearch, layers: Vec<Layer>) -> (usize, Option<SearchGap>) {
    let mut matches = 0;
    for link in layers.into_iter().map(Link::Layer) {
        matches += usize::from(search.is_in_fields(&link) | search.push(&link));
    }
    (matches + usize::from(search.end()), search.gap().cloned())
}

fn grpc(flag: u8, message: &[u8]) -> Vec<u8> {
    [&[flag][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), message].concat()
}

#[test]
fn all_messages_of_a_call_share_one_budget_and_a_stop_ends_it() {
    let filler = grpc(1, &gzip(&[b'a'; 1_000]));
    let body = [filler.repeat(10), grpc(1, &gzip(b"needle"))].concat();
    let headers = [("content-type", "application/grpc"), ("grpc-encoding", "gzip")];
    let over = (0, Some(SearchGap::OverBudget));
    for (bytes, is_stopped, expected) in
        [(20_000, false, (1, None)), (5_000, false, over.clone()), (20_000, true, over)]
    {
        for layers in calls(&headers, &body, 100) {
            let budget = SearchBudget::new(bytes, std::sync::Arc::new(is_stopped.into()));
            assert_eq!(run(TextSearch::new(b"needle").within(budget), layers), expected, "{bytes}");
        }
    }
}

#[test]
fn finds_encoded_text_once_however_the_body_arrives() {
    let events = "data: {\"delta\":\"M\\u00fc\"}\n\ndata: {\"delta\":\"ller\"}\n\n";
    let packed = gzip(ESCAPED.as_bytes());
    let zipped = ("content-encoding", "gzip");
    for (headers, body) in [
        (vec![], "Müller".as_bytes().to_vec()),
        (vec![], ESCAPED.into()),
        (vec![], packed.clone()),
        (vec![zipped], packed.clone()),
        (vec![zipped, zipped], gzip(&packed)),
        (vec![("content-type", "text/plain; charset=latin1")], b"M\xfcller".to_vec()),
        (vec![("content-type", "text/event-stream"), zipped], gzip(events.as_bytes())),
        (
            vec![("content-type", "application/grpc"), ("grpc-encoding", "gzip")],
            [grpc(0, b"first"), grpc(1, &packed), grpc(0, b"last")].concat(),
        ),
    ] {
        for layers in [1, 3, 1_000].into_iter().flat_map(|size| calls(&headers, &body, size)) {
            for (search, matches) in [
                (TextSearch::new("Müller".as_bytes()), 1),
                (TextSearch::new("MÜLLER".as_bytes()), 0),
                (TextSearch::new("MÜLLER".as_bytes()).ignore_case(), 1),
            ] {
                assert_eq!(run(search, layers.clone()), (matches, None), "{layers:?}");
            }
        }
    }
}

#[test]
fn a_body_that_was_not_read_is_a_gap() {
    let damaged = SearchGap::Body(TextGap::Damaged("gzip".to_owned()));
    for (header, body, gap) in [
        (("content-encoding", "gzip"), &b"\x1f\x8b"[..], damaged),
        (("content-type", "application/grpc"), &grpc(1, b"x"), SearchGap::CompressedMessage),
        (("content-type", "application/pdf"), b"%PDF-1.7", SearchGap::PackedFile),
        (("content-type", "multipart/form-data"), b"--b\r\n\r\nPK\x03\x04", SearchGap::PackedFile),
    ] {
        for layers in calls(&[header], body, 2) {
            assert_eq!(run(TextSearch::new(b"ada"), layers), (0, Some(gap.clone())));
        }
    }
    let unread = layer(Step::ORIGIN, &[]).with_flag(LayerFlags::BODY_UNREAD);
    assert_eq!(run(TextSearch::new(b"ada"), vec![unread]), (0, Some(SearchGap::Withheld)));
}

#[test]
fn a_body_is_found_or_is_a_gap_unless_its_format_hides_no_text() {
    const FOUND: (usize, Option<SearchGap>) = (1, None);
    const ABSENT: (usize, Option<SearchGap>) = (0, None);
    const BINARY: (usize, Option<SearchGap>) = (0, Some(SearchGap::Binary));
    const ENCODED: (usize, Option<SearchGap>) = (0, Some(SearchGap::TransferEncoding));
    const MEDIA: (usize, Option<SearchGap>) = (0, Some(SearchGap::Media));
    const FORM: &str = "multipart/form-data; boundary=b";
    const PNG: &[u8] = b"\x89PNG\r\n\x1a\n\0\0";
    let part = |head: &str, content: &[u8]| {
        [b"--b\r\n", head.as_bytes(), b"\r\n\r\n", content, b"\r\n--b--\r\n"].concat()
    };
    let utf16 = Vec::from_iter("Müller".encode_utf16().flat_map(u16::to_le_bytes));
    let utf32 = Vec::from_iter("\u{feff}Müller".chars().flat_map(|it| u32::from(it).to_le_bytes()));
    let messages = |text: &str| [grpc(0, b"\x08\xff\0"), grpc(1, &gzip(text.as_bytes()))].concat();
    let table: &[(&str, &[u8], _)] = &[
        ("text/csv", b"name\nM\xfcller\n", FOUND),
        ("application/x-www-form-urlencoded", b"n=M%FCller", FOUND),
        ("application/json", b"\"M\xfcller\"", FOUND),
        ("text/csv", b"name\nM\x81ller\n", (0, Some(SearchGap::UnstatedCharset))),
        ("application/json", &utf16, BINARY),
        ("text/plain; charset=utf-32", &utf32, BINARY),
        ("application/x-bzip2", b"BZh91AY&SY\xc1\xc0\x80\xe2", BINARY),
        ("application/octet-stream", b"\x78\x9c\xf3\x3d\xbc\x27", BINARY),
        (
            "message/rfc822",
            b"Content-Transfer-Encoding: quoted-printable\r\n\r\nM=C3=BCller",
            ENCODED,
        ),
        ("application/grpc-web-text", b"AAAAAAA=", ENCODED),
        (FORM, &part("name: a", b"M\xfcller"), FOUND),
        (FORM, &part("Content-Type: text/plain; charset=utf-16le", &utf16), FOUND),
        (FORM, &part("name: a", &utf16), BINARY),
        (FORM, &part("Content-Transfer-Encoding: BASE64", b"b3RoZXI="), ENCODED),
        (FORM, &part("Content-Transfer-Encoding: binary", b"other"), ABSENT),
        (FORM, &part("Content-Type: image/png", PNG), MEDIA),
        ("application/grpc-web+proto", &messages("Müller"), FOUND),
        ("application/connect+json", &messages(ESCAPED), FOUND),
        ("application/connect+proto", &messages("other"), ABSENT),
        ("application/grpc", &messages("other"), ABSENT),
        ("application/x-protobuf", b"\x08\xff\0", ABSENT),
        ("image/png", PNG, MEDIA),
        ("image/png", &[PNG, "Müller".as_bytes()].concat(), FOUND),
        ("image/x-portable-bitmap", b"P1 1 1 0", MEDIA),
        ("audio/mpeg", b"ID3\x04\0", MEDIA),
        ("video/mp4", b"\0\0\0\x18ftyp", MEDIA),
        ("image/svg+xml", b"<svg/>", ABSENT),
        ("font/woff2", b"wOF2\0\x01", ABSENT),
        ("application/octet-stream", "Möller".as_bytes(), ABSENT),
    ];
    for (kind, body, result) in table {
        let coding = if kind.contains("connect") { "connect-content" } else { "grpc" };
        let headers = [("content-type", *kind), (&format!("{coding}-encoding"), "gzip")];
        for layers in calls(&headers, body, 3) {
            let search = TextSearch::new("Müller".as_bytes());
            assert_eq!(run(search, layers), *result, "{kind}: {}", body.escape_ascii());
        }
    }
    // ASCII is the same in every such charset.
    let [csv, ..] = calls(&[("content-type", "text/csv")], b"M\x81ller", 3);
    assert_eq!(run(TextSearch::new(b"zoe@example.com"), csv), ABSENT);
    let [long, ..] = calls(&[], "東京都".repeat(100_000).as_bytes(), 1 << 20);
    assert_eq!(run(TextSearch::new("Müller".as_bytes()), long), ABSENT);
}

#[test]
fn a_file_within_a_body_is_a_gap() {
    // [ERA-10]
    let check = |kind: &str, body: &[u8], has_file: bool| {
        for layers in calls(&[("content-type", kind)], body, 7) {
            let expected = (0, has_file.then_some(SearchGap::EmbeddedFile));
            assert_eq!(run(TextSearch::new(b"ada@"), layers), expected, "{}", body.escape_ascii());
        }
    };
    let files: [(&[u8], bool); 8] = [
        (b"%PDF-1.7", true),
        (b"PK\x03\x04", true),
        (b"\x89PNG\r\n", true),
        (b"\xff\xd8\xff\xe0", true),
        (b"RIFF\x24\0\0\0WAVEfmt ", true),
        (b"\0\0\0\x18ftypmp42", true),
        (b"{\"alg\":\"EdDSA\"}", false),
        (b"\x3f\x80\0\0", false),
    ];
    for (start, is_file) in files {
        let file = [start, &[0; 60][..]].concat();
        let base64 = data_encoding::BASE64.encode(&file);
        for text in [base64.replace('/', "\\/"), base64] {
            check("application/json", format!(r#"{{"data":"{text}"}}"#).as_bytes(), is_file);
        }
        let message = [&b"\x08\x01\x12\x40"[..], &file[..]].concat();
        check("application/x-protobuf", &message, is_file);
        check("application/grpc", &grpc(0, &message), is_file);
    }
    for (text, has_file) in [
        (r#"{"url":"data:text/plain;base64,YWRhQA=="}"#, true),
        ("url=data%3Atext%2Fplain%3Bbase64%2CYWRhQA", true),
        (r#"{"hint":"Send data:image/png;base64,<DATA>","id":"H4sI"}"#, false),
    ] {
        check("text/plain", text.as_bytes(), has_file);
    }
}

#[test]
fn fields_are_read_as_clients_send_them_and_only_some_are_content() {
    for (step, name, value, is_content) in [
        (Step::ORIGIN, "x-name", &b"Ann M\xfcller"[..], true),
        (Step::ORIGIN, "referer", b"/find?name=Ann+M%FCller", true),
        (Step::SERVE, "location", b"/find?name=Ann+M%C3%BCller", true),
        (Step::ORIGIN, "door-user", b"corp/Ann%20M%C3%BCller", false),
        (Step::DISPATCH, "subject", b"0xS:shop:** GET /Ann%20M%C3%BCller", true),
        (Step::DISPATCH, "subject", b"0xS:Ann%20M%C3%BCller:** GET /", false),
    ] {
        let field = Field::new(name, value).unwrap();
        let link = Link::Layer(layer(step, &[]).with_private(Salt([1; 16]), field));
        let search = TextSearch::new("Ann Müller".as_bytes());
        let found = (search.is_in_fields(&link), search.is_in_content_fields(&link));
        assert_eq!(found, (true, is_content), "{}", value.escape_ascii());
    }
}

#[test]
fn websocket_messages_are_decoded_or_are_a_gap() {
    let compressed = Some(SearchGap::CompressedMessage);
    for (first, message, result) in [
        (0x81, ESCAPED.into(), (1, None)),
        (0x82, gzip(ESCAPED.as_bytes()), (1, None)),
        (0x82, vec![0xff, 0], (0, Some(SearchGap::Binary))),
        (0x88, vec![0x03, 0xe8], (0, None)),
        (0x89, vec![0xff, 0], (0, None)),
        (0xc1, vec![0xf2, 0x48], (0, compressed)),
    ] {
        let frame = [&[first, u8::try_from(message.len()).unwrap()][..], &message].concat();
        let switch = layer(Step::SERVE, &[]).with_status(Status::SWITCHING_PROTOCOLS);
        let layers = vec![layer(Step::ORIGIN, &[]), switch, piece(Step::SEGMENT, &frame)];
        assert_eq!(run(TextSearch::new("Müller".as_bytes()), layers), result);
    }
}

#[test]
fn a_plain_body_of_any_length_is_searched_in_little_memory() {
    let filler = Link::Layer(piece(Step::INPUT, &[b' '; 1 << 18]));
    let mut search = TextSearch::new("Müller".as_bytes());
    for _ in 0..=BodyText::MAX >> 18 {
        assert!(!search.push(&filler) && search.buffered() < 1 << 20);
    }
    // The slice ends within the text, wherever that is split.
    for split in 0..ESCAPED.len() {
        let (start, end) = ESCAPED.as_bytes().split_at(split);
        let layers =
            [&[&[b'x'; 300 << 10][..], start].concat(), end].map(|it| piece(Step::INPUT, it));
        assert_eq!(run(search.clone(), layers.into()), (1, None), "{split}");
    }
}

#[test]
fn releasing_a_body_searches_its_start_and_is_a_gap() {
    let mut search = TextSearch::new("Müller".as_bytes());
    assert!(!search.push(&Link::Layer(piece(Step::INPUT, ESCAPED.as_bytes()))));
    assert!(search.buffered() > 0 && search.release());
    assert_eq!((search.buffered(), search.gap()), (0, Some(&SearchGap::Crowded)));
}

/// The place of a text in some content.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Place {
    Whole,
    Start,
    End,
    Inside,
    /// Among the characters of a script without spaces.
    Unspaced,
}

const ANN: &str = "ann@example.com";
const PLACES: &[(&str, &[u8], Place)] = &[
    (ANN, b"ann@example.com", Place::Whole),
    (ANN, b"Write to <ann@example.com>.", Place::Whole),
    (ANN, b"joann@example.com, or ann@example.com.", Place::Whole),
    (ANN, b"where to='ann@example.com'", Place::Whole),
    (ANN, b"&lt;ann@example.com&gt;", Place::Whole),
    (ANN, b"**ann@example.com**, or", Place::Whole),
    (ANN, b"?to=ann@example.com&amp;page=2", Place::Whole),
    (ANN, b"/users/ann@example.com.json?a", Place::Whole),
    (ANN, br#""to:\nann\u0040example.com\tcc""#, Place::Whole),
    (ANN, b"q=to+ann%40example.com+now", Place::Whole),
    (ANN, b"next=%253Fto%253Dann%2540example.com%2526a%253D1", Place::Whole),
    (ANN, "请联系ann@example.com谢谢".as_bytes(), Place::Whole),
    (ANN, b"joann@example.com", Place::End),
    (ANN, b"jo.ann@example.com", Place::End),
    (ANN, b"jo-ann@example.com", Place::End),
    (ANN, b"_ann@example.com", Place::End),
    (ANN, b"jo+ann@example.com", Place::End),
    (ANN, b"o'ann@example.com", Place::End),
    (ANN, b"'o''ann@example.com'", Place::End),
    (ANN, b"o&#39;ann@example.com", Place::End),
    (ANN, b"o&#x27;ann@example.com", Place::End),
    (ANN, b"j&ouml;ann@example.com", Place::End),
    (ANN, b"href='mailto:o'ann@example.com'", Place::End),
    (ANN, "o’ann@example.com".as_bytes(), Place::End),
    (ANN, b"jo--ann@example.com", Place::End),
    (ANN, b"tom&ann@example.com", Place::End),
    (ANN, b"/jo+ann%40example.com", Place::End),
    (ANN, br"jo+ann\u0040example.com", Place::End),
    (ANN, br"?to=jo+ann\u0040example.com", Place::End),
    (ANN, b"a+b=jo%2Bann%40example.com", Place::End),
    (ANN, br"j\u00f6ann@example.com", Place::End),
    (ANN, b"j\xf6ann@example.com", Place::End),
    (ANN, b"ann@example.com.au", Place::Start),
    (ANN, b"ann@example.com%2Eau", Place::Start),
    (ANN, br"ann@example.com.\\u0061u", Place::Start),
    (ANN, b"ann@example.community", Place::Start),
    (ANN, b"joann@example.com.au", Place::Inside),
    ("ann%40example.com", b"to%20ann%40example.com%20now", Place::Whole),
    ("@example.com", b"ann@example.com", Place::Whole),
    ("example.com", b"ann@example.com", Place::End),
    ("ORD-307", b"(#ORD-307), ORD-3073", Place::Whole),
    ("ORD-307", b"/invoices/ORD-307.pdf", Place::Whole),
    ("ORD-307", b"ORD-3073", Place::Start),
    ("ORD-307", b"ORD-307-2", Place::Start),
    ("ORD-307", b"ORD-307.pdfx", Place::Start),
    ("user=ada", b"a=1&user=ada&b=2", Place::Whole),
    ("118", b"118.50", Place::Start),
    ("22", b"%22", Place::End),
    ("Zoë", "Zoë's lamp".as_bytes(), Place::Whole),
    ("Zoe", "Zoe\u{308}".as_bytes(), Place::Start),
    ("Müller", "Müller-Lüdenscheidt".as_bytes(), Place::Start),
    ("Иван", "Иванов".as_bytes(), Place::Start),
    ("राम", "राम्या".as_bytes(), Place::Start),
    ("li li", b"mali li li", Place::Whole),
    ("/users/jos", br#""https:\/\/example.com\/users\/jos""#, Place::Whole),
    ("/users/jos", b"next=%2Fusers%2Fjos%2Forders", Place::Whole),
    ("/users/jos", b"/users/jos%C3%A9", Place::Start),
    ("王伟", "「王伟」".as_bytes(), Place::Whole),
    ("王伟", br#""\u738b\u4f1f\u660e""#, Place::Unspaced),
    ("田中", "田中さんの注文".as_bytes(), Place::Unspaced),
    ("민수", "김민수님".as_bytes(), Place::Unspaced),
    ("สมชาย", "คุณสมชายครับ".as_bytes(), Place::Unspaced),
];

#[test]
fn each_extent_finds_its_places_and_an_erasure_overlooks_none() {
    // [ERA-10] [LOK-20] [LOK-22]
    for &(text, content, place) in PLACES {
        let field = Field::new("location", content).unwrap();
        let in_field = vec![layer(Step::ORIGIN, &[]).with_private(Salt([1; 16]), field)];
        let in_body = [1, 100].into_iter().flat_map(|size| calls(&[], content, size));
        let headers = [("content-type", "text/plain"), ("content-encoding", "gzip")];
        let is_utf8 = str::from_utf8(content).is_ok();
        let in_body = in_body.filter(|_| is_utf8).chain(calls(&headers, &gzip(content), 7));
        for layers in in_body.chain([in_field]) {
            let context = format!("{text} in {}", content.escape_ascii());
            let find = |extent| {
                run(TextSearch::new(text.as_bytes()).ignore_case().extent(extent), layers.clone())
            };
            let is_word = matches!(place, Place::Whole | Place::Unspaced);
            for (extent, is_found) in [
                (Extent::Anywhere, true),
                (Extent::Word, is_word),
                (Extent::WordStart, is_word || place == Place::Start),
                (Extent::WordEnd, is_word || place == Place::End),
            ] {
                let (matches, gap) = find(extent);
                assert_eq!((matches > 0, gap), (is_found, None), "{extent:?}: {context}");
            }
            let (matches, gap) = find(Extent::DelimitedWord);
            assert_eq!(matches > 0, place == Place::Whole, "{context}");
            assert!(matches > 0 || gap == Some(SearchGap::InWord), "{context}");
            let (terms, _) = collected(layers.clone());
            assert!(Terms::of(text.as_bytes()).all(|it| terms.contains(&it)), "{context}");
        }
    }
}

#[test]
fn a_word_whose_end_is_unknown_is_a_gap() {
    // [LOK-22]
    let event = |part: &str| {
        format!("data: {{\"choices\":[{{\"index\":0,\"delta\":{{\"content\":\"{part}\"}}}}]}}\n\n")
    };
    let tokens = |prefix: &str, parts: &[&str]| {
        String::from_iter(parts.iter().map(|it| format!("{prefix}{{\"token\":\"{it}\"}}\n\n")))
    };
    let unclear = (0, Some(SearchGap::UnclearWord));
    for (kind, body, result) in [
        ("application/x-protobuf", "\n\x07ORD-307B\x01a".to_owned(), (1, None)),
        ("application/x-protobuf", "\n\x0bsee ORD-307B\x01a".to_owned(), unclear.clone()),
        ("text/event-stream", event("ORD-307") + &event(" is late"), (1, None)),
        ("text/event-stream", event("ORD-307") + &event("3"), unclear.clone()),
        ("text/event-stream", tokens("data: ", &[" ORD-307", "3"]), unclear.clone()),
        ("text/event-stream", tokens("data: ", &[" ORD-307", " is late"]), (1, None)),
        ("text/event-stream", tokens("data: ", &["ORD-307", "ORD-307"]), (1, None)),
        ("application/x-ndjson", tokens("", &[" ORD-307", "3"]), unclear.clone()),
        ("text/event-stream", "data: to X\n\ndata: ORD-307\n\n".to_owned(), unclear.clone()),
        ("text/event-stream", "data: ORD-307\n\ndata: .au\n\n".to_owned(), unclear),
    ] {
        for layers in calls(&[("content-type", kind)], body.as_bytes(), 3) {
            assert_eq!(
                run(TextSearch::new(b"ORD-307").extent(Extent::Word), layers),
                result,
                "{body}"
            );
        }
    }
}

#[test]
fn case_is_ignored_in_any_script() {
    for (typed, text) in
        [("STRASSE", "Straße"), ("straße", "STRAẞE"), ("οδοσ", "ΟΔΟΣ"), ("ΟΔΟΣ", "οδος")]
    {
        let search = TextSearch::new(typed.as_bytes()).ignore_case();
        assert_eq!(run(search, vec![piece(Step::ORIGIN, text.as_bytes())]).0, 1, "{typed}");
    }
}

type Headers = Vec<(&'static str, &'static str)>;

/// Returns bodies that each have a text in another encoding, with their headers.
fn encodings(text: &str) -> Vec<(Headers, Vec<u8>)> {
    let each =
        |encode: fn(char) -> String| String::from_iter(text.chars().map(encode)).into_bytes();
    let event = |part: &str| {
        format!("data: {{\"choices\":[{{\"delta\":{{\"content\":\"{part}\"}}}}]}}\n\n")
    };
    let of_type = |value| vec![("content-type", value)];
    let part = format!("--b\r\ncontent-type: text/plain\r\n\r\n{text}\r\n--b--\r\n");
    vec![
        (Vec::new(), text.into()),
        (Vec::new(), [b"\xdf", text.as_bytes(), b"\xdf"].concat()),
        (Vec::new(), each(|it| format!("\\u{:04x}", it as u32))),
        (Vec::new(), each(|it| format!("%25{:02X}", it as u32))),
        (Vec::new(), gzip(text.as_bytes())),
        (vec![("content-encoding", "gzip")], gzip(&each(|it| format!("%{:02x}", it as u32)))),
        (of_type("text/plain; charset=utf-16le"), each(|it| format!("{it}\0"))),
        (of_type("text/event-stream"), (event(&text[..4]) + &event(&text[4..])).into()),
        (of_type("multipart/form-data; boundary=b"), part.into()),
        (
            vec![("content-type", "application/grpc"), ("grpc-encoding", "gzip")],
            grpc(1, &gzip(text.as_bytes())),
        ),
    ]
}

fn collected(layers: Vec<Layer>) -> (BTreeSet<u64>, Option<SearchGap>) {
    let terms = Terms::default();
    let (matches, gap) = run(TextSearch::collecting(terms.clone()), layers);
    assert_eq!(matches, 0);
    (BTreeSet::from_iter(terms.take().unwrap_or_default()), gap)
}

#[test]
fn each_text_that_a_search_finds_has_only_collected_terms() {
    // [LOK-20]
    let text = "Order-4711 of Ada+B@shop.example";
    let mut found = 0;
    for (headers, body) in encodings(text) {
        for layers in [1, 5, 1000].into_iter().flat_map(|size| calls(&headers, &body, size)) {
            let (terms, gap) = collected(layers.clone());
            let parts = (0..=text.len() - 6).step_by(5).map(|start| &text[start..]);
            for part in parts.chain(["ssorder-4711", "ADA B@SHOP", "content", "never-sent"]) {
                let search = TextSearch::new(part.as_bytes());
                for search in [search.clone(), search.ignore_case()] {
                    let (matches, own_gap) = run(search, layers.clone());
                    let has_terms = Terms::of(part.as_bytes()).all(|it| terms.contains(&it));
                    assert!(
                        if matches > 0 { has_terms } else { own_gap == gap },
                        "{part} {body:?}"
                    );
                    assert!(!has_terms || part != "never-sent");
                    found += matches.min(1);
                }
            }
        }
    }
    assert!(found > 1000, "{found}");
}

#[test]
fn a_text_at_the_end_of_a_slice_has_its_terms_collected() {
    // [LOK-20]
    let escaped = String::from_iter("order-4711".bytes().map(|it| format!("%{it:02x}")));
    for before in [(256 << 10) - 20, (512 << 10) - 14, (512 << 10) - 8200] {
        let body = [&vec![b'!'; before], escaped.as_bytes(), &[b'!'; 20_000]].concat();
        let (terms, gap) = collected(calls(&[], &body, 1 << 20)[0].clone());
        assert!(gap.is_none() && Terms::of(b"order-4711").all(|it| terms.contains(&it)));
    }
}

#[test]
fn too_many_terms_give_none() {
    let terms = Terms::default();
    let numbers = |count: u32| String::from_iter((0..count).map(|it| format!("{it:06} ")));
    terms.add(numbers(1000).repeat(500).as_bytes());
    assert_eq!(terms.take().map(|all| BTreeSet::from_iter(all).len()), Some(1000));
    terms.add(numbers(500_000).as_bytes());
    assert_eq!(terms.take(), None);
}

#[test]
fn the_terms_of_known_encodings_stay_the_same() {
    let bodies = encodings("Order-4711").into_iter();
    let terms =
        bodies.map(|(headers, body)| collected(calls(&headers, &body, 9)[1].clone()).0.len());
    assert_eq!(
        Vec::from_iter(terms),
        [5, 9, 5, 5, 5, 12, 10, 16, 23, 11],
        "stored Bloom filters may lack terms now; change the number in their MAGIC"
    );
}
