//! The audit of a pruned journal.

use std::fs;

use cmtp_codec::journal::{Base, KeptSegment};
use cmtp_codec::{PublicKey, SigningKey};
use cmtp_tests::{Home, OutputExt, copy, files, reserve_port, until};
use serde_json::{Value, json};

use super::{AGES, Scene};

#[tokio::test]
async fn an_audit_names_the_period_that_it_could_not_check() {
    // [AUD-31]
    let port = reserve_port();
    let mut scene = Scene::new(&format!("{AGES}\n[http]\nlisten = \"127.0.0.1:{port}\""));
    let proof = scene.save("old-echo");
    scene.says("put ~0x001:color old-blue");
    scene.add_entries(600);
    scene.says("put ~0x001:color red");
    let early = Home::new();
    let early_audit = |scene: &Scene| {
        let data = scene.node.data().to_str().unwrap();
        let line = ["audit", "verify", data, "--pin", &scene.node.did, "--since", "2h"];
        scene.clock.cmtp(&early, &line)
    };
    early_audit(&scene).succeeded();
    scene.add_entries(600);
    scene.prune_at(8).await;
    scene.says("put ~0x001:color green");
    let verify = |scene: &Scene, source: &str, more: &str| {
        scene.run(format!("audit verify {source} --pin {} {more}", scene.node.did).trim_end())
    };
    let is_logged = async || verify(&scene, "~", "--log-only --since 2h").status.success();
    until("a checkpoint covers the last write", is_logged).await;
    let receipt = format!("--receipt {}", proof.display());
    let (archive, keys) = (scene.home.file("archive"), scene.home.file("keys"));
    scene
        .run(&format!("audit export ~ {} --with-keys {}", archive.display(), keys.display()))
        .succeeded();
    let url = format!("http://127.0.0.1:{port}/log/0 --key-list {}/key-list", archive.display());
    let first_bundle = scene.node.data().join("log/0/tile/entries/000");
    until("the bundles are gone", async || !first_bundle.exists()).await;
    for source in [
        format!("~ --decide --policies journal {receipt}"),
        format!("~ --log-only {receipt}"),
        format!("{} --log-only {receipt}", archive.display()),
        format!("{} --keys {} --decide {receipt}", archive.display(), keys.display()),
        url,
    ] {
        // An operator who has pruned too much gets no `sound`, however often the audit runs.
        for since in ["--since 20h", "--since 20h"] {
            let text = verify(&scene, &source, since).exited(5).out();
            assert!(
                text.starts_with("consistent") && text.contains("not checked: the period up to"),
                "{source}: {text}"
            );
        }
        // [AUD-32] Only the keys reveal the retention.
        let has_keys = source.contains("--decide");
        verify(&scene, &source, "").exited(if has_keys { 0 } else { 5 });
        let text = verify(&scene, &source, "--since 2h").succeeded().out();
        assert!(
            text.starts_with("sound") && text.contains("not checked: the period up to"),
            "{source}: {text}"
        );
        assert_eq!(text.contains("receipts: 1 found in the log"), source.contains("--receipt"));
    }
    assert!(
        scene.run("audit entries ~ --status 418").err().contains("has pruned the expired calls")
    );
    let report = scene.home.file("report");
    verify(&scene, "~", &format!("--since 20h --report {}", report.display())).exited(5);
    let line = format!("\npruned {} {}\n", scene.base().index, scene.base().time());
    assert!(fs::read_to_string(report).unwrap().contains(&line));
    let searched = scene.run("audit search ~ --text green");
    searched.succeeded();
    assert!(
        searched.out().contains("color")
            && searched.err().contains("has pruned the expired calls up to")
    );
    assert!(scene.run("audit show ~ 300").exited(2).err().contains("has pruned"));

    // Without the hashes, neither a receipt nor an old checkpoint can be compared.
    scene.at(24 * 4);
    scene.says("put ~0x001:color white");
    until("the hashes are gone", async || !scene.node.data().join("log/0/tile/0/000").exists())
        .await;
    let audit = verify(&scene, "~", &format!("--since 2h --json {receipt}"));
    let audit: Value = serde_json::from_slice(&audit.exited(5).stdout).unwrap();
    assert_eq!(audit["unchecked_receipts"][0]["kind"], "pruned", "{audit}");
    assert!(early_audit(&scene).exited(5).out().contains("continues your earlier checkpoints"));
    early_audit(&scene).succeeded();
}

