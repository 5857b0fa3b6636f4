//! Malicious modules, run while another caller writes to State.

use std::collections::BTreeSet;
use std::fs;
use std::time::Duration;

use cmtp_tests::contracts::{Callers, Person, send_hostile};
use cmtp_tests::modules::{compile_bombs, hostile};
use cmtp_tests::{is_full_size, size};

use super::scene::start;

#[test]
fn each_is_stopped_with_its_status_while_state_is_written() {
    // [CON-5] [CON-6]
    assert!(hostile().len() >= 200);
    // One module of each status is enough for the node: `engines::` runs them all without it.
    let mut modules = hostile();
    let mut statuses = BTreeSet::new();
    modules.retain(|(.., status)| statuses.insert(status.0) || is_full_size());
    modules.extend(compile_bombs().into_iter().take(size(1, usize::MAX)));
    let node = start("");
    let sending = async |eve: &Person| send_hostile(eve, 0, &modules).await;
    let writes = Callers::new(&node).beside((1, Duration::from_millis(100)), sending);
    println!("{} modules beside {} writes", modules.len(), writes.len());
    assert_eq!(node.wakes("contract-clock").len(), 1, "they ran as machine code");
    let threads = fs::read_dir(format!("/proc/{}/task", node.id())).unwrap();
    let mut stats = threads.filter_map(|it| fs::read_to_string(it.ok()?.path().join("stat")).ok());
    let worker = stats.find(|it| it.contains("(contract)")).unwrap();
    assert_eq!(worker.split(' ').nth(40), Some("3"), "a worker's policy is SCHED_BATCH");
}
