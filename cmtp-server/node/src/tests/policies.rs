//! Checks that a node follows its policy directory.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::{Digest, Fqmn, Pattern, Scope};
use cmtp_policy::{Decider, Policies};
use cmtp_server_core::access::listener_policy::ListenerPolicy;
use cmtp_server_core::access::policies::ActivePolicies;
use cmtp_server_core::access::presented::PresentedTokens;
use cmtp_server_core::access::recheck::{CallerRights, Unauthorized};
use cmtp_server_core::access::token::Grant;
use cmtp_server_core::config::Config;
use cmtp_server_store::clock::now;
use cmtp_server_store::journal::check_journal;
use cmtp_server_store::node_keys::NodeKeys;
use cmtp_spec::{EntryType, Status};

use crate::Node;

fn active(node: &Node) -> Arc<Decider> {
    node.pipeline().iam.policies.get()
}

async fn poll(node: &Node) {
    node.pipeline().iam.policies.poll(&node.pipeline().ledger).await;
}

fn policies(node: &Node) -> Digest {
    active(node).policies().digest()
}

fn write(dir: &Path, text: &str) {
    fs::write(dir.join("policies/default.cedar"), text).unwrap();
}

#[tokio::test]
async fn activates_a_valid_set_after_two_identical_polls() {
    // [POL-11]
    let dir = tempfile::tempdir().unwrap();
    let node = Node::open(&Config::new(dir.path())).await.unwrap();
    let first = policies(&node);
    write(dir.path(), "permit (principal, action, resource);");
    poll(&node).await;
    assert_eq!(policies(&node), first, "one poll may have seen a partial file");
    poll(&node).await;
    let second = policies(&node);
    assert_ne!(second, first);
    write(dir.path(), "permit (principal, action);");
    for _ in 0..3 {
        poll(&node).await;
        assert_eq!(policies(&node), second);
    }
    let metrics = node.monitor().metrics_text();
    assert!(metrics.contains("cmtpd_policy_reloads_total{result=\"invalid\"} 1"), "{metrics}");
    assert!(metrics.contains("cmtpd_policy_reloads_total{result=\"ok\"} 1"), "{metrics}");
    fs::rename(dir.path().join("policies"), dir.path().join("away")).unwrap();
    poll(&node).await;
    poll(&node).await;
    assert_eq!(policies(&node), second, "a missing directory is not an empty set");
    fs::create_dir(dir.path().join("policies")).unwrap();
    node.reload_policies().await;
    assert_eq!(policies(&node), Policies::load(&dir.path().join("policies")).unwrap().digest());
    assert!(active(&node).policies().is_enabled());
    node.close();
}

#[tokio::test]
async fn a_written_file_needs_no_poll_unless_another_has_changed() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::open(&Config::new(dir.path())).await.unwrap();
    let announce = async |file: &str| {
        node.pipeline().iam.policies.load_written(&node.pipeline().ledger, file).await;
    };
    let first = policies(&node);
    write(dir.path(), "permit (principal, action, resource);");
    announce("allow.cedar").await;
    assert_eq!(policies(&node), first, "the other file may be partly copied");
    announce("default.cedar").await;
    assert_ne!(policies(&node), first);
    node.close();
}

#[tokio::test]
async fn journals_a_set_once_across_restarts() {
    // [POL-10]
    let dir = tempfile::tempdir().unwrap();
    let config = Config::new(dir.path());
    let journalled = async |config: &Config| {
        let node = Node::open(config).await.unwrap();
        node.close();
        let key = NodeKeys::load_or_create(dir.path()).unwrap();
        let mut notes = Vec::new();
        let checked = check_journal(&dir.path().join("journal"), &key.public(), |entry| {
            if entry.entry.entry_type == EntryType::POLICY {
                notes.push(entry.entry.seal);
            }
        });
        checked.unwrap();
        notes
    };
    let first = journalled(&config).await;
    assert_eq!(first, [Policies::load(&config.policy_folder()).unwrap().digest()]);
    assert_eq!(journalled(&config).await, first);
    fs::remove_file(dir.path().join("policies/default.cedar")).unwrap();
    // An emptied directory stays empty.
    assert_eq!(journalled(&config).await.len(), 2);
    assert_eq!(fs::read_dir(dir.path().join("policies")).unwrap().count(), 0);
}

