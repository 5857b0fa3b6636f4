//! `cmtpd reload`.

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown, symlink};
use std::process::{Command, Output};

use cmtp_tests::cluster::Cluster;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, Running, Volume, binary, reserve_port, root};
use serde_json::{Value, json};

use super::super::client::Call;
use super::super::upstream::Upstream;
use super::withheld::has_entry;
use super::{CONFIG, Public, add_key, with};

#[test]
fn a_reload_is_in_force_when_the_command_returns() {
    let public = Public::new("");
    let node = &public.scene.node;
    let second = Upstream::start();
    edit(node, &public.scene.upstream.url(), &second.url());
    let output = node.cmtpd(&["reload"]);
    assert_eq!(output.succeeded().both().trim(), "reloaded");
    public.link(&public.call("POST /"));
    second.take_one();
    assert!(!has_request(node));
}

#[test]
fn a_reload_warns_if_the_node_has_no_configuration_file() {
    let home = Home::empty();
    let cmtpd = |arguments: &[&str]| {
        let mut command = Command::new(binary("cmtpd"));
        command.args(arguments).arg("--data").arg(home.file("data"));
        command
    };
    let _node = Running::start(&mut cmtpd(&["serve", "--listen", "127.0.0.1:0"]));
    let output = until("the node reloads", || {
        Some(cmtpd(&["reload"]).output().unwrap()).filter(|it| it.status.success())
    });
    assert!(output.err().contains("has read no configuration file"), "{}", output.err());
}

#[test]
fn each_rejected_part_is_reported_until_it_is_fixed() {
    let node = Node::start("");
    for (file, text, cause, is_reloaded) in [
        ("cmtpd.toml", "[http]\nhosts = [\"x:1\"]\n", "expected a host name", false),
        ("policies/default.cedar", "permit (", "default.cedar", true),
        ("online.keys", "damaged", "the previous keys stay in use", true),
    ] {
        let path = node.data().join(file);
        let valid = fs::read(&path).unwrap();
        fs::write(&path, text).unwrap();
        let output = node.cmtpd(&["reload", "--json"]);
        let report = report(&output, 1);
        assert_eq!(report["reloaded"], is_reloaded, "{report}");
        assert!(report["errors"].to_string().contains(cause), "{report}");
        assert_eq!(output.err().matches(cause).count(), 1, "{}", output.err());
        fs::write(&path, valid).unwrap();
        node.cmtpd(&["reload"]).succeeded();
    }
}

#[test]
fn a_setting_needs_a_restart_for_as_long_as_it_differs_from_the_start() {
    let node = Node::start("threads = 1\n");
    edit(&node, "threads = 1", "threads = 2");
    for _ in 0..2 {
        let output = node.cmtpd(&["reload", "--json"]);
        let expected =
            json!({ "reloaded": true, "errors": [], "needs_restart": ["threads"], "warnings": [] });
        assert_eq!(report(&output, 4), expected);
        assert!(output.err().contains("threads has changed"), "{}", output.err());
    }
    edit(&node, "threads = 2", "threads = 1");
    node.cmtpd(&["reload"]).succeeded();
}

#[test]
fn a_certificate_that_is_held_back_is_an_error() {
    let files = Home::empty();
    let write = |name: &str| {
        let made = rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
        fs::write(files.file("key.pem"), made.signing_key.serialize_pem()).unwrap();
        fs::write(files.file("cert.pem"), made.cert.pem()).unwrap();
    };
    write("shop.test");
    let tls = format!("cert = {:?}\nkey = {:?}", files.file("cert.pem"), files.file("key.pem"));
    let config = CONFIG.replace("plain = true", &tls).replace('*', "shop.test");
    let public = Public::with_config(&config, None);
    let node = &public.scene.node;
    edit(node, "cert.pem", "missing.pem");
    let error = node.cmtpd(&["reload"]).exited(1).err();
    assert!(error.contains("missing.pem"), "{error}");
    edit(node, "missing.pem", "cert.pem");
    node.cmtpd(&["reload"]).succeeded();
    write("other.test");
    until("it is reported", || {
        let output = node.cmtpd(&["reload"]);
        (output.status.code() == Some(1) && output.err().contains("not for shop.test"))
            .then_some(())
    });
}

