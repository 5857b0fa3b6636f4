//! Bodies above `body-max`.

use std::io::{BufReader, Write};
use std::net::Shutdown;
use std::os::unix::net::UnixListener;
use std::time::Duration;

use cmtp_codec::input::Total;
use cmtp_codec::{Body, Digest};
use cmtp_spec::{FieldIndex, Step};
use cmtp_tests::peak_memory;

use super::scene::{Api, BODY_MAX, Duplex, assert_unknown, bytes_of, chunked, pattern};
use crate::api::message::Message;

const LARGE: usize = 3_000_000;

#[test]
fn an_upload_passes_each_listener_with_a_proof_of_its_digest() {
    // [DUP-1] [DUP-2] [DUP-3] [DUP-5] [DUP-11] [DUP-15]
    let (duplex, body) = (Duplex::new("store-max = 1000000"), pattern(LARGE));
    for entrance in duplex.all() {
        for length in [Some(LARGE), None] {
            let mut client = entrance.upload(length);
            client.write_later(
                length
                    .map_or_else(|| [&chunked(&body)[..], b"0\r\n\r\n"].concat(), |_| body.clone()),
            );
            let (request, mut api) = duplex.api.accept();
            assert_eq!((request.length(), request.header("connection")), (length, "close"));
            assert!(request.values("cmtp-deadline").is_empty(), "{request}");
            let mut arrived = length.map_or(Vec::new(), |length| api.read(length));
            if length.is_none() {
                api.read_chunks(&mut arrived).unwrap();
            }
            assert!(arrived == body);
            api.write("HTTP/1.1 201 Created\r\nset-cookie: a=b\r\ncontent-length: 2\r\n\r\nok");

            let response = client.response();
            assert_eq!(
                (response.status(), response.header("set-cookie"), &*response.text()),
                (201, "a=b", "ok")
            );
            for layers in [duplex.proof(&entrance, &response), duplex.journalled(response.id())] {
                let last = layers.iter().rfind(|layer| layer.step == Step::INPUT).unwrap();
                assert_eq!(
                    Total::of(last),
                    Some(Total { length: LARGE as u64, digest: Digest::of(&body) })
                );
                assert!(matches!(last.body, Body::Withheld(_)));
                let stored = bytes_of(&layers, Step::INPUT);
                assert!((400_000..=1_000_000).contains(&stored.len()) && body.starts_with(&stored));
                assert_eq!(layers.last().unwrap().step, Step::COMMIT);
            }
        }
    }
    duplex.audit();
}

#[test]
fn a_body_within_body_max_keeps_its_form() {
    let (duplex, body) = (Duplex::new(""), pattern(BODY_MAX));
    let entrance = duplex.own_door();
    let mut client = entrance.upload(None);
    client.write([&chunked(&body)[..], b"0\r\n\r\n"].concat());
    let (request, mut api) = duplex.api.accept();
    assert!(api.read(request.length().unwrap()) == body);
    api.respond(200, "ok");
    let response = client.response();
    assert!(bytes_of(&duplex.proof(&entrance, &response), Step::ORIGIN) == body);
    // [DUP-12]
    assert_eq!(std::fs::read(entrance.door.proof(response.id())).unwrap()[8], 0);
}

#[test]
fn a_read_takes_input_and_a_response_streams_meanwhile() {
    let (duplex, body) = (
        Duplex::new("reads = [\"/search\"]\nstore-max = \"all\"\nupload-max = 300000"),
        pattern(300_000),
    );
    for entrance in duplex.all() {
        let call = entrance.call("POST /search").header("content-type", "text/csv");
        let mut client = entrance.send(&call.header("transfer-encoding", "chunked"));
        client.write(chunked(&body[..200_000]));
        let (request, mut api) = duplex.api.accept();
        assert_eq!(request.header("cmtp-action"), "read");
        api.write("HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n1\r\na\r\n");
        let head = client.head();
        client.write([&chunked(&body[200_000..])[..], b"0\r\n\r\n"].concat());
        let (mut arrived, mut returned) = (Vec::new(), Vec::new());
        api.read_chunks(&mut arrived).unwrap();
        api.write("1\r\nb\r\n0\r\n\r\n");
        client.read_chunks(&mut returned).unwrap();
        let layers = duplex.proof(&entrance, &head);
        assert!(arrived == body && bytes_of(&layers, Step::INPUT) == body);
        assert_eq!([returned, bytes_of(&layers, Step::SEGMENT)], [b"ab"; 2]);
    }
    duplex.audit();
}

