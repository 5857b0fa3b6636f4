//! Callers of contracts, for the tests and the benchmarks.

use std::time::{Duration, Instant};

use cmtp_client::{Answer, Connection, Request};
use cmtp_codec::{Digest, Fqmn};
use futures::future::join_all;
use serde_json::{Value, json};
use tokio::runtime::{Builder, Runtime};
use tokio::time::sleep;

use crate::Node;
use crate::load::Caller;
use crate::modules::{Hostile, built};

/// A caller with a connection.
pub struct Person {
    /// The identity and its token.
    pub caller: Caller,
    /// The current connection.
    pub connection: Connection,
    /// `did:key:…`.
    pub did: String,
}

impl Person {
    /// Connects with a token from these space-separated arguments for `cmtpd grant`.
    pub async fn new(node: &Node, grant: &str) -> Self {
        let caller = Caller::allowed(node, &Vec::from_iter(grant.split(' ')));
        Self { connection: caller.connect().await, did: caller.did().to_string(), caller }
    }

    /// Replaces the connection.
    pub async fn reconnect(&mut self) {
        self.connection = self.caller.connect().await;
    }

    /// Sends a request, without a body if `body` is empty.
    pub async fn send(&self, target: &str, body: impl Into<Vec<u8>>) -> Answer {
        let (request, body) = (Request::new(Fqmn::parse(target).unwrap()), body.into());
        self.connection
            .call(if body.is_empty() { request } else { request.body(body) })
            .await
            .unwrap()
    }

    /// Returns the response body, or the status and reason of an error.
    pub async fn says(&self, target: &str, message: impl ToString) -> String {
        said(&self.send(target, message.to_string()).await)
    }

    /// Sends a message that must succeed, and parses the response.
    pub async fn json(&self, target: &str, message: Value) -> Value {
        let answer = self.send(target, message.to_string()).await;
        assert!(answer.is_success(), "{target} {message}: {}", said(&answer));
        serde_json::from_str(&said(&answer)).unwrap_or_default()
    }

    /// Returns the probe's response to `steps`.
    pub async fn does(&self, target: &str, steps: Value) -> String {
        self.says(target, json!({ "do": steps })).await
    }

    /// Returns the contract's address. Unless `settings` has `reads`, the contract declares none.
    pub async fn install(&self, name: &str, module: &str, settings: Value) -> String {
        self.install_module(name, &built(module), settings).await
    }

    /// Like [`Person::install`], for a module in memory.
    pub async fn install_module(&self, name: &str, module: &[u8], mut settings: Value) -> String {
        let code = Digest::of(module).to_string();
        assert_eq!(said(&self.deploy(module).await), json!({ "code": code }).to_string());
        settings["code"] = code.into();
        let made = self.json(&format!("0xAW:code:instantiate:{name}"), settings).await;
        made["address"].as_str().unwrap().to_owned()
    }

    /// Deploys a module. The compiler runs at low priority, so on a busy machine it can outlast the
    /// request timeout.
    pub async fn deploy(&self, module: &[u8]) -> Answer {
        for _ in 0..9 {
            let answer = self.send("0xAW:code:deploy", module).await;
            if answer.status().0 != 504 {
                return answer;
            }
        }
        panic!("it is never compiled");
    }
}

/// Ada writes to State and Eve sends modules, each on a separate thread.
///
/// Both reuse their connections. An abandoned connection counts until it times out, which leaves
/// fewer streams for the other connections from its address (LIM-13).
pub struct Callers {
    ada: (Person, Runtime),
    eve: (Person, Runtime),
}

impl Callers {
    /// Connects both.
    pub fn new(node: &Node) -> Self {
        let caller = || {
            let runtime = Builder::new_current_thread().enable_all().build().unwrap();
            (runtime.block_on(Person::new(node, ALL)), runtime)
        };
        Self { ada: caller(), eve: caller() }
    }

    /// Returns the latency of each State write while Eve runs `work`. Each of the `writers` waits
    /// for `pause` between writes.
    pub fn beside(
        &self,
        (writers, pause): (usize, Duration),
        work: impl AsyncFnOnce(&Person) + Send,
    ) -> Vec<Duration> {
        let Self { ada: (ada, own), eve: (eve, other) } = self;
        std::thread::scope(|scope| {
            let working = scope.spawn(|| other.block_on(work(eve)));
            let write = async |key| {
                let mut took = Vec::new();
                while !working.is_finished() {
                    let begun = Instant::now();
                    assert_eq!(ada.says(&format!("0xSW:0x001:{key}"), "blue").await, "");
                    took.push(begun.elapsed());
                    sleep(pause).await;
                }
                // Skip the first write, because all writers start at once.
                took.split_off(took.len().min(1))
            };
            own.block_on(join_all((0..writers).map(write))).concat()
        })
    }
}

/// Deploys and calls modules, numbering their contracts from `first`.
pub async fn send_hostile(eve: &Person, first: usize, modules: &[Hostile]) {
    for (number, (what, module, status)) in (first..).zip(modules) {
        let (name, settings) =
            (format!("h{number}"), json!({ "code": Digest::of(module).to_string() }));
        let mut answer = eve.deploy(module).await;
        if answer.is_success() {
            answer = eve.send(&format!("0xAW:code:instantiate:{name}"), settings.to_string()).await;
        }
        if answer.is_success() {
            let made = said(&answer);
            answer = eve.send(&format!("0xAW:{name}"), "{}").await;
            assert_eq!(eve.says(&format!("0xA:code:info:{name}"), "").await, made, "{what}");
        }
        assert_eq!(answer.status(), *status, "{what}: {}", said(&answer));
    }
}

/// Returns the response body, or the status and reason of an error.
pub fn said(answer: &Answer) -> String {
    match answer.is_success() {
        true => String::from_utf8_lossy(&answer.body().unwrap_or_default()).into_owned(),
        false => format!("{} {}", answer.status().0, answer.detail().unwrap_or_default()),
    }
}

/// Arguments for `cmtpd grant` that allow everything on contracts, State and names.
pub const ALL: &str = "--read 0xA:** --write 0xA:** --write 0xA:code:** --read 0xS:** --write 0xS:** --read 0xR:** --write 0xR:**";
