//! WebSockets. Neither node nor door reads their frames, so any bytes do.

use std::io::Read;
use std::net::Shutdown;

use cmtp_spec::{LayerFlags, Step};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::stdout_of;
use cmtp_tests::witness::until;

use super::scene::{ACCEPT, Conversation, Duplex, assert_unknown, bytes_of, handshake, pattern};
use crate::api::client::Call;

#[test]
fn a_conversation_passes_each_listener_with_a_proof_of_both_sides() {
    // [DUP-17] [DUP-18]
    let (duplex, large) = (Duplex::new("store-max = 0\nsign = true"), pattern(1_500_000));
    for entrance in duplex.all() {
        let offers = [
            ("sec-websocket-extensions", "permessage-deflate"),
            ("sec-websocket-protocol", "chat, s3cret"),
        ];
        let mut client =
            entrance.send(&handshake(entrance.call("GET /chat?room=1")).headers(&offers));
        let (request, mut api) = duplex.api.accept();
        assert_eq!(
            (&*request.line, request.header("cmtp-action")),
            ("GET /chat?room=1 HTTP/1.1", "write")
        );
        assert_eq!(
            (request.header("upgrade"), request.header("sec-websocket-protocol")),
            ("websocket", "chat, s3cret")
        );
        assert!(
            request.values("sec-websocket-extensions").is_empty()
                && request.values("x-api-key").is_empty()
        );
        api.write(format!("{ACCEPT}sec-websocket-protocol: chat\r\n\r\nhello"));
        let head = client.head();
        assert_eq!(
            (head.status(), head.header("upgrade"), head.header("sec-websocket-protocol")),
            (101, "websocket", "chat")
        );
        assert_eq!(client.read(5), b"hello");

        client.write_later(large.clone());
        api.write_later(large.clone());
        std::thread::scope(|scope| {
            scope.spawn(|| assert!(api.read(large.len()) == large));
            assert!(client.read(large.len()) == large);
        });
        client.0.get_ref().shutdown(Shutdown::Write).unwrap();
        let last = api.0.get_ref().try_clone().unwrap();
        assert_eq!(api.rest(), (vec![], false));
        std::io::Write::write_all(&mut { last }, b"bye").unwrap();
        assert_eq!(client.rest(), (b"bye".to_vec(), false));

        let layers = duplex.proof(&entrance, &head);
        assert!(bytes_of(&layers, Step::INPUT) == large);
        assert!(bytes_of(&layers, Step::SEGMENT) == [b"hello", &large[..], b"bye"].concat());
        assert_eq!(layers.iter().filter(|layer| layer.has(LayerFlags::COMPLETE)).count(), 2);
        assert_eq!(layers.last().unwrap().step, Step::COMMIT);
    }
    let mut grep = duplex.home.command();
    assert_eq!(
        stdout_of(
            grep.args(["audit", "entries", "--json", "--text", "s3cret"]).arg(duplex.node.data())
        ),
        ""
    );
    until("the access log has it", || duplex.log().contains("opened").then_some(()));
    duplex.audit();
}

#[test]
fn the_last_bytes_of_a_client_pass_although_it_has_not_read_all() {
    let duplex = Duplex::new("");
    for entrance in duplex.all() {
        for is_api_sending in [false, true] {
            let Conversation { mut client, mut api, head } = duplex.api.converse(&entrance);
            api.write("unread");
            if is_api_sending {
                api.write_later(vec![7; 300_000]);
            }
            client.0.get_ref().peek(&mut [0]).unwrap();
            client.write("order 7");
            drop(client);
            assert_eq!(api.rest().0, b"order 7");
            assert_eq!(bytes_of(&duplex.proof(&entrance, &head), Step::INPUT), b"order 7");
        }
    }
}

#[test]
fn no_byte_passes_without_a_valid_101() {
    // [DUP-17]
    const SMUGGLED: &str = "DELETE /admin HTTP/1.1\r\nhost: a\r\n\r\n";
    let duplex = Duplex::new("");
    // The rest is the client's next request, which needs credentials here.
    for entrance in [duplex.shared_door(&[]), duplex.listener()] {
        for (reply, status) in [
            ("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n".to_owned(), 200),
            ("HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\n".to_owned(), 403),
            (ACCEPT.replace("s3p", "s4p"), 500),
            (ACCEPT.replace("upgrade: websocket", "upgrade: h2c"), 500),
        ] {
            let mut call = handshake(entrance.call("GET /chat"));
            call.0.body = SMUGGLED.into();
            let mut client = entrance.send(&call);
            let (_, mut api) = duplex.api.accept();
            api.write(format!("{reply}\r\n"));
            assert_eq!(client.head().status(), status, "{reply}");
            assert_eq!(api.rest().0, b"", "{reply}");
        }
    }
}

