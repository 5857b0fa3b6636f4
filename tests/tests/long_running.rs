//! Every long-running command against every disruption that it meets in production.
//!
//! A command either continues without loss, or exits with a message that names the cause. `CMTP_QUIET_SECONDS` sets the
//! real time of silence. The default is longer than every timeout of client and node.

mod scene;

use std::time::Duration;

use self::Outcome::{Continues, Exits, Rejects};
use self::scene::{Credential, Program, Scene};

#[derive(Clone, Copy, Debug)]
enum Outcome {
    /// The command handles the next item, and has handled each item once.
    Continues,
    /// The command exits, and standard error contains this text.
    Exits(&'static str),
    /// The command keeps running and fails each request. The error and its log contain this text.
    Rejects(&'static str),
}

/// The columns of [`TABLE`].
#[derive(Clone, Copy)]
enum Event {
    Silence,
    Restart,
    Restore,
    TokenEnd,
    Sigterm,
    ClosedPipe,
}

const RESTORED: Outcome = Exits("restore");
const EXPIRED: Outcome = Exits("token");
const STOPPED: Outcome = Exits("SIGTERM");
const CLOSED: Outcome = Exits("output");

#[rustfmt::skip]
const TABLE: [(Program, [Outcome; 6]); 8] = [
    //                      silence    restart    restore    token's end       SIGTERM  closed pipe
    (Program::Sub,         [Continues, Continues, RESTORED,  EXPIRED,          STOPPED, CLOSED]),
    (Program::Member,      [Continues, Continues, Continues, EXPIRED,          STOPPED, CLOSED]),
    (Program::Watch,       [Continues, Continues, RESTORED,  EXPIRED,          STOPPED, CLOSED]),
    (Program::MineFile,    [Continues, Continues, RESTORED,  Continues,        STOPPED, Continues]),
    (Program::MineChannel, [Continues, Continues, RESTORED,  Continues,        STOPPED, Continues]),
    (Program::Export,      [Continues, Continues, RESTORED,  EXPIRED,          STOPPED, Continues]),
    (Program::Import,      [Continues, Continues, RESTORED,  EXPIRED,          STOPPED, Continues]),
    (Program::Door,        [Continues, Continues, Continues, Rejects("token"), STOPPED, Continues]),
];

/// Starts every command, and waits until each has handled item 1.
async fn start(credential: Credential) -> Scene {
    let mut scene = Scene::start(TABLE.map(|(program, _)| program), credential).await;
    scene.feed_and_wait(1).await;
    scene
}

/// Offers item `next` to every command, and compares the results with the table.
async fn check(scene: &mut Scene, event: Event, next: u64) {
    scene.feed(next).await;
    let mut wrong = Vec::new();
    for (program, outcomes) in TABLE {
        let (expected, seen) = (outcomes[event as usize], scene.settle(program, next).await);
        let is_right = match expected {
            Continues => !seen.has_exited && seen.items == Vec::from_iter(1..=next),
            Exits(cause) => seen.has_exited && seen.log.contains(cause),
            Rejects(cause) => {
                let is_told = seen.rejection.as_ref().is_some_and(|it| it.contains(cause));
                !seen.has_exited && is_told && seen.log.contains(cause)
            }
        };
        if !is_right {
            wrong.push(format!("{program:?}: expected {expected:?}, saw {seen:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
async fn five_minutes_of_silence() {
    let mut scene = start(Credential::Session).await;
    // After a restart, each command waits on a new stream that has had no event.
    scene.node.kill();
    scene.node.restart();
    let seconds = std::env::var("CMTP_QUIET_SECONDS").map_or(50, |it| it.parse().unwrap());
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    scene.clock.set(&format!("+{}", 300_u64.saturating_sub(seconds)));
    check(&mut scene, Event::Silence, 2).await;
}

#[tokio::test]
async fn a_node_restart() {
    let mut scene = start(Credential::Session).await;
    scene.node.stop();
    scene.node.restart();
    check(&mut scene, Event::Restart, 2).await;
}

#[tokio::test]
async fn a_restore() {
    let mut scene = start(Credential::Session).await;
    let backup = scene.back_up();
    scene.feed_and_wait(2).await;
    scene.restore(&backup).await;
    // A restored node accepts no writes for an hour.
    scene.clock.set("+130m");
    check(&mut scene, Event::Restore, 3).await;
    scene.spawn(Program::MineFile, None);
    // The lines have different targets, so their writes are not ordered.
    scene.settle(Program::MineFile, 2).await;
    let seen = scene.settle(Program::MineFile, 3).await;
    assert_eq!(seen.items, [1, 2, 3], "{seen:?}");
}

#[tokio::test]
async fn token_expiry() {
    let mut scene = start(Credential::Token).await;
    scene.clock.set("+30m");
    check(&mut scene, Event::TokenEnd, 2).await;
}

#[tokio::test]
async fn sigterm() {
    let mut scene = start(Credential::Session).await;
    scene.terminate_all().await;
    // A connection that its client did not close would stay for 30 seconds, and so would its stream.
    assert_eq!(scene.open_connections(), 0);
    check(&mut scene, Event::Sigterm, 2).await;
}

#[tokio::test]
async fn a_closed_output_pipe() {
    let mut scene = start(Credential::Session).await;
    scene.close_pipes();
    check(&mut scene, Event::ClosedPipe, 2).await;
    assert_eq!(scene.left_for_group(), 1, "an event that nobody read is not acknowledged");
}