#[tokio::test]
async fn invalid_set_or_missing_directory_prevents_startup() {
    let dir = tempfile::tempdir().unwrap();
    let config = Config { policy: Some(dir.path().join("x")), ..Config::new(dir.path()) };
    let error = Node::open(&config).await.err().unwrap().to_string();
    assert!(error.contains("/x") && error.contains("No such file"), "{error}");
    let config = Config::new(dir.path());
    fs::create_dir(dir.path().join("policies")).unwrap();
    write(dir.path(), "\npermit;");
    let error = Node::open(&config).await.err().unwrap().to_string();
    assert!(error.contains("default.cedar, line 2"), "{error}");
}

#[tokio::test]
async fn misspelled_policy_is_accepted_only_if_already_active() {
    // [POL-15]
    let dir = tempfile::tempdir().unwrap();
    fs::create_dir(dir.path().join("policies")).unwrap();
    let misspelled = "@id(\"old\") forbid (principal, action, resource in Fqmn::\"0xSW:a\");";
    write(dir.path(), misspelled);
    let config = Config::new(dir.path());
    let error = Node::open(&config).await.err().unwrap().to_string();
    assert!(error.contains("default.cedar, line 1, policy old"), "{error}");
    // An older release accepted this set.
    let store = ActivePolicies::open(&config, ListenerPolicy::default()).unwrap();
    let digest = store.get().policies().digest();
    assert!(store.check(Some(digest)).is_ok() && store.check(None).is_err());

    write(dir.path(), "permit (principal, action, resource);");
    let node = Node::open(&config).await.unwrap();
    let first = policies(&node);
    write(dir.path(), misspelled);
    node.reload_policies().await;
    assert_eq!(policies(&node), first);
    let old = Policies::load(&dir.path().join("policies")).unwrap();
    node.pipeline().iam.policies.replace(old).await;
    let more = "@id(\"new\") forbid (principal, action, resource);";
    write(dir.path(), &format!("{misspelled}\n{more}"));
    node.reload_policies().await;
    let active = active(&node);
    assert_eq!(active.policies().ids().collect::<Vec<_>>(), ["new", "old"]);
}

#[tokio::test]
async fn rechecks_every_target_after_a_policy_change() {
    // [STT-3] [STT-7]
    let dir = tempfile::tempdir().unwrap();
    let node = Node::open(&Config::new(dir.path())).await.unwrap();
    let keys = NodeKeys::load_or_create(dir.path()).unwrap();
    let scope = Scope::new(vec![], vec![Pattern::parse("0xS:**").unwrap()]).unwrap();
    let grant = Grant { to: keys.public(), scope, lifetime: Duration::from_secs(60) };
    let token = grant.mint(&keys, now() / 1_000_000).unwrap();
    let iam = &node.pipeline().iam;
    let token = Arc::new(iam.verify(token.as_bytes(), now()).unwrap());
    let policy_caller = iam.policy_caller(&token, &iam.policies.get());
    let [above, color, size] = ["0xSW:0x001", "0xSW:0x001:color", "0xSW:0x001:size"]
        .map(|it| Fqmn::parse_target(it).unwrap());
    let alone = CallerRights::new(iam, &token, &policy_caller, PresentedTokens::default(), &above);
    let batch = alone.clone().with(&[color, size.clone()]);
    assert!(alone.may(&size));
    assert_eq!((alone.check(now()), batch.check(now())), (Ok(()), Ok(())));
    let forbids = "forbid (principal, action, resource == Fqmn::\"0xS:0x001:size\");";
    fs::write(dir.path().join("policies/size.cedar"), forbids).unwrap();
    node.reload_policies().await;
    assert_eq!(alone.check(now()), Ok(()));
    assert!(!alone.may(&size));
    assert_eq!(batch.stream_rights(now()).err(), Some(Unauthorized::Denied));
    let refusal = batch.check(now()).unwrap_err();
    assert_eq!(refusal.status, Status::FORBIDDEN);
    assert!(refusal.detail.contains("0xSW:0x001:size"), "{}", refusal.detail);
    node.close();
}
