//! Third-party contracts, as published in their registry.

use cmtp_tests::until;
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::scene::{ALL, Person, executed_again, has, on_both_engines, start};

fn binary(message: &Value) -> String {
    BASE64.encode(message.to_string().as_bytes())
}

#[tokio::test]
async fn a_token_a_stake_a_group_and_a_multisig_work_together() {
    let node = start("");
    let (ada, bob) = (Person::new(&node, ALL).await, Person::new(&node, ALL).await);
    let first = json!([{ "address": ada.did, "amount": "1000" }]);
    let message =
        json!({ "name": "Coin", "symbol": "COIN", "decimals": 2, "initial_balances": first });
    let coin = ada.install("coin", "cw20_base", json!({ "message": message })).await;
    let transfer =
        |to: &str, amount: &str| json!({ "transfer": { "recipient": to, "amount": amount } });
    let balance = async |of: &str| {
        bob.json("0xA:coin", json!({ "balance": { "address": of } })).await["balance"].clone()
    };
    ada.json("0xAW:coin", transfer(&bob.did, "50")).await;
    bob.json("0xAW:coin", transfer(&ada.did, "10")).await;
    has(&bob.says("0xAW:coin", transfer(&ada.did, "41")).await, "400 Overflow");
    assert_eq!([balance(&ada.did).await, balance(&bob.did).await], ["960", "40"]);
    has(&bob.says("0xA:coin:token_info", "").await, r#""total_supply":"1000""#);

    // The token notifies the stake contract of coins, and the stake contract has it return them.
    let message = json!({ "denom": { "cw20": coin }, "tokens_per_weight": "10", "min_bond": "10", "unbonding_period": { "time": 0 } });
    let stake = ada.install("stake", "cw4_stake", json!({ "message": message })).await;
    let bond = json!({ "contract": stake, "amount": "30", "msg": binary(&json!({ "bond": {} })) });
    bob.json("0xAW:coin", json!({ "send": bond })).await;
    assert_eq!(bob.json("0xA:stake", json!({ "member": { "addr": bob.did } })).await["weight"], 3);
    bob.json("0xAW:stake", json!({ "unbond": { "tokens": "20" } })).await;
    bob.json("0xAW:stake", json!({ "claim": {} })).await;
    assert_eq!([balance(&bob.did).await, balance(&stake).await], ["30", "10"]);

    // [CON-8] The multisig queries the group for its members at the height of a proposal.
    let members = [&ada, &bob].map(|it| json!({ "addr": it.did, "weight": 1 }));
    let group = ada
        .install(
            "group",
            "cw4_group",
            json!({ "message": { "admin": ada.did, "members": members } }),
        )
        .await;
    let founded = cmtp_tests::wire::now() / 1_000_000;
    let message = json!({ "group_addr": group, "threshold": { "absolute_count": { "weight": 2 } }, "max_voting_period": { "time": 3600 } });
    let settings = json!({ "message": message, "reads": ["0xA:group:*"] });
    let board = ada.install("board", "cw3_flex_multisig", settings).await;
    ada.json("0xAW:coin", transfer(&board, "100")).await;
    until("the next block", async || cmtp_tests::wire::now() / 1_000_000 > founded).await;
    let pay = json!({ "wasm": { "execute": { "contract_addr": coin, "msg": binary(&transfer(&bob.did, "70")), "funds": [] } } });
    for title in ["first", "second", "third"] {
        ada.json(
            "0xAW:board",
            json!({ "propose": { "title": title, "description": "", "msgs": [pay] } }),
        )
        .await;
    }
    let eve = Person::new(&node, ALL).await;
    ada.json(
        "0xAW:group",
        json!({ "update_members": { "add": [{ "addr": eve.did, "weight": 1 }], "remove": [] } }),
    )
    .await;
    let (vote, execute) = (
        json!({ "vote": { "proposal_id": 3, "vote": "yes" } }),
        r#"{"execute":{"proposal_id":3}}"#,
    );
    has(&eve.says("0xAW:board", &vote).await, "400 Unauthorized");
    has(&bob.says("0xAW:board", execute).await, "400 ");
    bob.json("0xAW:board", vote).await;
    has(&executed_again(&node, &bob.send("0xAW:board", execute).await), "0: executed again");
    assert_eq!([balance(&bob.did).await, balance(&board).await], ["100", "30"]);
    assert_eq!(
        bob.json("0xA:board", json!({ "reverse_proposals": {} })).await["proposals"][0]["title"],
        "third"
    );
}

#[tokio::test]
async fn cw1_whitelist_forwards_the_calls_of_its_admins() {
    // [CON-9] It exports `requires_staking`.
    on_both_engines(async |node| {
        let (ada, bob) = (Person::new(node, ALL).await, Person::new(node, ALL).await);
        let message = json!({ "admins": [ada.did], "mutable": true });
        let proxy = ada.install("proxy", "cw1_whitelist", json!({ "message": message })).await;
        let greeter = ada.install("greeter", "greeter", json!({})).await;
        let greet = binary(&json!({ "greet": ["Ada"] }));
        let greet = json!({ "wasm": { "execute": { "contract_addr": greeter, "msg": greet, "funds": [] } } });
        let (target, forward) = (format!("0xAW:{proxy}"), json!({ "execute": { "msgs": [greet] } }));
        has(&bob.says(&target, &forward).await, "400 Unauthorized");
        ada.json(&target, json!({ "update_admins": { "admins": [bob.did] } })).await;
        has(&executed_again(node, &bob.send(&target, forward.to_string()).await), "0: executed again");
        assert_eq!(ada.says("0xA:greeter:count", "").await, "1");
    })
    .await;
}