#[test]
fn each_input_that_the_listener_rejects_is_an_error_of_its_own() {
    let other = "[[route]]\napi = \"bank\"\nto = \"UPSTREAM\"\npublic = [\"bank.test\"]\n";
    let public = Public::with_config(&format!("{other}{CONFIG}"), None);
    let node = &public.scene.node;
    add_key(node, &["bob", "--for", "bank"]);
    node.cmtpd(&["reload"]).succeeded();
    let files = ["shop", "bank"].map(|api| node.data().join(format!("doors/{api}/api-keys.json")));
    let tls = "cert = \"lost.pem\"\nkey = \"lost.pem\"";
    let faults: [(&dyn Fn(), &str); 3] = [
        (&|| edit(node, "plain = true", tls), "rejects all calls"),
        (&|| fs::write(&files[0], "[{").unwrap(), "shop/api-keys.json: invalid file"),
        (&|| fs::remove_file(&files[1]).unwrap(), "bank/api-keys.json is missing"),
    ];
    for (earlier, (cause, says)) in faults.into_iter().enumerate() {
        cause();
        let output = node.cmtpd(&["reload", "--json"]);
        let report = report(&output, 1);
        assert_eq!(report["errors"].as_array().unwrap().len(), earlier + 1, "{report}");
        assert!(report["errors"].to_string().contains(says), "{report}");
        assert_eq!(output.err().matches(says).count(), 1, "{}", output.err());
    }
    edit(node, tls, "plain = true");
    for file in &files {
        fs::write(file, "[]").unwrap();
    }
    node.cmtpd(&["reload"]).succeeded();
}

#[test]
fn a_configuration_that_is_in_force_is_reported_as_reloaded() {
    let public = Public::new("");
    let node = &public.scene.node;
    let blocker = node.data().join("doors/bank");
    symlink("nowhere", &blocker).unwrap();
    let url = public.scene.upstream.url();
    let other = format!("[[route]]\napi = \"bank\"\nto = \"{url}\"\npublic = [\"bank.test\"]");
    edit(node, "[https]", &format!("auth = \"api\"\n{other}\n[https]"));
    let report = report(&node.cmtpd(&["reload", "--json"]), 1);
    assert_eq!(public.send(&Call::new("GET /")).status(), 200);
    assert_eq!(report["reloaded"], true, "{report}");
    assert!(report["errors"].to_string().contains("doors/bank"), "{report}");
    assert!(!report["warnings"].to_string().contains("old configuration"), "{report}");
    fs::remove_file(blocker).unwrap();
    node.cmtpd(&["reload"]).succeeded();
}

#[test]
fn a_request_that_is_not_accepted_is_withdrawn() {
    let node = Node::start("");
    node.signal("STOP");
    let output = node.cmtpd(&["reload"]);
    assert!(!has_request(&node));
    node.signal("CONT");
    assert!(output.exited(1).err().contains("nothing was reloaded"), "{}", output.err());
}

#[test]
fn root_reloads_a_node_that_uses_its_directory_through_a_group() {
    let data = tempfile::tempdir().unwrap();
    chown(data.path(), Some(0), Some(54_321)).unwrap();
    fs::set_permissions(data.path(), fs::Permissions::from_mode(0o2770)).unwrap();
    let user = ["setpriv", "--reuid=54321", "--regid=54321", "--clear-groups"];
    let node = Node::start_in(data.path(), "", &user);
    assert_eq!(node.cmtpd(&["reload"]).succeeded().out().trim(), "reloaded");
}

#[test]
fn a_full_disk_stops_the_command_before_the_reload() {
    let volume = Volume::new(24);
    let config = format!("{CONFIG}[journal]\nsegment-bytes = 1048576\n");
    let public = Public::with_config(&config, Some(volume.path()));
    let node = &public.scene.node;
    let ballast = volume.fill();
    let error = node.cmtpd(&["reload"]).exited(1).err();
    assert!(error.contains("nothing was reloaded") && error.contains("SIGHUP"), "{error}");
    assert!(!has_request(node) && !public.log().contains("was reloaded"));
    drop(ballast);
    node.cmtpd(&["reload"]).succeeded();
}

