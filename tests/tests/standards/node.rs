//! A node's timestamps of its log.

use std::collections::BTreeSet;
use std::fs;

use cmtp_tests::authority::Authority;
use cmtp_tests::cluster::Cluster;
use cmtp_tests::witness::{Site, until};
use cmtp_tests::{Home, Node, OutputExt, assert_has, files};

use super::scene::{Shop, change};

#[test]
fn openssl_accepts_a_stamped_checkpoint_and_a_caller_gets_the_first_one() {
    // [TSP-9]
    let mut shop = Shop::new(Authority::timestamp_table);
    let proof = shop.order(&shop.door(&[]));
    assert_has(&shop.at_node("prove", &proof, &["--stamped"]).succeeded().out(), &[".cmtp.stamp"]);
    assert_has(&shop.verify_stamp(&proof).succeeded().out(), &["existed and was logged by 20"]);
    let first = fs::read(format!("{proof}.stamp")).unwrap();

    let stamps = shop.node.data().join("log/0/stamps");
    let size = files(&stamps, &["tsr"])[0].file_stem().unwrap().to_str().unwrap().to_owned();
    let [note, reply] = [size.clone(), size + ".tsr"].map(|name| {
        let (_, content) =
            cmtp_tests::http::get(shop.site.http, &format!("/log/0/stamps/{name}")).unwrap();
        fs::write(shop.path(&name), content).unwrap();
        shop.path(&name)
    });
    assert!(shop.openssl_accepts(&note, &reply));
    change(&note, "cmtp/");
    assert!(!shop.openssl_accepts(&note, &reply));

    // The timestamps are in a backup, and outlast the start of a new log.
    let backup = shop.path("backup");
    shop.node.cmtpd(&["backup", &backup]).succeeded();
    shop.restore(&backup);
    fs::remove_file(format!("{proof}.stamp")).unwrap();
    shop.at_node("prove", &proof, &["--stamped"]).succeeded();
    assert_eq!(fs::read(format!("{proof}.stamp")).unwrap(), first);
    assert_has(&shop.audit().exited(5).out(), &[" 1 restore\n"]);
}

#[test]
fn a_failing_authority_delays_no_call_and_shows_in_health_and_metrics() {
    // [TSP-8]
    let shop = Shop::new(|authority| {
        authority.set_mode("bad-signature");
        authority.timestamp_table().replace("//", "//ada:s3cret@")
    });
    let age = || {
        let metrics = shop.page("/metrics");
        metrics
            .lines()
            .find_map(|it| it.strip_prefix("cmtpd_log_unstamped_age_seconds ")?.parse::<u64>().ok())
            .unwrap()
    };
    let door = shop.door(&[]);
    let proof = shop.order(&door);
    until("the node warns", || {
        shop.page("/healthz").contains("signature is invalid").then_some(())
    });
    until("the age grows", || (age() >= 1).then_some(()));
    assert!(shop.page("/healthz").starts_with("ok") && !shop.page("/healthz").contains("s3cret"));
    assert_has(
        &shop.at_node("prove", &proof, &["--stamped", "--timeout", "1s"]).exited(4).err(),
        &["no timestamp covers"],
    );

    shop.authority.set_mode("tsa");
    until("the log is stamped", || (age() == 0 && shop.page("/healthz") == "ok\n").then_some(()));
    let config = shop.node.data().join("cmtpd.toml");
    assert!(
        !cmtp_tests::stdout_of(
            std::process::Command::new(cmtp_tests::binary("cmtpd")).arg("check-config").arg(config)
        )
        .contains("s3cret")
    );

    shop.authority.set_mode("silent");
    let asked = shop.authority.requests().len();
    shop.order(&door);
    until("the node asks", || (shop.authority.requests().len() > asked).then_some(()));
    shop.order(&door);
    assert_eq!(shop.page("/healthz"), "ok\n");
}

