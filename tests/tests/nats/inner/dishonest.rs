//! A node that lists other inner calls than it has served. The test signs a real tree again, with the node's keys.

use std::path::Path;

use cmtp_codec::inner_calls::{Child, Children};
use cmtp_codec::journal::read_links;
use cmtp_codec::{Digest, Entry, KeyList, Layer, ListedKey, SigningKey};
use cmtp_spec::{EntryType, KeyUse, binding};
use cmtp_tests::archive::{Maker, Plan};
use cmtp_tests::load::pieces;
use cmtp_tests::wire::{online_seed, root_seed};
use cmtp_tests::{Home, Node, OutputExt, Verdict, assert_has};

use super::System;

/// Changes a parent's list.
type Lie = fn(&mut Vec<Child>);

/// Writes the last three reads of `node` to a new journal, and applies `lie` to the list of the last one.
/// Returns the entry of that parent.
fn sign_again(node: &Node, folder: &Path, lie: Lie) -> u64 {
    let plan = Plan { entries: 0, file_entries: 100, commit_entries: 1, is_archive: false };
    let mut maker = Maker::with_seeds(folder, plan, [root_seed(node), online_seed(node, "log")]);
    let key = SigningKey::from_seed(&online_seed(node, "layer")).unwrap();
    let mut keys = maker.key_list().keys.clone();
    keys.push(ListedKey { key: key.public(), key_use: KeyUse::LAYER, ..keys[0] });
    let list = KeyList::sign(maker.node(), 2, keys);
    maker.note(EntryType::KEYS, &list.to_bytes());
    maker.seal_with(key);

    let mut reads = pieces(node);
    reads.retain(|it| it.entry.entry_type == EntryType::EXCHANGE);
    let mut listed = Vec::new();
    for record in &reads[reads.len() - 3..] {
        let links = read_links(record.hidden.content(&record.entry.seal).unwrap(), 0).unwrap();
        let mut layers: Vec<Layer> = links.iter().map(|it| it.layer().unwrap().clone()).collect();
        let serve = layers.last_mut().unwrap();
        if let Some(field) = serve.public.iter_mut().find(|it| it.name.is(binding::CALLS_FIELD)) {
            lie(&mut listed);
            *field = Children(listed.clone()).field();
        }
        maker.time = maker.time.max(record.entry.time);
        let index = maker.next_index();
        let seal = maker.commit_piece(&layers, Entry { time: 0, ..record.entry }, None).hash;
        listed.push(Child { index, seal });
    }
    maker.finish();
    listed.last().unwrap().index
}

/// [INR-30] [INR-33]
#[tokio::test(flavor = "multi_thread")]
async fn an_unlisted_or_swapped_call_is_a_finding_and_fails_the_replay() {
    let mut system = System::start("", &[]).await;
    let (outer, listing) = system.order("0xS:shop:list").await;
    for _ in 0..2 {
        let inner = listing.call("stock.count", "");
        system.stock.next().await.reply("7").await;
        inner.await.unwrap();
    }
    listing.reply("").await;
    assert!(outer.await.unwrap().is_success());

    let table: [(Lie, &[&str], &str); 4] = [
        (|_| (), &[], "authentic, with 2 of 2 inner calls"),
        (|all| all.truncate(1), &["does not list it"], "1 of 1 inner call, 1 unlisted"),
        (Vec::clear, &["does not list it"; 2], "2 unlisted inner calls"),
        (|all| all[0].seal = Digest::ZERO, &["another message", "does not list it"], "1 swapped"),
    ];
    let did = system.node.did.as_str();
    for (lie, expected, summary) in table {
        let home = Home::empty();
        let folder = home.file("journal");
        let parent = sign_again(&system.node, &folder, lie).to_string();
        let findings = Verdict::of(&folder, did, "").findings();
        assert_eq!(findings.len(), expected.len(), "{findings:?}");
        assert_has(&findings.concat(), expected);

        let data = folder.to_str().unwrap();
        let proof = home.file("list.cmtp").display().to_string();
        home.cmtp(["audit", "show", data, &parent, "--pin", did, "--save", &proof]).succeeded();
        let replay = home.cmtp(["audit", "replay", &proof, "--archive", data, "--pin", did]);
        assert_has(&replay.exited(if expected.is_empty() { 0 } else { 4 }).both(), &[summary]);
    }
}
