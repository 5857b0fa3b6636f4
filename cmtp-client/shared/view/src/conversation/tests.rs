#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use cmtp_codec::input::InputLength;
use cmtp_codec::{Body, Digest, Field, Layer, PublicKey, Salt};
use cmtp_spec::Status;

use super::*;

#[test]
fn frames_give_the_same_messages_wherever_a_piece_ends() {
    let caller = [
        frame(0x01, b"he"),
        frame(0x89, b"p"),
        frame(0x00, b""),
        frame(0x80, "llö\x1b".as_bytes()),
        frame(0x82, &[0xff; 126]),
        frame(0x81, b""),
        frame(0x88, b"\x03\xe8bye"),
    ];
    let expected = [
        "caller ping, 1 byte \"p\"".to_owned(),
        "caller text, 7 bytes \"hellö\\u{1b}\"".to_owned(),
        format!("caller binary, 126 bytes {}", "ff".repeat(126)),
        "caller text, 0 bytes ".to_owned(),
        "caller close 1000 \"bye\"".to_owned(),
        "service pong, 2 bytes \"ok\"".to_owned(),
    ];
    for size in 1..200 {
        let mut links = websocket();
        links.push(part(Step::SEGMENT, b"\x8a\x02o"));
        links.extend(caller.concat().chunks(size).map(|it| part(Step::INPUT, it)));
        links.push(part(Step::SEGMENT, b"k"));
        assert_eq!(shown(&links), expected, "{size}");
    }
}

#[test]
fn a_withheld_part_ends_only_its_own_side() {
    let mut withheld = layer(Step::INPUT).with_body(Salt([0; 16]), "");
    withheld.body = Body::Withheld(Digest::ZERO);
    let mut links = websocket();
    links.extend([part(Step::INPUT, &frame(0x01, b"a")), Link::Layer(withheld)]);
    links.extend([part(Step::INPUT, &frame(0x80, b"b")), part(Step::SEGMENT, b"\x81\x01c")]);
    let expected = [
        "caller text, 1 byte, incomplete \"a\"",
        "service text, 1 byte \"c\"",
        "the caller's bytes cannot be parsed from layer 3 on, because its body is withheld",
    ];
    assert_eq!(shown(&links), expected);
}

#[test]
fn an_invalid_frame_is_marked_and_hides_no_later_one() {
    for (first, label) in [
        (0xc1, "text, 1 byte, invalid (reserved bit)"),
        (0x83, "unknown, 1 byte, invalid (reserved opcode)"),
        (0x0b, "unknown, 1 byte, invalid (reserved opcode)"),
        (0x80, "fragment, 1 byte, invalid (continues no message)"),
        (0x09, "ping, 1 byte, invalid (fragmented or too long)"),
    ] {
        let mut links = websocket();
        links.push(part(Step::INPUT, &[frame(first, b"a"), frame(0x81, b"b")].concat()));
        let later = "caller text, 1 byte, invalid (follows an invalid frame) \"b\"";
        assert_eq!(shown(&links), [&format!("caller {label} \"a\""), later]);
    }
    let mut links = websocket();
    links.push(part(Step::INPUT, &[frame(0x01, b"a"), frame(0x81, b"b")].concat()));
    let expected = [
        "caller text, 1 byte, incomplete \"a\"",
        "caller text, 1 byte, invalid (begins within another message) \"b\"",
    ];
    assert_eq!(shown(&links), expected);
}

