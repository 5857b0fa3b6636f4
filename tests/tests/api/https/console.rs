//! The console's JSON API. `page::console` tests its page.

mod access;
mod bodies;
mod downloads;
mod erasure;
mod filters;
mod gaps;
mod inner_calls;
mod lists;
mod live;
mod operation;
mod search;
mod secrets;
mod tabs;

use std::fs;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};

use cmtp_tests::{OutputExt, stdout_of};
use serde_json::Value;

use super::super::client::Call;
use super::super::message::Message;
use super::super::upstream::HOLD;
use super::{CONFIG, Public, add_key, with};

const HOST: &str = "console.test";
/// A journal whose log is soon moved to a segment, which then gets a summary.
const SMALL_SEGMENTS: &str = "[journal]\nsegment-bytes = 262144\n";

/// A node with a console under [`HOST`], and a key for that.
struct Console {
    public: Public,
    admin: String,
}

impl Console {
    fn new(more: &str) -> Self {
        Self::with_data(more, None)
    }

    fn with_data(more: &str, data: Option<&Path>) -> Self {
        let public = Public::with_config(&format!("console = \"{HOST}\"\n{CONFIG}{more}"), data);
        let admin =
            add_key(&public.scene.node, &["admin", "--for", "console", "--group", "console"]);
        Self { public, admin }
    }

    /// Returns the key of a new customer of `shop`.
    fn customer(&self, name: &str) -> String {
        add_key(&self.scene.node, &[name])
    }

    fn allow(&self, resource: &str, group: &str) {
        let allowed = self.scene.node.cmtpd(&["policy", "allow", resource, "--group", group]);
        assert!(!allowed.succeeded().err().contains("has no API"));
    }

    /// Makes a call to which the API responds with `status` and `body`. Returns its ID.
    fn call_with(&self, call: Call, status: u16, headers: &[(&str, &str)], body: &[u8]) -> String {
        let sent = call.header(HOLD, "1").send(&self.door.address).unwrap();
        let held = self.scene.upstream.held();
        std::thread::scope(|scope| {
            scope.spawn(|| held.respond(status, headers, body));
            sent.response().unwrap().finish().unwrap().id().to_owned()
        })
    }

    /// Makes a call to which the API responds with 200. Returns its ID.
    fn call_as(&self, key: &str, line: &str) -> String {
        self.send(&with(key, line)).id().to_owned()
    }

    fn get_as(&self, token: &str, path: &str) -> Message {
        self.send(&request(token, path))
    }

    fn get(&self, path: &str) -> Message {
        self.get_as(&self.admin, path)
    }

    #[track_caller]
    fn json_as(&self, token: &str, path: &str) -> Value {
        full_page(path, |path| self.get_as(token, path))
    }

    #[track_caller]
    fn json(&self, path: &str) -> Value {
        self.json_as(&self.admin, path)
    }

    /// Returns the calls on all pages of a list, whose path ends in a query.
    #[track_caller]
    fn calls_as(&self, token: &str, path: &str) -> Vec<Value> {
        let mut page = self.json_as(token, path);
        let mut calls = Vec::new();
        loop {
            calls.extend(page["calls"].as_array().unwrap().iter().cloned());
            match page["cursor"].as_str() {
                Some(cursor) => page = self.json_as(token, &format!("{path}&cursor={cursor}")),
                None => return calls,
            }
        }
    }

    #[track_caller]
    fn calls(&self, path: &str) -> Vec<Value> {
        self.calls_as(&self.admin, path)
    }

    /// Returns the results of `cmtp audit search`, the newest first.
    fn search(&self, options: &[&str]) -> Vec<Value> {
        let mut search = self.scene.home.command();
        search.args(["audit", "search", "--json"]).args(options).arg(self.scene.node.data());
        let mut found: Vec<Value> = stdout_of(&mut search)
            .lines()
            .map(|line| serde_json::from_str(line).unwrap())
            .collect();
        found.sort_by_key(|it| std::cmp::Reverse(it["begin"].as_u64()));
        found
    }