#[test]
fn a_websocket_is_a_write_with_a_method_of_its_own() {
    let duplex = Duplex::new("methods = [\"GET\"]\nreads = [\"/*\"]");
    let entrance = duplex.own_door();
    let reject = || entrance.send(&handshake(entrance.call("GET /chat"))).response();
    assert!(reject().status() == 405 && reject().text().contains("WEBSOCKET"));
    duplex.api.assert_unused();
    duplex.reload("\"GET\"", "\"GET\", \"WEBSOCKET\"");
    let mut conversation = duplex.api.converse(&entrance);
    conversation.exchange();
    assert_eq!(entrance.call("WEBSOCKET /chat").body("a").to(&entrance.door).status(), 400);
    duplex.reload(", \"WEBSOCKET\"", "");
    conversation.assert_cut();

    let mut command = duplex.home.command();
    let reader = ApiDoor::spawn(command.args(["door", &duplex.node.url(""), "--for", "shop"]));
    assert_eq!(handshake(Call::new("GET /chat")).to(&reader).status(), 403);
    let with_body = handshake(entrance.call("POST /chat")).body("a").to(&entrance.door);
    assert_eq!(with_body.status(), 501);
    duplex.api.assert_unused();
}

#[test]
fn a_handshake_is_no_way_around_a_ban_on_reading() {
    // [DUP-17]
    let duplex = Duplex::new("methods = [\"POST\", \"WEBSOCKET\"]");
    let forbid =
        "forbid (principal, action == Action::\"read\", resource in Fqmn::\"0xS:shop:secret\");";
    std::fs::write(duplex.node.data().join("policies/forbid.cedar"), forbid).unwrap();
    for entrance in duplex.all() {
        let call = entrance.call("GET /secret");
        until("the policy applies", || {
            (call.clone().to(&entrance.door).status() == 403).then_some(())
        });
        assert_eq!(handshake(call).to(&entrance.door).status(), 403);
        duplex.api.assert_unused();

        let mut client = entrance.send(&handshake(entrance.call("GET /chat")));
        duplex.api.accept().1.respond(200, "private");
        let response = client.response();
        assert!(response.status() >= 500 && response.text().contains("lack GET"), "{response}");
    }
    duplex.audit();
}

#[test]
fn a_browser_sends_its_key_as_a_subprotocol() {
    // [DUP-21]
    let duplex = Duplex::new("");
    for entrance in [duplex.shared_door(&[]), duplex.listener()] {
        let bearer = format!("cmtp.bearer.{}", entrance.key.as_ref().unwrap());
        let offering =
            |offer: &str| handshake(Call::new("GET /chat")).header("sec-websocket-protocol", offer);
        assert_eq!(offering("cmtp.bearer.cmtp_wrong").to(&entrance.door).status(), 401);

        let mut client = entrance.send(&offering(&format!("chat, {bearer}, v2")));
        let (request, mut api) = duplex.api.accept();
        assert_eq!(
            (request.header("sec-websocket-protocol"), request.header("cmtp-user")),
            ("chat, v2", "api_key/ada")
        );
        assert!(!request.to_string().contains(entrance.key.as_ref().unwrap()));
        api.write(format!("{ACCEPT}sec-websocket-protocol: v2\r\n\r\n"));
        assert_eq!(client.head().header("sec-websocket-protocol"), "v2");

        let mut client =
            entrance.send(&Call::new("GET /").header("sec-websocket-protocol", &bearer));
        let (request, api) = duplex.api.accept();
        assert!(request.values("sec-websocket-protocol").is_empty(), "{request}");
        api.respond(200, "ok");
        assert_eq!(client.response().status(), 200);

        let alone = duplex.api.converse_at(&entrance.door.address, &offering(&bearer));
        assert_eq!(alone.head.header("sec-websocket-protocol"), bearer);
        duplex.node.assert_log_lacks(entrance.key.as_ref().unwrap());
        entrance.door.assert_log_lacks(entrance.key.as_ref().unwrap());
    }
}

