//! Retention in a journal with several segments, of which one may be damaged or in use.

use std::fs;
use std::path::PathBuf;

use cmtp_client::hold_records;
use cmtp_tests::{files, until};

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
async fn the_node_names_a_damaged_file_until_it_is_replaced() {
    let upstream = Upstream::start();
    let mut scene = Scene::with_orders(&upstream);
    scene.stop();
    let file = scene.segments().remove(1);
    let intact = fs::read(&file).unwrap();
    let mut damaged = intact.clone();
    damaged[BODY / 2..][..100].fill(0);
    fs::write(&file, damaged).unwrap();
    scene.node.restart();
    scene.at(3);
    let name = file.file_name().unwrap().to_str().unwrap();
    until("the node names the file", async || scene.warns_of(name)).await;

    scene.stop();
    fs::write(&file, intact).unwrap();
    scene.cmtpd("journal check");
    scene.node.restart();
    scene.loses("xxxx").await;
    assert!(!scene.warns_of(name));
    scene.is_sound(&[]);
}

#[tokio::test]
async fn the_node_warns_while_a_reader_blocks_retention() {
    const WARNING: &str = "has held the journal for over an hour";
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
