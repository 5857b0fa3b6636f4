//! Watches of State, begun while others write.

use cmtp_client::{Change, State, Watched};
use cmtp_tests::Node;
use cmtp_tests::load::Caller;
use futures::future::join_all;

const ALL: [&str; 6] = ["--scope", "0xS:**", "--write", "0xS:**", "--scope", "0xE:**"];

fn put(key: &str, version: u64) -> Option<Watched> {
    Some(Watched::Put { key: key.to_owned(), version })
}

#[tokio::test]
async fn no_change_is_missed_or_told_twice() {
    let node = Node::start("");
    let state = State::new(Caller::allowed(&node, &ALL).channel());
    let mut watchers = Vec::new();
    for version in 1..=100 {
        state.write("0x001:key", Change::put("x")).await.unwrap();
        let (state, above) = (state.clone(), if version % 20 == 1 { "0x001" } else { "0x001:key" });
        let watcher = async move {
            let mut watch = state.watch(above).await.unwrap();
            let Some(Watched::Put { version: listed, .. }) = watch.next().await.unwrap() else {
                panic!("the key is there")
            };
            assert!(listed >= version);
            assert_eq!(watch.next().await.unwrap(), Some(Watched::CaughtUp));
            for version in listed + 1..=100 {
                assert_eq!(watch.next().await.unwrap(), put("0x001:key", version));
            }
            watch
        };
        watchers.extend((version % 10 == 1).then(|| tokio::spawn(watcher)));
    }
    let watches = join_all(watchers).await;
    state
        .write_all("0x001", [("key", Change::remove()), ("key:below", Change::put("y"))])
        .await
        .unwrap();
    for mut watch in watches.into_iter().map(Result::unwrap) {
        assert_eq!(
            watch.next().await.unwrap(),
            Some(Watched::Delete { key: "0x001:key".to_owned(), version: 101 })
        );
        assert_eq!(watch.next().await.unwrap(), put("0x001:key:below", 1));
    }
}

#[tokio::test]
async fn a_watch_shows_only_what_its_caller_may_read() {
    // [STT-5] [EVT-3]
    let node = Node::start("");
    let owner = State::new(Caller::allowed(&node, &ALL).channel());
    let scope = ["--scope", "0xS:0x001", "--scope", "0xS:0x001:mine", "--scope", "0xE:**"];
    let guest = State::new(Caller::allowed(&node, &scope).channel());
    let write = async || {
        owner.write_all("0x001", ["hers", "mine"].map(|key| (key, Change::put("x")))).await.unwrap()
    };
    write().await;
    for other in ["0x002", "0x001:hers"] {
        assert!(guest.watch(other).await.is_err(), "{other}");
    }
    let mut watch = guest.watch("0x001").await.unwrap();
    write().await;
    for told in [put("0x001:mine", 1), Some(Watched::CaughtUp), put("0x001:mine", 2)] {
        assert_eq!(watch.next().await.unwrap(), told);
    }
}