#[test]
fn another_sites_page_does_not_get_the_users_cookies() {
    // [DUP-20]
    let duplex = Duplex::new("");
    let [own, any, listed] = [
        duplex.own_door(),
        duplex.shared_door(&["--cors", "*"]),
        duplex.shared_door(&["--cors", "https://app.example"]),
    ];
    let from = |entrance: &super::scene::Entrance| {
        handshake(entrance.call("GET /chat")).header("origin", "https://app.example")
    };
    assert_eq!(from(&own).to(&own.door).status(), 403);
    for credential in [("cookie", "a=b"), ("authorization", "Basic YTpi")] {
        assert_eq!(from(&any).headers(&[credential]).to(&any.door).status(), 403);
    }
    duplex.api.assert_unused();
    duplex.api.converse_at(&any.door.address, &from(&any)).exchange();
    duplex.api.converse_at(&listed.door.address, &from(&listed).header("cookie", "a=b")).exchange();

    let duplex = Duplex::new("cors = true");
    let own = ApiDoor::start(&duplex.node, &duplex.home, "shop", &["--cors"]);
    assert_eq!(
        handshake(Call::new("GET /")).header("origin", "https://app.example").to(&own).status(),
        403
    );
    for entrance in [duplex.shared_door(&[]), duplex.listener()] {
        assert_eq!(from(&entrance).header("cookie", "a=b").to(&entrance.door).status(), 403);
        duplex.api.converse_at(&entrance.door.address, &from(&entrance)).exchange();
    }
}

#[test]
fn short_messages_count_with_their_layers() {
    let duplex = Duplex::new("");
    let entrance = duplex.shared_door(&["--daily-bytes", "1MB"]);
    let mut conversation = duplex.api.converse(&entrance);
    conversation.client.write(vec![7; 980_000]);
    conversation.api.read(980_000);
    let mut passes = || {
        conversation.client.write("a");
        conversation.api.0.read_exact(&mut [0]).is_ok()
    };
    assert!((1..80).contains(&(0..100).take_while(|_| passes()).count()));
}

#[test]
fn an_idle_conversation_is_cut() {
    let duplex = Duplex::new("idle-ms = 500");
    for entrance in duplex.all() {
        let head = duplex.api.converse(&entrance).assert_cut();
        assert_unknown(&duplex.proof(&entrance, &head), "idle-ms");
    }
    until("the log has the cut and its cause", || {
        let log = duplex.log();
        (log.contains("cut=\"incomplete\"") && log.contains("ended early: no byte")).then_some(())
    });
}

#[test]
fn conversations_do_not_use_up_the_streams_of_a_connection() {
    // [LIM-13]
    let duplex = Duplex::with("", "[limits]\nrequest-streams = 4", None, &[]);
    let entrance = duplex.own_door();
    let mut conversations: Vec<_> = (0..100).map(|_| duplex.api.converse(&entrance)).collect();
    conversations.iter_mut().for_each(|conversation| conversation.exchange());
}

#[test]
fn a_client_that_stops_reading_is_cut() {
    let duplex = Duplex::new("");
    let entrances = duplex.all();
    let stalled = entrances.each_ref().map(|entrance| duplex.api.converse(entrance));
    stalled.iter().for_each(|conversation| conversation.api.write_later(vec![7; 100 << 20]));
    for (entrance, conversation) in entrances.iter().zip(stalled) {
        conversation.api.rest();
        let layers = duplex.proof(entrance, &conversation.head);
        assert_unknown(&layers, "");
        assert!(bytes_of(&layers, Step::SEGMENT).len() < 50 << 20);
    }
}

#[test]
fn a_routes_credential_passes_in_no_websocket_and_no_compressed_stream() {
    // [HTP-50]
    let files = cmtp_tests::Home::empty();
    let file = files.file("key");
    std::fs::write(&file, "Bearer sk-0123456789").unwrap();
    let duplex = Duplex::new(&format!("send = {{ authorization = {{ file = {file:?} }} }}"));
    for entrance in duplex.all() {
        let mut conversation = duplex.api.converse(&entrance);
        conversation.exchange();
        conversation.api.write(b"\x81\x0dsk-0123456789");
        conversation.assert_cut();

        let mut client = entrance.send(&entrance.call("GET /a").header("accept-encoding", "gzip"));
        let (request, api) = duplex.api.accept();
        assert_eq!(request.header("accept-encoding"), "identity");
        api.respond(200, "fine");
        assert_eq!(client.head().status(), 200);
    }
}
