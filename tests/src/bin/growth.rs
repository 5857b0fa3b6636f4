//! Measures a node's restart cost as its data grows:
//! `growth [--reads] [--alone] [--behind N] [SIZE…]`. Set `CMTP_BIN` as for tests.
//!
//! Callers write to distinct State keys until there are SIZE writes. The node is then killed,
//! restarted, and queried for the first value. `--reads` sends echoes instead, which are also
//! journalled. `--alone` sends one request at a time, so each has its own commit. `--behind` starts
//! with a generated journal of N requests, which the node indexes first. This is not a test: it
//! asserts no timings.
//!
//! The time until the first response includes the integrity check of the index. The column `check`
//! shows that check alone.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use cmtp_codec::{Auth, Digest, Frame, Layer, SigningKey};
use cmtp_spec::{Status, limits};
use cmtp_tests::Node;
use cmtp_tests::archive::{Maker, Plan};
use cmtp_tests::wire::{Ending, Forge, Wire, now, online_seed, root_seed, salt, signed};
use futures::future::join_all;
use serde_json::Value;
use tokio::task::{LocalSet, spawn_local};

fn main() {
    let mut arguments = std::env::args().skip(1);
    let (mut kind, mut is_alone, mut behind, mut sizes) = (Kind::Write, false, 0, Vec::new());
    let number = |text: Option<String>| text.and_then(|it| it.parse().ok()).expect("a number");
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--reads" => kind = Kind::Read,
            "--alone" => is_alone = true,
            "--behind" => behind = number(arguments.next()),
            _ => sizes.push(number(Some(argument))),
        }
    }
    let callers = if is_alone { (1, 1) } else { (CALLERS, AT_ONCE) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime.expect("a runtime"), async {
        let mut node = Node::start(kind.config());
        println!(
            "{:>9} {:>8} {:>9} {:>9} {:>7}  killed and started: {:>8} {:>7} {:>9} {:>8} {:>10}",
            "requests",
            "a second",
            "p99",
            "pause",
            "MB",
            "answers",
            "MB",
            "index MB",
            "check",
            "a minute on"
        );
        if behind > 0 {
            make(&mut node, kind, (behind, if is_alone { 1 } else { COMMIT }));
            let begun = Instant::now();
            node.restart();
            let rate = behind as f64 / begun.elapsed().as_secs_f64();
            print!("{behind:>9} {rate:>8.0} {:>19} {:>7.0}", "its index", resident(&node));
            start_again(&mut node, kind).await;
        }
        let done = Rc::new(Cell::new(behind));
        for size in sizes {
            let load = load(&node, kind, callers, (&done, size)).await;
            print!("{size:>9} {load} {:>7.0}", resident(&node));
            start_again(&mut node, kind).await;
        }
    });
}

/// Replaces the node's journal with one of `requests` requests, at most `commit_entries` per
/// commit.
fn make(node: &mut Node, kind: Kind, (requests, commit_entries): (u64, u64)) {
    let seeds = [root_seed(node), online_seed(node, "log")];
    node.kill();
    for of_before in ["journal", "log"] {
        // The log directory may not exist yet.
        let _gone = std::fs::remove_dir_all(node.data().join(of_before));
    }
    std::fs::remove_file(node.data().join("index")).expect("a node has an index");
    let plan = Plan { entries: requests, file_entries: FILE, commit_entries, is_archive: false };
    let mut maker = Maker::with_seeds(node.data(), plan, seeds);
    // Each commit is a millisecond later.
    maker.time = now() - 1_000 * requests;
    for number in 0..requests {
        match kind {
            Kind::Read => maker.read(Status::OK),
            Kind::Write => maker.keep(&format!("0x001:{}", key(number)), BODY),
        }
    }
    maker.finish();
}

/// The kind of request to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Read,
    Write,
}

impl Kind {
    /// Returns a configuration that serves reads as fast as possible.
    const fn config(self) -> &'static str {
        match self {
            Self::Read => "[journal]\nmode = \"async\"\n",
            Self::Write => "",
        }
    }

    fn origin(self, caller: &Caller, number: u64) -> Layer {
        match self {
            Self::Read => caller.wire.origin(&caller.key, "0xS:echo").with_body(salt(), BODY),
            Self::Write => {
                let target = format!("0xSW:0x001:{}", key(number));
                let origin = caller.wire.origin(&caller.key, &target).with_body(salt(), BODY);
                signed(origin, &caller.key)
            }
        }
    }
}

