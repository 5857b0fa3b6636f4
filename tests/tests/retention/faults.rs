//! Retention in a journal with several segments, of which one may be damaged or in use.

use std::fs;
use std::io::Read;
use std::path::PathBuf;
use std::process::Stdio;

use cmtp_client::{Request, hold_records};
use cmtp_codec::Fqmn;
use cmtp_tests::load::Caller;
use cmtp_tests::{OutputExt, files, until};
use futures::future::try_join_all;

use super::Scene;
use crate::api::upstream::Upstream;

const BODY: usize = 100_000;

impl Scene {
    /// Starts a node, and makes writes whose requests fill several segments.
    fn with_orders(upstream: &Upstream) -> Self {
        let route = format!("[[route]]\ntarget = \"0xSW:orders\"\nto = \"{}\"", upstream.url());
        let scene = Self::new(&format!("age = \"2h\"\n{route}"));
        for _ in 0..12 {
            assert_eq!(scene.says(&format!("call ~0xSW:orders -d {}", "x".repeat(BODY))), "ok");
        }
        scene
    }

    fn segments(&self) -> Vec<PathBuf> {
        let mut segments = files(&self.journal(), &["records"]);
        segments.sort();
        segments
    }

    /// Returns the number of large bodies that the segments have room for.
    fn stored_bodies(&self) -> usize {
        self.segments().iter().map(|it| it.metadata().unwrap().len() as usize / BODY).sum()
    }
}

#[tokio::test]
async fn the_first_run_frees_the_space_of_requests() {
    let upstream = Upstream::start();
    let mut scene = Scene::with_orders(&upstream);
    scene.at(3);
    scene.loses("xxxx").await;
    until("the space is free", async || scene.stored_bodies() == 0).await;
    scene.is_sound(&[]);
}

#[tokio::test]
async fn a_wrong_time_in_a_segments_first_entry_does_not_end_retention() {
    // [RET-7]
    let upstream = Upstream::start();
    let mut scene = Scene::with_orders(&upstream);
    scene.stop();
    let file = scene.segments().remove(1).with_extension("entries");
    let mut entries = fs::read(&file).unwrap();
    entries[13] ^= 0x40;
    fs::write(&file, entries).unwrap();
    scene.node.restart();
    scene.at(3);
    let name = file.file_name().unwrap().to_str().unwrap();
    until("the node names the file", async || scene.warns_of(name)).await;
    // The damaged segment is not rewritten.
    until("the other space is free", async || scene.stored_bodies() <= 2).await;
    scene.stop();
    scene.cmtpd("journal check --repair");
    scene.node.restart();
    scene.loses("xxxx").await;
    scene.is_sound(&[]);
}

#[tokio::test]
async fn a_search_that_waits_for_its_reader_does_not_block_retention() {
    let mut scene = Scene::new("age = \"2h\"");
    let connection = Caller::new(&scene.node).connect().await;
    // Their lines do not fit a pipe.
    let target = Fqmn::parse(&format!("0xS:echo:{}", "old-echo".repeat(20))).unwrap();
    for _ in 0..12 {
        try_join_all((0..50).map(|_| connection.call(Request::new(target.clone())))).await.unwrap();
    }
    let mut search = scene.home.command();
    search.args(["audit", "search", "--json"]).arg(scene.node.data());
    let mut search = search.stdout(Stdio::piped()).spawn().unwrap();
    search.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    scene.at(3);
    scene.loses("old-echo").await;
    assert!(search.try_wait().unwrap().is_none());
    let rest = search.wait_with_output().unwrap().succeeded().out();
    assert!(!rest.contains("forgotten") && !rest.contains("damaged"), "{rest}");
}

#[tokio::test]
async fn the_node_warns_while_a_reader_blocks_retention() {
    const WARNING: &str = "a run of retention has lasted over an hour";
    let mut scene = Scene::new("age = \"2h\"");
    scene.says("call ~0xS:echo -d old-echo");
    let held = hold_records(&scene.journal()).unwrap();
    // The wait may begin at any of these steps.
    let mut hours = 1;
    until("the node warns", async || {
        hours += 2;
        scene.at(hours);
        scene.warns_of(WARNING)
    })
    .await;
    drop(held);
    scene.loses("old-echo").await;
    until("the warning ends", async || !scene.warns_of(WARNING)).await;
}