#[tokio::test]
async fn a_pruned_or_forgotten_login_leaves_its_decisions_unchecked_and_not_wrong() {
    // [AUD-31] [POL-13]
    let mut scene = Scene::new(AGES);
    let users = [Home::new(), Home::new()];
    let run = |scene: &Scene, user: &Home, line: &str| {
        let line = line.replace('~', &scene.node.url(""));
        scene.clock.cmtp(user, &Vec::from_iter(line.split(' '))).succeeded();
    };
    for user in &users {
        scene.cmtpd(&format!("policy allow 0xS:0x001 --as {} --write", user.did));
        run(&scene, user, "login ~ --yes");
    }
    let logins = scene.run("audit search ~ --target 0xIW:session:consent --json").out();
    let login: Value = serde_json::from_str(logins.lines().last().unwrap()).unwrap();
    // The value outlives the renewal of its token.
    scene.at(1);
    run(&scene, &users[0], "put ~0x001:first x");
    scene.cmtpd(&format!("erase --forget {} --yes", login["index"]));
    scene.add_entries(600);
    scene.prune_at(9).await;
    // This renewal remains, but its consent does not.
    scene.at(10);
    run(&scene, &users[1], "put ~0x001:second x");
    run(&scene, &users[0], "put ~0x001:third x");
    scene.stop();
    scene.home = Home::new();
    let audit = scene.audit(scene.node.data(), &["--since", "2h", "--policies", "journal"]);
    assert_eq!(audit["verdict"], "sound", "{audit}");
    assert!(audit["counts"]["decisions-not-checked"].as_u64() >= Some(2), "{audit}");
}

#[tokio::test]
async fn a_forged_base_or_a_missing_commit_is_rejected() {
    // [PRU-1]
    let mut scene = Scene::new(AGES);
    scene.says("put ~0x001:color red");
    scene.add_entries(600);
    scene.prune_at(8).await;
    scene.stop();
    let (journal, intact) = (scene.journal(), scene.home.file("intact"));
    copy(&journal, &intact);
    let base = scene.base();
    let node: PublicKey = scene.node.did.parse().unwrap();
    let kept =
        |extension: &str| journal.join(format!("kept-{}.{extension}", base.segments[0].number));
    let set_base = |file: String| {
        for name in ["base", "00000000000000000000.wal"] {
            fs::write(journal.join(name), &file).unwrap();
        }
    };
    let file = fs::read_to_string(journal.join("base")).unwrap();
    let cut = |extension: &str| {
        let bytes = fs::read(kept(extension)).unwrap();
        fs::write(kept(extension), &bytes[..bytes.len() / 2]).unwrap();
    };
    let layer_key = layer_key(&scene);
    let longer = KeptSegment::new(base.segments[0].number, Some(0..base.index)).unwrap();
    let cases: [(&str, &dyn Fn()); 7] = [
        ("another key", &|| set_base(base.sign(&node, &SigningKey::from_seed(&[7; 32]).unwrap()))),
        ("an edit", &|| set_base(file.replace("\nlog-start 0\n", "\nlog-start 256\n"))),
        ("no base", &|| {
            ["base", "00000000000000000000.wal"]
                .iter()
                .for_each(|it| fs::remove_file(journal.join(it)).unwrap());
        }),
        ("more entries", &|| {
            set_base(
                Base { segments: vec![longer.clone()], ..base.clone() }.sign(&node, &layer_key),
            );
        }),
        ("no records", &|| fs::remove_file(kept("records")).unwrap()),
        ("no entries", &|| fs::remove_file(kept("entries")).unwrap()),
        ("fewer keys", &|| cut("keys")),
    ];
    for (name, forge) in cases {
        forge();
        let audit = scene.audit(scene.node.data(), &["--since", "2h"]);
        assert_eq!(audit["verdict"], "invalid", "{name}: {audit}");
        let kept_files = || files(&journal, &["entries", "records", "keys"]);
        let before = kept_files();
        assert!(scene.clock.start(scene.node.data(), &Scene::config(AGES)).is_none(), "{name}");
        assert_eq!(kept_files(), before, "{name}");
        let target = scene.home.file("restored");
        let restore = ["restore", scene.node.data().to_str().unwrap(), "--keep-api-keys"];
        let restored = cmtp_tests::Node::stopped(&target).cmtpd(&restore);
        assert!(
            !restored.status.success() || restored.out().contains("keys is damaged"),
            "{name}: {restored:?}"
        );
        fs::remove_dir_all(&journal).unwrap();
        copy(&intact, &journal);
    }
    let mut later = base.clone();
    later.times.last_mut().unwrap().1 += 1;
    set_base(later.sign(&node, &layer_key));
    assert!(scene.audit(scene.node.data(), &[]).to_string().contains("states another time"));
    set_base(file);
    scene.node.restart();
    assert_eq!(scene.says("get ~0x001:color"), "red");
}

