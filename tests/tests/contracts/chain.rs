//! Chain features that contracts expect: capabilities, queries and migrate versions.

use cmtp_codec::Digest;
use cmtp_spec::remedies;
use cmtp_tests::modules::{built, module};
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::scene::{ALL, Person, code, executed_again, has, said, start};

/// The result of a query that the probe `contract` makes.
async fn query(caller: &Person, contract: &str, query: Value) -> String {
    caller.does(&format!("0xA:{contract}:do"), json!([["chain", query.to_string()]])).await
}

fn info_of(address: &str) -> Value {
    json!({ "wasm": { "contract_info": { "contract_addr": address } } })
}

fn decoded(result: &str) -> Value {
    let json: Value = serde_json::from_str(result).expect(result);
    let bytes = BASE64.decode(json["ok"]["ok"].as_str().expect(result).as_bytes()).unwrap();
    serde_json::from_slice(&bytes).unwrap()
}

/// The probe with a custom section `cw_migrate_version`.
fn probe_at(version: &str) -> Vec<u8> {
    let section = format!("\x12cw_migrate_version{version}");
    [&built("probe")[..], &[0, section.len() as u8], section.as_bytes()].concat()
}

#[tokio::test]
async fn the_features_of_cosmwasm_std_deploy_and_unknown_ones_do_not() {
    // [CON-9]
    let node = start("");
    let ada = Person::new(&node, ALL).await;
    let deploy = async |capability: &str| {
        let export = format!(r#"(func (export "requires_{capability}"))"#);
        said(&ada.deploy(&module(&export, "")).await)
    };
    for known in ["staking", "stargate", "ibc2", "cosmwasm_3_0"] {
        has(&deploy(known).await, r#"{"code":"#);
    }
    for unknown in ["osmosis", "cosmwasm_9_9"] {
        has(&deploy(unknown).await, &format!("466 it requires the capability {unknown}"));
    }
}

#[tokio::test]
async fn a_contract_can_handle_an_unsupported_query_and_the_operator_is_not_blamed_for_a_message() {
    // [CON-9]
    let node = start("");
    let ada = Person::new(&node, ALL).await;
    ada.install("a", "probe", json!({})).await;
    assert_eq!(
        query(&ada, "a", json!({ "bank": { "balance": {} } })).await,
        r#"{"error":{"unsupported_request":{"kind":"bank.balance"}}}"#
    );
    let message = json!({ "id": 0, "reply_on": "never", "msg": { "staking": { "delegate": {} } } });
    let response = json!({ "ok": { "messages": [message] } }).to_string();
    let answer = ada.send("0xAW:a", json!({ "do": [["respond", response]] }).to_string()).await;
    has(&said(&answer), "501 the contract needs the message staking.delegate");
    assert_eq!(answer.remedy(), Some(remedies::FIX_REQUEST.0));
}

#[tokio::test]
async fn contract_info_comes_from_the_record_and_is_a_read_across_owners() {
    // [CON-22]
    let node = start("");
    let (ada, bob) = (Person::new(&node, ALL).await, Person::new(&node, ALL).await);
    let own = ada.install("own", "probe", json!({})).await;
    let fixed = ada.install("fixed", "probe", json!({ "upgrade": "immutable" })).await;
    bob.install("undeclared", "probe", json!({})).await;
    bob.install("declared", "probe", json!({ "reads": ["0xA:code:info:*"] })).await;
    let narrow = Person::new(&node, "--read 0xA:own:do --read 0xA:declared:do").await;
    let id = u64::from_str_radix(&code("probe")[..16], 16).unwrap();
    let expected = |admin: Option<&str>| json!({ "code_id": id, "creator": ada.did, "admin": admin, "pinned": false, "ibc_port": null });
    assert_eq!(decoded(&query(&narrow, "own", info_of(&own)).await), expected(Some(&ada.did)));
    assert_eq!(decoded(&query(&narrow, "own", info_of(&fixed)).await), expected(None));
    assert_eq!(decoded(&query(&bob, "declared", info_of(&fixed)).await), expected(None));
    has(
        &query(&bob, "undeclared", info_of(&own)).await,
        "declared that it reads 0xA:code:info:own",
    );
    has(&query(&narrow, "declared", info_of(&own)).await, "needs permission for 0xA:code:info:own");
    assert_eq!(
        query(&narrow, "own", info_of(&bob.did)).await,
        json!({ "error": { "no_such_contract": { "addr": bob.did } } }).to_string()
    );
    let write = json!({ "do": [["chain", info_of(&own).to_string()]] }).to_string();
    has(&executed_again(&node, &bob.send("0xAW:declared", write).await), "0: executed again");
}

#[tokio::test]
async fn migrate_gets_the_old_migrate_version_and_runs_only_if_it_changes() {
    // [CON-20]
    let node = start("");
    let ada = Person::new(&node, ALL).await;
    ada.install("a", "probe", json!({})).await;
    ada.does("0xAW:a", json!([["put", "migrations", "from"]])).await;
    let mut major = 1;
    let mut upgrade = async |module: &[u8], message: Value| {
        major += 1;
        assert!(ada.deploy(module).await.is_success());
        let (code, version) = (Digest::of(module).to_string(), format!("{major}.0.0"));
        let settings = json!({ "code": code, "version": version, "message": message });
        ada.send("0xAW:code:upgrade:a", settings.to_string()).await
    };
    let (none, one, most) = (built("probe"), probe_at("1"), probe_at(&u64::MAX.to_string()));
    for (module, message) in [(&none, None), (&one, None), (&one, None), (&one, Some(json!({})))] {
        has(&executed_again(&node, &upgrade(module, message.into()).await), "0: executed again");
    }
    has(&said(&upgrade(&one, json!({ "do": [] })).await), "400 the migrate version stays 1");
    for module in [&most, &none] {
        has(&executed_again(&node, &upgrade(module, Value::Null).await), "0: executed again");
    }
    let log = ada.does("0xA:a", json!([["get", "migrations"]])).await;
    assert_eq!(log, format!("from none none 1 {}", u64::MAX));
    for invalid in ["", "+1", "1.0", "18446744073709551616"] {
        has(&said(&ada.deploy(&probe_at(invalid)).await), "466 its section cw_migrate_version");
    }
}