#[test]
fn an_unreachable_api_gives_no_credit_and_has_no_effect() {
    let mut duplex = Duplex::new("");
    duplex.api = Api::new();
    for entrance in duplex.all() {
        let call = entrance.call("PUT /file").header("content-length", "9000000");
        // A credit would make the door ask for the body.
        let response = entrance.send(&call.header("expect", "100-continue")).response();
        assert!(
            response.status() == 503 && response.problem()["outcome-unknown"].is_null(),
            "{response}"
        );
        let layers = duplex.proof(&entrance, &response);
        assert!(layers.last().unwrap().value(FieldIndex::NO_EFFECT).is_some() && layers.len() == 4);
    }
}

#[test]
fn the_api_sees_a_reset_if_the_client_leaves() {
    // [DUP-8]
    let (duplex, body) = (Duplex::new("finish-writes = true"), pattern(500_000));
    for entrance in duplex.all() {
        for length in [Some(body.len() + 1), None] {
            let mut client = entrance.upload(length);
            client.write_later(length.map_or_else(|| chunked(&body), |_| body.clone()));
            let (request, mut api) = duplex.api.accept();
            api.read(body.len() - 1000);
            client.0.get_mut().shutdown(Shutdown::Both).unwrap();
            let (rest, is_reset) = api.rest();
            assert!(is_reset && !rest.ends_with(b"\r\n0\r\n\r\n"));
            assert_unknown(&duplex.journalled(request.id()), "");
        }
    }
    duplex.audit();
}

#[test]
fn a_cut_call_closes_the_http2_connection_of_an_api_that_reads_nothing() {
    // [DUP-8]
    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const STATUS_200: [u8; 10] = [0, 0, 1, 1, 4, 0, 0, 0, 1, 0x88];
    let duplex = Duplex::new("http2 = true");
    let entrance = duplex.own_door();
    let mut client = entrance.upload(Some(LARGE));
    client.write_later(pattern(LARGE));
    // The start of the preface looks like a request.
    let (_, mut api) = duplex.api.accept();
    api.write(SETTINGS);
    // The stream's window ends here.
    api.read(65_535);
    api.write(STATUS_200);
    assert_eq!(client.head().status(), 200);
    duplex.reload("public", "duplex = false\npublic");
    assert!(api.rest().0.len() < 10_000);
}

#[test]
fn an_early_error_reaches_the_client_and_may_have_had_an_effect() {
    // [DUP-14]
    let duplex = Duplex::new("refusals = \"no-effect\"");
    for entrance in duplex.all() {
        let mut client = entrance.upload(Some(20_000_000));
        client.write_later(vec![7; 20_000_000]);
        let (_, mut api) = duplex.api.accept();
        api.read(1);
        api.respond(413, "too large for the API");
        let response = client.response();
        assert_eq!((response.status(), &*response.text()), (413, "too large for the API"));
        assert_unknown(&duplex.proof(&entrance, &response), "413");

        let mut client = entrance.upload(Some(20_000_000));
        duplex.api.accept().1.respond(307, "send it elsewhere");
        assert_eq!(client.response().status(), 307);
    }
}

#[test]
fn a_success_is_an_error_if_the_api_stops_reading() {
    // [DUP-23]
    let duplex = Duplex::new("");
    for entrance in duplex.all() {
        for (status, body) in
            [(200, "early"), (201, "early"), (202, ""), (204, ""), (302, ""), (303, "")]
        {
            let mut client = entrance.upload(Some(LARGE));
            duplex.api.accept().1.respond(status, body);
            let response = client.response();
            assert_eq!(
                (response.status(), &response.problem()["outcome-unknown"]),
                (500, &true.into())
            );
            assert_unknown(
                &duplex.proof(&entrance, &response),
                &format!("{status} and stopped reading"),
            );
        }

        let mut client = entrance.upload(None);
        client.write_later(chunked(&pattern(20_000_000)));
        duplex.api.accept().1.respond(200, "early");
        assert_eq!(client.response().status(), 500);

        for (head, rest) in [
            ("transfer-encoding: chunked\r\n\r\n1\r\na\r\n", "0\r\n\r\n"),
            ("content-length: 2\r\n\r\na", "b"),
        ] {
            let mut client = entrance.upload(Some(LARGE));
            let (_, mut api) = duplex.api.accept();
            api.write(format!("HTTP/1.1 200 OK\r\n{head}"));
            let head = client.head();
            api.write(rest);
            drop(api);
            assert!(!client.rest().0.ends_with(rest.as_bytes()));
            assert_unknown(&duplex.proof(&entrance, &head), "200 and stopped reading");
        }
    }
    duplex.audit();
}

