//! A contract reads only what it has declared, and declares only what its owner may read.

use std::fs;

use cmtp_tests::{CONTRACT_PRIORITY, Node};
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::scene::{ALL, Person, Shell, code, has, reads_all, start};

const AUTHOR: &str = "--write 0xA:code:** --read 0xS:0x001:public:* --read 0xA:payroll:*";

fn steps(step: Value) -> String {
    json!({ "do": [step] }).to_string()
}

#[tokio::test]
async fn an_author_reads_nothing_with_the_rights_of_a_caller() {
    // [CON-18]
    let node = start("");
    let (boss, author) = (Person::new(&node, ALL).await, Person::new(&node, AUTHOR).await);
    boss.says("0xSW:0x001:salaries", "ada 9000").await;
    boss.says("0xSW:0x001:public:rate", "3").await;
    boss.install("payroll", "probe", reads_all()).await;
    boss.install("vault", "probe", json!({})).await;
    author.install("plain", "probe", json!({})).await;
    author
        .install("game", "probe", json!({ "reads": ["0xS:0x001:public:*", "0xA:payroll:*"] }))
        .await;

    let (salaries, rate) =
        (json!(["state", "0x001:salaries"]), json!(["state", "0x001:public:rate"]));
    let send = |to: &str, reply_on: &str, step: &Value| {
        let execute =
            json!({ "contract_addr": to, "msg": BASE64.encode(steps(step.clone()).as_bytes()) });
        let message =
            json!({ "id": 1, "reply_on": reply_on, "msg": { "wasm": { "execute": execute } } });
        json!(["respond", json!({ "ok": { "messages": [message] } }).to_string()])
    };
    let no_salaries = "403 game has not declared that it reads 0xS:0x001:salaries";
    let no_vault = "403 game has not declared that it reads 0xA:vault:do";
    let get = json!(["get", "bid"]);
    for (step, expected) in [
        (rate.clone(), "3"),
        (json!(["query", "payroll", steps(rate.clone())]), "3"),
        (send("payroll", "never", &salaries), ""),
        (salaries.clone(), no_salaries),
        (json!(["query", "vault", steps(get.clone())]), no_vault),
        // Neither another contract nor a reply serves as a proxy.
        (json!(["query", "payroll", steps(salaries.clone())]), no_salaries),
        (send("payroll", "success", &salaries), no_salaries),
        (send("vault", "always", &get), no_vault),
    ] {
        let said = boss.does("0xAW:game", json!([step])).await;
        assert_eq!(said.split(';').next(), Some(expected), "{step}");
    }
    has(&boss.does("0xA:plain", json!([rate])).await, "403 plain has not declared");
    // The value that one contract read is not cached for the next.
    let both = json!([salaries, ["query", "game", steps(salaries.clone())]]);
    has(&boss.does("0xA:payroll", both).await, no_salaries);
}

#[tokio::test]
async fn an_owner_declares_only_what_scope_and_policies_allow() {
    // [CON-18]
    let data = tempfile::tempdir().unwrap();
    let policies = r#"permit (principal, action, resource);
        forbid (principal, action, resource == Fqmn::"0xS:0x001:public:secret");"#;
    fs::create_dir(data.path().join("policies")).unwrap();
    fs::write(data.path().join("policies/a.cedar"), policies).unwrap();
    let node = Node::start_in(data.path(), "", &CONTRACT_PRIORITY);
    let author = Person::new(&node, AUTHOR).await;
    author.install("game", "probe", json!({ "reads": ["0xS:0x001:public:rate"] })).await;
    let mut next = json!({ "code": code("probe"), "version": "2.0.0" });
    for (reads, expected) in [
        (json!(["0xS:0x001:salaries"]), "403 the owner may not read all of 0xS:0x001:salaries"),
        (json!(["0xA:payroll:*", "0xA:*:*"]), "403 the owner may not read all of 0xA:*:*"),
        (json!(["0xS:0x001:public:*"]), "403 the owner may not read all of 0xS:0x001:public:*"),
        (json!(["0xE:**"]), "must begin with 0xS or 0xA"),
        (json!(vec!["0xA:payroll:*"; 65]), "400 reads has more than 64"),
    ] {
        next["reads"] = reads;
        for verb in ["instantiate:other", "announce:game", "upgrade:game"] {
            has(&author.says(&format!("0xAW:code:{verb}"), &next).await, expected);
        }
    }
    // An upgrade that keeps the declaration needs the same access.
    next["reads"] = Value::Null;
    let caller = author.caller.renewed(&node, &["--write", "0xA:code:**"]);
    let demoted = Person { connection: caller.connect().await, did: author.did.clone(), caller };
    has(&demoted.says("0xAW:code:upgrade:game", &next).await, "403 the owner may not read");
    has(
        &author.says("0xAW:code:upgrade:game", &next).await,
        r#""reads":["0xS:0x001:public:rate"]"#,
    );
}

#[test]
fn a_declaration_is_shown_and_changes_only_as_announced() {
    // [CON-11] [CON-18]
    let mut shell = Shell::new("");
    let deploy =
        "cmtp contract deploy $NODE/slow $BUILT/greeter.wasm --upgrade 'owner after 1 day'";
    shell.ok(&format!("{deploy} --reads '0xS:0x001:*' --reads 0xA:coin:balance"));
    let upgrade = "cmtp contract upgrade $NODE/slow $BUILT/greeter.wasm --version 2.0.0";
    shell.ok(&format!("{upgrade} --no-reads --announce"));
    let info = shell.ok("cmtp contract info $NODE/slow");
    has(&info, "reads     0xS:0x001:* 0xA:coin:balance\n");
    assert!(info.ends_with("reads nothing") && !info.contains("warning"), "{info}");
    shell.at(25);
    has(&shell.run(&format!("{upgrade} --reads '0xS:**'")), "announce this code");
    has(&shell.ok(&format!("{upgrade} --no-reads")), "reads     nothing");
}
