//! Replies of several NATS messages. Each test plays the service, step by step.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use async_nats::{Client, HeaderMap, Message, Subject};
use bytes::Bytes;
use cmtp_client::{Answer, Connection, Ending, Request, Streaming};
use cmtp_codec::{Field, Fqmn, Link};
use cmtp_spec::{LayerFlags, binding};
use cmtp_tests::load::Caller;
use cmtp_tests::{NatsServer, OutputExt, assert_has, round_trip, size, until};
use futures::future::join_all;
use futures::{FutureExt, StreamExt};
use tokio::task::{JoinHandle, block_in_place, spawn_blocking};

use self::Step::{Accepted, BareEnd, Data, End, Fail, Length};
use super::{CONFIG, Public};
use crate::api::client::Call;

/// A second API has a short timeout, for streams that stall.
const ROUTES: &str = "reads = ['/read/*', '/plain/*']\nstreams = ['/read/*', '/write/*']\n\
                      refusals = 'no-effect'\ntimeout-ms = 120000\n\
                      [[route]]\napi = 'brief'\nto = 'nats:brief'\ntimeout-ms = 4000\n\
                      reads = ['/read/*']\nstreams = ['/read/*', '/write/*']\n";
const BODY_MAX: usize = 1 << 20;
const ERROR_CODE: &str = "Nats-Service-Error-Code";
const ACKNOWLEDGEMENT: &str = r#"{"stream":"A","seq":1}"#;