#[test]
fn an_api_that_responds_first_still_gets_the_whole_upload() {
    // [DUP-23]
    let (duplex, body) = (Duplex::new(""), pattern(LARGE));
    for entrance in duplex.all() {
        let mut client = entrance.upload(Some(LARGE));
        client.write_later(body.clone());
        let (_, mut api) = duplex.api.accept();
        api.write("HTTP/1.1 202 Accepted\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok");
        let start = api.read(LARGE - 300_000);
        // The node closes the connection while its socket has the rest.
        let response = client.response();
        assert_eq!((response.status(), &*response.text()), (202, "ok"));
        let (rest, is_reset) = api.rest();
        assert!(!is_reset && [start, rest].concat() == body);
    }
    duplex.audit();
}

#[test]
fn an_api_need_not_wait_for_the_last_chunk() {
    // [DUP-23]
    let (duplex, body) = (Duplex::new(""), pattern(2 * BODY_MAX));
    for entrance in duplex.all() {
        let mut client = entrance.upload(None);
        client.write([&chunked(&body)[..], &chunked(b"the end")].concat());
        let (_, mut api) = duplex.api.accept();
        let mut arrived = Vec::new();
        while !arrived.ends_with(b"end\r\n") {
            arrived.extend(api.read(1));
        }
        api.respond(201, "ok");
        std::thread::sleep(Duration::from_millis(100));
        client.write("0\r\n\r\n");
        assert_eq!(client.response().status(), 201);
    }
}

#[test]
fn stalled_uploads_hold_little_memory_and_delay_no_other_call() {
    // [DUP-5] [LIM-10]
    let duplex = Duplex::new("store-max = 0");
    let entrance = duplex.own_door();
    let memory = || [duplex.node.id(), entrance.door.id()].map(peak_memory);
    let before = memory();
    let stall = |_| {
        let client = entrance.upload(Some(1 << 40));
        let (_, api) = duplex.api.accept();
        let mut stream = client.0.into_inner();
        stream.set_write_timeout(Some(Duration::from_secs(1))).unwrap();
        let writing = move || {
            let sent = (0..200).take_while(|_| stream.write_all(&vec![7; 1 << 20]).is_ok()).count();
            (sent, stream)
        };
        (std::thread::spawn(writing), api)
    };
    let stalled: Vec<_> = (0..6).map(stall).collect();
    let stalled: Vec<_> =
        stalled.into_iter().map(|(writing, api)| (writing.join().unwrap(), api)).collect();
    assert!(stalled.iter().all(|((mebibytes, _), _)| *mebibytes < 50));

    let mut client = entrance.send(&entrance.call("POST /other").body(pattern(BODY_MAX)));
    let (_, mut api) = duplex.api.accept();
    api.read(BODY_MAX);
    api.respond(200, "ok");
    assert_eq!(client.response().status(), 200);
    duplex.api.converse(&entrance).exchange();
    assert!(
        memory().iter().zip(before).all(|(after, before)| after - before < 60 << 20),
        "{:?}",
        memory()
    );
}

#[test]
fn many_aborted_calls_leave_the_connection_open() {
    // [LIM-8]
    let duplex = Duplex::with("", "[limits]\nstream-resets-max = 2", None, &[]);
    let entrance = duplex.own_door();
    let mut conversation = duplex.api.converse(&entrance);
    for _ in 0..30 {
        let client = entrance.upload(Some(LARGE));
        let (_, api) = duplex.api.accept();
        drop(client);
        api.rest();
    }
    conversation.exchange();
}

