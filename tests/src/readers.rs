//! The user that each reader names for a journalled call.

use std::fs;

use cmtp_codec::{Replay, Verified, Withheld};
use serde_json::{Value, json};

use crate::{Home, Node, stdout_of};

/// Asserts that the readers of the journal and of `proof` name `user` as the node's word, or
/// nobody. They must name nobody in a copy without the admit layer.
///
/// # Panics
/// If a reader fails, or names another user.
pub fn assert_readers_name(node: &Node, proof: &Verified<Replay>, user: Option<&str>) {
    let home = Home::empty();
    let cmtp =
        |arguments: &[&str]| stdout_of(home.command().args(arguments).args(["--pin", &node.did]));
    let parsed = |text: String| serde_json::from_str::<Value>(&text).expect("JSON");
    let receipt = proof.message.seal.receipt.as_ref().expect("a receipt");
    let entry = receipt.statement.first_index.expect("an index") + u64::from(receipt.offset);
    let data = node.data().display().to_string();
    let shown = parsed(cmtp(&["audit", "show", &data, &entry.to_string(), "--json"]));
    assert_eq!(shown["user"], json!(user), "{shown}");

    let file = home.file("proof.cmtp").display().to_string();
    let page = home.file("page.html").display().to_string();
    for (withheld, user) in [(&[][..], user), (&[Withheld::Layer(1)], None)] {
        let copy = proof.withhold(withheld);
        fs::write(&file, copy.untrusted().to_stored()).expect("the file is written");
        let described = cmtp_view::Call::of(&copy.untrusted().links).user;
        assert_eq!(described.as_deref(), user);
        let view = parsed(cmtp(&["inspect", &file, "--json"]));
        assert_eq!(view["door"]["user"]["id"], json!(user), "{view}");
        assert_eq!(view["layers"][0]["grade"] == "recorded by node", user.is_some(), "{view}");
        cmtp(&["audit", "replay", &file, "--html", &page]);
        for text in [cmtp(&["verify", &file]), fs::read_to_string(&page).expect("the page")] {
            match user {
                Some(user) => {
                    let says = format!("recorded by the node, which says that {user} asked");
                    assert!(text.contains(&says), "{text}");
                }
                None => assert!(!text.contains("says that") && !text.contains("by door"), "{text}"),
            }
        }
    }
}
