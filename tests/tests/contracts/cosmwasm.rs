//! Contracts that are slow to build. `tests/run cosmwasm` builds them and runs these tests.

use std::fs;

use cmtp_tests::root;
use serde_json::json;

use super::scene::{ALL, Person, executed_again, has, on_both_engines};
use super::tools::Workshop;

#[tokio::test]
#[ignore = "tests/run cosmwasm"]
async fn cw721_base_mints_transfers_and_describes_itself() {
    // [CON-22]
    on_both_engines(async |node| {
        let (ada, bob) = (Person::new(node, ALL).await, Person::new(node, ALL).await);
        let message = json!({ "name": "Ships", "symbol": "SHIP" });
        ada.install("ships", "cw721_base", json!({ "message": message })).await;
        let uri = "https://example.com/1.json";
        let mint = json!({ "mint": { "token_id": "1", "owner": ada.did, "token_uri": uri } });
        has(&bob.says("0xAW:ships", &mint).await, "400 ");
        ada.json("0xAW:ships", mint).await;
        let transfer = json!({ "transfer_nft": { "recipient": bob.did, "token_id": "1" } });
        has(&bob.says("0xAW:ships", &transfer).await, "400 ");
        let transferred = ada.send("0xAW:ships", transfer.to_string()).await;
        has(&executed_again(node, &transferred), "0: executed again");
        let token = bob.json("0xA:ships", json!({ "all_nft_info": { "token_id": "1" } })).await;
        assert_eq!([&token["access"]["owner"], &token["info"]["token_uri"]], [&bob.did, uri]);
        for query in ["get_config", "get_all_info"] {
            let info = bob.json("0xA:ships", json!({ query: {} })).await;
            assert_eq!(info["num_tokens"], 1);
            assert_eq!(info["contract_info"]["creator"], ada.did);
        }
    })
    .await;
}

#[tokio::test]
#[ignore = "tests/run cosmwasm"]
async fn the_greeter_runs_on_cosmwasm_std_3() {
    on_both_engines(async |node| {
        let ada = Person::new(node, ALL).await;
        ada.install("greeter", "rust_greeter", json!({})).await;
        let greeted = ada.send("0xAW:greeter", r#"{"greet":["Ada"]}"#).await;
        has(&executed_again(node, &greeted), "0: executed again");
        assert_eq!(ada.says(r#"0xA:greeter:hello_world:["Bob"]"#, "").await, "Hello, Bob!");
        assert_eq!(ada.says("0xA:greeter:count", "").await, "1");
        // The JSON parser computes with floats here.
        let rejected = ada.says("0xAW:greeter", r#"{"greet":[25e-1]}"#).await;
        has(&rejected, "floating point `2.5`");
    })
    .await;
}

#[test]
#[ignore = "tests/run cosmwasm"]
fn the_rust_template_builds_and_a_rejected_instruction_is_named_by_its_line() {
    let workshop = Workshop::new();
    has(&workshop.run("new rust --lang rust"), "0: created");
    fs::copy(root().join("tests/interop/published/Cargo.lock"), workshop.file("rust/Cargo.lock"))
        .unwrap();
    has(&workshop.run("test rust"), "0: 6 passed, 0 failed");
    let simd = "+ 1; std::hint::black_box(std::arch::wasm32::u64x2_splat(count))";
    let line = workshop.edit("rust/src/lib.rs", "+ 1", simd);
    has(&workshop.run("build rust"), &format!("{line}: a node would reject this: "));
}