#[test]
fn upload_max_limits_every_body() {
    let duplex = Duplex::new("upload-max = 200000");
    let entrance = duplex.own_door();
    let response = entrance.upload(Some(200_001)).response();
    assert!(response.status() == 413 && response.text().contains("upload-max"), "{response}");
    duplex.api.assert_unused();

    let mut client = entrance.upload(None);
    client.write_later([&chunked(&pattern(200_001))[..], b"0\r\n\r\n"].concat());
    let mut arrived = Vec::new();
    duplex.api.accept().1.read_chunks(&mut arrived).unwrap_err();
    let response = client.response();
    assert!(response.status() == 413 && arrived.len() <= 200_000, "{response}");
    assert_unknown(&duplex.proof(&entrance, &response), "upload-max");

    duplex.reload("upload-max = 200000", "");
    let read = entrance.call("GET /").header("content-length", &(BODY_MAX + 1).to_string());
    assert_eq!(entrance.send(&read).response().status(), 413);
    duplex.reload("public", "upload-max = 5\npublic");
    assert_eq!(entrance.call("POST /").body("123456").to(&entrance.door).status(), 413);
    duplex.api.assert_unused();
}

#[test]
fn a_body_that_must_be_whole_is_not_streamed() {
    // [DUP-16]
    for (route, kind, cause) in [
        ("sign = true", "text/csv", "signs requests"),
        ("methods = [\"POST\"]", "application/x-www-form-urlencoded", "_method"),
        ("duplex = false", "text/csv", "duplex = false"),
    ] {
        let duplex = Duplex::new(route);
        let entrance = duplex.listener();
        let call = entrance
            .call("POST /")
            .headers(&[("content-length", "9000000"), ("content-type", kind)]);
        let response = entrance.send(&call).response();
        assert!(response.status() == 413 && response.text().contains(cause), "{response}");
        duplex.api.assert_unused();
    }
}

#[test]
fn an_api_on_a_unix_socket_gets_uploads_only_on_request() {
    // [DUP-8]
    let duplex = Duplex::new("");
    let (path, entrance) = (duplex.home.file("api.sock"), duplex.listener());
    let api = UnixListener::bind(&path).unwrap();
    duplex.reload(&duplex.api.url(), &format!("unix:{}", path.display()));
    let response = entrance.upload(Some(LARGE)).response();
    assert!(response.status() == 413 && response.text().contains("duplex = true"), "{response}");
    duplex.reload("public", "duplex = true\npublic");
    let _client = entrance.upload(Some(LARGE));
    let request = Message::read_head(&mut BufReader::new(api.accept().unwrap().0)).unwrap();
    assert_eq!(request.length(), Some(LARGE));
}

#[test]
fn a_slow_caller_does_not_pause_the_api() {
    let duplex = Duplex::new("");
    let entrance = duplex.own_door();
    for _ in 0..5 {
        let mut client = entrance.upload(Some(LARGE));
        drop(duplex.api.accept());
        assert_eq!(client.response().status(), 500);
    }
    assert!(!duplex.log().contains("does not respond"), "{}", duplex.log());
}

#[test]
fn the_timeout_starts_when_the_input_ends() {
    let duplex = Duplex::new("timeout-ms = 1000");
    let entrance = duplex.own_door();
    let mut client = entrance.upload(Some(BODY_MAX + 1));
    let (_, mut api) = duplex.api.accept();
    client.write(pattern(BODY_MAX));
    api.read(BODY_MAX);
    std::thread::sleep(Duration::from_millis(1200));
    client.write("!");
    assert_eq!(api.read(1), b"!");
    let response = client.response();
    assert_eq!((response.status(), &response.problem()["outcome-unknown"]), (500, &true.into()));
    assert!(response.text().contains("timeout-ms"), "{response}");
}

#[test]
fn input_counts_against_the_daily_bytes_and_the_journal_quota() {
    let duplex =
        Duplex::with("store-max = \"all\"", "[limits]\naddress-journal-max = 4000000", None, &[]);
    let entrances = [duplex.shared_door(&["--daily-bytes", "1MB"]), duplex.own_door()];
    for (entrance, cause) in entrances.iter().zip(["bytes a day", "journal quota"]) {
        let mut client = entrance.upload(Some(20_000_000));
        client.write_later(vec![7; 20_000_000]);
        let (arrived, is_reset) = duplex.api.accept().1.rest();
        let response = client.response();
        assert!(is_reset && arrived.len() < 7_000_000);
        assert!(
            response.text().contains(cause) && response.problem()["outcome-unknown"] == true,
            "{response}"
        );
        assert!(bytes_of(&duplex.journalled(response.id()), Step::INPUT).starts_with(&arrived));
    }
}