    /// Fills the log with calls of `ada`, and waits until all earlier entries have a summary.
    fn summarize(&self) {
        let mut firsts = self.segments();
        let before = firsts.len();
        while firsts.len() == before {
            self.send(&self.call("POST /filler").body(vec![b'.'; 60_000]));
            firsts = self.segments();
        }
        let summaries = self.scene.node.data().join("summaries");
        let has_summary = |first: &u64| {
            let is_own = |it: &PathBuf| it.to_str().unwrap().contains(&format!("/{first:020}-"));
            summaries.exists() && self.summaries().iter().any(is_own)
        };
        cmtp_tests::witness::until("all segments have summaries", || {
            firsts.iter().all(has_summary).then_some(())
        });
    }

    /// Returns the first entry of each segment.
    fn segments(&self) -> Vec<u64> {
        let files = cmtp_tests::files(&self.scene.node.data().join("journal"), &["entries"]);
        files.iter().map(|it| it.file_stem().unwrap().to_str().unwrap().parse().unwrap()).collect()
    }

    fn summaries(&self) -> Vec<PathBuf> {
        let files = fs::read_dir(self.scene.node.data().join("summaries")).unwrap();
        let files = files.map(|file| file.unwrap().path());
        files.filter(|it| !it.file_name().unwrap().to_str().unwrap().contains('.')).collect()
    }
}

impl Deref for Console {
    type Target = Public;

    fn deref(&self) -> &Public {
        &self.public
    }
}

impl DerefMut for Console {
    fn deref_mut(&mut self) -> &mut Public {
        &mut self.public
    }
}

fn request(token: &str, path: &str) -> Call {
    with(token, &format!("GET {path}")).header("host", HOST)
}

/// Returns the JSON at `path`. On a busy machine a page ends after a second, so this fills it from the next ones.
#[track_caller]
fn full_page(path: &str, get: impl Fn(&str) -> Message) -> Value {
    let json = |path: &str| {
        let response = get(path);
        assert_eq!(response.status(), 200, "{path}: {response}");
        serde_json::from_slice::<Value>(&response.body).unwrap()
    };
    let (resource, query) = path.split_once('?').unwrap_or((path, ""));
    let limit =
        query.split('&').find_map(|it| it.strip_prefix("limit=")?.parse().ok()).unwrap_or(50);
    let is_filter = |it: &&str| !it.starts_with("limit=") && !it.starts_with("cursor=");
    let filters = Vec::from_iter(query.split('&').filter(is_filter)).join("&");
    let mut page = json(path);
    while let Some(cursor) = page["cursor"].as_str() {
        let lists = ["calls", "unsearched"].map(|name| page[name].as_array().unwrap().len());
        let room = limit - lists[0].max(lists[1]);
        if room == 0 {
            break;
        }
        let next = json(&format!("{resource}?{filters}&limit={room}&cursor={cursor}"));
        let earlier = std::mem::replace(&mut page, next);
        for name in ["calls", "unsearched"] {
            page[name]
                .as_array_mut()
                .unwrap()
                .splice(..0, earlier[name].as_array().unwrap().clone());
        }
        for name in ["erased", "damaged"].into_iter().filter(|name| earlier[name].is_u64()) {
            page[name] = (page[name].as_u64().unwrap() + earlier[name].as_u64().unwrap()).into();
        }
    }
    page
}

/// Returns one member of each call.
fn column<'a>(calls: &'a [Value], name: &str) -> Vec<&'a str> {
    calls.iter().map(|call| call[name].as_str().unwrap_or_default()).collect()
}

/// Returns the path of a listed call's proof.
fn proof_of(call: &Value) -> String {
    let user = call["user"].as_str().map(|user| format!("?user={user}")).unwrap_or_default();
    format!("/shop/proofs/{}{user}", call["name"].as_str().unwrap())
}
