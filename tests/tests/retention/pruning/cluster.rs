//! Members prune their own journals, and one that is far behind gets the leader's kept commits.

use cmtp_tests::clock::Clock;
use cmtp_tests::cluster::Cluster;
use cmtp_tests::{Home, OutputExt, until};
use serde_json::Value;

use super::{AGES, Scene, base_in, strays};

#[tokio::test]
async fn members_prune_and_catch_up_with_a_pruned_leader() {
    // [PRU-10]
    let clock = Clock::new();
    let mut cluster = Cluster::with_clock(&Scene::config(AGES), 3, &clock);
    let home = Home::new();
    let run = |cluster: &Cluster, line: &str| {
        let token =
            cluster.command(&["grant", "--to", &home.did, "--read", "0xS:**", "--write", "0xS:**"]);
        let line = format!("{line} --token {}", token.trim()).replace('~', &cluster.url(""));
        clock.cmtp(&home, &Vec::from_iter(line.split(' ')))
    };
    let says = |cluster: &Cluster, line: &str| run(cluster, line).succeeded().out();
    let proof = home.file("proof");
    says(&cluster, &format!("call ~0xS:echo --save {}", proof.display()));
    says(&cluster, "put ~0x001:color old-blue");
    says(&cluster, "put ~0x001:secret old-secret");
    let length = |cluster: &Cluster| cluster[cluster.leader()].checkpoint().untrusted().size;
    let grow_log = |cluster: &Cluster| {
        let end = length(cluster) + 600;
        while length(cluster) < end {
            run(cluster, "bench ~0xS:echo --seconds 1 --in-flight 8");
        }
        end
    };
    grow_log(&cluster);
    let absent = cluster.followers()[0];
    cluster.stop(absent);
    says(&cluster, "put ~0x001:color red");
    let erase =
        ["erase", "--forget", "--of", "0xS:0x001:secret", "--yes", "--root", &cluster.root()];
    assert!(
        cluster.cmtpd(&cluster[cluster.leader()], &erase).err().contains("not confirmed by member")
    );
    // The newest file stays for longer.
    let end = grow_log(&cluster) - 300;
    let others = Vec::from_iter(cluster.ids().into_iter().filter(|it| *it != absent));
    clock.set("+4h");
    let has_pruned = |id: &u64| base_in(cluster[*id].data()).index >= end;
    until("both members have pruned", async || others.iter().all(has_pruned)).await;

    cluster[absent].restart();
    cluster.grow(5);
    let new = cluster.ids().into_iter().max().unwrap();
    until("all members agree", async || {
        cluster.cmtpd(&cluster[cluster.leader()], &["cluster", "check"]).status.success()
    })
    .await;
    for id in [absent, new] {
        let data = cluster[id].data();
        assert!(base_in(data).index >= end, "member {id}");
        // The member may be pruning further.
        until("the old files are gone", async || strays(data).is_empty()).await;
    }

    // The imported journal has the old state, and its log proves an old entry.
    cluster[absent].kill();
    cluster[absent].restart();
    until("the member leads", async || {
        cluster.cmtpd(&cluster[cluster.leader()], &["cluster", "transfer", &absent.to_string()]);
        cluster.leader() == absent
    })
    .await;
    assert_eq!(says(&cluster, "get ~0x001:color"), "red");
    assert!(run(&cluster, "get ~0x001:secret").err().starts_with("410"));
    run(&cluster, &format!("prove {} ~", proof.display())).succeeded();
    assert!(!cluster[absent].data().join("log/0/tile/entries/000").exists());
    for id in cluster.ids() {
        cluster.stop(id);
        let data = cluster[id].data().to_str().unwrap();
        let audit = ["audit", "verify", data, "--json", "--pin", &cluster.did, "--since", "2h"];
        let audit: Value =
            serde_json::from_slice(&clock.cmtp(&Home::new(), &audit).stdout).unwrap();
        assert_eq!(audit["verdict"], "sound", "member {id}: {audit}");
    }
}