/// Returns the key for a write. Keys are unordered, like real names.
fn key(number: u64) -> String {
    format!("{:016x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
}

/// A connection and the credentials it sends with each request.
struct Caller {
    wire: Wire,
    key: SigningKey,
    auth: [Frame; 1],
}

impl Caller {
    async fn connect(node: &Node) -> Self {
        let key = SigningKey::from_seed(&[42; 32]).expect("a key");
        let mut forge = Forge::new(node, key.public());
        let begins = forge.claims["iat"].as_u64().expect("a time");
        forge.claims["exp"] = (begins + limits::TOKEN_LIFETIME_MAX).into();
        let token = forge.token();
        let wire = Wire::connect(node).await;
        let shown = wire.auth(&token, &key);
        let first = wire.exchange(&[shown], &wire.origin(&key, "0xS:echo")).await.answer();
        assert_eq!(first.status(), Status::OK);
        Self { auth: [Frame::Auth(Auth::Known(Digest::of(token.as_bytes())))], wire, key }
    }
}

/// Result of a load run.
#[derive(Default)]
struct Load {
    /// Latency of each request, in microseconds.
    took: Vec<u32>,
    /// The longest gap between responses.
    pause: Duration,
    span: Duration,
}

/// Sends concurrent requests from `callers` until `size` have completed in total.
async fn load(
    node: &Node,
    kind: Kind,
    (callers, at_once): (usize, usize),
    (done, size): (&Rc<Cell<u64>>, u64),
) -> Load {
    let load = Rc::new(RefCell::new(Load::default()));
    while done.get() < size {
        let callers = join_all((0..callers).map(|_| Caller::connect(node))).await;
        let callers: Vec<_> = callers.into_iter().map(Rc::new).collect();
        let (begun, last) = (Instant::now(), Rc::new(Cell::new(Instant::now())));
        let slots = callers.iter().cycle().take(callers.len() * at_once).map(|caller| {
            let (caller, load, last, done) =
                (Rc::clone(caller), Rc::clone(&load), Rc::clone(&last), Rc::clone(done));
            spawn_local(async move {
                while done.get() < size && begun.elapsed() < TOKEN {
                    let number = done.replace(done.get() + 1);
                    let origin = kind.origin(&caller, number);
                    let asked = Instant::now();
                    match caller.wire.glance(&caller.auth, &origin).await {
                        Ending::Unverified(Status::OK | Status::CREATED) => {}
                        other => panic!("request {number}: {other:?}"),
                    }
                    let mut load = load.borrow_mut();
                    load.took.push(u32::try_from(asked.elapsed().as_micros()).unwrap_or(u32::MAX));
                    load.pause = load.pause.max(last.replace(Instant::now()).elapsed());
                }
            })
        });
        for slot in slots.collect::<Vec<_>>() {
            slot.await.expect("each request is answered well");
        }
        load.borrow_mut().span += begun.elapsed();
    }
    let mut load = load.take();
    load.took.sort_unstable();
    load
}

impl std::fmt::Display for Load {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let rate = self.took.len() as f64 / self.span.as_secs_f64();
        let p99 = self.took.get(self.took.len() * 99 / 100).copied().unwrap_or_default();
        let milliseconds = |micros: f64| format!("{:.1} ms", micros / 1e3);
        let pause = milliseconds(self.pause.as_secs_f64() * 1e6);
        write!(f, "{rate:>8.0} {:>9} {pause:>9}", milliseconds(p99.into()))
    }
}

/// Kills and restarts the node, and waits for a response. Measures its memory then and a minute
/// later.
async fn start_again(node: &mut Node, kind: Kind) {
    node.kill();
    let begun = Instant::now();
    node.restart();
    let caller = Caller::connect(node).await;
    if kind == Kind::Write {
        let origin = caller.wire.origin(&caller.key, &format!("0xS:0x001:{}", key(0)));
        let answer = caller.wire.exchange(&caller.auth, &origin).await.answer();
        assert_eq!((answer.status(), answer.last().data()), (Status::OK, Some(&BODY.into())));
    }
    let took = begun.elapsed().as_secs_f64();
    print!("  {:>28} {:>7.0}", format!("{took:.2} s"), resident(node));
    let check = node.cmtpd(&["journal", "check", "--index-only", "--json"]);
    let check: Value = serde_json::from_slice(&check.stdout).expect("JSON");
    let number = |name: &str| check["index"][name].as_f64().expect("the index is sound");
    print!(" {:>9.0} {:>6.2} s", number("bytes") / 1e6, number("seconds"));
    tokio::time::sleep(Duration::from_secs(60)).await;
    println!(" {:>10.0}", resident(node));
}

/// Returns the node's resident memory, in megabytes.
fn resident(node: &Node) -> f64 {
    let status = std::fs::read_to_string(format!("/proc/{}/status", node.id())).expect("Linux");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("VmRSS");
    let size: f64 = line.split_whitespace().nth(1).and_then(|it| it.parse().ok()).expect("KiB");
    size * 1024.0 / 1e6
}

/// The payload of writes and echoes.
const BODY: &[u8] = &[0x5a; 64];
/// Entries per file and per commit, typical of a node under load.
const FILE: u64 = 50_000;
const COMMIT: u64 = 128;
/// Time for which a token is used. Shorter than its lifetime.
const TOKEN: Duration = Duration::from_secs(limits::TOKEN_LIFETIME_MAX / 2);
const CALLERS: usize = 4;
const AT_ONCE: usize = 64;