#[test]
fn a_signer_behind_plain_http_must_be_known() {
    // [TSP-3]
    let shop = Shop::new(|_| String::new());
    let proof = shop.order(&shop.door(&[]));
    let authority = &shop.authority;
    // This address reaches the same socket, but does not count as loopback.
    let [url, table] =
        [authority.url(), authority.timestamp_table()].map(|it| it.replace("127.0.0.1", "0.0.0.0"));
    authority.issue("bank");
    for (file, is_known) in [("bank.pem", false), ("root.pem", true)] {
        let mut stamp = shop.home.command();
        stamp.envs([
            ("NO_PROXY", "*"),
            ("no_proxy", "*"),
            ("SSL_CERT_FILE", &authority.file(file)),
        ]);
        let output = stamp.args(["stamp", &proof, "--tsa", &url]).output().unwrap();
        output.exited(if is_known { 0 } else { 4 });
        assert_eq!(fs::exists(format!("{proof}.stamp")).unwrap(), is_known);

        let roots = format!("SSL_CERT_FILE={}", authority.file(file));
        let site = Site::new();
        fs::create_dir_all(site.data()).unwrap();
        let wrapper = ["env", "NO_PROXY=*", "no_proxy=*", roots.as_str()];
        let _node = Node::start_in(&site.data(), &(site.config(&[]) + &table), &wrapper);
        let has_stamp = || site.data().join("log/0/stamps").exists();
        until("the node has a reply", || {
            let (_, health) = cmtp_tests::http::get(site.http, "/healthz").ok()?;
            let is_rejected = cmtp_tests::text(&health).contains("does not trust its signer");
            (has_stamp() || is_rejected).then_some(())
        });
        assert_eq!(has_stamp(), is_known);
    }
}

#[test]
fn a_node_without_an_authority_says_so() {
    // [TSP-8] [TSP-9]
    let shop = Shop::new(|_| String::new());
    let proof = shop.order(&shop.door(&[]));
    assert_has(
        &shop.at_node("prove", &proof, &["--stamped"]).exited(4).err(),
        &["501", "cmtp stamp"],
    );
    assert!(!shop.page("/metrics").contains("unstamped"));
}

#[test]
fn each_leader_of_a_cluster_stamps_and_exports() {
    let (authority, home) = (Authority::start(), Home::new());
    let cluster =
        Cluster::start(&(authority.timestamp_table() + &authority.export_table("bank")), 3);
    let token = cluster.any().grant(&home.did, &["--read", "0xS:echo"]);
    let [proof, output] = ["echo.cmtp", "echo.asice"].map(|it| home.file(it).display().to_string());
    home.cmtp(["call", &cluster.url("0xS:echo"), "--token", &token, "--save", &proof]).succeeded();
    cluster.command(&["cluster", "transfer"]);
    home.cmtp(["prove", &proof, &cluster.url(""), "--token", &token, "--stamped"]).succeeded();
    home.cmtp(["verify", &proof, "--tsa-roots", &authority.file("root.pem")]).succeeded();
    home.cmtp([
        "export",
        &proof,
        &cluster.url(""),
        "--token",
        &token,
        "--format",
        "asice",
        "-o",
        &output,
    ])
    .succeeded();
}

#[test]
fn the_first_timestamp_outlasts_the_member_that_got_it() {
    // [TSP-10]
    let (authority, home) = (Authority::start(), Home::new());
    let mut cluster = Cluster::start(&authority.timestamp_table(), 3);
    let token = cluster.any().grant(&home.did, &["--read", "0xS:echo"]);
    let [first, second] =
        ["first.cmtp", "second.cmtp"].map(|it| home.file(it).display().to_string());
    home.cmtp(["call", &cluster.url("0xS:echo"), "--token", &token, "--save", &first]).succeeded();
    fs::copy(&first, &second).unwrap();
    home.cmtp(["prove", &first, &cluster.url(""), "--token", &token, "--stamped"]).succeeded();
    authority.set_mode("down");
    let stamps = |id| {
        files(&cluster[id].data().join("log"), &["tsr"])
            .iter()
            .map(|it| fs::read(it).unwrap())
            .collect::<BTreeSet<_>>()
    };
    let leader = cluster.leader();
    until("all members have the timestamps", || {
        cluster.ids().into_iter().all(|id| stamps(id) == stamps(leader)).then_some(())
    });
    cluster.stop(leader);
    home.cmtp(["prove", &second, &cluster.url(""), "--token", &token, "--stamped"]).succeeded();
    let [first, second] = [first, second].map(|it| fs::read(it + ".stamp").unwrap());
    assert_eq!(first, second);
}
