//! The node's side of inner calls: each failure case, with the test in the place of the services.

mod dishonest;
mod example;
mod failover;
mod later;
mod readers;
mod subscription;

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::time::Duration;

use async_nats::{ConnectOptions, RequestErrorKind};
use cmtp_client::{Answer, Connection, Request};
use cmtp_codec::http::DoorUser;
use cmtp_codec::inner_calls::Children;
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::{EntryFlags, Status};
use cmtp_tests::cluster::{Cluster, write_policies};
use cmtp_tests::load::{Caller, decrypted_messages, entries};
use cmtp_tests::{Home, NatsServer, Node, OutputExt, until};
use serde_json::Value;
use tokio::task::{JoinHandle, block_in_place};

use super::by_hand::{ERROR_TEXT, HandService, Received, code, header};
use super::scene::listen;
use super::site::outcome;

const ROUTES: &str = r#"
[[route]]
api = "shop"
to = "nats:shop"
reads = ["/list"]
refusals = "no-effect"
timeout-ms = 120000
withhold-request = ["/pay"]
streams = ["/watch"]
calls = ["stock/reserve", "stock/count", "stock/locked", "shop/again", "absent"]
[[route]]
api = "stock"
to = "nats:stock"
reads = ["/count"]
timeout-ms = 120000
refusals = "no-effect"
[[route]]
api = "absent"
to = "nats:hidden.name"
"#;

/// A node without an HTTPS listener, a caller, and the services of [`ROUTES`].
struct System {
    node: Node,
    caller: Caller,
    connection: Connection,
    shop: HandService,
    stock: HandService,
    server: NatsServer,
}

impl System {
    async fn start(more: &str, wrapper: &[&str]) -> Self {
        let server = NatsServer::start();
        let config = format!("bus = \"{}\"\n{ROUTES}{more}", server.url);
        let node = block_in_place(|| Node::start_wrapped(&config, wrapper));
        let caller = Caller::new(&node);
        let connection = caller.connect().await;
        let shop = HandService::start(&server.url, "shop").await;
        let stock = HandService::start(&server.url, "stock").await;
        Self { node, caller, connection, shop, stock, server }
    }

    /// Starts an outer call, and returns it with the request that its service gets.
    async fn order(&mut self, target: &str) -> (JoinHandle<Answer>, Received) {
        let outer = send(&self.connection, request(target));
        (outer, self.shop.next().await)
    }

    /// Returns the latest entry of each call that `answer` lists, after comparing its seal.
    fn children(&self, answer: &Answer) -> Vec<Value> {
        let entries = entries(&self.node);
        let Children(listed) = Children::of(&answer.replay().message.links).unwrap().unwrap();
        let entry = |child: cmtp_codec::inner_calls::Child| {
            let entry = &entries[usize::try_from(child.index).unwrap()];
            assert_eq!(entry["seal"], child.seal.to_string());
            entry.clone()
        };
        listed.into_iter().map(entry).collect()
    }

    fn statuses(&self, answer: &Answer) -> Vec<u64> {
        self.children(answer).iter().map(|it| it["status"].as_u64().unwrap()).collect()
    }

    /// Returns the number of records that have `text`.
    fn stored(&self, text: &str) -> usize {
        let messages = decrypted_messages(&self.node);
        messages.iter().filter(|it| String::from_utf8_lossy(it).contains(text)).count()
    }

    /// Asserts that `stock` has no request left.
    async fn assert_stock_is_idle(&mut self) {
        self.stock.client.publish("stock.end", "".into()).await.unwrap();
        assert_eq!(self.stock.next().await.message.subject.as_str(), "stock.end");
    }

    fn assert_audit_is_sound(&self) {
        let data = self.node.data().to_str().unwrap();
        let options = ["--pin", &self.node.did, "--policies", "journal", "--json"];
        let output = Home::empty().cmtp(["audit", "verify", data].into_iter().chain(options));
        let report = output.succeeded().json();
        assert_eq!(report["counts"]["findings"], 0, "{report:#}");
    }
}

