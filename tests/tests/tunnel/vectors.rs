//! The framing against `cmtp-spec/vectors/tunnel.json`.

use cmtp_base::tunnel::split_message;
use data_encoding::HEXLOWER;
use serde_json::{Value, json};

#[test]
fn messages_split_as_in_the_vectors() {
    // [TUN-2] [TUN-3]
    let file = include_str!("../../../cmtp-spec/vectors/tunnel.json");
    let file: Value = serde_json::from_str(file).unwrap();
    let cases = file["testGroups"][0]["tests"].as_array().unwrap();
    assert_eq!(file["numberOfTests"], cases.len());
    for case in cases {
        let input = HEXLOWER.decode(case["input"].as_str().unwrap().as_bytes()).unwrap();
        let message = input.repeat(case["repeat"].as_u64().unwrap() as usize);
        let datagrams = split_message(message.into()).ok();
        let lengths = datagrams.map(|all| Vec::from_iter(all.iter().map(|it| it.len())));
        assert_eq!(json!(lengths), case["lengths"], "{}", case["comment"]);
    }
}