#[tokio::test]
async fn pruning_does_not_hide_the_loss_of_a_restore() {
    // [AUD-23] [AUD-31]
    let port = reserve_port();
    let mut scene = Scene::new(&format!("{AGES}\n[http]\nlisten = \"127.0.0.1:{port}\""));
    let (backup, archive) = (scene.home.file("backup"), scene.home.file("archive"));
    scene.cmtpd(&format!("backup {}", backup.display()));
    scene.run(&format!("audit export ~ {}", archive.display())).succeeded();
    let verify = |scene: &Scene, log: &str| {
        let source = format!("http://127.0.0.1:{port}/log/{log}");
        let trust = format!("--pin {} --key-list {}/key-list", scene.node.did, archive.display());
        scene.run(&format!("audit verify {source} {trust} --since 2h"))
    };
    scene.add_entries(1_000);
    until("the log has them", async || scene.node.checkpoint().untrusted().size > 1_000).await;
    verify(&scene, "0").succeeded();
    scene.node.kill();
    scene.cmtpd(&format!("restore {}", backup.display()));
    scene.node.restart();
    let other = Home::new();
    let token = scene.cmtpd(&format!("grant --to {} --read 0xS:**", other.did));
    while scene.length() < 300 {
        for _ in 0..20 {
            other.cmtp(["call", &scene.node.url("0xS:echo"), "--token", &token]).succeeded();
        }
    }
    scene.prune_at(8).await;
    let log = scene.base().logs.last().unwrap().1.to_string();
    let first_bundle = scene.node.data().join(format!("log/{log}/tile/entries/000"));
    until("the bundles are gone", async || !first_bundle.exists()).await;
    let text = verify(&scene, &log).out();
    assert!(text.starts_with("invalid") && text.contains("restore"), "{text}");
}

#[tokio::test]
async fn pruning_does_not_hide_a_fork() {
    // [AUD-31] [JRN-8]
    let mut scene = Scene::new(AGES);
    let (honest, forked) = (scene.home.file("honest"), scene.home.file("forked"));
    scene.says(&format!("call ~0xSW:0x001:color -d red --save {}", honest.display()));
    scene.stop();
    let earlier = scene.home.file("earlier");
    copy(scene.node.data(), &earlier);
    // Another caller gets a receipt that is later than all entries that the fork will prune.
    let first_home = std::mem::replace(&mut scene.home, Home::new());
    scene.node.restart();
    scene.at(100);
    // The fork keeps the entries of its start.
    (0..20).for_each(|_| drop(scene.says("call ~0xS:echo")));
    scene.says(&format!("call ~0xSW:0x001:color -d blue --save {}", forked.display()));
    scene.stop();
    fs::remove_dir_all(scene.node.data()).unwrap();
    copy(&earlier, scene.node.data());
    scene.home = first_home;
    scene.clock.set("+0h");
    scene.node.restart();
    scene.at(0);
    scene.says("put ~0x001:color green");
    scene.add_entries(600);
    scene.prune_at(8).await;
    scene.at(100);
    until("the hashes are gone", async || scene.base().log_start > 0).await;
    scene.stop();
    for (receipt, code, expected) in
        [(honest, 5, "has pruned its entry"), (forked, 4, "split view")]
    {
        let line =
            format!("audit verify ~ --pin {} --receipt {}", scene.node.did, receipt.display());
        let line = line.replace('~', scene.node.data().to_str().unwrap());
        let output = scene.clock.cmtp(&Home::new(), &Vec::from_iter(line.split(' ')));
        assert!(output.exited(code).out().contains(expected), "{output:?}");
    }
}

#[tokio::test]
async fn damage_does_not_make_an_expiry_look_secret() {
    // [AUD-8]
    let mut scene = Scene::new("age = \"3h\"");
    scene.add_entries(600);
    scene.expire_at(4).await;
    until("they have expired", async || {
        scene.run("audit entries ~ --type expired").out().contains("expired")
    })
    .await;
    scene.stop();
    let mut segments = files(&scene.journal(), &["records"]);
    segments.sort();
    fs::remove_file(&segments[1]).unwrap();
    let text = scene.run(&format!("audit verify ~ --pin {}", scene.node.did)).exited(4).out();
    assert!(!text.contains("no erasure is recorded"), "{text}");
}

#[tokio::test]
async fn a_base_that_a_stolen_key_has_signed_is_not_sound() {
    // [AUD-37] [PRU-1]
    let mut scene = Scene::new(AGES);
    scene.add_entries(600);
    scene.prune_at(8).await;
    let stolen = layer_key(&scene);
    let signer = scene.base().signed_by;
    scene.cmtpd("keys rotate --now");
    until("the new key has signed", async || scene.base().signed_by != signer).await;
    scene.stop();
    let audit = || scene.audit(scene.node.data(), &["--since", "2h"]);
    assert_eq!(audit()["verdict"], "sound");
    let forged = scene.base().sign(&scene.node.did.parse().unwrap(), &stolen);
    for name in ["base", "00000000000000000000.wal"] {
        fs::write(scene.journal().join(name), &forged).unwrap();
    }
    assert_eq!(audit()["reasons"], json!(["stolen-key"]));
}

fn layer_key(scene: &Scene) -> SigningKey {
    let keys = fs::read_to_string(scene.node.data().join("online.keys")).unwrap();
    let seed = keys.lines().find_map(|it| it.strip_prefix("layer ")).unwrap();
    let seed = data_encoding::HEXLOWER.decode(&seed.as_bytes()[..64]).unwrap();
    SigningKey::from_seed(&seed.try_into().unwrap()).unwrap()
}
