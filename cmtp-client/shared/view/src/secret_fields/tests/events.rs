//! [WHD-6] Texts that are spread over the events of a response. Only a secret has the letter `Q`.

use super::*;

/// A content type, and the event for a part of the text with an index.
type Format = (&'static str, fn(&str, usize) -> String);

const SSE: &str = "text/event-stream; charset=utf-8";
const OPENAI: Format = (SSE, |part, index| {
    let call = format!(r#"{{"index":{index},"function":{{"arguments":"{}"}}}}"#, json(part));
    format!(
        "data: {{\"id\":\"c\",\"choices\":[{{\"index\":0,\"delta\":{{\"tool_calls\":[{call}]}}}}]}}\n\n"
    )
});
const PLAIN: Format = (SSE, |part, _| format!("data: {}\n\n", part.replace('\n', "\ndata: ")));
/// The formats with an index: OpenAI, Azure with the index last, Anthropic, Gemini, and Bedrock.
const INDEXED: [Format; 5] = [
    OPENAI,
    (SSE, |part, index| {
        format!(
            "data: {{\"choices\":[{{\"delta\":{{\"content\":\"{}\"}},\"index\":{index}}}]}}\r\n\r\n",
            json(part)
        )
    }),
    ("", |part, index| {
        let delta = format!(r#"{{"type":"input_json_delta","partial_json":"{}"}}"#, json(part));
        format!("event: content_block_delta\ndata: {{\"index\":{index},\"delta\":{delta}}}\n\n")
    }),
    (SSE, |part, index| {
        let index = if index == 0 { String::new() } else { format!(",\"index\": {index}") };
        let content = format!("{{\"parts\": [{{\"text\": \"{}\"}}]}}", json(part));
        format!("data: {{\"candidates\": [{{\ndata: \"content\": {content}{index}}}]}}\n\n")
    }),
    ("application/vnd.amazon.eventstream", |part, index| {
        format!(
            "\0\0\0{{\"\x0b:event-type\x07{{\"contentBlockIndex\":{index},\"delta\":{{\"text\":\"{}\"}}}}\"{{",
            json(part)
        )
    }),
];
/// Replicate, Spring, LangServe, Ollama, and Vercel's AI SDK.
const SINGLE: [Format; 5] = [
    PLAIN,
    (SSE, |part, _| format!("data:{}\n\n", part.replace('\n', "\ndata:"))),
    (SSE, |part, _| format!("event: data\ndata: \"{}\"\n\n", json(part))),
    ("application/x-ndjson", |part, _| {
        format!("{{\"response\":\"{}\",\"done\":false}}\n", json(part))
    }),
    ("text/plain", |part, _| format!("0:\"{}\"\n", json(part))),
];
const TEXTS: [&str; 5] = [
    r#"{"user": "ann", "password": "QQ\"Q QQ", "n": 1} ~"#,
    "Use this:\n\ndb:\n  password: QQ QQ\n  private_key: |\n    QQQ\n    QQQ\nto: ~",
    "Run it with DB_PASSWORD=QQQQQQQ and ~",
    "Connect to postgres://app:QQQQQQQ@db/shop or ~",
    "<login><password>QQQQQ</password></login> ~",
];

fn events(format: Format, text: &str, length: usize, index: usize) -> Vec<String> {
    let parts = text.as_bytes().chunks(length);
    parts.map(|it| format.1(str::from_utf8(it).unwrap(), index)).collect()
}

fn shown(content_type: &str, pieces: &[&[u8]]) -> String {
    masked_by(BodyScanner::for_response(false, content_type.as_bytes()), pieces)
}

/// Returns the stream with stars: whole, with a piece for each event, and with pieces that cut its events.
fn in_any_pieces(content_type: &str, events: &[String]) -> [String; 3] {
    let body = events.concat();
    let each = Vec::from_iter(events.iter().map(|it| it.as_bytes()));
    [vec![body.as_bytes()], each, body.as_bytes().chunks(23).collect()]
        .map(|it| shown(content_type, &it))
}

#[test]
fn a_secret_is_masked_in_the_deltas_of_any_format() {
    for format in INDEXED.into_iter().chain(SINGLE) {
        for (text, length) in TEXTS.into_iter().flat_map(|it| [1, 3, 7].map(|length| (it, length)))
        {
            for shown in in_any_pieces(format.0, &events(format, text, length, 0)) {
                assert!(!shown.contains('Q') && shown.contains('~'), "{shown}");
            }
        }
    }
}

#[test]
fn the_deltas_of_two_texts_may_alternate() {
    for format in INDEXED {
        let [first, second] = [0, 1].map(|index| events(format, TEXTS[0], 3, index));
        let mixed = Vec::from_iter(first.into_iter().zip(second).flat_map(<[_; 2]>::from));
        for shown in in_any_pieces(format.0, &mixed) {
            assert!(!shown.contains('Q') && shown.matches('~').count() == 2, "{shown}");
        }
    }
}

#[test]
fn yaml_is_masked_in_the_lines_of_events() {
    for marked in [
        "data: user: a\ndata: password: «b c»\ndata: to: d\n\n",
        "data: started\n\nid: 2\ndata: password: «a»\ndata: to: b\n\n",
        "data: db:\r\ndata:   private_key: |\r\ndata:     «a»\r\ndata: «    b»\r\ndata:   to: c\r\n\r\n",
    ] {
        let [text, expected] = unmarked(marked);
        assert_eq!(shown(SSE, &[text.as_bytes()]), expected);
        assert_eq!(shown(SSE, &[expected.as_bytes()]), expected);
        let cut = shown(SSE, &Vec::from_iter(text.as_bytes().chunks(1)));
        assert!(cut.bytes().zip(expected.bytes()).all(|it| it.0 == b'*' || it.1 != b'*'), "{cut}");
    }
}

#[test]
fn an_ordinary_chat_is_untouched() {
    let text = "To reset your password, open http://localhost:3000 or https://example.com:8443/help. Each token \
        costs 2 cents, and the API key is secret.\n\n1. **Password**: choose a long one.\n2. Call `login(user, \
        password)`.\n\n```python\nif not password:\n    raise Error(\"no password\")\n```\n";
    for format in INDEXED.into_iter().chain(SINGLE) {
        for length in [1, 4, 9] {
            let events = events(format, text, length, 0);
            assert_eq!(in_any_pieces(format.0, &events)[..2], [events.concat(), events.concat()]);
        }
    }
}

#[test]
fn a_value_that_nothing_closes_ends_within_a_limit() {
    for (start, covered) in [("password: a", 1200), ("password=\"a", 18_000)] {
        let mut events = vec![OPENAI.1(start, 0)];
        events.extend(vec![OPENAI.1(&"sell ~ tea".repeat(10), 0); 200]);
        for shown in &in_any_pieces(SSE, &events)[..2] {
            assert!(shown.matches('~').count() >= 2000 - covered / 10, "{start}");
        }
    }
}

#[test]
fn only_a_response_joins_its_messages() {
    let messages =
        [r#"{"type":"a","delta":"pwd=\""}"#, r#"{"type":"a","delta":"QQ"}"#, "pwd=", "QQ"];
    for (mut scanner, count) in [(BodyScanner::for_messages(), 1), (BodyScanner::default(), 0)] {
        let found = messages.map(|it| scanner.push_message(it.as_bytes(), &[], true).len());
        assert_eq!(found, [0, count, 0, count]);
    }
}

#[test]
fn an_echo_is_masked_from_its_fourth_byte_on() {
    let echoes = [b"abcQQQQQ".to_vec()];
    let mut scanner = BodyScanner::for_response(false, SSE.as_bytes());
    let found = ["It is a", "bc", "Q", "QQ", "QQ, not ab", "c."].map(|part| {
        let event = OPENAI.1(part, 0);
        String::from_iter(
            scanner.push(event.as_bytes(), &echoes, true).into_iter().map(|it| &event[it]),
        )
    });
    assert_eq!(found, ["", "", "Q", "QQ", "QQ", ""]);
}

#[test]
fn a_stream_holds_bounded_memory() {
    let mut scanner = BodyScanner::for_response(false, SSE.as_bytes());
    for index in 0..300 {
        let event = OPENAI.1(&"a".repeat(2000), index);
        for piece in event.as_bytes().chunks(1500) {
            scanner.push(piece, &[], true);
            assert!(scanner.buffered() < 64 << 10, "{}", scanner.buffered());
        }
    }
    scanner.release();
    assert!(scanner.buffered() < 1 << 10);
}
