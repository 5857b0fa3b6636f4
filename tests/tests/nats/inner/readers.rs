//! The readers of inner calls: replays, audits, searches and erasures.

use std::process::Output;

use cmtp_codec::journal::{EncryptionKeys, HEADER};
use cmtp_tests::load::entries;
use cmtp_tests::{Home, OutputExt, assert_has};
use serde_json::{Value, json};
use tokio::task::block_in_place;

use super::{System, request, send};

/// The latest entries of an order and of its inner calls.
struct Order {
    outer: String,
    reserve: String,
    count: String,
}

impl System {
    /// Makes the order `name`, whose service writes to `stock`, and reads from it through a further level.
    async fn whole_order(&mut self, name: &str) -> Order {
        // A masked part has another hash than its text.
        let body = json!({ "name": name, "password": "swordfish" }).to_string();
        let outer = send(&self.connection, request("0xSW:shop:create").body(body));
        let order = self.shop.next().await;
        let inner = order.call("stock.reserve", &format!("tea-of-{}", name.len()));
        let reserve = self.stock.next().await;
        // This inner call is sealed with a key that none of its layers names.
        if name == "zo" {
            block_in_place(|| self.node.cmtpd(&["keys", "rotate"])).succeeded();
            block_in_place(|| self.node.await_log("switched to a new key list"));
        }
        reserve.reply("reserved").await;
        inner.await.unwrap();
        let inner = order.call("shop.again", "");
        let again = self.shop.next().await;
        let innermost = again.call("stock.count", "");
        self.stock.next().await.reply_with(&[("cmtp-calls", "forged")], "seven").await;
        innermost.await.unwrap();
        again.reply("").await;
        inner.await.unwrap();
        order.reply_with(&[("cmtp-calls", "")], "ordered").await;
        let answer = outer.await.unwrap();
        let proof = answer.replay().message.to_stored();
        let proof = String::from_utf8_lossy(&proof);
        for secret in ["stock", "again", "tea-of", "reserved", "seven", "service/"] {
            assert!(!proof.contains(secret), "{secret}");
        }
        let last = |index: Option<u64>| index.unwrap().to_string();
        let all = entries(&self.node);
        let count = all.iter().rposition(|it| it["type"] == "exchange").map(|it| it as u64);
        let seal = &self.children(&answer)[0]["seal"];
        let reserve = all.iter().position(|it| it["seal"] == *seal).map(|it| it as u64);
        let outer = answer.replay().message.seal.receipt.as_ref().unwrap().index();
        Order { outer: last(outer), reserve: last(reserve), count: last(count) }
    }

    /// Runs `cmtp audit LINE` in `home`, with `DATA` for the node's directory.
    fn audit(&self, home: &Home, line: &str) -> Output {
        let word = |word: &str| match word {
            "DATA" => self.node.data().to_str().unwrap().to_owned(),
            "DID" => self.node.did.clone(),
            _ if word.starts_with('@') => home.file(&word[1..]).to_str().unwrap().to_owned(),
            _ => word.to_owned(),
        };
        block_in_place(|| home.cmtp(["audit"].into_iter().chain(line.split(' ')).map(word)))
    }

    fn save(&self, home: &Home, entry: &str, name: &str) {
        self.audit(home, &format!("show DATA {entry} --pin DID --save @{name}")).succeeded();
    }

    fn erase(&self, options: &[&str]) -> Output {
        block_in_place(|| self.node.cmtpd(&[&["erase", "--forget"], options].concat()))
    }
}

fn column<'a>(tree: &'a Value, name: &str) -> Vec<&'a str> {
    let calls = tree["calls"].as_array().unwrap().iter();
    calls.map(|call| call[name].as_str().unwrap_or_default()).collect()
}

