//! Members whose reader exits, whose claim is lost, or whose process is stopped.

use std::fs::{self, File};
use std::io::{BufRead, BufReader};
use std::process::{Command, ExitStatus, Stdio};

use cmtp_tests::{Node, OutputExt, Running, signal, until};

use super::Scene;

/// `cmtp sub --group billing` in the background. Dropping it kills it.
struct Member(Running);

impl Member {
    fn start(scene: &Scene, arguments: &[&str]) -> Self {
        Self(Running::start(&mut command(scene, arguments)))
    }

    async fn wait(&mut self) -> ExitStatus {
        until("the member exits", async || self.0.try_wait().unwrap().is_some()).await;
        self.0.wait().unwrap()
    }
}

/// Runs in the scene's home, with standard error in the file `stderr`.
fn command(scene: &Scene, arguments: &[&str]) -> Command {
    let mut command = scene.home.command();
    command.args(["sub", &scene.node.url("orders"), "--group", "billing", "--token", &scene.token]);
    command.args(arguments).current_dir(scene.home.file(""));
    command.stdout(Stdio::null()).stderr(File::create(scene.home.file("stderr")).unwrap());
    command
}

fn read(scene: &Scene, file: &str) -> String {
    fs::read_to_string(scene.home.file(file)).unwrap_or_default()
}

/// Waits for a job to write a process id to the file `child`, and removes the file.
async fn child(scene: &Scene) -> u32 {
    until("a job starts", async || read(scene, "child").ends_with('\n')).await;
    let id = read(scene, "child").trim().parse().unwrap();
    fs::remove_file(scene.home.file("child")).unwrap();
    id
}

