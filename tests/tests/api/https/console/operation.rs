//! The console during an operator's other work.

use std::fs;

use cmtp_tests::cluster::{Cluster, succeeds};
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, Volume};

use super::super::super::client::Call;
use super::super::super::upstream::Upstream;
use super::super::{CONFIG, Public, add_key, authentic, with};
use super::{Console, HOST, SMALL_SEGMENTS, column, full_page, proof_of, request};

#[test]
fn no_call_is_shown_while_the_look_cannot_be_journalled() {
    // [LOK-4]
    let volume = Volume::new(24);
    let console = Console::with_data("[journal]\nsegment-bytes = 1048576\n", Some(volume.path()));
    console.call_as(&console.key, "GET /secret");
    let call = console.calls("/shop/calls?").remove(0);
    let ballast = volume.fill();
    let write = console.call("POST /").body(vec![7; 100_000]);
    assert!((0..1000).any(|_| console.send(&write).status() == 507));
    for path in
        ["/shop/calls", "/shop/calls?live=true", "/shop/usage", "/shop/proofs", &proof_of(&call)]
    {
        let response = console.get(path);
        assert!(
            response.status() == 507 && !response.text().contains("secret"),
            "{path}: {response}"
        );
    }
    drop(ballast);
    until("the node recovers", || (console.get("/shop/calls").status() == 200).then_some(()));
}

#[test]
fn cursors_outlast_a_rotation_and_a_crash_but_not_a_restore() {
    let mut console = Console::new(SMALL_SEGMENTS);
    console.call_as(&console.key, "GET /kept");
    console.summarize();
    let backup = console.scene.home.file("backup");
    console.scene.node.cmtpd(&["backup", backup.to_str().unwrap()]).succeeded();
    assert!(!backup.join("summaries").exists());
    console.call_as(&console.key, "GET /lost");
    console.summarize();
    let summaries = console.summaries().into_iter().map(|path| (fs::read(&path).unwrap(), path));
    let summaries = Vec::from_iter(summaries);
    let cursor = console.json("/shop/calls?limit=1")["cursor"].clone();
    let older = format!("/shop/calls?cursor={}", cursor.as_str().unwrap());
    let expected = console.json(&older)["calls"].clone();

    console.scene.node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    until("the node switches", || console.log().contains("switched to a new key").then_some(()));
    console.scene.node.kill();
    console.scene.node.restart();
    assert_eq!(console.json(&older)["calls"], expected);

    console.scene.node.kill();
    console.scene.node.cmtpd(&["restore", backup.to_str().unwrap()]).succeeded();
    fs::create_dir_all(console.scene.node.data().join("summaries")).unwrap();
    summaries.iter().for_each(|(bytes, path)| fs::write(path, bytes).unwrap());
    console.scene.node.restart();
    console.summarize();
    console.summarize();
    assert_eq!(console.get(&older).status(), 410);
    let calls = console.calls("/shop/calls?method=GET");
    assert_eq!(column(&calls, "path"), ["/kept"]);
}

#[test]
fn a_reload_adds_the_console_and_keys_still_default_to_the_api() {
    let public = Public::new("");
    public.reload(|config| format!("console = \"{HOST}\"\n{config}"));
    let node = &public.scene.node;
    let key = node.cmtpd(&["api-key", "add", "billing"]).succeeded().out();
    assert_eq!(public.send(&with(key.trim(), "GET /")).status(), 200);
    assert_eq!(public.send(&request(key.trim(), "/shop/calls")).status(), 403);
    let admin = add_key(node, &["admin", "--for", "console", "--group", "console"]);
    assert!(public.send(&request(&admin, "/shop/calls")).text().contains("api_key/billing"));
}

#[test]
fn the_keys_of_an_earlier_api_named_console_open_nothing() {
    // [LOK-1]
    let route = "[[route]]\napi = \"console\"\nto = \"UPSTREAM\"\npublic = [\"old.test\"]\n";
    let public = Public::new(route);
    let file = public.scene.node.data().join("cmtpd.toml");
    let config =
        fs::read_to_string(&file).unwrap().replace("api = \"console\"", "api = \"renamed\"");
    fs::write(&file, format!("console = \"{HOST}\"\n{config}")).unwrap();
    let error = public.scene.node.cmtpd(&["reload"]).exited(1).err();
    assert!(error.contains("has served an API named console"), "{error}");
}

#[test]
fn the_leader_serves_the_console_with_the_same_keys_and_cursors() {
    let upstream = Upstream::start();
    let routes = CONFIG.replace("UPSTREAM", &upstream.url());
    let config = format!("console = \"{HOST}\"\n{routes}{SMALL_SEGMENTS}");
    let mut cluster = Cluster::single_node(&config.replace("PORT", "0"), None);
    let ada = add_key(&cluster[1], &["ada"]);
    cluster.init();
    cluster.grow(3);
    let addresses = cluster.restart_with_ports(&config);
    let send = |id: u64, call: &Call| call.try_to(&addresses[&id]).unwrap();
    let serving = |except: u64| {
        let is_ready =
            |id: &u64| *id != except && send(*id, &Call::new("GET /.cmtp/healthz")).status() == 200;
        until("a member serves", || addresses.keys().copied().find(is_ready))
    };
    let first = serving(0);
    let admin = succeeds(
        &cluster[first],
        &["api-key", "add", "admin", "--for", "console", "--group", "console"],
    );
    let get = |id: u64, path: &str| send(id, &request(admin.trim(), path));
    let json = |id: u64, path: &str| full_page(path, |path| get(id, path));
    for line in ["GET /older", "GET /newer"] {
        assert_eq!(send(first, &with(&ada, line)).status(), 200);
    }
    let cursor = json(first, "/shop/calls?limit=1")["cursor"].clone();
    for _ in 0..6 {
        assert_eq!(send(first, &with(&ada, "POST /filler").body(vec![b'.'; 60_000])).status(), 200);
    }
    let follower = *addresses.keys().find(|id| **id != first).unwrap();
    assert_eq!(get(follower, "/shop/calls").status(), 503);

    cluster[first].kill();
    let second = serving(first);
    let older =
        &json(second, &format!("/shop/calls?cursor={}", cursor.as_str().unwrap()))["calls"][0];
    assert_eq!(older["path"], "/older");
    authentic(&cluster.did, get(second, &proof_of(older)));
    let summaries = cluster[second].data().join("summaries");
    until("the new leader has a summary", || {
        let mut files = fs::read_dir(&summaries).ok()?.flatten();
        files.find(|it| it.file_name().to_str().unwrap().starts_with('0'))
    });
    assert_eq!(json(second, "/shop/calls")["calls"].as_array().unwrap().len(), 8);
}
