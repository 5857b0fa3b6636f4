//! A clock that was ahead for a while: writes continue, a `ttl` keeps its length, and retention
//! destroys nothing recent.

use std::fs;

use cmtp_tests::until;

use super::Scene;

#[test]
fn writes_and_reads_use_the_corrected_clock() {
    // [STT-4] [AUD-14]
    let mut scene = Scene::new("");
    assert_eq!(scene.says("put ~0x001:lock ann --if-absent --ttl 3000"), "version 1");
    scene.at(24);
    assert_eq!(scene.says("get ~0x001:lock"), "404");
    for restarts in [false, true] {
        scene.at(0);
        if restarts {
            scene.stop();
            scene.node.restart();
        }
        assert_eq!(scene.says("get ~0x001:lock"), "ann");
        assert_eq!(scene.says("put ~0x001:lock bob --if-absent"), "412");
        assert!(scene.says("put ~0x001:color red").starts_with("version"));
    }
    assert_eq!(scene.says("put ~0x001:lease ann --ttl 600"), "version 1");
    scene.at(1);
    assert_eq!(scene.says("put ~0x001:lease bob --if-absent"), "version 2");
    scene.stop();
    let audit = scene.audit(scene.node.data(), &[]);
    // [AUD-29] The journal's time stays ahead until the clock has caught up.
    assert_eq!(audit["reasons"].to_string(), r#"["future"]"#, "{audit}");
    assert_eq!(audit["counts"]["findings"], 0, "{audit}");
}

#[test]
fn the_first_write_after_a_correction_succeeds() {
    // [IDM-3]
    let mut scene = Scene::new("");
    for version in 1..=3 {
        assert_eq!(scene.says("put ~0x001:color red"), format!("version {version}"));
        scene.at(24);
        // The node drops old write ids once a second.
        std::thread::sleep(std::time::Duration::from_millis(1500));
        scene.at(0);
    }
}

#[tokio::test]
async fn lock_taken_while_the_clock_was_ahead_expires_after_its_ttl() {
    // [STT-4] [AUD-14]
    let mut scene = Scene::new("");
    scene.at(1);
    for line in ["lock ann --ttl 1", "other ann --ttl 1", "voucher 50 --ttl 86400"] {
        assert_eq!(scene.says(&format!("put ~0x001:{line}")), "version 1");
    }
    scene.at(0);
    until("the lock ends", async || scene.says("get ~0x001:lock") == "404").await;
    assert_eq!(scene.says("get ~0x001:lock --version 1"), "404");
    assert_eq!(scene.says("del ~0x001:lock"), "404");
    assert_eq!(scene.says("put ~0x001:lock bob --if-absent"), "version 2");
    scene.stop();
    scene.node.restart();
    until("the other ends", async || scene.says("get ~0x001:other") == "404").await;
    assert_eq!(scene.says("get ~0x001:voucher"), "50");
    scene.stop();
    let audit = scene.audit(scene.node.data(), &[]);
    // [AUD-29] The journal's time stays ahead until the clock has caught up.
    assert_eq!(audit["reasons"].to_string(), r#"["future"]"#, "{audit}");
    assert_eq!(audit["counts"]["findings"], 0, "{audit}");
    assert_eq!(audit["unchecked"][0]["kind"], "clock-set-back", "{audit}");
}

#[tokio::test]
async fn a_restart_does_not_renew_a_value_written_while_the_clock_was_ahead() {
    // [STT-4]
    let mut scene = Scene::new("");
    scene.at(1);
    assert_eq!(scene.says("put ~0x001:lock ann --ttl 2"), "version 1");
    scene.at(0);
    until("the lock ends", async || scene.says("get ~0x001:lock") == "404").await;
    // The node stores the lock's age twice a second.
    tokio::time::sleep(std::time::Duration::from_millis(1500)).await;
    for _ in 0..2 {
        scene.stop();
        scene.node.restart();
        assert_eq!(scene.says("get ~0x001:lock"), "404");
    }
}

#[tokio::test]
async fn a_brief_jump_of_the_clock_destroys_nothing() {
    // [RET-6]
    let mut scene = Scene::new("age = \"7d\"\nclock-wait = \"1h\"");
    for line in ["pub ~orders old-order", "put ~0x001:voucher 50 --ttl 604800"] {
        scene.says(line);
    }
    scene.at(8 * 24);
    until("the jump is noticed", async || scene.warns_of("the clock jumped ahead")).await;
    // The second start finds entries of the first that have the wrong time already.
    for _ in 0..2 {
        scene.stop();
        scene.node.restart();
        until("the jump is remembered", async || scene.warns_of("the clock jumped ahead")).await;
    }
    scene.at(0);
    until("the warning ends", async || !scene.warns_of("the clock jumped ahead")).await;
    assert_eq!(scene.says("sub ~orders --from 1 --count 1"), "old-order");
    assert_eq!(scene.says("get ~0x001:voucher"), "50");
}

#[tokio::test]
async fn a_lasting_jump_destroys_nothing_until_its_date_is_confirmed() {
    // [RET-6]
    const ADVICE: &str = "set confirmed-date = ";
    let mut scene = Scene::new("age = \"3h\"\nclock-wait = \"1s\"");
    scene.says("pub ~orders new-order");
    // The second start finds only entries with the wrong time.
    for hours in [8, 20 * 24] {
        scene.at(hours);
        until("the node asks for the date", async || scene.warns_of(ADVICE)).await;
        scene.says("call ~0xS:echo -d later");
        // The jump outlasts `clock-wait`.
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
        assert!(scene.warns_of(ADVICE) && scene.has("new-order"));
        scene.stop();
        scene.node.restart();
    }

    until("the node asks for the date", async || scene.warns_of(ADVICE)).await;
    let status = scene.cmtpd("status");
    let mut words = status.split_whitespace().skip_while(|it| *it != "confirmed-date");
    let date = words.nth(2).unwrap();
    let file = scene.node.data().join("cmtpd.toml");
    let config = fs::read_to_string(&file).unwrap();
    let confirmed = format!("[retention]\nconfirmed-date = {date}");
    fs::write(&file, config.replace("[retention]", &confirmed)).unwrap();
    scene.node.signal("HUP");
    scene.loses("new-order").await;
    until("the warning ends", async || !scene.warns_of("the clock jumped ahead")).await;
}