fn is_running(id: u32) -> bool {
    fs::read_to_string(format!("/proc/{id}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

async fn dies(id: u32) {
    until("the job's child is killed", async || !is_running(id)).await;
}

async fn says(scene: &Scene, words: &str) {
    until(words, async || read(scene, "stderr").contains(words)).await;
}

/// A job whose work is done by a child of its shell, and takes longer than any test.
const LONG: &str = "sleep 900 & echo $! >child; wait";

#[tokio::test]
async fn a_member_whose_reader_has_exited_leaves_the_event_in_the_group() {
    for arguments in [&[][..], &["--run", "cat; echo", "--tries", "1"]] {
        let scene = Scene::new();
        scene.says("pub", &["first"]);
        let mut member = Member(Running::start(command(&scene, arguments).stdout(Stdio::piped())));
        let line = BufReader::new(member.0.stdout.take().unwrap()).lines().next();
        assert_eq!(line.unwrap().unwrap(), "first");
        scene.says("pub", &["second"]);
        assert!(!member.wait().await.success());
        let said = read(&scene, "stderr");
        assert!(said.contains("standard output is closed") && said.contains("event 2"), "{said}");
        assert_eq!(scene.groups()["billing"], (1, 0));
    }
}

#[tokio::test]
async fn a_job_is_killed_with_its_member() {
    let scene = Scene::new();
    scene.says("pub", &["tea"]);
    let member = Member::start(&scene, &["--run", LONG]);
    let child = child(&scene).await;
    // [GRP-6] The group has written nothing yet.
    let listed = "billing: 1 events left, 1 of them with members, 0 dead letters";
    assert_eq!(scene.says("group list", &[]), listed);
    drop(member);
    dies(child).await;
}

#[tokio::test]
async fn a_job_is_killed_when_its_claim_is_lost() {
    // [GRP-12]
    let mut scene = Scene::new();
    scene.says("pub", &["tea"]);
    let mut member = Member::start(&scene, &["--run", LONG]);
    let first = child(&scene).await;
    scene.node.signal("TERM");
    says(&scene, "killed 1 job").await;
    dies(first).await;
    scene.node.wait();
    scene.node.restart();
    // The member joins again, and then loses its token.
    let second = child(&scene).await;
    assert!(scene.node.cmtpd(&["revoke", &scene.home.did]).status.success());
    dies(second).await;
    assert_eq!(member.wait().await.code(), Some(1));
    assert!(read(&scene, "stderr").contains("token"), "{}", read(&scene, "stderr"));
}

#[tokio::test]
async fn a_job_is_killed_before_a_silent_node_gives_its_event_away() {
    // [GRP-12]
    let scene = Scene::new();
    scene.says("pub", &["tea"]);
    let _member = Member::start(&scene, &["--run", LONG]);
    let child = child(&scene).await;
    scene.node.signal("STOP");
    dies(child).await;
    says(&scene, "the node was silent").await;
}

/// Stops a node, and starts it again.
type Restart = fn(&mut Node);

fn crash(node: &mut Node) {
    node.kill();
    node.restart();
}

/// The second signal ends the node's wait for a member that does not respond.
fn hurried_restart(node: &mut Node) {
    node.signal("TERM");
    node.await_log("stopping: accepting no more requests");
    node.signal("TERM");
    node.wait();
    node.restart();
}

fn clean_restart(node: &mut Node) {
    node.signal("TERM");
    node.wait();
    node.restart();
}

#[tokio::test]
async fn after_any_stop_a_group_waits_for_the_member_that_has_not_noticed() {
    // [GRP-14] [QUI-32]
    let cases: [&[Restart]; 4] =
        [&[clean_restart], &[hurried_restart], &[crash, crash], &[crash, clean_restart]];
    for (case, restarts) in cases.into_iter().enumerate() {
        let mut scene = Scene::on(Node::start_wrapped("", &["env", "RUST_LOG=info"]));
        scene.says("pub", &["tea"]);
        let old = Member::start(&scene, &["--run", LONG]);
        let first = child(&scene).await;
        // The member notices nothing, and its job continues.
        signal(old.0.id(), "STOP");
        restarts.iter().for_each(|restart| restart(&mut scene.node));
        let _new = Member::start(&scene, &["--run", LONG]);
        let listed = || scene.says("group list", &[]);
        until("the new member joins", async || listed().starts_with("billing")).await;
        assert_eq!(scene.says("sub", &["--group", "stock", "--count", "1"]), "tea");
        let paused = "billing: 1 events left, 0 of them with members, 0 dead letters; paused";
        assert!(is_running(first) && listed().starts_with(paused), "{case}: {}", listed());
        signal(old.0.id(), "CONT");
        dies(first).await;
        child(&scene).await;
    }
}

#[tokio::test]
async fn a_group_does_not_wait_for_a_member_that_runs_no_job() {
    // [GRP-14]
    let mut scene = Scene::new();
    scene.says("pub", &["tea"]);
    scene.says("group seek", &["billing", "1"]);
    // This member learns of the stop, and never returns.
    let member = Member::start(&scene, &["--run", LONG]);
    child(&scene).await;
    scene.node.signal("TERM");
    scene.node.wait();
    drop(member);
    scene.node.restart();
    let listed =
        |left| format!("billing: {left} events left, 0 of them with members, 0 dead letters");
    assert_eq!(scene.says("group list", &[]), listed(1));

    // This one misses a crash, but has finished its job.
    let member = Member::start(&scene, &[]);
    until("the event is done", async || scene.groups()["billing"] == (0, 0)).await;
    signal(member.0.id(), "STOP");
    crash(&mut scene.node);
    assert_eq!(scene.says("group list", &[]), listed(0));
}

#[tokio::test]
async fn a_stop_signal_lets_jobs_finish_and_a_second_one_kills_them() {
    let scene = Scene::new();
    ["tea", "rice"].iter().for_each(|order| drop(scene.says("pub", &[order])));
    let job = "echo $$ >child; until [ -e go ]; do sleep 0.05; done";
    let mut member = Member::start(&scene, &["--run", job]);
    child(&scene).await;
    signal(member.0.id(), "TERM");
    says(&scene, "waiting for running jobs").await;
    fs::write(scene.home.file("go"), "").unwrap();
    assert_eq!(member.wait().await.code(), Some(143));
    assert_eq!((scene.groups()["billing"], read(&scene, "child")), ((1, 0), String::new()));

    let mut member = Member::start(&scene, &["--run", LONG]);
    let child = child(&scene).await;
    signal(member.0.id(), "TERM");
    says(&scene, "waiting for running jobs").await;
    signal(member.0.id(), "INT");
    assert_eq!(member.wait().await.code(), Some(130));
    dies(child).await;
    assert_eq!(scene.groups()["billing"], (1, 0));
}

#[tokio::test]
async fn a_background_child_holds_no_event_and_survives_only_a_job_that_succeeds() {
    let scene = Scene::new();
    for (end, survives) in [("true", true), ("printf bad >&2; false", false)] {
        scene.says("pub", &["tea"]);
        let job = format!("sleep 900 & echo $! >child; {end}");
        let mut member = Member::start(&scene, &["--run", &job, "--tries", "1", "--count", "1"]);
        assert!(member.wait().await.success());
        let child = child(&scene).await;
        if survives {
            assert!(is_running(child));
            signal(child, "KILL");
        }
        dies(child).await;
    }
    assert_eq!(scene.says("group dead", &["billing"]), "2 tea (bad)");
}

#[tokio::test]
async fn an_event_that_kills_its_member_becomes_a_dead_letter_and_its_neighbour_does_not() {
    // [GRP-8]
    let scene = Scene::new();
    ["poison", "tea"].iter().for_each(|order| drop(scene.says("pub", &[order])));
    // Two signals stop a member without a response, like a crash, but the node need not wait for
    // its idle timeout.
    let job = format!(
        "if [ $(cat) = poison ]; then {LONG}; else until [ -e go ]; do sleep 0.05; done; fi"
    );
    let arguments = ["--run", &job, "--tries", "2", "--concurrency", "2", "--count", "2"];
    for _ in 0..2 {
        let mut member = Member::start(&scene, &arguments);
        child(&scene).await;
        signal(member.0.id(), "TERM");
        says(&scene, "waiting for running jobs").await;
        signal(member.0.id(), "TERM");
        member.wait().await;
    }
    fs::write(scene.home.file("go"), "").unwrap();
    assert!(Member::start(&scene, &arguments).wait().await.success());
    let dead = "1 poison (its member was killed or disconnected while the job ran)";
    assert_eq!(scene.says("group dead", &["billing"]), dead);
    assert_eq!(scene.groups()["billing"], (0, 1));
}

#[test]
fn an_event_that_was_delivered_but_never_started_keeps_its_tries() {
    // [GRP-8]
    let scene = Scene::new();
    let orders = ["tea", "rice", "glass"];
    orders.iter().for_each(|order| drop(scene.says("pub", &[order])));
    let one = [
        "--group",
        "billing",
        "--run",
        "cat",
        "--tries",
        "1",
        "--concurrency",
        "3",
        "--count",
        "1",
    ];
    for order in orders {
        let output = scene.run("sub", &one);
        assert_eq!(output.out(), order, "{output:?}");
    }
}