/// A message of the service.
#[derive(Clone, Copy)]
enum Step {
    Data(&'static str),
    /// A chunk with flow control, which the node must accept.
    Accepted(&'static str),
    /// A chunk with a `Content-Length`.
    Length(&'static str, usize),
    Fail(&'static str),
    /// The end, with this number of chunks beside the request's headers.
    End(usize),
    /// An empty message with the request's headers, as nats-py sends it.
    BareEnd,
}

/// A node with a caller over QUIC, and a NATS client.
struct Shop {
    public: Public,
    connection: Connection,
    client: Client,
    caller: Caller,
}

impl Shop {
    async fn start(server: &NatsServer) -> Self {
        let config = CONFIG.replace("UPSTREAM", "nats:shop");
        let config = config.replace("[https]", &format!("{ROUTES}[https]"));
        let config = format!("bus = '{}'\nbody-max = {BODY_MAX}\n{config}", server.url);
        let public = block_in_place(|| Public::with_config(&config, None));
        let caller = Caller::new(&public.scene.node);
        let options = async_nats::ConnectOptions::new().request_timeout(None);
        let client = options.connect(&server.url).await.unwrap();
        Self { connection: caller.connect().await, public, client, caller }
    }

    /// Runs `call`, and passes the request that it causes on `subject` to `serve`.
    async fn exchange<T, U>(
        &self,
        subject: &str,
        call: impl Future<Output = T>,
        serve: impl AsyncFnOnce(Message) -> U,
    ) -> (T, U) {
        let mut requests = self.client.subscribe(subject.to_owned()).await.unwrap();
        round_trip(&self.client).await;
        tokio::join!(call, async { serve(requests.next().await.unwrap()).await })
    }

    /// Returns the response to `request`, for which the service sends `steps`.
    async fn scripted(&self, subject: &str, request: Request, steps: &[Step]) -> Answer {
        let serve = async |request: Message| self.send(&request, steps).await;
        self.exchange(subject, self.connection.call(request), serve).await.0.unwrap()
    }

    /// Asserts the summary of a stream of `brief` that stalls after `steps`.
    ///
    /// On a busy machine, the timeout can pass before the first chunk, so such a call is repeated.
    async fn assert_stalls(
        &self,
        subject: &str,
        request: fn(&str) -> Request,
        steps: &[Step],
        expected: &str,
    ) {
        let mut requests = self.client.subscribe(subject.to_owned()).await.unwrap();
        round_trip(&self.client).await;
        let serve = async {
            while let Some(request) = requests.next().await {
                self.send(&request, steps).await;
            }
        };
        let calls = until(subject, async || {
            let answer = self.connection.call(request(&subject.replace('.', ":"))).await.unwrap();
            let found = summary(&answer);
            let is_early = ["502 unknown", "503", "504", "504 unknown"].contains(&found.as_str());
            assert!(found == expected || is_early, "{subject}: {answer:?}");
            found == expected
        });
        tokio::select! {
            () = calls => {}
            () = serve => unreachable!(),
        }
    }

    /// Opens a stream, sends its first chunk `a`, and waits until that is sealed.
    async fn open(&self, subject: &str, request: Request) -> (Streaming, Message) {
        let opening = async {
            let mut stream = self.connection.open(request).await.unwrap();
            while !stream.next().await.unwrap().unwrap().is_sealed() {}
            stream
        };
        let serve = async |request: Message| {
            self.send(&request, &[Data("a")]).await;
            request
        };
        self.exchange(subject, opening, serve).await
    }

    async fn send(&self, request: &Message, steps: &[Step]) {
        let reply = request.reply.as_ref().unwrap();
        for step in steps {
            let mut headers = HeaderMap::new();
            let payload = match *step {
                Data(text) => text,
                Accepted(text) => {
                    assert!(self.is_accepted(reply, text.into()).await);
                    continue;
                }
                Length(text, length) => {
                    headers.insert("Content-Length", length.to_string());
                    text
                }
                Fail(code) => {
                    headers.insert(ERROR_CODE, code);
                    headers.insert("Nats-Service-Error", "out of paper");
                    "not a chunk"
                }
                End(count) => {
                    headers = request.headers.clone().unwrap();
                    headers.insert("Cmtp-Chunks", count.to_string());
                    ""
                }
                BareEnd => {
                    headers = request.headers.clone().unwrap();
                    ""
                }
            };
            self.client.publish_with_headers(reply.clone(), headers, payload.into()).await.unwrap();
        }
    }

    /// Sends a chunk with flow control. The only other answer is 410.
    async fn is_accepted(&self, reply: &Subject, chunk: Bytes) -> bool {
        let answer = self.client.request(reply.clone(), chunk).await.unwrap();
        let code = answer.headers.as_ref().and_then(|it| it.get(ERROR_CODE));
        assert!(code.is_none_or(|it| it.as_str() == "410"), "{answer:?}");
        code.is_none()
    }

    /// Makes a call to the listener, and returns its content type and body. A cut body is an error.
    async fn over_http(&self, call: Call) -> io::Result<(String, Vec<u8>)> {
        let address = self.public.door.address.clone();
        let calling: JoinHandle<io::Result<_>> = spawn_blocking(move || {
            let response = call.try_to(&address)?;
            if response.status() != 200 {
                return Err(io::Error::other(response.to_string()));
            }
            Ok((response.values("content-type").concat(), response.body.to_vec()))
        });
        calling.await.unwrap()
    }

    /// Asserts that an ordinary call, and another stream, work.
    async fn assert_others_are_served(&self) {
        let plain = self.scripted("shop.plain.other", read("shop:plain:other"), &[Data("x")]).await;
        assert_eq!(plain.body().unwrap(), "x");
        let steps = [Accepted("x"), Accepted("y"), End(2)];
        let stream = self.scripted("shop.read.other", read("shop:read:other"), &steps).await;
        assert_eq!(summary(&stream), "200 complete xy");
    }
}

fn read(path: &str) -> Request {
    Request::new(Fqmn::parse(&format!("0xS:{path}")).unwrap()).valid_for(Duration::from_secs(200))
}

fn collected_write(path: &str) -> Request {
    let target = Fqmn::parse(&format!("0xSW:{path}")).unwrap();
    Request::new(target).body("x").valid_for(Duration::from_secs(200))
}

fn streamed_write(path: &str) -> Request {
    let below = &path[path.find(':').unwrap()..];
    collected_write(path).field(Field::new(binding::HTTP_PATH, below.replace(':', "/")).unwrap())
}

/// Returns the status, the flag of the last segment, the outcome if it is unknown, and the body.
fn summary(answer: &Answer) -> String {
    let links = &answer.replay().message.links;
    let has = |flag| links.iter().filter_map(Link::layer).any(|it| it.has(flag));
    let mut words = vec![answer.status().0.to_string()];
    words.extend(has(LayerFlags::COMPLETE).then(|| "complete".to_owned()));
    words.extend(has(LayerFlags::CUT).then(|| "cut".to_owned()));
    words.extend(answer.is_outcome_unknown().then(|| "unknown".to_owned()));
    let bodies = links[1..].iter().filter_map(|it| it.layer()?.data());
    words.push(bodies.map(|it| String::from_utf8_lossy(it)).collect());
    words.join(" ").trim().to_owned()
}

/// Reads the rest of a stream, and passes each sealed chunk to `take`.
async fn finish(mut stream: Streaming, mut take: impl FnMut(&[u8])) -> Ending {
    while let Some(chunk) = stream.next().await.unwrap() {
        if chunk.is_sealed() {
            take(&chunk.data);
        }
    }
    stream.finish().await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_read_whose_stream_always_fails_gets_three_attempts() {
    let server = NatsServer::start();
    let shop = Shop::start(&server).await;
    let mut requests = shop.client.subscribe("shop.read.failing").await.unwrap();
    round_trip(&shop.client).await;
    let mut attempts = 0;
    let serve = async {
        while let Some(request) = requests.next().await {
            attempts += 1;
            shop.send(&request, &[Accepted("a"), Fail("503")]).await;
        }
    };
    let channel = shop.caller.channel();
    let answer = tokio::select! {
        answer = channel.call(read("shop:read:failing")) => answer.unwrap(),
        () = serve => unreachable!(),
    };
    assert_eq!((summary(&answer).as_str(), attempts), ("503 cut a", 3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_is_complete_only_if_its_end_arrives_without_a_loss() {
    // [NAT-62] [NAT-63] [NAT-64]
    let server = NatsServer::start();
    let shop = &Shop::start(&server).await;
    // The API, the service's messages, and the results of a read, a streamed write and a collected write.
    let table: [(&str, &[Step], [&str; 3]); 13] = [
        (
            "shop",
            &[Data("a"), Accepted("b"), End(2)],
            ["200 complete ab", "200 complete ab", "200 ab"],
        ),
        ("shop", &[BareEnd], ["200 complete", "200 complete", "200"]),
        // [NAT-67] The count is missing, or a chunk is.
        ("shop", &[Accepted("a"), BareEnd], ["502 cut a", "502 cut unknown a", "502 unknown"]),
        ("shop", &[Data("a"), End(2)], ["502 cut a", "502 cut unknown a", "502 unknown"]),
        ("shop", &[End(1)], ["502", "502 unknown", "502 unknown"]),
        (
            "shop",
            &[Length("a", 2), Data("b"), End(2)],
            ["200 complete ab", "200 complete ab", "200 ab"],
        ),
        (
            "shop",
            &[Length("a", 3), Data("b"), End(2)],
            ["502 cut ab", "502 cut unknown ab", "502 unknown"],
        ),
        (
            "shop",
            &[Length("a", 2), Data("bc"), End(2)],
            ["502 cut a", "502 cut unknown a", "502 unknown"],
        ),
        ("shop", &[Fail("409")], ["409 not a chunk"; 3]),
        (
            "shop",
            &[Data("a"), Fail("409"), BareEnd],
            ["409 cut a", "409 cut unknown a", "409 unknown"],
        ),
        (
            "shop",
            &[Data("a"), Data(ACKNOWLEDGEMENT), End(2)],
            ["502 cut a", "502 cut unknown a", "502 unknown"],
        ),
        (
            "shop",
            &[Data(ACKNOWLEDGEMENT), Data("a"), End(2)],
            ["502", "502 unknown", "502 unknown"],
        ),
        ("brief", &[Data("a")], ["504 cut a", "502 cut unknown a", "504 unknown"]),
    ];
    let forms = [
        ("read", read as fn(&str) -> Request),
        ("write", streamed_write),
        ("write", collected_write),
    ];
    let cases = table.iter().flat_map(|(api, steps, all)| {
        forms.into_iter().zip(all).map(move |(form, expected)| (api, steps, form, expected))
    });
    let calls = cases.enumerate().map(async |(number, (api, steps, (kind, request), expected))| {
        let subject = format!("{api}.{kind}.n{number}");
        if *api == "brief" {
            return shop.assert_stalls(&subject, request, steps, expected).await;
        }
        let answer = shop.scripted(&subject, request(&subject.replace('.', ":")), steps).await;
        assert_eq!(summary(&answer), *expected, "{subject}: {answer:?}");
        if expected.starts_with("409") {
            assert_has(&answer.service_error().unwrap(), &["409", "out of paper"]);
        }
    });
    join_all(calls).await;
    assert_has(&shop.public.log(), &["a stream on brief.", "allow_responses"]);

    // [IDM-11]
    let request = shop.connection.prepare(streamed_write("shop:write:again")).unwrap();
    let serve = async |request: Message| shop.send(&request, &[Data("a"), End(1)]).await;
    let (first, ()) =
        shop.exchange("shop.write.again", shop.connection.send(&request), serve).await;
    assert_eq!(summary(&first.unwrap()), "200 complete a");
    assert_eq!(shop.connection.send(&request).await.unwrap().status().0, 422);

    // [NAT-65] A collected write ends at the body limit.
    let call = shop.connection.call(collected_write("shop:write:large"));
    let serve = async |request: Message| {
        let reply = request.reply.unwrap();
        while shop.is_accepted(&reply, vec![0; BODY_MAX / 4].into()).await {}
    };
    let (answer, ()) = shop.exchange("shop.write.large", call, serve).await;
    assert_eq!(summary(&answer.unwrap()), "502 unknown");

    // [NAT-66] An HTTP client gets events on request, and never takes a failed stream for a whole one.
    let events = "text/event-stream";
    let table: [(&str, &[Step], Option<&str>); 5] = [
        (
            "*/*",
            &[Data("a\nb"), Accepted(ACKNOWLEDGEMENT), End(2)],
            Some("a\nb{\"stream\":\"A\",\"seq\":1}"),
        ),
        (events, &[Length("a\nb", 4), Data("c"), End(2)], Some("data: a\ndata: b\n\ndata: c\n\n")),
        ("*/*", &[Data("a"), Fail("409")], None),
        ("*/*", &[Length("a", 1), Fail("409")], None),
        ("*/*", &[Length("a", 2), End(1)], None),
    ];
    for (accept, steps, expected) in table {
        for (line, subject) in [("GET /read/a", "shop.read.a"), ("POST /write/a", "shop.write.a")] {
            let call = shop.over_http(shop.public.call(line).header("accept", accept));
            let serve = async |request: Message| shop.send(&request, steps).await;
            let response = shop.exchange(subject, call, serve).await.0.ok();
            assert_eq!(
                response.as_ref().map(|it| &it.1[..]),
                expected.map(str::as_bytes),
                "{line}"
            );
            assert!(response.is_none_or(|it| (it.0 == events) == (accept == events)));
        }
    }
    assert_eq!(block_in_place(|| shop.public.audited())["verdict"], "sound");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_order_of_the_messages_of_two_instances_is_a_complete_mixture() {
    // [NAT-67] Neither instance uses flow control, states a length or is in a queue group.
    let server = NatsServer::start();
    let shop = Shop::start(&server).await;
    let first = [Data("a"), Data("b"), End(2)];
    let mut cuts = 0;
    for (second, body) in [
        (&[Data("x"), Data("y"), End(2)][..], " xy"),
        (&[Data("x"), End(1)], " x"),
        (&[BareEnd], ""),
    ] {
        let length = first.len() + second.len();
        // A set bit is a message of the first instance.
        for order in (0..1_u32 << length).filter(|it| it.count_ones() as usize == first.len()) {
            let mut instances = [second.iter(), first.iter()];
            let next = |at| *instances[(order >> at & 1) as usize].next().unwrap();
            let steps = Vec::from_iter((0..length).map(next));
            let subject = format!("shop.read.n{length}-{order}");
            let answer = shop.scripted(&subject, read(&subject.replace('.', ":")), &steps).await;
            let found = summary(&answer);
            let is_cut = found.starts_with("502 cut");
            let is_whole = found == "200 complete ab" || found == format!("200 complete{body}");
            assert!(is_cut || is_whole, "{subject}: {found}");
            cuts += usize::from(is_cut);
        }
    }
    assert!(cuts >= 20, "{cuts}");
    assert_has(&shop.public.log(), &["cmtp-chunks", "queue group"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_streams_the_first_reply_counts_and_a_second_is_a_warning() {
    // [NAT-61]
    let server = NatsServer::start();
    let shop = Shop::start(&server).await;
    let table: [(&str, &[Step], &str); 5] = [
        ("ended", &[Data("a"), BareEnd], "200 a"),
        ("short", &[Length("a", 2)], "502"),
        ("empty", &[Length("", 2)], "200"),
        ("longer", &[Length("ab", 1)], "200 ab"),
        ("twice", &[Data("a"), Data("b")], "200 a"),
    ];
    for (name, steps, expected) in table {
        let request = read(&format!("shop:plain:{name}"));
        let answer = shop.scripted(&format!("shop.plain.{name}"), request, steps).await;
        assert_eq!(summary(&answer), expected, "{name}");
    }
    // Only a route's first warning is logged, so the empty reply has raised none.
    let warning = ["shop.plain.twice has further replies", "`streams`", "queue group"];
    until("the warning", async || shop.public.log().contains(warning[0])).await;
    let status = || shop.public.scene.node.cmtpd(&["status"]).out();
    until("the status", async || status().contains(warning[0])).await;
    assert_has(&status(), &warning);

    // A service with flow control learns at its first chunk that the path is no stream.
    let serve =
        async |request: Message| shop.is_accepted(&request.reply.unwrap(), "a".into()).await;
    let call = shop.connection.call(read("shop:plain:waits"));
    let (answer, is_accepted) = shop.exchange("shop.plain.waits", call, serve).await;
    assert_eq!((summary(&answer.unwrap()).as_str(), is_accepted), ("502", false));
    until("the status", async || status().contains("shop.plain.waits")).await;

    // [NAT-63] Two instances without a queue group have two inboxes, or at least send two ends.
    let (stream, request) = shop.open("shop.read.mixed", read("shop:read:mixed")).await;
    shop.send(&request, &[Accepted("b")]).await;
    let other = async_nats::connect(&server.url).await.unwrap();
    other.publish_with_reply(request.reply.unwrap(), "_INBOX.other.1", "b".into()).await.unwrap();
    other.flush().await.unwrap();
    assert!(finish(stream, |_| ()).await.cut_because().unwrap().contains("two instances"));
    shop.scripted("shop.read.ends", read("shop:read:ends"), &[Data("a"), End(1), End(1)]).await;
    until("the status", async || status().contains("shop.read.ends")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_answers_a_chunk_only_on_the_inbox_of_a_service() {
    // [NAT-60]
    let server = NatsServer::start();
    let shop = Shop::start(&server).await;
    let (other, other_request) = shop.open("shop.read.b", read("shop:read:b")).await;
    let mut orders = shop.client.subscribe("orders.create").await.unwrap();
    // An answer on the other stream's reply subject would end that stream.
    for subject in [Subject::from("orders.create"), other_request.reply.clone().unwrap()] {
        let (stream, request) = shop.open("shop.read.a", read("shop:read:a")).await;
        let reply = request.reply.clone().unwrap();
        let chunk = || shop.client.publish_with_reply(reply.clone(), subject.clone(), "b".into());
        chunk().await.unwrap();
        shop.send(&request, &[End(2)]).await;
        assert!(!finish(stream, |_| ()).await.is_cut());
        // [NAT-65]
        chunk().await.unwrap();
        assert!(!shop.is_accepted(&reply, "c".into()).await);
    }
    assert!(orders.next().now_or_never().is_none());
    shop.send(&other_request, &[Accepted("e"), End(2)]).await;
    assert!(finish(other, |_| ()).await.is_success());
}

#[tokio::test(flavor = "multi_thread")]
async fn flow_control_delivers_a_large_reply_and_many_messages_in_bounded_memory() {
    // [NAT-65]
    let server = NatsServer::start();
    let shop = Shop::start(&server).await;
    let mut before = None;
    // The first round has the memory that any stream needs.
    for (count, length) in [(4, 500_000), (size(8, 200), 500_000), (size(300, 10_000), 20)] {
        let byte_at = move |offset: usize| (offset / length % 251) as u8;
        let serve = async |request: Message| {
            for number in 0..count {
                let chunk = vec![byte_at(number * length); length];
                assert!(shop.is_accepted(request.reply.as_ref().unwrap(), chunk.into()).await);
            }
            shop.send(&request, &[End(count)]).await;
        };
        let is_in_order = move |start: usize, bytes: &[u8]| {
            bytes.iter().enumerate().all(|(at, byte)| *byte == byte_at(start + at))
        };
        let mut received = 0;
        let call = async {
            let stream = shop.connection.open(read("shop:read:file")).await.unwrap();
            let take = |bytes: &[u8]| {
                assert!(is_in_order(received, bytes));
                received += bytes.len();
            };
            finish(stream, take).await
        };
        let (ending, ()) = shop.exchange("shop.read.file", call, serve).await;
        assert!(
            ending.is_success() && !ending.is_cut() && received == count * length,
            "{ending:?}"
        );
        let call = shop.over_http(shop.public.call("GET /read/file"));
        let (_, body) = shop.exchange("shop.read.file", call, serve).await.0.unwrap();
        assert!(body.len() == count * length && is_in_order(0, &body));
        let peak = shop.public.scene.node.peak_memory();
        let added = peak - *before.get_or_insert(peak);
        assert!(added < 50, "{count} messages took {added} MiB");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_reader_delays_nobody_else_and_is_cut_only_without_flow_control() {
    // [NAT-63] [NAT-65]
    let server = NatsServer::start();
    let shop = Shop::start(&server).await;
    let chunk = Bytes::from(vec![b'b'; BODY_MAX / 8]);

    let (unread, request) = shop.open("shop.read.fast", read("shop:read:fast")).await;
    let reply = request.reply.unwrap();
    let inbox = shop.client.new_inbox();
    let mut answers = shop.client.subscribe(inbox.clone()).await.unwrap();
    let mut sent = 0;
    // The service does not wait for its answers, and only uses them to learn of the overflow.
    while answers.next().now_or_never().flatten().is_none_or(|it| it.headers.is_none()) {
        shop.client.publish_with_reply(reply.clone(), inbox.clone(), chunk.clone()).await.unwrap();
        round_trip(&shop.client).await;
        sent += chunk.len();
    }
    shop.client.publish(reply, "".into()).await.unwrap();
    shop.assert_others_are_served().await;
    let mut received = 0;
    let ending = finish(unread, |bytes| received += bytes.len()).await;
    assert!(ending.cut_because().unwrap().contains("faster than it was read") && received < sent);

    let (unread, request) = shop.open("shop.read.paced", read("shop:read:paced")).await;
    let accepted = AtomicUsize::new(0);
    let serve = async {
        while shop.is_accepted(request.reply.as_ref().unwrap(), chunk.clone()).await {
            accepted.fetch_add(chunk.len(), Ordering::Relaxed);
        }
    };
    let others = async {
        until("the buffers fill", async || accepted.load(Ordering::Relaxed) >= BODY_MAX / 2).await;
        shop.assert_others_are_served().await;
        // The service then gets 410.
        unread.stop();
        finish(unread, |_| ()).await
    };
    let ((), ending) = tokio::join!(serve, others);
    assert_eq!(ending.cut_because(), Some("the caller stopped the stream"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_is_cut_if_its_connection_may_have_lost_a_message() {
    // [NAT-63]
    let mut server = NatsServer::start();
    let shop = Shop::start(&server).await;
    // The node wakes up to more messages than its client queues. Whether it drops one is a race.
    let (stream, request) = shop.open("shop.read.flood", read("shop:read:flood")).await;
    let noise = Subject::from(format!("{}x", request.reply.as_ref().unwrap()));
    shop.public.scene.node.signal("STOP");
    for _ in 0..70 {
        for _ in 0..size(10, 1000) {
            shop.client.publish(noise.clone(), "".into()).await.unwrap();
        }
        shop.send(&request, &[Data("b")]).await;
    }
    shop.send(&request, &[End(71)]).await;
    round_trip(&shop.client).await;
    shop.public.scene.node.signal("CONT");
    let mut received = 0;
    let ending = finish(stream, |bytes| received += bytes.len()).await;
    assert!(ending.is_cut() || received == 70, "{received}: {ending:?}");

    // The node reconnects, and the service goes on. A write would accept its reply on the new connection.
    let (reading, read_request) = shop.open("shop.read.a", read("shop:read:a")).await;
    let (writing, write_request) = shop.open("shop.write.a", streamed_write("shop:write:a")).await;
    server.kill();
    block_in_place(|| server.restart());
    for (stream, request, is_write) in
        [(reading, read_request, false), (writing, write_request, true)]
    {
        shop.send(&request, &[Data("c"), End(2)]).await;
        let ending = finish(stream, |bytes| assert!(bytes.is_empty())).await;
        assert!(ending.cut_because().unwrap().contains("connection was lost"), "{ending:?}");
        assert_eq!(ending.is_outcome_unknown(), is_write);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_that_may_reply_only_once_is_cut_at_the_timeout() {
    // [NAT-63]
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("nats.conf");
    let users = "no_auth_user: node\nauthorization { users: [{ user: node, password: pw }, \
                 { user: once, password: pw, permissions: { publish: \"_INBOX.once.>\", allow_responses: true } }] }";
    std::fs::write(&file, users).unwrap();
    let server = NatsServer::start_with(&["-c", file.to_str().unwrap()]);
    let mut shop = Shop::start(&server).await;
    let options = async_nats::ConnectOptions::with_user_and_password("once".into(), "pw".into());
    shop.client = options.custom_inbox_prefix("_INBOX.once").connect(&server.url).await.unwrap();
    let steps = [Data("a"), Data("b"), End(2)];
    shop.assert_stalls("brief.read.a", read, &steps, "504 cut a").await;
    assert_has(&shop.public.log(), &["a stream on brief.read.a was cut", "allow_responses"]);
}
