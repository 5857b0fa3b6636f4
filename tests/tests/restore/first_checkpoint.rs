//! A backup during which a new log gets its first checkpoint.

use std::fs;
use std::process::{Command, Stdio};

use cmtp_tests::witness::until;
use cmtp_tests::{Fixture, Node, OutputExt, binary, copy};

use super::{FAST_LOG, path, save, stop};

#[test]
fn a_backup_has_no_checkpoint_that_is_later_than_its_journal() {
    let mut fixture = Fixture::start(FAST_LOG);
    let [early, backup] = ["early", "backup"].map(|name| fixture.home.file(name));
    stop(&mut fixture.node);
    copy(fixture.node.data(), &early);
    fs::remove_dir_all(early.join("log")).unwrap();
    fixture.node.restart();
    save(&fixture, "later.cmtp");
    stop(&mut fixture.node);

    // The first sync is that of the copied journal.
    let mut slow = Command::new("strace");
    slow.args(["--follow-forks", "--output=/dev/null", "--inject=fsync:delay_enter=2s:when=1"]);
    slow.arg(binary("cmtpd")).args(["backup", path(&backup), "--data", path(&early)]);
    let running = slow.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    until("the journal is copied", || {
        let journals = [backup.join("unfinished/journal"), backup.join("journal")];
        let has_file = |it: &_| fs::read_dir(it).is_ok_and(|mut it| it.next().is_some());
        journals.iter().any(has_file).then_some(())
    });
    copy(&fixture.node.data().join("log"), &early.join("log"));
    running.wait_with_output().unwrap().succeeded();

    Node::stopped(&fixture.home.file("restored"))
        .cmtpd(&["restore", path(&backup), "--keep-api-keys"])
        .succeeded();
}
