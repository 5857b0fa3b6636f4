//! Pruning with kills, a full disk and damaged files.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use cmtp_codec::journal::{Hidden, Record};
use cmtp_spec::Opcode;
use cmtp_tests::{KillPoint, Volume, binary, copy, files, until};

use super::{AGES, Scene, base_in, strays};

impl Scene {
    /// Returns the record of the last write to State.
    fn last_write(&self) -> Record {
        self.pieces().into_iter().rfind(|it| it.entry.opcode == Opcode::SW).unwrap()
    }

    /// Returns the files of the journal that contain `bytes`.
    fn files_with(&self, bytes: &[u8]) -> Vec<PathBuf> {
        let all = fs::read_dir(self.journal()).unwrap().map(|it| it.unwrap().path());
        let has = |file: Vec<u8>| file.windows(bytes.len()).any(|it| it == bytes);
        all.filter(|it| fs::read(it).is_ok_and(has)).collect()
    }

    /// Flips a bit in the first occurrence of `bytes` in the journal.
    fn damage(&self, bytes: &[u8]) -> PathBuf {
        let path = self.files_with(bytes).remove(0);
        let mut file = fs::read(&path).unwrap();
        let at = file.windows(bytes.len()).position(|it| it == bytes).unwrap();
        file[at] ^= 1;
        fs::write(&path, file).unwrap();
        path
    }
}