#[test]
fn concurrent_commands_each_get_a_report() {
    let node = Node::start("");
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope
                .spawn(|| assert_eq!(node.cmtpd(&["reload"]).succeeded().out().trim(), "reloaded"));
        }
    });
}

#[test]
fn a_node_that_is_gone_is_not_waited_for() {
    let mut node = Node::start("");
    node.signal("STOP");
    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| node.cmtpd(&["reload"]));
        until("it waits", || has_request(&node).then_some(()));
        node.signal("KILL");
        assert!(waiting.join().unwrap().exited(1).err().contains("stopped before it reloaded"));
    });
    node.kill();
    node.cmtpd(&["reload"]).exited(3);
}

#[test]
fn each_member_reports_what_its_own_file_cannot_change() {
    let mut cluster = Cluster::single_node("threads = 1\n", None);
    cluster.init();
    cluster.add(&cluster.file("follower"));
    for id in cluster.ids() {
        let member = &cluster[id];
        let (port, route) = (reserve_port(), "[[route]]\napi = \"a\"\nto = \"http://127.0.0.1:1\"");
        fs::write(member.data().join("cmtpd.toml"), route).unwrap();
        until("the member has copied the cluster's configuration", || {
            member.cmtpd(&["reload"]).err().contains("differs from the cluster's").then_some(())
        });
        let files = "cert = \"lost.pem\"\nkey = \"lost.pem\"";
        for (text, code, says) in [
            ("threads = 1".to_owned(), 0, "nothing to reload"),
            (format!("[http]\nlisten = \"127.0.0.1:{port}\""), 4, "http has changed"),
            (route.to_owned(), 1, "differs from the cluster's"),
            (format!("{route}\npublic = [\"a.test\"]\n[https]\n{files}"), 1, "lost.pem"),
            ("threads = ".to_owned(), 1, "a restart would fail"),
        ] {
            fs::write(member.data().join("cmtpd.toml"), text).unwrap();
            let output = member.cmtpd(&["reload"]).exited(code).both();
            assert!(output.contains(says) && output.contains("cmtpd cluster apply"), "{output}");
        }
    }
}

#[test]
fn a_leader_withholds_a_path_that_only_its_file_lists() {
    // [CLU-25]
    let upstream = Upstream::start();
    let config = CONFIG.replace("UPSTREAM", &upstream.url());
    let mut cluster = Cluster::single_node(&config.replace("PORT", "0"), None);
    let key = add_key(&cluster[1], &["ada"]);
    cluster.init();
    let address = format!("127.0.0.1:{}", reserve_port());
    let more = format!("withhold-request = [\"/cards\"]\n[http]\nlisten = \"{address}\"\n[https]");
    let listeners = cluster.restart_with_ports(&config.replace("[https]", &more));
    for (path, body) in [("/cards", "4242424242424242"), ("/orders", "seven apples")] {
        let call = with(&key, &format!("POST {path}")).body(body);
        until("the member serves", || {
            call.try_to(&listeners[&1]).ok().filter(|it| it.status() == 200)
        });
        assert_eq!(has_entry(cluster[1].data(), body), path == "/orders");
    }
    let health = Call::new("GET /healthz").try_to(&address).unwrap();
    assert!(health.text().contains("this member's file withheld"), "{health}");
}

#[test]
fn the_systemd_unit_reloads_its_own_node() {
    let unit = fs::read_to_string(root().join("cmtp-server/systemd/cmtpd.service")).unwrap();
    let value = |key| unit.lines().find_map(|line| line.strip_prefix(key)).unwrap();
    let (program, data) = value("ExecReload=").split_once(" reload ").unwrap();
    assert!(value("ExecStart=").starts_with(program) && value("ExecStart=").ends_with(data));
}

fn has_request(node: &Node) -> bool {
    let mut entries = fs::read_dir(node.data()).unwrap().flatten();
    entries.any(|it| it.file_name().to_string_lossy().contains("reload"))
}

fn edit(node: &Node, from: &str, to: &str) {
    let file = node.data().join("cmtpd.toml");
    fs::write(&file, fs::read_to_string(&file).unwrap().replace(from, to)).unwrap();
}

#[track_caller]
fn report(output: &Output, code: i32) -> Value {
    serde_json::from_str(&output.exited(code).out()).unwrap()
}