#[test]
fn every_message_that_an_endpoint_must_ignore_is_marked() {
    // [DUP-24]
    let close = frame(0x88, b"\x03\xe8");
    let cases: [(_, _, &[Option<&str>]); 13] = [
        (Step::INPUT, b"\x81\x01a".to_vec(), &[Some("not masked")]),
        (Step::SEGMENT, frame(0x81, b"a"), &[Some("masked")]),
        (Step::SEGMENT, b"\x81\x7e\0\x01a\x81\x01b".to_vec(), &[Some("length not minimal"), None]),
        (Step::SEGMENT, b"\x81\x7f\0\0\0\0\0\0\0\x01a".to_vec(), &[Some("length not minimal")]),
        (Step::INPUT, frame(0x81, b"\xff"), &[Some("not UTF-8")]),
        (Step::INPUT, frame(0x81, b"a\xc3"), &[Some("not UTF-8")]),
        (
            Step::INPUT,
            [frame(0x01, b"\xc3"), frame(0x89, b""), frame(0x80, b"\xbc")].concat(),
            &[None, None],
        ),
        (Step::INPUT, frame(0x88, b"\x03"), &[Some("no valid close code")]),
        (Step::INPUT, frame(0x88, b"\x03\xed"), &[Some("no valid close code")]),
        (Step::INPUT, frame(0x88, b"\x03\xe8\xff"), &[Some("not UTF-8")]),
        (
            Step::INPUT,
            [&close[..], &frame(0x81, b"")].concat(),
            &[None, Some("follows a Close frame")],
        ),
        (
            Step::INPUT,
            [frame(0x01, b"a"), close, frame(0x80, b"b")].concat(),
            &[None, Some("follows a Close frame")],
        ),
        (
            Step::INPUT,
            [frame(0x81, b"\xff"), frame(0x82, b"b")].concat(),
            &[Some("not UTF-8"), Some("follows an invalid frame")],
        ),
    ];
    for (step, bytes, expected) in cases {
        for size in 1..=bytes.len() {
            let mut links = websocket();
            links.extend(bytes.chunks(size).map(|it| part(step, it)));
            let messages = Conversation::of(&links).unwrap().first;
            assert_eq!(Vec::from_iter(messages.iter().map(|it| it.fault)), expected, "{bytes:?}");
        }
    }
}

#[test]
fn search_finds_text_in_and_after_a_frame_with_any_first_byte() {
    for first in 0..=u8::MAX {
        let mut links = websocket();
        links.extend([frame(first, b"ada"), frame(0x81, b"bob")].map(|it| part(Step::INPUT, &it)));
        for text in [b"ada", b"bob"] {
            let mut search = TextSearch::new(text).extent(Extent::Word);
            assert!(links.iter().any(|link| search.push(link)) || search.finish(), "{first:#x}");
        }
    }
}

#[test]
fn input_that_ends_with_a_close_frame_is_not_called_incomplete() {
    let close = frame(0x88, b"\x03\xe8");
    for (bytes, is_closed) in [
        ([frame(0x81, b"a"), close.clone()].concat(), true),
        (frame(0x88, b""), true),
        (frame(0xc8, b""), false),
        (frame(0x81, &close), false),
        (close[..7].to_vec(), false),
        ([&close[..], b"\x81"].concat(), false),
        ([close.clone(), frame(0x81, b"a")].concat(), false),
    ] {
        let mut links = websocket();
        links.extend([part(Step::INPUT, &bytes), part(Step::SEGMENT, b"\x88\x00")]);
        assert_eq!(Input::of(&links).unwrap().caveats().is_empty(), is_closed, "{bytes:?}");
    }
}

#[test]
fn any_two_header_bytes_and_any_length_are_survived() {
    for start in 0..=u16::MAX {
        let mut links = websocket();
        links.push(part(Step::INPUT, &[&start.to_be_bytes()[..], &[0xff; 16]].concat()));
        assert!(!shown(&links).is_empty());
    }
}

#[test]
fn grpc_messages_follow_their_prefixes_and_an_error_page_is_none() {
    let typed = |layer: Layer, it: &'static str| {
        Link::Layer(layer.with_public(Field::new("content-type", it).unwrap()))
    };
    let mut links = vec![
        typed(origin(), "application/grpc"),
        part(Step::INPUT, b"\0\0\0\0\x02a"),
        typed(layer(Step::SERVE).with_status(Status::OK), "application/grpc+proto"),
        part(Step::SEGMENT, b"\x01\0\0\0\x01\xff\0\0"),
        part(Step::INPUT, b"b\0\0\0\0\0"),
    ];
    let expected = [
        "service compressed grpc, 1 byte ff",
        "caller grpc, 2 bytes \"ab\"",
        "caller grpc, 0 bytes ",
        "the service's bytes end within a frame header",
    ];
    assert_eq!(shown(&links), expected);
    links[2] = typed(layer(Step::SERVE).with_status(Status::OK), "text/html");
    assert_eq!(shown(&links), expected[1..3]);
    assert!(!Conversation::of(&links).unwrap().has_response);
    links[0] = typed(origin(), "text/plain");
    assert!(Conversation::of(&links).is_none());
}