#[tokio::test]
async fn a_start_finishes_or_undoes_each_step() {
    // [PRU-3]
    let no_pruning = "age = \"3h\"";
    let mut scene = Scene::new(no_pruning);
    scene.says("put ~0x001:color red");
    let key = scene.last_write().hidden.keys.0;
    scene.add_entries(300);
    let end = scene.expire_at(4).await;
    scene.stop();
    let (data, before) = (scene.node.data().to_owned(), scene.home.file("before"));
    copy(&data, &before);
    let file = |name: &str| vec![data.join("journal").join(name)];
    let set_ages = |ages| fs::write(data.join("cmtpd.toml"), Scene::config(ages)).unwrap();
    scene.clock.set("+8h");
    for (call, files) in [
        ("fsync", file("kept-0.records-unfinished")),
        ("rename", file("kept-0.keys-unfinished")),
        ("rename", file("kept-0.entries-unfinished")),
        ("/^rename", file("base")),
        ("fdatasync", file("00000000000000000000.keys")),
        ("/^unlink", file("00000000000000000000.entries")),
        ("/^rename", file("00000000000000000000.wal")),
    ] {
        fs::remove_dir_all(&data).unwrap();
        copy(&before, &data);
        scene.node.restart();
        let kill = KillPoint::arm(scene.node.id(), call, 1, &files);
        set_ages(AGES);
        let _or_killed = Command::new("env")
            .args(scene.clock.variables())
            .arg(binary("cmtpd"))
            .args(["reload", "--data"])
            .arg(&data)
            .output();
        kill.wait();
        scene.node.kill();
        // The start alone must clean up.
        set_ages(no_pruning);
        scene.node.restart();
        scene.stop();
        assert_eq!(strays(&data), [] as [PathBuf; 0], "{call} {files:?}");
        assert_eq!(scene.files_with(&key).len(), 1, "{call} {files:?}");
        set_ages(AGES);
        scene.node.restart();
        scene.is_pruned_until(end).await;
        scene.stop();
        assert_eq!(scene.last_write().hidden.keys.0, key);
        assert_eq!(
            scene.audit(&data, &["--since", "2h"])["counts"]["findings"],
            0,
            "{call} {files:?}"
        );
        fs::remove_dir_all(scene.home.file("audited")).unwrap();
    }
    scene.node.restart();
    scene.cmtpd("erase --forget --of 0xS:0x001:color --yes");
    assert_eq!(scene.files_with(&key), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn pruning_works_on_a_full_disk() {
    // [PRU-3] [JRN-20]
    let volume = Volume::new(64);
    let mut scene = Scene::in_folder(volume.path(), AGES);
    scene.says("put ~0x001:color red");
    scene.add_entries(1_000);
    scene.says("call ~0xS:echo -d last-echo");
    let end = scene.expire_at(4).await;
    // The ballast would take the space of the reserve while the sweep uses that.
    scene.loses("last-echo").await;
    // No WAL file is moved from here on.
    let reserve = scene.journal().join("reserve-room.unfinished");
    fs::remove_file(&reserve).unwrap();
    until("an idle node replaces a lost reserve", async || reserve.exists()).await;
    let ballast = volume.fill();
    scene.at(8);
    scene.is_pruned_until(end).await;
    until("the reserve is back for the next pruning", async || reserve.exists()).await;
    drop(ballast);
    until("the node serves", async || scene.says("get ~0x001:color") == "red").await;
    scene.is_sound_lately();
}

#[tokio::test]
async fn damage_to_a_needed_commit_stops_pruning_until_a_repair() {
    // [PRU-2] [JRN-24] [JRN-25]
    let mut scene = Scene::new("age = \"3h\"");
    scene.says("call ~0xS:echo -d old-echo");
    let call = scene.pieces().into_iter().rfind(|it| it.entry.opcode == Opcode::S).unwrap();
    // The base stops before the write's segment, and keeps the last tile before it. The call must be in an earlier one.
    scene.add_entries(600);
    scene.says("put ~0x001:color red");
    let Hidden { content, keys, .. } = scene.last_write().hidden;
    scene.add_entries(600);
    let backup = scene.home.file("backup");
    scene.cmtpd(&format!("backup {}", backup.display()));
    let repair = format!("journal check --repair {}", backup.display());
    scene.stop();
    // Nothing needs the call.
    let of_call = scene.damage(&call.hidden.content);
    let of_write = scene.damage(&content);
    scene.node.restart();
    scene.configure(AGES);
    let end = scene.expire_at(4).await;
    scene.at(8);
    until("the node warns", async || scene.warns_of("because pruning fails")).await;
    assert!(scene.warns_of(of_write.file_name().unwrap().to_str().unwrap()));
    assert!(!of_call.exists() && of_write.exists());
    scene.stop();
    scene.cmtpd(&repair);
    scene.node.restart();
    scene.is_pruned_until(end).await;

    // The kept commit is repaired too, and so is the base.
    for bytes in [&content[..], &keys.0, &scene.last_write().entry.seal.0] {
        scene.stop();
        let name = scene.damage(bytes).file_name().unwrap().to_owned();
        assert!(name.to_str().unwrap().starts_with("kept-"));
        assert_eq!(scene.audit(scene.node.data(), &[])["verdict"], "invalid", "{name:?}");
        scene.cmtpd(&repair);
        scene.node.restart();
        assert_eq!(scene.says("get ~0x001:color"), "red", "{name:?}");
    }
    scene.stop();
    let mut file = fs::read(scene.journal().join("base")).unwrap();
    file[100] ^= 1;
    fs::write(scene.journal().join("base"), file).unwrap();
    assert_eq!(scene.audit(scene.node.data(), &[])["verdict"], "invalid");
    scene.node.restart();
    assert_eq!(scene.says("get ~0x001:color"), "red");
    assert!(files(&scene.journal(), &["records"]).len() < 6);
    scene.is_sound_lately();
}

#[tokio::test]
async fn a_backup_just_after_an_erasure_has_the_base() {
    // [ERA-2] [PRU-1]
    let mut scene = Scene::new(AGES);
    scene.says("put ~0x001:color red");
    scene.add_entries(300);
    scene.prune_at(8).await;
    scene.cmtpd("erase --forget --of 0xS:0x001:color --yes");
    scene.stop();
    let backup = scene.home.file("backup");
    scene.cmtpd(&format!("backup {}", backup.display()));
    assert_eq!(base_in(&backup), scene.base());
    assert!(!backup.join("journal/lock").exists());
    assert_eq!(files(&backup.join("journal"), &["unfinished"]), [] as [PathBuf; 0]);
}

#[tokio::test]
async fn a_repair_replaces_a_missing_base_and_missing_kept_commits() {
    // [JRN-25] [PRU-1]
    let mut scene = Scene::new(AGES);
    scene.says("put ~0x001:color red");
    scene.add_entries(300);
    scene.prune_at(8).await;
    scene.stop();
    let backup = scene.home.file("backup");
    scene.cmtpd(&format!("backup {}", backup.display()));
    let number = scene.base().segments[0].number;
    let kept = ["entries", "records", "keys"].map(|it| format!("kept-{number}.{it}"));
    for lost in [&["base".to_owned()][..], &kept[..1], &kept[..]] {
        lost.iter().for_each(|name| fs::remove_file(scene.journal().join(name)).unwrap());
        scene.cmtpd(&format!("journal check --repair {}", backup.display()));
        assert!(lost.iter().all(|name| scene.journal().join(name).exists()), "{lost:?}");
    }
    scene.node.restart();
    assert_eq!(scene.says("get ~0x001:color"), "red");
    scene.is_sound_lately();
}
