//! Commands that root runs on the directory of a service user, who has planted links there.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use cmtp_tests::{Node, OutputExt, binary, stdout_of};

const USER: u32 = 65_534;

struct Machine {
    folder: tempfile::TempDir,
}

impl Machine {
    /// Creates the user's `data` and `state`, and `root/secret`, which only root can reach.
    fn new() -> Self {
        let machine = Self { folder: tempfile::tempdir().unwrap() };
        fs::set_permissions(machine.path(""), fs::Permissions::from_mode(0o755)).unwrap();
        fs::create_dir(machine.path("data")).unwrap();
        Node::start_in(&machine.path("data"), "", &[]).kill();
        machine.run("api-key add first --for shop --state state").succeeded();
        let owner = format!("{USER}:{USER}");
        stdout_of(
            Command::new("chown")
                .args(["-R", &owner, "data", "state"])
                .current_dir(machine.path("")),
        );
        fs::create_dir(machine.path("root")).unwrap();
        fs::set_permissions(machine.path("root"), fs::Permissions::from_mode(0o700)).unwrap();
        fs::write(machine.path("root/secret"), "secret").unwrap();
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    fn plant(&self, link: &str, target: &str) {
        let _missing = fs::remove_file(self.path(link));
        symlink(self.path(target), self.path(link)).unwrap();
        lchown(self.path(link), Some(USER), Some(USER)).unwrap();
    }

    fn run(&self, line: &str) -> Output {
        let mut command = Command::new(binary("cmtpd"));
        command
            .args(line.split(' '))
            .current_dir(self.path(""))
            .env("CMTPD_DATA", self.path("data"));
        command.output().unwrap()
    }

    #[track_caller]
    fn assert_untouched(&self) {
        assert_eq!(fs::read_to_string(self.path("root/secret")).unwrap(), "secret");
        assert_eq!(fs::read_dir(self.path("root")).unwrap().count(), 1);
        assert_eq!(owner(&self.path("root")), 0);
    }
}

fn owner(path: &Path) -> u32 {
    path.metadata().unwrap().uid()
}

#[test]
fn no_command_follows_a_planted_link() {
    let machine = Machine::new();
    for (link, target, command) in [
        ("data/online.keys.lock", "root/secret", "keys rotate"),
        ("state/shop/api-keys.json", "root/new", "api-key add second --for shop --state state"),
        ("data/node.key.offline", "root/secret", "keys export-root exported --no-passphrase"),
        ("state/other", "root", "door policy --for other --state state"),
        ("state/backup", "root", "backup state/backup"),
    ] {
        machine.plant(link, target);
        machine.run(command);
        machine.assert_untouched();
        fs::remove_file(machine.path(link)).unwrap();
    }
    machine.plant("data/notes", "root/secret");
    machine.run("backup monday").succeeded();
    assert!(!machine.path("monday/notes").exists());

    fs::write(machine.path("sudoers"), "secret").unwrap();
    fs::set_permissions(machine.path("sudoers"), fs::Permissions::from_mode(0o640)).unwrap();
    machine.plant("data/notes", "sudoers");
    lchown(machine.path("data"), None, Some(0)).unwrap();
    machine.run("backup tuesday").succeeded();
    assert!(!machine.path("tuesday/notes").exists());
}

#[test]
fn a_node_that_root_starts_runs_as_the_owner() {
    let machine = Machine::new();
    let node = Node::start_in(&machine.path("data"), "", &[]);
    let tasks = fs::read_dir(format!("/proc/{}/task", node.id())).unwrap();
    for status in tasks.filter_map(|task| fs::read_to_string(task.ok()?.path().join("status")).ok())
    {
        assert!(status.contains(&format!("Uid:\t{USER}\t{USER}\t0\t{USER}")), "{status}");
    }
}

#[test]
fn the_operators_own_files_may_be_private() {
    let machine = Machine::new();
    fs::write(machine.path("root/node.toml"), "").unwrap();
    for command in [
        "keys export-root root/root.key --no-passphrase",
        "keys rotate --root root/root.key --config root/node.toml",
        "backup root/monday",
        "journal check --data root/monday",
        "restore root/monday --root root/root.key",
    ] {
        machine.run(command).succeeded();
    }
    machine.plant("state/cert", "root/secret");
    for (file, cause) in
        [("root/secret", "no certificate in it"), ("state/cert", "ermission denied")]
    {
        let door = format!("door --state state --listen 127.0.0.1:0 --cert {file} --key {file}");
        assert!(machine.run(&door).exited(1).err().contains(cause), "{file}");
    }
    let owners = ["root/root.key", "root/monday/online.keys", "data/online.keys"];
    assert_eq!(owners.map(|it| owner(&machine.path(it))), [0, USER, USER]);
}

#[test]
fn a_link_or_a_setting_leads_root_to_no_directory_of_its_own() {
    let machine = Machine::new();
    machine.plant("state/link", "root");
    let config = format!("data = {:?}\n", machine.path("root"));
    fs::write(machine.path("state/data.toml"), config).unwrap();
    let config = format!("[policy]\nfolder = {:?}\n", machine.path("root"));
    fs::write(machine.path("state/policy.toml"), config).unwrap();
    for file in ["state/data.toml", "state/policy.toml"] {
        lchown(machine.path(file), Some(USER), Some(USER)).unwrap();
    }
    let bank = cmtp_tests::Home::new().did;
    for command in [
        "did --data state/link",
        "did --data state/link/below",
        "backup state/link/monday",
        &format!("peer add bank cmtp://{bank}@127.0.0.1:1 --callers a --config state/policy.toml"),
    ] {
        assert!(machine.run(command).exited(1).err().contains("ermission denied"), "{command}");
        machine.assert_untouched();
    }
    let mut did = Command::new(binary("cmtpd"));
    did.args(["did", "--config"]).arg(machine.path("state/data.toml"));
    assert!(did.output().unwrap().exited(1).err().contains("to confirm, pass --data"));
    machine.assert_untouched();
}

#[test]
fn a_restore_reads_a_backup_as_its_owner() {
    let machine = Machine::new();
    machine.run("backup monday").succeeded();
    machine.plant("monday/notes", "root/secret");
    machine.run("restore monday --data disk/new").succeeded();
    assert_eq!(owner(&machine.path("disk/new/online.keys")), USER);
    assert!(!machine.path("disk/new/notes").exists());
    assert!(machine.run("restore monday --data root").exited(1).err().contains("give both"));
    machine.assert_untouched();
}
