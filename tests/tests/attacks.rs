//! Attacks on tokens and the session handshake, over real QUIC against a real `cmtpd serve`.
//!
//! Each named attack must be rejected with a status and a one-sentence message that reveals
//! nothing. The node must keep serving existing sessions, and its journal must count the rejection
//! under the right reason.
//!
//! Each module is one test. The number passed to `report` is the minimum number of attacks to run.

mod answers;
mod consents;
mod hellos;
mod nodes;
mod proofs;
mod rates;
mod renewals;
mod revoked;
mod scene;
mod tokens;

use scene::Attacks;

#[tokio::test]
async fn tokens() {
    let mut attacks = Attacks::default();
    tokens::run(&mut attacks).await;
    attacks.report(151);
}

#[tokio::test]
async fn proofs() {
    let mut attacks = Attacks::default();
    proofs::run(&mut attacks).await;
    attacks.report(27);
}

#[tokio::test]
async fn hellos() {
    let mut attacks = Attacks::default();
    hellos::run(&mut attacks).await;
    attacks.report(62);
}

#[tokio::test]
async fn answers() {
    let mut attacks = Attacks::default();
    answers::run(&mut attacks).await;
    attacks.report(71);
}

#[tokio::test]
async fn consents() {
    let mut attacks = Attacks::default();
    consents::run(&mut attacks).await;
    attacks.report(40);
}

#[tokio::test]
async fn renewals() {
    let mut attacks = Attacks::default();
    renewals::run(&mut attacks).await;
    attacks.report(32);
}

#[tokio::test]
async fn revoked() {
    let mut attacks = Attacks::default();
    revoked::run(&mut attacks).await;
    attacks.report(39);
}

#[tokio::test]
async fn rates() {
    let mut attacks = Attacks::default();
    rates::run(&mut attacks).await;
    attacks.report(5);
}

#[tokio::test]
async fn nodes() {
    let mut attacks = Attacks::default();
    Box::pin(nodes::run(&mut attacks)).await;
    attacks.report(27);
}