fn request(target: &str) -> Request {
    Request::new(Fqmn::parse(target).unwrap()).body("order").valid_for(Duration::from_secs(120))
}

fn send(connection: &Connection, request: Request) -> JoinHandle<Answer> {
    let connection = connection.clone();
    tokio::spawn(async move { connection.call(request).await.unwrap() })
}

fn secret_of(via: &str) -> &str {
    via.split('.').nth(5).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn inner_calls_are_ordinary_calls_that_their_parent_lists() {
    let mut system =
        System::start("", &["env", "RUST_LOG=trace,quinn_proto=off,access=info"]).await;
    let did = system.caller.did().to_string();
    let prepared = system.caller.write(&system.connection, "0xSW:shop:create", "order");
    let connection = system.connection.clone();
    let sent = prepared.clone();
    let outer = tokio::spawn(async move { connection.send(&sent).await.unwrap() });
    let order = system.shop.next().await;
    let via = order.via();
    assert_eq!(order.header("cmtp-for"), None);

    // [INR-13] [INR-15] The service repeats a write, and passes on headers that it must not set.
    for round in 1..=2 {
        let headers = [
            ("X-Item", "tea"),
            ("HTTP-Query", "n=2"),
            ("Authorization", "Bearer swordfish"),
            ("cmtp-via", &via),
            ("cmtp-for", "api_key/other"),
            ("cmtp-user", "api_key/other"),
            ("http-path", "/secret"),
            ("door-user", "{}"),
        ];
        let inner = order.call_with("stock.reserve.tea", &headers, "two");
        let reserve = system.stock.next().await;
        assert_eq!(reserve.message.subject.as_str(), "stock.reserve.tea");
        assert_eq!(reserve.message.payload, "two");
        for (name, expected) in [
            ("cmtp-user", Some("service/shop")),
            ("cmtp-for", Some(did.as_str())),
            ("cmtp-query", Some("n=2")),
            ("x-item", Some("tea")),
            ("cmtp-via", None),
        ] {
            assert_eq!(reserve.header(name), expected, "{name}");
        }
        // [INR-11] The intents of the parent and of this write are durable.
        let intents = entries(&system.node).iter().filter(|it| it["type"] == "intent").count();
        assert_eq!(intents, 1 + round);
        reserve.reply_with(&[("Content-Type", "text/plain"), ("X-Left", "7")], "done").await;
        // [INR-19]
        let reply = inner.await.unwrap();
        assert_eq!((code(&reply), &reply.payload[..]), (None, &b"done"[..]));
        assert_eq!(header(&reply, "Content-Type"), Some("text/plain"));
        assert_eq!(header(&reply, "x-left"), Some("7"));
        assert_eq!(header(&reply, "cmtp-message-id"), reserve.header("cmtp-message-id"));
    }

    // [INR-19] A service's error passes, and the node's does not name the subject.
    let inner = order.call("stock.reserve", "");
    system.stock.next().await.fail("SOLD_OUT").await;
    let reply = inner.await.unwrap();
    assert_eq!((code(&reply), header(&reply, ERROR_TEXT)), (Some("SOLD_OUT"), Some("no")));
    assert_eq!(reply.payload, "failed");
    assert_eq!(header(&reply, "cmtp-outcome"), Some("unknown"));
    let reply = order.call("absent.x", "").await.unwrap();
    let id = header(&reply, "cmtp-message-id").unwrap();
    let text = format!("the inner call {id} failed, and had no effect");
    assert_eq!((code(&reply), header(&reply, ERROR_TEXT)), (Some("503"), Some(text.as_str())));
    assert_eq!(header(&reply, "cmtp-outcome"), Some("no-effect"));
    assert!(!format!("{reply:?}").contains("hidden"), "{reply:?}");

    // The service copies the request's headers, as nats-py does, and forges the list.
    order.reply_with(&[("cmtp-via", &via), ("cmtp-calls", "")], "ordered").await;
    let answer = outer.await.unwrap();
    assert_eq!(system.statuses(&answer), [200, 200, 500, 503]);
    let id = order.header("cmtp-message-id").unwrap();
    assert_eq!(system.stored(&format!("shop:{id}:")), 4);

    // A retry gets the recorded response, and nothing runs.
    let again = system.connection.send(&prepared).await.unwrap();
    assert_eq!(system.children(&again), system.children(&answer));
    system.assert_stock_is_idle().await;

    // [INR-16] A parent that withholds its request withholds both sides of its descendants.
    let (outer, order) = system.order("0xSW:shop:pay").await;
    assert_ne!(secret_of(&order.via()), secret_of(&via));
    let inner = order.call("shop.again", "card of the child");
    let child = system.shop.next().await;
    let innermost = child.call("stock.reserve", "card of the grandchild");
    let grandchild = system.stock.next().await;
    assert_eq!(grandchild.header("cmtp-for"), Some(did.as_str()));
    grandchild.reply("card in a response").await;
    assert_eq!(innermost.await.unwrap().payload, "card in a response");
    child.reply("card in a response").await;
    inner.await.unwrap();
    order.reply("paid").await;
    assert_eq!(system.statuses(&outer.await.unwrap()), [200]);
    assert_eq!(system.stored("card "), 0);
    assert_eq!(system.stored(&format!("shop:{}:", order.header("cmtp-message-id").unwrap())), 2);

    // [INR-16] A masked password stays masked under other names, on every level.
    let login = request("0xSW:shop:create").body(r#"{"password": "correct-horse"}"#);
    let outer = send(&system.connection, login);
    let order = system.shop.next().await;
    let inner = order.call("shop.again", r#"{"note": "correct-horse"}"#);
    let child = system.shop.next().await;
    let innermost =
        child.call_with("stock.reserve", &[("X-Note", "correct-horse")], "a correct-horse");
    let grandchild = system.stock.next().await;
    assert_eq!(grandchild.message.payload, "a correct-horse");
    grandchild.reply("got correct-horse").await;
    assert_eq!(innermost.await.unwrap().payload, "got correct-horse");
    child.reply("").await;
    inner.await.unwrap();
    order.reply("").await;
    assert!(outer.await.unwrap().is_success());
    assert_eq!(system.stored("correct-horse"), 0);

    // [INR-11]
    assert_eq!((secret_of(&via).len(), system.stored(secret_of(&via))), (32, 0));
    assert_eq!(system.stored("swordfish"), 0);
    system.node.assert_log_lacks(secret_of(&via));
    system.assert_audit_is_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_listed_paths_are_reachable() {
    let mut system = System::start("", &[]).await;
    let door = Caller::new(&system.node);
    let policies = format!(
        "permit (principal, action, resource);\n\
         forbid (principal, action, resource in Fqmn::\"0xS:stock:locked\");\n\
         @door(\"stock\")\npermit (principal == Persona::\"{}\", action, resource in Fqmn::\"0xS:stock\");",
        door.did()
    );
    write_policies(&system.node, &policies);
    block_in_place(|| system.node.reload());
    let (write, order) = system.order("0xSW:shop:create").await;
    let (read, listing) = system.order("0xS:shop:list").await;
    let via = order.via();
    let before = entries(&system.node).len();

    // [INR-12] [INR-13] [INR-14]
    for (subject, expected) in [
        (via.replace(secret_of(&via), &"0".repeat(32)) + "stock.reserve", "403"),
        (via.replace(".shop.", ".stock.") + "stock.reserve", "403"),
        (via.trim_end_matches('.').to_owned(), "403"),
        (format!("{via}stock"), "403"),
        (format!("{via}stock.delete"), "403"),
        (format!("{via}stock.reserved"), "403"),
        (format!("{via}stock.Reserve"), "403"),
        (format!("{via}stock/reserve"), "403"),
        (format!("{via}stock.reserve/x"), "403"),
        (format!("{via}stock.reserve.%2e%2e.delete"), "400"),
        (format!("{via}shop.create"), "403"),
        (format!("{via}echo"), "403"),
        (format!("{via}{via}stock.reserve"), "403"),
        (format!("{via}stock.reserve.{via}x"), "403"),
        (listing.via() + "stock.reserve", "403"),
    ] {
        let reply = system.shop.client.request(subject.clone(), "".into()).await.unwrap();
        assert_eq!(code(&reply), Some(expected), "{subject}");
    }
    system.node.await_log("inner call of shop to stock/delete: the route's `calls` does not list");
    system.node.await_log("it is a write, and its parent is a read");

    // [INR-12] The node publishes on no subject that a service or the node itself listens to.
    let client = &system.shop.client;
    let subject = format!("{via}stock.reserve");
    client.publish(subject.clone(), "".into()).await.unwrap();
    for to in ["stock.reserve", order.message.reply.as_ref().unwrap().as_str()] {
        client.publish_with_reply(subject.clone(), to.to_owned(), "".into()).await.unwrap();
    }
    // The node takes one subscription's messages in order.
    assert_eq!(code(&order.call("echo", "").await.unwrap()), Some("403"));
    system.node.await_log("dropped an inner call without a reply subject");
    assert!(entries(&system.node)[before..].iter().all(|it| it["opcode"] != "SW"));
    assert_eq!(system.stored("service/shop"), 0);

    // [INR-15] A `forbid` wins, and no other door may name the service.
    assert_eq!(code(&order.call("stock.locked", "").await.unwrap()), Some("403"));
    let user = DoorUser::of("service", "shop").field().unwrap();
    let path = Field::new("http-path", "/reserve").unwrap();
    let forged = request("0xSW:stock:reserve").field(user).field(path);
    let answer = door.connect().await.call(forged).await.unwrap();
    assert!(answer.detail().unwrap().contains("only an inner call"), "{answer:?}");

    order.reply("").await;
    listing.reply("").await;
    assert_eq!(system.statuses(&write.await.unwrap()), [403]);
    assert!(system.children(&read.await.unwrap()).is_empty());
    assert_eq!(code(&order.call("stock.reserve", "").await.unwrap()), Some("403"));
    system.assert_stock_is_idle().await;
    system.node.assert_log_lacks(secret_of(&via));
}

#[tokio::test(flavor = "multi_thread")]
async fn no_child_outlives_its_parent() {
    let mut system = System::start("", &[]).await;

    // [INR-17] The parent replies during a read and a write. A stream has the list in its last segment.
    for target in ["0xSW:shop:create", "0xSW:shop:watch"] {
        let (outer, order) = system.order(target).await;
        let read = order.call("stock.count", "");
        let _unanswered = system.stock.next().await;
        let write = order.call("stock.reserve", "");
        let reserve = system.stock.next().await;
        order.reply("early").await;
        if target.ends_with("watch") {
            order.reply_with(&[("cmtp-chunks", "1")], "").await;
        }
        order.until_ended("stock.count").await;
        assert_eq!(code(&read.await.unwrap()), Some("503"));
        assert!(!outer.is_finished());
        reserve.reply("done").await;
        let answer = outer.await.unwrap();
        assert_eq!(answer.body().unwrap(), "early");
        let mut statuses = system.statuses(&answer);
        statuses.sort_unstable();
        assert_eq!(statuses, [200, 499], "{target}");
        assert_eq!(write.await.unwrap().payload, "done");
    }

    // [INR-18] The parent's service denies any effect, by `refusals` or by imitating the NATS server.
    for (child, expected) in [
        (None, "no effect"),
        (Some("409"), "no effect"),
        (Some("500"), "unknown"),
        (Some("200"), "unknown"),
    ] {
        for is_forged in [false, true] {
            let (outer, order) = system.order("0xSW:shop:create").await;
            if let Some(status) = child {
                // The effect passes through a parent in between.
                let inner = order.call("shop.again", "");
                let between = system.shop.next().await;
                let innermost = between.call("stock.reserve", "");
                let reserve = system.stock.next().await;
                if status == "200" {
                    reserve.reply("").await
                } else {
                    reserve.fail(status).await
                }
                innermost.await.unwrap();
                between.fail("409").await;
                inner.await.unwrap();
            }
            if is_forged {
                forge_no_responders(&system.server, &order)
            } else {
                order.fail("409").await
            }
            let answer = outer.await.unwrap();
            assert_eq!(answer.status().0, if is_forged { 503 } else { 409 });
            assert!(
                outcome(&answer) == expected || is_forged && outcome(&answer) == "unknown",
                "{child:?}"
            );
            assert!(expected == "no effect" || answer.retry_after().is_none());
        }
    }

    // [INR-15] A child has its parent's deadline, and the secret ends then.
    let (answer, order, inner) = expire_during_a_child(&mut system).await;
    assert_eq!((answer.status(), outcome(&answer)), (Status::DEADLINE_EXCEEDED, "unknown"));
    assert_eq!(code(&inner), Some("504"));
    assert!(header(&inner, ERROR_TEXT).unwrap().ends_with("its outcome is unknown"));
    assert_eq!(system.statuses(&answer), [504]);
    assert_eq!(code(&order.call("stock.reserve", "").await.unwrap()), Some("403"));
    system.assert_audit_is_sound();
}

/// Lets a call expire while its inner write runs. Returns its response, its request and the inner reply.
async fn expire_during_a_child(system: &mut System) -> (Answer, Received, async_nats::Message) {
    // On a busy machine, the deadline can pass before the inner call is sent.
    for seconds in [3, 10, 30] {
        let body = seconds.to_string();
        let request = request("0xSW:shop:create").body(body.clone());
        let mut running = None;
        let serve = async {
            let order = system.shop.next_with(&body).await;
            let inner = order.call("stock.reserve", &body);
            system.stock.next_with(&body).await;
            running = Some((order, inner));
            std::future::pending::<()>().await;
        };
        let answer = tokio::select! {
            answer = system.connection.call(request.valid_for(Duration::from_secs(seconds))) => answer,
            () = serve => unreachable!(),
        };
        if let (Ok(answer), Some((order, inner))) = (answer, running) {
            return (answer, order, inner.await.unwrap());
        }
    }
    panic!("no call expired during its inner call");
}

/// Replies to `request` as the server does if a subject has no subscribers.
fn forge_no_responders(server: &NatsServer, request: &Received) {
    let to = request.message.reply.as_ref().unwrap();
    let address = server.url.strip_prefix("nats://").unwrap();
    let mut stream = std::net::TcpStream::connect(address).unwrap();
    let hello = r#"CONNECT {"verbose":false,"headers":true}"#;
    write!(stream, "{hello}\r\nHPUB {to} 16 16\r\nNATS/1.0 503\r\n\r\n\r\nPING\r\n").unwrap();
    assert!(BufReader::new(stream).lines().any(|line| line.unwrap() == "PONG"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tree_is_limited_in_depth_and_size_but_not_by_the_quota() {
    // [INR-14]
    let mut system = System::start("[limits]\naddress-journal-max = 100000\n", &[]).await;
    listen(&system.stock.client, "stock.count", async |client, request| {
        client.publish(request.reply.unwrap(), request.payload).await.unwrap();
    })
    .await;
    let (outer, order) = system.order("0xSW:shop:create").await;
    let mut chain = vec![order];
    let mut calls = Vec::new();
    for level in 1..=8 {
        calls.push(chain[level - 1].call("shop.again", ""));
        chain.push(system.shop.next().await);
    }
    assert_eq!(code(&chain[8].call("stock.count", "").await.unwrap()), Some("508"));
    let reads =
        Vec::from_iter((0..125).map(|it| chain[it % 2].call("stock.count", &"x".repeat(1000))));
    let replies = futures::future::try_join_all(reads).await.unwrap();
    let count = |status| replies.iter().filter(|it| code(it) == status).count();
    assert_eq!((count(None), count(Some("429"))), (120, 5));
    for request in chain.iter().rev() {
        request.reply("").await;
        if let Some(call) = calls.pop() {
            assert_eq!(code(&call.await.unwrap()), None);
        }
    }
    assert!(outer.await.unwrap().is_success());
    // The outer caller has paid for all of them.
    let answer = send(&system.connection, request("0xSW:shop:create")).await.unwrap();
    assert_eq!(answer.status(), Status::TOO_MANY_REQUESTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_parent_gets_a_streamed_child_whole_or_as_an_error() {
    // [INR-19] [NAT-67]
    let routes = "[[route]]\napi = 'front'\nto = 'nats:front'\ntimeout-ms = 120000\ncalls = ['shop/watch']\n";
    let mut system = System::start(routes, &[]).await;
    let mut front = HandService::start(&system.server.url, "front").await;
    let outer = send(&system.connection, request("0xSW:front:x"));
    let order = front.next().await;
    for (last, expected) in [
        (("cmtp-chunks", "2"), (None, None, "ab")),
        (("cmtp-chunks", "3"), (Some("502"), Some("unknown"), "")),
        (("Nats-Service-Error-Code", "409"), (Some("409"), Some("unknown"), "")),
    ] {
        let inner = order.call("shop.watch", "");
        let watch = system.shop.next().await;
        watch.reply("a").await;
        watch.reply("b").await;
        watch.reply_with(&[last], "").await;
        let reply = inner.await.unwrap();
        let body = str::from_utf8(&reply.payload).unwrap();
        assert_eq!((code(&reply), header(&reply, "cmtp-outcome"), body), expected);
    }
    order.reply("").await;
    assert_eq!(system.children(&outer.await.unwrap()).len(), 3);
    system.assert_audit_is_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn an_http_api_can_be_a_child() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let routes = format!(
        "[[route]]\napi = \"front\"\nto = \"nats:front\"\ncalls = [\"web\"]\n\
         [[route]]\napi = \"web\"\nto = \"http://{}\"\n",
        listener.local_addr().unwrap()
    );
    // The body is the request's head, or is larger than NATS allows.
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap) {
            let lines = BufReader::new(&stream).lines().map_while(Result::ok);
            let head = Vec::from_iter(lines.take_while(|it| !it.is_empty())).join("\n");
            let body = if head.contains("/large") { "x".repeat(1_100_000) } else { head.clone() };
            let status = if head.contains("/missing") { "404 Not Found" } else { "200 OK" };
            let _left = write!(stream, "HTTP/1.1 {status}\r\nconnection: close\r\n\r\n{body}");
        }
    });
    let system = System::start(&routes, &[]).await;
    let mut front = HandService::start(&system.server.url, "front").await;
    let outer = send(&system.connection, request("0xSW:front:x"));
    let order = front.next().await;
    let get = [("http-method", "GET"), ("http-query", "a=1")];
    let reply = order.call_with("web.v1.items", &get, "").await.unwrap();
    let head = String::from_utf8_lossy(&reply.payload);
    let outer_caller = format!("cmtp-for: {}", system.caller.did());
    for line in ["GET /v1/items?a=1 HTTP/1.1", "cmtp-user: service/front", &outer_caller] {
        assert!(head.lines().any(|it| it == line), "{line}: {head}");
    }
    assert_eq!(code(&order.call_with("web.missing", &get, "").await.unwrap()), Some("404"));
    // [INR-19]
    let reply = order.call("web.large", "").await.unwrap();
    assert_eq!(code(&reply), Some("502"));
    assert!(header(&reply, ERROR_TEXT).unwrap().ends_with("its outcome is unknown"), "{reply:?}");
    order.reply("").await;
    assert_eq!(system.children(&outer.await.unwrap()).len(), 3);
    system.assert_audit_is_sound();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tree_survives_a_reload_and_a_stop_and_a_crash_leaves_no_finding() {
    let mut system = System::start("", &[]).await;

    // [INR-13] A reload applies to the parents that are running.
    let (outer, order) = system.order("0xSW:shop:create").await;
    let file = system.node.data().join("cmtpd.toml");
    let config = std::fs::read_to_string(&file).unwrap();
    std::fs::write(&file, config.replace("stock/locked", "stock/added")).unwrap();
    block_in_place(|| system.node.reload());
    assert_eq!(code(&order.call("stock.locked", "").await.unwrap()), Some("403"));

    // No inner call fails while the node changes its keys.
    let mut current = system.order("0xSW:shop:create").await;
    let mut has_rotated = false;
    for round in 0.. {
        let inner = current.1.call("stock.reserve", "");
        tokio::select! {
            reply = inner => panic!("{reply:?}"),
            request = system.stock.next() => request.reply("done").await,
        }
        current.1.reply("").await;
        assert_eq!(system.statuses(&current.0.await.unwrap()), [200]);
        if has_rotated {
            break;
        }
        if round == 0 {
            block_in_place(|| system.node.cmtpd(&["keys", "rotate"])).succeeded();
        }
        has_rotated = system.node.log().contains("switched to a new key list");
        current = system.order("0xSW:shop:create").await;
    }

    // [INR-20]
    system.node.signal("TERM");
    system.node.await_log("stopping");
    let inner = order.call("stock.added", "");
    system.stock.next().await.reply("done").await;
    assert_eq!(inner.await.unwrap().payload, "done");
    order.reply("").await;
    assert_eq!(system.statuses(&outer.await.unwrap()), [200]);
    assert!(block_in_place(|| system.node.wait()).success());

    // The node crashes after a child of a write, and after a child of a read.
    block_in_place(|| system.node.restart());
    system.connection = system.caller.connect_to(&system.node).await;
    let mut parents = Vec::new();
    for (target, subject) in
        [("0xSW:shop:create", "stock.reserve"), ("0xS:shop:list", "stock.count")]
    {
        let (outer, parent) = system.order(target).await;
        let inner = parent.call(subject, "");
        system.stock.next().await.reply("done").await;
        assert_eq!(inner.await.unwrap().payload, "done");
        parents.push((outer, parent));
    }
    parents.iter().for_each(|(outer, _)| outer.abort());
    system.node.kill();
    block_in_place(|| system.node.restart());
    let write = &parents[0].1;
    let entries = entries(&system.node);
    let last =
        entries.iter().rfind(|it| it["message_id"] == write.header("cmtp-message-id").unwrap());
    assert_eq!(last.unwrap()["flags"], u64::from(EntryFlags::OUTCOME_UNKNOWN.0));
    until_nobody_answers(&system.shop, &write.via()).await;
    system.assert_audit_is_sound();
}

/// Waits until an inner call with `via` has no responders. Until then, it must be rejected.
async fn until_nobody_answers(service: &HandService, via: &str) {
    until("the subject has no subscriber", async || {
        let request = async_nats::Request::new().timeout(Some(Duration::from_secs(1)));
        match service.client.send_request(format!("{via}stock.reserve"), request).await {
            Ok(reply) => {
                assert_eq!(code(&reply), Some("403"));
                false
            }
            Err(error) => error.kind() == RequestErrorKind::NoResponders,
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_leader_of_a_cluster_takes_inner_calls() {
    // [INR-12]
    let server = NatsServer::start();
    let config = format!("bus = \"{}\"\n{ROUTES}", server.url);
    let cluster = block_in_place(|| Cluster::start(&config, 3));
    let caller = cluster.caller();
    let mut shop = HandService::start(&server.url, "shop").await;
    listen(&shop.client, "stock.reserve", async |client, request| {
        client.publish(request.reply.unwrap(), "done".into()).await.unwrap();
    })
    .await;
    let mut earlier: Option<String> = None;
    for _ in 0..2 {
        let mut via = String::new();
        // On a busy machine, an election can interrupt any call.
        until("a leader completes a tree", async || {
            let connection = caller.connect().await;
            let serve = async {
                loop {
                    let order = shop.next().await;
                    via = order.via();
                    let inner = order.call("stock.reserve", "").await;
                    let is_done = inner.is_ok_and(|it| it.payload == "done");
                    order.reply(if is_done { "done" } else { "failed" }).await;
                }
            };
            let answer = tokio::select! {
                answer = connection.call(request("0xSW:shop:create")) => answer.ok(),
                () = serve => None,
            };
            let Some(answer) = answer.filter(|it| it.is_success() && it.body().unwrap() == "done")
            else {
                return false;
            };
            assert_eq!(Children::of(&answer.replay().message.links).unwrap().unwrap().0.len(), 1);
            true
        })
        .await;
        match earlier.replace(via) {
            None => drop(block_in_place(|| cluster.command(&["cluster", "transfer"]))),
            Some(via) => until_nobody_answers(&shop, &via).await,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn nats_permissions_decide_who_can_use_a_secret() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("nats.conf");
    let users = r#"authorization { users = [
        { user: any, password: pw }
        { user: denied, password: pw, permissions: { subscribe: ["_INBOX.>"] } }
        { user: mute, password: pw, permissions: { publish: ["shop.>"] } }
        { user: node, password: pw, permissions: {
            subscribe: ["_INBOX.>", "cmtp.bus.call.>"], publish: ["shop.>", "stock.>", "_INBOX.>"] } }
        { user: shop, password: pw, permissions: { publish: ["cmtp.bus.call.*.shop.>", "_INBOX.>"] } }
    ] }"#;
    std::fs::write(&file, users).unwrap();
    let server = NatsServer::start_with(&["-c", file.to_str().unwrap()]);
    let start = |user: &str| {
        let url = server.url.replace("//", &format!("//{user}:pw@"));
        block_in_place(|| Node::start(&format!("bus = \"{url}\"\n{ROUTES}")))
    };
    let service = async |user: &str, prefix: &str| {
        let options = ConnectOptions::with_user_and_password(user.into(), "pw".into());
        HandService::with(options, &server.url, prefix).await
    };
    let node = start("node");
    let mut shop = service("shop", "shop").await;
    let mut stock = service("any", "stock").await;
    let mut monitor = service("any", "shop").await;
    let connection = Caller::new(&node).connect().await;
    let outer = send(&connection, request("0xSW:shop:create"));
    let order = shop.next().await;
    // The service cannot bypass the node, so `stock` never gets this.
    shop.client.publish("stock.direct", "".into()).await.unwrap();
    // An unrestricted subscriber of the parent's subject has the secret too. That is an accepted limit.
    for service in [&order, &monitor.next().await] {
        let inner = service.call("stock.reserve", "");
        let reserve = stock.next().await;
        assert_eq!(reserve.message.subject.as_str(), "stock.reserve");
        reserve.reply("done").await;
        assert_eq!(inner.await.unwrap().payload, "done");
    }
    order.reply("").await;
    assert!(outer.await.unwrap().is_success());

    // The node reports each permission that it lacks, and sends no request that could not be served.
    let node = start("mute");
    let _outer = send(&Caller::new(&node).connect().await, request("0xSW:shop:create"));
    let order = shop.next().await;
    let inner = order.call("echo", "");
    node.await_log("does not let the node reply to inner calls");
    inner.abort();
    order.reply("").await;
    let denied = start("denied");
    denied.await_log("subscribe to cmtp.bus.call.> (permissions violation)");
    let answer = send(&Caller::new(&denied).connect().await, request("0xSW:shop:create"));
    let answer = answer.await.unwrap();
    assert_eq!((answer.status(), outcome(&answer)), (Status::UNAVAILABLE, "no effect"));
}
