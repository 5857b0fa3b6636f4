//! Backups, erasures, policy commands and checkpoints on members that are not all up to date.

use std::fs;
use std::path::Path;
use std::thread;

use cmtp_spec::limits;
use cmtp_tests::cluster::{Cluster, fails, succeeds, write_policies};
use cmtp_tests::load::entries;
use cmtp_tests::mesh::write_peer;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, Volume, reserve_port};

use crate::cluster::{CONFIG, User};

const ALL: &str = "permit (principal, action, resource);";
const NO_COLOR: &str = "forbid (principal, action, resource in Fqmn::\"0xS:0x001\");";

/// Starts a cluster whose member 1 always leads, because member 2 stays a learner.
fn with_learner() -> Cluster {
    let mut cluster = Cluster::start(CONFIG, 1);
    cluster.add(&cluster.file("learner"));
    cluster.command(&["cluster", "check"]);
    cluster
}

/// Asserts that a backup fails and leaves nothing, and returns its error.
fn backup_fails(member: &Node, to: &Path) -> String {
    let error = fails(member, &["backup", to.to_str().unwrap()]);
    assert!(!to.exists(), "{error}");
    error
}

#[test]
fn a_member_without_its_first_copy_is_neither_backed_up_nor_recovered() {
    // [CLU-47]
    let cluster = Cluster::start(CONFIG, 1);
    let (data, to) = (cluster.file("new"), cluster.file("backup"));
    // The leader cannot reach it.
    let [public, listen] = [(); 2].map(|()| format!("127.0.0.1:{}", reserve_port()));
    let invitation = cluster.command(&["cluster", "invite"]);
    let join = ["cluster", "join", invitation.trim(), "--address", &public, "--listen", &listen];
    succeeds(&Node::stopped(&data), &join);
    let mut member = Node::start_in(&data, CONFIG, &[]);
    assert!(backup_fails(&member, &to).contains("not finished copying"));

    // A copy that was interrupted has entries, but not the snapshot that follows them.
    member.kill();
    let part = cluster.file("part");
    cluster.command(&["backup", part.to_str().unwrap()]);
    fs::remove_dir_all(data.join("journal")).unwrap();
    fs::rename(part.join("journal"), data.join("journal")).unwrap();
    assert!(backup_fails(&member, &to).contains("not finished copying"));
    for option in ["--dry-run", "--yes"] {
        let error = fails(&member, &["cluster", "recover", option, "--root", &cluster.root()]);
        assert!(error.contains("catching up"), "{error}");
    }
}

#[test]
fn a_stuck_member_is_backed_up_only_once_it_has_caught_up() {
    // [CLU-47]
    let volume = Volume::new(48);
    let mut cluster = Cluster::start(CONFIG, 1);
    cluster.add(&volume.path().join("data"));
    cluster.command(&["cluster", "check"]);
    let (user, to) = (User::new(&cluster[1]), cluster.file("backup"));
    let frozen = volume.freeze();
    user.body(&cluster[1].url("0xSW:0x001:color"), &["--data", "blue"]);
    let error = backup_fails(&cluster[2], &to);
    assert!(error.contains("back up another member"), "{error}");

    drop(frozen);
    let length = entries(&cluster[1]).len() as u64;
    let output = cluster[2].cmtpd(&["backup", to.to_str().unwrap(), "--json"]);
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    let backup = output.json();
    assert!(backup["entries"].as_u64() >= Some(length), "{backup}");
}

#[test]
fn a_member_without_a_leader_is_backed_up_only_when_stopped() {
    // [CLU-47]
    let mut cluster = Cluster::start(CONFIG, 3);
    let removed = cluster.remove(3);
    cluster.command(&["cluster", "check"]);
    cluster[1].kill();
    until("the survivor has no leader", || {
        (!cluster[2].cmtpd(&["cluster", "status"]).status.success()).then_some(())
    });
    let to = cluster.file("backup");
    let errors = thread::scope(|scope| {
        let of_removed = scope.spawn(|| backup_fails(&removed, &cluster.file("removed")));
        [backup_fails(&cluster[2], &to), of_removed.join().unwrap()]
    });
    for error in errors {
        assert!(error.contains("reaches no leader") && error.contains("stop this one"), "{error}");
    }

    cluster[2].kill();
    // A backup may be the only way to save the journal beside damaged Raft files.
    fs::write(cluster[2].data().join("cluster/raft/applied"), "damaged").unwrap();
    let output = cluster[2].cmtpd(&["backup", to.to_str().unwrap()]);
    let reach = format!("has {} entries, and nothing after 2", entries(&cluster[2]).len());
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    for part in ["the backup was made", &reach] {
        assert!(output.err().contains(part), "{output:?}");
    }
    let restore = ["restore", to.to_str().unwrap(), "--root", &cluster.root()];
    succeeds(&Node::stopped(&cluster.file("restored")), &restore);
}

