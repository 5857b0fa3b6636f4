//! The fallbacks for systems other than Linux are as durable as its own calls.

use std::fs;
use std::process::Command;

use cmtp_tests::load::{Caller, Receipt, check};
use cmtp_tests::{Node, OutputExt, Volume, binary};

use super::{CONFIG, cut_power, cut_power_after_large_commits};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acknowledged_writes_survive_a_power_cut() {
    cut_power(&PORTABLE).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_commits_survive_a_power_cut() {
    cut_power_after_large_commits(&PORTABLE).await;
}

#[tokio::test]
async fn a_finished_backup_survives_a_power_cut() {
    let node = Node::start(CONFIG);
    let caller = Caller::new(&node);
    let mut connection = caller.connect().await;
    let request = caller.write(&connection, "0xSW:0x001:color", "blue");
    let received = [Receipt::of(&caller.insist(&mut connection, &request).await)];
    for wrapper in [&PORTABLE[..1], &PORTABLE] {
        let volume = Volume::new(48);
        fs::create_dir(volume.path().join("new")).unwrap();
        let mut backup = Command::new(wrapper[0]);
        backup.args(&wrapper[1..]).arg(binary("cmtpd")).arg("backup");
        backup.arg(volume.path().join("new/backup")).arg("--data").arg(node.data());
        backup.output().unwrap().succeeded();
        let left = volume.copy();
        left.mount();
        let mut compare = Command::new("diff");
        compare.arg("--recursive").args([&volume, &left].map(|it| it.path().join("new")));
        compare.output().unwrap().succeeded();
        check(&Node::stopped(&left.path().join("new/backup")), &received, wrapper.len());
    }
}

const PORTABLE: [&str; 2] = ["env", "CMTP_TEST_PORTABLE=1"];