/// [INR-3] [INR-30] [INR-33] [INR-34] [INR-36]
#[tokio::test(flavor = "multi_thread")]
async fn a_replay_shows_the_tree_until_an_erasure_takes_it_with_its_order() {
    let mut system = System::start("", &[]).await;
    let home = Home::empty();
    system.audit(&home, "export DATA @early --with-keys @early.keys").succeeded();
    let ada = system.whole_order("lovelace").await;
    let bob = system.whole_order("robert").await;
    let zoe = system.whole_order("zo").await;
    for (entry, name) in [
        (&ada.outer, "ada"),
        (&ada.reserve, "ada-reserve"),
        (&bob.outer, "bob"),
        (&bob.reserve, "bob-reserve"),
        (&zoe.outer, "zoe"),
    ] {
        system.save(&home, entry, name);
    }
    let replay = |line: &str| system.audit(&home, &format!("replay --pin DID {line}"));

    let whole = replay("@ada --archive DATA").succeeded().out();
    let lines = ["├─ POST stock/reserve", "└─ POST shop/again", "   └─ POST stock/count"];
    assert_has(&whole, &lines);
    assert_has(&whole, &["service/shop", "verdict  authentic, with 3 of 3 inner calls"]);
    let tree = &replay("@ada --archive DATA --json").succeeded().json()["inner_calls"];
    assert_eq!(column(tree, "api"), ["shop", "stock", "shop", "stock"]);
    assert_eq!(tree["calls"][3]["entry"].to_string(), ada.count);
    assert_has(&whole, &[&format!("200  {}  entry {}", system.caller.did(), ada.outer)]);
    assert_eq!(whole.matches("verdict").count(), 1);
    system.audit(&home, "export DATA @late --with-keys @late.keys").succeeded();
    let mut keys = std::fs::read(home.file("late.keys")).unwrap();
    let at = HEADER + EncryptionKeys::LENGTH * ada.reserve.parse::<usize>().unwrap();
    keys[at..][..EncryptionKeys::LENGTH].fill(0);
    std::fs::write(home.file("lacking.keys"), keys).unwrap();
    for (line, code, text) in [
        ("@ada --archive @late --keys @late.keys", 0, "authentic, with 3 of 3 inner calls"),
        ("@ada --archive @late --keys @lacking.keys", 4, "2 of 3 inner calls, 1 missing"),
        ("@ada", 0, "authentic, with 2 inner calls, not shown"),
        ("@ada @ada-reserve", 0, "authentic, with 1 of 2 inner calls, 1 not shown"),
        // The inner call is swapped, or else missing.
        ("@ada @bob-reserve", 4, "another call's inner call"),
        ("@ada --archive @early --keys @early.keys", 2, "ends before this call; export it again"),
        ("@ada --archive @early", 2, "--keys"),
    ] {
        assert_has(&replay(line).exited(code).both(), &[text]);
    }

    // A search for the customer has only the customer's own calls.
    let did = system.caller.did().to_string();
    for filter in ["--caller", "--text"] {
        let found = system.audit(&home, &format!("search DATA {filter} {did} --json")).out();
        assert!(found.contains("shop:create") && !found.contains("stock"), "{found}");
    }

    // A call's parent stays, and its descendants go.
    system.erase(&[&bob.count, "--yes"]).succeeded();
    assert_has(&replay("@bob --archive DATA").succeeded().out(), &["2 of 3 inner calls, 1 erased"]);
    let plan = system.erase(&["--text", "lovelace", "--dry-run", "--json"]).json();
    assert_eq!(plan["messages"].as_array().unwrap().len(), 4, "{plan}");
    system.erase(&["--text", "lovelace", "--yes"]).succeeded();
    assert_has(&system.erase(&[&bob.outer, "--yes"]).succeeded().out(), &["its 2 inner calls"]);
    for name in ["ada", "bob"] {
        let text = replay(&format!("@{name} --archive DATA")).succeeded().out();
        assert_has(&text, &["(erased)", "0 of 2 inner calls, 2 erased"]);
    }
    let is_note_of = |entry: &str| {
        let all = entries(&system.node);
        let seal = all[entry.parse::<usize>().unwrap()]["seal"].clone();
        all.iter().position(|it| it["type"] == "forgotten" && it["seal"] == seal).unwrap()
    };
    assert!(is_note_of(&ada.count).max(is_note_of(&ada.reserve)) < is_note_of(&ada.outer));
    assert_eq!(["tea-of-8", "tea-of-6", "tea-of-2"].map(|it| system.stored(it)), [0, 0, 1]);
    assert_has(&replay("@zoe --archive DATA").succeeded().out(), &["3 of 3 inner calls"]);
    system.assert_audit_is_sound();
}

/// [AUD-33] [INR-16]
#[tokio::test(flavor = "multi_thread")]
async fn the_withheld_paths_of_an_ancestor_explain_what_an_inner_call_lacks() {
    let mut system = System::start("", &[]).await;
    let (outer, payment) = system.order("0xSW:shop:pay").await;
    let inner = payment.call("stock.reserve", "card");
    system.stock.next().await.reply("done").await;
    inner.await.unwrap();
    payment.reply("").await;
    outer.await.unwrap();
    let verdict = system.audit(&Home::empty(), "verify DATA --pin DID").succeeded().out();
    assert_has(&verdict, &["except for 2 partly stored calls"]);
}

/// [INR-31] [INR-33] [INR-34]
#[tokio::test(flavor = "multi_thread")]
async fn a_crash_leaves_unconfirmed_calls_and_orphans_that_can_be_erased() {
    let mut system = System::start("", &[]).await;
    let home = Home::empty();
    let (write, order) = system.order("0xSW:shop:create").await;
    let (read, list) = system.order("0xS:shop:list").await;
    for (parent, subject, body) in
        [(&order, "stock.reserve", "below-write"), (&list, "stock.count", "orphan")]
    {
        let inner = parent.call(subject, body);
        system.stock.next().await.reply("done").await;
        inner.await.unwrap();
    }
    // This write has only its intent, and is closed after its parent.
    let running = order.call("stock.reserve", "below-write");
    system.stock.next().await;
    running.abort();
    write.abort();
    read.abort();
    system.node.kill();
    block_in_place(|| system.node.restart());

    let id = order.header("cmtp-message-id").unwrap();
    system.save(&home, id, "order");
    let replay = system.audit(&home, "replay @order --pin DID --archive DATA --json");
    let tree = &replay.succeeded().json()["inner_calls"];
    assert_eq!(column(tree, "state"), ["confirmed", "unconfirmed", "unconfirmed"]);
    system.assert_audit_is_sound();

    let plan = system.erase(&["--target", "shop/create", "--dry-run", "--json"]).succeeded().json();
    assert_eq!(plan["messages"].as_array().unwrap().len(), 3, "{plan}");
    system.erase(&[id, "--yes"]).succeeded();
    assert_eq!((system.stored("below-write"), system.stored("orphan")), (0, 1));
    let did = system.caller.did().to_string();
    for option in ["--of", "--caller"] {
        let plan = system.erase(&[option, &did, "--dry-run", "--json"]).json();
        assert!(plan["messages"].to_string().contains("0xS:stock:count"), "{option}: {plan}");
    }
    system.erase(&["--caller", &did, "--yes"]).succeeded();
    assert_eq!(system.stored("orphan"), 0);
    system.assert_audit_is_sound();
}