#[test]
fn a_repeated_erasure_names_the_members_that_have_not_finished() {
    // [CLU-48]
    let mut cluster = with_learner();
    let (user, root) = (User::new(&cluster[1]), cluster.root());
    let erase = |selector: [&'static str; 2]| {
        [&["erase", "--forget", "--yes", "--root", &root][..], &selector].concat()
    };
    let selectors = [["--of", "0xS:0x001:secret"], ["--name", "ada"]];
    user.body(&cluster.url("0xSW:0x001:secret"), &["--data", "blue"]);
    cluster.command(&["member", "add", "ada", &Home::new().did, "--root", &root]);
    let error = fails(&cluster[2], &erase(["--of", "0xS:0x001:misspelled"]));
    assert!(error.contains("no message matches"), "{error}");

    cluster[2].kill();
    for selector in [selectors, selectors].concat() {
        let error = fails(&cluster[1], &erase(selector));
        assert!(error.contains("not confirmed by member 2;"), "{selector:?}: {error}");
    }
    cluster[2].restart();
    cluster.command(&["cluster", "check"]);
    let error = fails(&cluster[1], &erase(["--of", "0xS:0x001:misspelled"]));
    assert!(error.contains("no message matches"), "{error}");
    for selector in selectors {
        // Only the repetition of an unconfirmed erasure succeeds without a match.
        for (id, code) in [(2, 1), (1, 0), (1, 1)] {
            let error = cluster[id].cmtpd(&erase(selector)).exited(code).err();
            assert!(error.contains("every member has completed"), "{error}");
        }
    }

    // A member that lacks a message must not confirm that none is left.
    cluster[2].kill();
    user.body(&cluster[1].url("0xSW:0x001:secret"), &["--data", "green"]);
    cluster[2].restart();
    let output = until("the member erases", || {
        Some(cluster[2].cmtpd(&erase(selectors[0]))).filter(|it| it.status.success())
    });
    assert!(output.out().contains("forgotten"), "{output:?}");
}

#[test]
fn an_erasure_names_the_replaced_data_of_every_member() {
    // [ERA-13]
    let cluster = with_learner();
    let root = cluster.root();
    let erase = ["erase", "--forget", "--yes", "--root", &root, "--of", "0xS:0x001:secret"];
    for (holder, operator) in [(1, 2), (2, 1)] {
        let replaced = cluster[holder].data().join("before-restore-20270101T000000.000Z");
        fs::create_dir(&replaced).unwrap();
        User::new(&cluster[1]).body(&cluster.url("0xSW:0x001:secret"), &["--data", "blue"]);
        // The second run matches nothing.
        for _ in 0..2 {
            let error = fails(&cluster[operator], &erase);
            assert!(error.contains(&format!("member {holder}: {}", replaced.display())), "{error}");
        }
        fs::remove_dir(replaced).unwrap();
        succeeds(&cluster[operator], &erase);
    }
}

#[test]
fn older_files_do_not_undo_a_change_from_another_member() {
    // [CLU-50]
    let cluster = with_learner();
    let peer = Home::new().did;
    let write = |part: &str, id: u64, version: &str| match part {
        "policies" => write_policies(&cluster[id], &format!("{ALL} // {version}")),
        "peers" => {
            write_peer(cluster[id].data(), "shop", &peer, "", &format!("{ALL} // {version}"))
        }
        _ => {
            let config = format!("{CONFIG}[names]\n{version} = \"0xS:echo\"\n");
            fs::write(cluster[id].data().join("cmtpd.toml"), config).unwrap();
        }
    };
    let apply = |id: u64, option: &[&str]| {
        let file = cluster[id].data().join("cmtpd.toml");
        let apply = ["cluster", "apply", "--yes", "--config", file.to_str().unwrap()];
        cluster[id].cmtpd(&[&apply[..], option].concat())
    };
    let is_rejected = |id: u64, part: &str| {
        let error = apply(id, &[]).exited(1).err();
        assert!(error.contains(&format!("last change of the cluster's {part}")), "{error}");
    };
    for part in ["configuration", "policies", "peers"] {
        write(part, 2, "older");
        write(part, 1, "newer");
        apply(1, &[]).succeeded();
        is_rejected(2, part);
        // An edit does not make older files current.
        write(part, 2, "edited");
        is_rejected(2, part);

        write(part, 2, "newer");
        assert!(apply(2, &[]).succeeded().out().contains("already has"));
        write(part, 2, "newest");
        apply(2, &[]).succeeded();
        is_rejected(1, part);
        apply(1, &["--force"]).succeeded();
        write(part, 2, "newer");
    }
}

#[test]
fn a_node_erases_between_cluster_init_and_its_restart() {
    let cluster = Cluster::single_node(CONFIG, None);
    User::new(&cluster[1]).body(&cluster[1].url("0xSW:0x001:secret"), &["--data", "blue"]);
    let address = format!("127.0.0.1:{}", reserve_port());
    succeeds(&cluster[1], &["cluster", "init", "--address", &address]);
    let erase = ["erase", "--forget", "--yes", "--root", &cluster.root(), "--of", "0xS:0x001"];
    assert!(succeeds(&cluster[1], &erase).contains("forgotten"));
}

