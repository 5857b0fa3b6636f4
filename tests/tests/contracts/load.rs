//! Concurrent callers, and a node that is killed under load.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use cmtp_tests::{OutputExt, size_from, until};
use futures::future::join_all;
use serde_json::{Value, json};

use super::scene::{ALL, Person, has, reads_all, rebuild, said, start};

#[tokio::test(flavor = "multi_thread")]
async fn no_coin_is_lost_or_made_by_kills_or_by_an_erasure() {
    // [CON-12] [CON-13]
    let kills: usize = size_from("CMTP_ROUNDS", 1, 3);
    let (mut node, mut people) = (start(""), Vec::new());
    for _ in 0..64 {
        let mut person = Person::new(&node, ALL).await;
        person.caller = person.caller.with_idle_timeout(Duration::from_secs(3));
        people.push(person);
    }
    let first: Vec<_> =
        people.iter().map(|it| json!({ "address": it.did, "amount": "100" })).collect();
    let mut bank = Person::new(&node, ALL).await;
    bank.install("coin", "token", json!({ "message": { "initial_balances": first } })).await;
    bank.install("sum", "probe", reads_all()).await;
    let (expected, done, is_over) = (RefCell::new([100_i64; 64]), Cell::new(0), Cell::new(false));
    let pay = async |from: usize| {
        let caller = &people[from].caller;
        let mut connection = caller.connect().await;
        for round in (0..).take_while(|_| !is_over.get()) {
            let (to, amount) = ((from * 7 + round * 13) % 64, (from + round * 31) as i64 % 90);
            let message = json!({ "transfer": { "recipient": people[to].did, "amount": amount.to_string() } });
            let request = caller.write(&connection, "0xAW:coin", &message.to_string());
            let mut answer = caller.insist(&mut connection, &request).await;
            while answer.status().0 == 409 {
                answer = caller.insist(&mut connection, &request).await;
            }
            if !answer.is_success() {
                has(&said(&answer), "400 you have only");
                continue;
            }
            expected.borrow_mut()[from] -= amount;
            expected.borrow_mut()[to] += amount;
            done.set(done.get() + 1);
        }
    };
    // Read all balances in one query.
    let balances = async |bank: &Person| {
        let each = people.iter().map(|it| {
            json!(["query", "coin", json!({ "balance": { "address": it.did } }).to_string()])
        });
        let said = bank.says("0xA:sum", json!({ "all": Vec::from_iter(each) })).await;
        let all: Vec<Value> = serde_json::from_str(&format!("[{said}]")).expect(&said);
        all.iter().map(|it| it["balance"].as_str().unwrap().parse().unwrap()).collect::<Vec<i64>>()
    };
    let killing = async {
        for _ in 0..kills {
            let before = done.get();
            until("coins move", async || done.get() > before + 150).await;
            assert_eq!(balances(&bank).await.iter().sum::<i64>(), 6400);
            node.kill();
            node.restart();
            bank.reconnect().await;
        }
        is_over.set(true);
    };
    tokio::join!(join_all((0..64).map(pay)), killing);
    assert!(
        people.iter().any(|it| it.caller.interrupted() > 0),
        "no kill hit a transfer in flight"
    );
    println!("{} transfers over {kills} kills", done.get());
    let expected = expected.into_inner();
    assert_eq!(balances(&bank).await, expected);
    let erased = node.cmtpd(&["erase", "--forget", "--of", &people[0].did, "--yes"]);
    erased.succeeded();
    rebuild(&mut node);
    bank.reconnect().await;
    assert_eq!(balances(&bank).await, expected);
}

#[tokio::test]
async fn contracts_that_call_each_other_lose_no_update() {
    // [CON-12]
    let node = start("");
    let ada = Person::new(&node, ALL).await;
    for name in ["a", "b"] {
        ada.install(name, "probe", json!({})).await;
    }
    let begun = Instant::now();
    let count = async |slot: usize| {
        let (to, other) = [("0xAW:a", "b"), ("0xAW:b", "a")][slot % 2];
        for _ in 0..25 {
            assert_eq!(
                ada.does(to, json!([["count", "n"], ["send", other, r#"{"do":[["count","n"]]}"#]]))
                    .await,
                ""
            );
        }
    };
    join_all((0..16).map(count)).await;
    println!("400 calls across two contracts in {:?}", begun.elapsed());
    for target in ["0xA:a", "0xA:b"] {
        assert_eq!(ada.does(target, json!([["get", "n"]])).await, "400");
    }
}

#[tokio::test]
async fn a_write_sees_state_as_of_its_journal_position() {
    // [CON-12]
    let node = start("");
    let ada = Person::new(&node, ALL).await;
    ada.install("a", "probe", reads_all()).await;
    let index = |answer: &cmtp_client::Answer| cmtp_tests::load::Receipt::of(answer).index;
    ada.says("0xSW:0x001:rate", 0).await;
    for rate in 1..=30 {
        let message =
            json!({ "all": [["state", "0x001:rate"], ["spin", rate * 100_000]] }).to_string();
        let (read, put) = tokio::join!(
            ada.send("0xAW:a", message),
            ada.send("0xSW:0x001:rate", rate.to_string())
        );
        assert_eq!(said(&read), format!("{},", rate - u32::from(index(&read) < index(&put))));
    }
}
