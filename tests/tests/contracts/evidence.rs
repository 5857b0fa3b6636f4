//! `changes` entries: visibility, use in audits, and expiry.

use std::fs;

use cmtp_contract::Changes;
use cmtp_spec::EntryType;
use cmtp_tests::archive::{Maker, Plan};
use cmtp_tests::load::pieces;
use cmtp_tests::{Node, Verdict, until};
use serde_json::json;

use super::scene::{ALL, Person, Shell, executed_again, has, rebuild, start};

fn holds(bytes: &[u8], text: &str) -> bool {
    String::from_utf8_lossy(bytes).contains(text)
}

// The callers must run while `stop` blocks, or the node waits for them until its drain times out.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn storage_is_hidden_from_callers_and_an_audit_finds_forged_changes() {
    // [CON-13] [CON-17]
    let mut node = start("");
    let (ada, dora) = (Person::new(&node, ALL).await, Person::new(&node, ALL).await);
    ada.install("auction", "probe", json!({})).await;
    ada.does("0xAW:auction", json!([["put", "bid-of-ada", "sealed-bid"], ["put", "n", "7654320"]]))
        .await;
    let answer = dora
        .send("0xAW:auction", json!({ "do": [["scan", "", "", 1], ["count", "n"]] }).to_string())
        .await;
    node.stop();
    let pieces = pieces(&node);
    let last = pieces.iter().rev().find_map(Changes::of).unwrap();
    for text in ["bid-of-ada", "sealed-bid", "7654321"] {
        assert!(
            holds(&last.encode(), text) && !holds(&answer.to_saved().to_stored(), text),
            "{text}"
        );
    }
    assert!(!holds(&fs::read(node.data().join("index")).unwrap(), "sealed-bid"));
    // Forge journals in which Ada's or Dora's call wrote something else.
    for (from, expected) in [
        ("nothing", "0: executed again"),
        (
            "sealed-bid",
            "bid-of-ada as read: the node has `sealed-bid`, but re-execution gives `other`",
        ),
        ("7654321", "is not the one that the message names"),
    ] {
        let folder = tempfile::tempdir().unwrap();
        let mut maker = Maker::new(
            folder.path(),
            Plan { entries: 0, file_entries: 99, commit_entries: 9, is_archive: false },
        );
        for piece in &pieces {
            let Some(mut changes) = Changes::of(piece) else {
                maker.entry_of(piece.entry);
                continue;
            };
            changes
                .written
                .values_mut()
                .flatten()
                .filter(|it| *it == from)
                .for_each(|it| *it = "other".into());
            maker.note(EntryType::CHANGES, &changes.encode());
        }
        maker.finish();
        let mut forged = Node::stopped(folder.path());
        forged.did.clone_from(&node.did);
        has(&executed_again(&forged, &answer), expected);
    }
}

#[tokio::test]
async fn old_contract_storage_expires_and_live_storage_stays() {
    // [CON-15] [CON-16]
    let mut shell = Shell::new("[retention]\nage = \"2h\"\nclock-wait = \"0s\"");
    shell.ok("for it in probe consents; do cmtp contract deploy $NODE/$it $BUILT/$it.wasm; done");
    let does = |shell: &Shell, steps: &str, file: &str| {
        shell.ok(&format!(r#"cmtp contract call $NODE/probe '{{"do":[{steps}]}}' --save {file}"#))
    };
    // The first entry is retained for `a`. The second must be too, or `b` would reappear.
    for steps in [
        r#"["put","a","1"],["put","b","1"]"#,
        r#"["del","b"]"#,
        r#"["put","c","old-value"]"#,
        r#"["del","c"]"#,
    ] {
        does(&shell, steps, "old");
    }
    does(&shell, r#"["count","n"]"#, "kept");
    shell.ok("cmtp contract call $NODE/consents give old-purpose");
    let erased = shell.ok("cmtpd erase --forget --of $ME --yes");
    has(&erased, "every contract is asked to remove this person's rows");
    has(&erased, "the contract consents accepted the request to forget");
    has(&erased, "the contract probe keeps its rows");
    assert_eq!(shell.ok("cmtp contract query $NODE/consents of $ME"), "{}");
    shell.ok("cmtp contract call $NODE/consents give news");
    shell.at(3);
    let is_gone = async || {
        // Nothing expires while the journal is read.
        tokio::time::sleep(std::time::Duration::from_millis(300)).await;
        let mut contents =
            pieces(&shell.node).into_iter().filter_map(|it| it.hidden.content(&it.entry.seal));
        !contents.any(|it| holds(&it, "old-value") || holds(&it, "old-purpose"))
    };
    until("old rows are gone", is_gone).await;
    rebuild(&mut shell.node);
    assert_eq!(does(&shell, r#"["scan","","","1"]"#, "new"), "a=1 n=1");
    assert_eq!(does(&shell, r#"["get","a"]"#, "newer"), "1");
    shell.node.stop();
    for (file, expected) in
        [("old", "has expired"), ("kept", "0: "), ("new", "as the node reports them")]
    {
        has(
            &shell.run(&format!("cmtp audit replay {file} --execute --archive $CMTPD_DATA")),
            expected,
        );
    }
    shell.ok("cmtp audit verify $CMTPD_DATA --decide; cmtpd journal check");
    // [AUD-17] The ten writes before the erasure can't be re-executed. The last call can.
    let audit = Verdict::of(shell.node.data(), &shell.node.did, "--execute");
    audit.assert_sound();
    assert!(audit.count("executed") > 0 && audit.count("not-executed") >= 10, "{audit:?}");
    // [AUD-17] A call that reads rows from an expired entry can't be checked.
    assert!(audit.unchecked().iter().any(|it| it.ends_with("after-gap")), "{audit:?}");
    assert_eq!(audit.unchecked().len() as u64, audit.count("not-executed"));
    shell.node.read_by_peer();
}