#[test]
fn policy_commands_use_the_policies_in_force() {
    // [CLU-49]
    let mut cluster = with_learner();
    let caller = Home::new().did;
    let explain = ["policy", "explain", "--as", &caller, "--target", "0xS:0x001:color"];
    let run = |member: &Node, arguments: &[&str]| {
        let output = member.cmtpd(arguments);
        (output.out(), output.err())
    };
    write_policies(&cluster[1], ALL);
    write_peer(cluster[1].data(), "shop", &Home::new().did, "read = [\"0xS:**\"]", ALL);
    cluster.command(&["cluster", "apply", "--yes"]);
    let check = succeeds(&cluster[1], &["policy", "check"]);
    let forwarded = [&explain[..], &["--peer", "shop"]].concat();
    for id in [1, 2] {
        for arguments in [&explain[..], &forwarded] {
            let (result, notes) = run(&cluster[id], arguments);
            assert!(result.starts_with("allowed") && notes.is_empty(), "{id}: {result}{notes}");
        }
        assert_eq!(succeeds(&cluster[id], &["policy", "check"]), check);
    }

    write_policies(&cluster[1], &format!("{ALL}\n{NO_COLOR}"));
    let (result, notes) = run(&cluster[1], &explain);
    assert!(result.starts_with("allowed") && notes.contains("differ"), "{result}{notes}");
    let (result, notes) = run(&cluster[1], &["policy", "check"]);
    assert!(result == check && notes.contains("differ"), "{result}{notes}");
    let files = cluster[1].data().join("policies");
    let of_files = [&explain[..], &[files.to_str().unwrap()]].concat();
    assert!(run(&cluster[1], &of_files).0.starts_with("denied"));

    // Invalid files fail the check, and do not change what is in force.
    cluster.command(&["cluster", "apply", "--yes"]);
    write_policies(&cluster[1], "permit");
    assert!(fails(&cluster[1], &["policy", "check"]).contains("a.cedar"));
    assert!(run(&cluster[1], &explain).0.starts_with("denied"));

    cluster.command(&["cluster", "check"]);
    cluster[2].kill();
    for arguments in [&explain[..], &forwarded] {
        let (result, notes) = run(&cluster[2], arguments);
        assert!(result.starts_with("denied") && notes.contains("may be behind"), "{result}{notes}");
    }
}

fn checkpoint(member: &Node) -> String {
    fs::read_to_string(member.data().join("log/0/checkpoint")).unwrap_or_default()
}

/// Returns the cosignature lines of member `id`.
fn cosignatures(note: &str, id: u64) -> Vec<&str> {
    note.split_inclusive('\n').filter(|line| line.contains(&format!("/member/{id} "))).collect()
}

/// Returns a killed cluster whose last checkpoint only member 1 has cosigned.
fn with_one_cosignature() -> Cluster {
    let mut cluster = with_learner();
    cluster[2].kill();
    User::new(&cluster[1]).body(&cluster[1].url("0xSW:0x001:color"), &["--data", "blue"]);
    until("the leader has cosigned all entries", || {
        let note = checkpoint(&cluster[1]);
        let is_last = note.lines().nth(1)? == entries(&cluster[1]).len().to_string();
        (is_last && cosignatures(&note, 1).len() == 1).then_some(())
    });
    cluster[1].kill();
    cluster
}

/// Restarts both members, and asserts that the checkpoint gets one line of each.
fn assert_cosigned_once(cluster: &mut Cluster) {
    cluster[1].restart();
    // A member opens its log before it serves.
    cluster.command(&["cluster", "invite"]);
    assert_eq!(cosignatures(&checkpoint(&cluster[1]), 1).len(), 1);
    cluster[2].restart();
    let note = until("member 2 has cosigned", || {
        Some(checkpoint(&cluster[1])).filter(|note| !cosignatures(note, 2).is_empty())
    });
    assert_eq!([1, 2].map(|id| cosignatures(&note, id).len()), [1, 1], "{note}");
}

#[test]
fn a_restart_repeats_no_cosignature() {
    // [LOG-25]
    assert_cosigned_once(&mut with_one_cosignature());
}

#[test]
fn a_checkpoint_full_of_repeated_cosignatures_shrinks() {
    // [LOG-25]
    let mut cluster = with_one_cosignature();
    let mut note = checkpoint(&cluster[1]);
    let line = cosignatures(&note, 1)[0].to_owned();
    while (note.len() + line.len()) as u64 <= limits::CHECKPOINT_MAX {
        note += &line;
    }
    fs::write(cluster[1].data().join("log/0/checkpoint"), note).unwrap();
    assert_cosigned_once(&mut cluster);
}