#[test]
fn a_long_conversation_has_bounded_output() {
    let mut links = websocket();
    links.extend((0..100_000).map(|it| part(Step::INPUT, &frame(0x81, it.to_string().as_bytes()))));
    links.push(part(Step::INPUT, &frame(0x81, "€".repeat(30_000).as_bytes())));
    let conversation = Conversation::of(&links).unwrap();
    assert_eq!((conversation.count(), conversation.omitted), (100_001, 99_801));
    let lines = conversation.lines();
    assert_eq!(lines.len(), 202);
    assert!(lines[200].ends_with("\"99999\"") && lines[201].ends_with("€\"…"), "{}", lines[201]);
    assert_eq!(crate::listed_layers(&links).len(), 25);
}

#[test]
fn search_finds_text_across_pieces_fragments_and_messages_of_one_side() {
    let fragments = [frame(0x01, b"to a"), frame(0x89, b"x"), frame(0x80, b"da")].concat();
    let messages = [frame(0x81, b"a"), frame(0x81, b"da")].concat();
    let interrupted = [frame(0x01, b"a"), frame(0x83, b"x"), frame(0xc0, b"da")].concat();
    for (is_websocket, bytes, has_text, has_word) in [
        (true, fragments, true, true),
        (true, messages, true, true),
        (true, [frame(0x81, b"ada"), frame(0x81, b"m")].concat(), true, true),
        (true, frame(0x81, b"madam"), true, false),
        (true, interrupted, true, true),
        (true, b"n\x03, ada is not framed".to_vec(), true, true),
        (false, b"canada adam".to_vec(), true, false),
        (false, b"adam, ada".to_vec(), true, true),
        (false, b"ada.".to_vec(), true, true),
    ] {
        for size in 1..=bytes.len() {
            let mut links = if is_websocket { websocket() } else { vec![Link::Layer(origin())] };
            for piece in bytes.chunks(size) {
                links.extend([part(Step::INPUT, piece), part(Step::SEGMENT, b"\x81\x01d")]);
            }
            let finds = |mut search: TextSearch| {
                links.iter().any(|link| search.push(link)) || search.finish()
            };
            let search = TextSearch::new(b"ada");
            let found = (finds(search.clone()), finds(search.extent(Extent::Word)));
            assert_eq!(found, (has_text, has_word), "{bytes:?} in pieces of {size}");
        }
    }
}

/// Returns the messages without their times, and the notes.
fn shown(links: &[Link]) -> Vec<String> {
    let Conversation { first, notes, .. } = Conversation::of(links).unwrap();
    let lines = first.iter().map(|it| format!("{} {} {}", it.side, it.label(), it.preview()));
    lines.chain(notes).collect()
}

/// Returns a masked frame.
fn frame(first: u8, content: &[u8]) -> Vec<u8> {
    let mask = [0x37, 0xfa, 0x21, 0x3d];
    let length = match u16::try_from(content.len()) {
        Ok(short @ ..126) => vec![0x80 | short.to_be_bytes()[1]],
        Ok(medium) => [&[0xfe][..], &medium.to_be_bytes()].concat(),
        Err(_long) => [&[0xff][..], &(content.len() as u64).to_be_bytes()].concat(),
    };
    let masked = content.iter().zip(mask.iter().cycle()).map(|(byte, key)| byte ^ key);
    [first].into_iter().chain(length).chain(mask).chain(masked).collect()
}

fn websocket() -> Vec<Link> {
    let serve = layer(Step::SERVE).with_status(Status::SWITCHING_PROTOCOLS);
    vec![Link::Layer(origin()), Link::Layer(serve)]
}

fn origin() -> Layer {
    layer(Step::ORIGIN).with_public(InputLength(None).field())
}

fn part(step: Step, bytes: &[u8]) -> Link {
    Link::Layer(layer(step).with_body(Salt([0; 16]), bytes.to_vec()))
}

fn layer(step: Step) -> Layer {
    Layer::new(step, PublicKey([0; 32]), 0, Salt([0; 16]))
}
