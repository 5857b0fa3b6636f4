//! Peers that break rules, deliberately or not, against a real `cmtpd serve`. Each named case must
//! have its expected outcome and leave the node able to serve the next request.
//!
//! Each module is one test. The number passed to `report` is the minimum number of cases to run.

mod control;
mod floods;
mod frames;
mod handshake;
mod layers;
mod lengths;
mod origins;
mod raw;
mod room;
mod scene;
mod slow;
mod tokens;

use scene::Cases;

#[tokio::test]
async fn frames() {
    let mut cases = Cases::default();
    frames::run(&mut cases).await;
    cases.report(58);
}

#[tokio::test]
async fn layers() {
    let mut cases = Cases::default();
    layers::run(&mut cases).await;
    cases.report(65);
}

#[tokio::test]
async fn lengths() {
    let mut cases = Cases::default();
    lengths::run(&mut cases).await;
    cases.report(42);
}

#[tokio::test]
async fn origins() {
    let mut cases = Cases::default();
    origins::run(&mut cases).await;
    cases.report(35);
}

#[tokio::test]
async fn tokens() {
    let mut cases = Cases::default();
    tokens::run(&mut cases).await;
    cases.report(75);
}

#[tokio::test]
async fn control() {
    let mut cases = Cases::default();
    control::run(&mut cases).await;
    cases.report(31);
}

#[tokio::test]
async fn handshake() {
    let mut cases = Cases::default();
    handshake::run(&mut cases).await;
    cases.report(20);
}

#[tokio::test]
async fn slow() {
    let mut cases = Cases::default();
    slow::run(&mut cases).await;
    cases.report(16);
}

#[tokio::test]
async fn room() {
    let mut cases = Cases::default();
    room::run(&mut cases).await;
    cases.report(4);
}

#[tokio::test]
async fn floods() {
    let mut cases = Cases::default();
    floods::run(&mut cases).await;
    cases.report(10);
}
