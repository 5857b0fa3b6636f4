//! Many events in flight, in order.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write;
use std::pin::pin;
use std::process::Stdio;
use std::time::Duration;

use cmtp_client::{Answer, Beginning, Request, Status};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::FieldIndex;
use cmtp_tests::load::Caller;
use cmtp_tests::{Fixture, Node, OutputExt, Verdict};
use data_encoding::HEXLOWER;
use futures::future::join_all;
use futures::{StreamExt, stream};

use super::program::Program;
use super::{ALL, follow};

fn event(number: u64) -> Request {
    let request = Request::new(Fqmn::parse("0xEW:shop:orders").unwrap());
    request.body(number.to_string()).valid_for(Duration::from_secs(120))
}

fn after(request: Request, id: [u8; 16]) -> Request {
    let uuid = [0..4, 4..6, 6..8, 8..10, 10..16].map(|part| HEXLOWER.encode(&id[part])).join("-");
    let after = Field::new("after", uuid).unwrap();
    request.field(Field::new("verb", "publish").unwrap()).field(after)
}

fn sequence(response: &Answer) -> Option<u64> {
    response.number(FieldIndex::SEQUENCE)
}

/// Asserts that the channel has exactly the events 1 to `count`.
async fn assert_has(caller: &Caller, count: u64) {
    assert_eq!(sequence(&caller.channel().call(event(count + 1)).await.unwrap()), Some(count + 1));
    let mut events = follow(caller, "0xE:shop:orders", Beginning::Event(1));
    for number in 1..=count {
        assert_eq!(events.next().await.unwrap().unwrap().data(), number.to_string().as_bytes());
    }
}

#[tokio::test]
async fn an_event_is_published_only_after_its_predecessor() {
    // [EVT-11]
    let node = Node::start("");
    let channel = Caller::allowed(&node, &["--write", "0xE:shop:orders"]).channel();
    let mut chain = vec![channel.prepare(event(1)).await.unwrap()];
    for number in 2..=12 {
        let id = chain.last().unwrap().message_id();
        chain.push(channel.prepare(after(event(number), id)).await.unwrap());
    }
    let other = Caller::allowed(&node, &ALL).channel();
    assert_eq!(sequence(&channel.send(&chain[0]).await.unwrap()), Some(1));
    // The second event is missing, and the first is not the other caller's.
    let stranger = other.call(after(event(0), chain[0].message_id()));
    let early = join_all(chain[2..].iter().map(|it| channel.send(it)));
    let (stranger, early) = tokio::join!(stranger, early);
    for response in early.into_iter().chain([stranger]) {
        assert_eq!(response.unwrap().status(), Status::VERSION_CONFLICT);
    }
    // The same bytes succeed later, even if they arrive in reverse.
    let responses = join_all(chain[1..].iter().rev().map(|it| channel.send(it))).await;
    for (number, response) in (2..=12).rev().zip(responses) {
        assert_eq!(sequence(&response.unwrap()), Some(number));
    }
    let without_id = event(0).field(Field::new("verb", "publish").unwrap());
    assert_eq!(channel.call(without_id).await.unwrap().status(), Status::BAD_REQUEST);
    Verdict::of(node.data(), &node.did, "--decide").assert_sound();
}

#[tokio::test]
async fn a_window_of_events_is_in_flight_and_survives_a_crash() {
    // [EVT-12] [IDM-6]
    let mut node = Node::start("");
    let caller = Caller::allowed(&node, &ALL).with_idle_timeout(Duration::from_secs(5));
    let taken = Cell::new(0);
    let events = stream::iter(1..=300).inspect(|number| taken.set(*number)).map(event);
    let mut responses = pin!(caller.channel().publish_all(events));
    for number in 1..=300 {
        assert_eq!(sequence(&responses.next().await.unwrap().unwrap()), Some(number));
        if number <= 2 {
            // The first event goes alone. Then 128 are sent, and one more waits for room.
            assert_eq!(taken.get(), if number == 1 { 1 } else { 130 });
        }
        if number == 10 {
            node.kill();
            node.restart();
        }
    }
    assert!(responses.next().await.is_none());
    assert_has(&caller, 300).await;
}

#[tokio::test]
async fn no_event_after_a_rejected_one_is_published() {
    // [EVT-12]
    let node = Node::start("");
    let caller = Caller::allowed(&node, &ALL);
    let key = || Field::new("key", "twice").unwrap();
    let events =
        (1..=20).map(|it| if it == 8 { event(it).field(key()).field(key()) } else { event(it) });
    let mut results: Vec<_> = caller.channel().publish_all(stream::iter(events)).collect().await;
    let error = results.pop().unwrap().unwrap_err();
    assert!(error.to_string().contains("repeated"), "{error}");
    assert_eq!((results.len(), error.unknown()), (7, 0));
    assert_has(&caller, 7).await;
}

#[test]
fn a_failure_says_which_lines_were_published() {
    let fixture = Fixture::start("body-max = 65536");
    let path = fixture.home.file("lines");
    fs::write(&path, format!("a\nb\n\nc\n{}\nd\n", "x".repeat(70_000))).unwrap();
    let mut command = fixture.command("pub", "rows", &["--lines"]);
    let output = command.stdin(File::open(path).unwrap()).output().unwrap();
    let says = "the lines before line 5 were published; line 5 and later lines were not published";
    assert!(output.exited(1).err().contains(says), "{output:?}");
    assert_eq!(output.out(), "1\n2\n3\n");
    assert_eq!(fixture.succeeds("pub", "rows", &["e"]), "4");
}

#[test]
fn a_line_does_not_wait_for_the_next() {
    let fixture = Fixture::start("");
    let (reader, mut writer) = std::io::pipe().unwrap();
    let mut program =
        Program::start(fixture.command("pub", "rows", &["--lines"]).stdin(Stdio::from(reader)));
    for number in 1..=3 {
        writeln!(writer, "line").unwrap();
        assert_eq!(program.line(), number.to_string());
    }
    drop(writer);
    assert_eq!(program.wait().0, Some(0));
}
