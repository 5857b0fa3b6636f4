//! `cmtpd demo` with NATS. `cmtp-server/tests/gateway/demo.rs` runs it without a nats-server.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use cmtp_tests::{NatsServer, assert_has, binary, stdout_of, until};
use tempfile::TempDir;

#[test]
fn the_demo_starts_and_stops_the_nats_server_on_path() {
    let scene = Scene::new();
    let printed = stdout_of(&mut scene.demo());
    assert_has(&printed, &["--api shop=nats:shop", "   511 ", "   3 serve  200", "   invalid: "]);
    assert_eq!(printed.matches(r#""status": "accepted""#).count(), 2, "{printed}");
    assert!(printed.lines().count() <= 32, "{printed}");
    assert!(printed.lines().all(|line| line.chars().count() <= 100), "{printed}");
    assert_eq!(scene.processes(), [""; 0]);
}

#[tokio::test]
async fn the_nats_server_ends_with_a_killed_demo() {
    let scene = Scene::new();
    let mut demo = scene.demo().arg("--console").stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(demo.stdout.take().unwrap()).lines().map(Result::unwrap);
    let is_waiting = lines.any(|line| line.contains("/#code="));
    let running = scene.processes();
    demo.kill().unwrap();
    demo.wait().unwrap();
    assert!(is_waiting && running.iter().any(|it| it == "nats-server"), "{running:?}");
    until("the nats-server has ended", async || scene.processes().is_empty()).await;
}

#[test]
fn the_demo_runs_without_a_nats_server_that_fails() {
    let scene = Scene::with_server(Path::new("/bin/false"));
    assert_has(&stdout_of(&mut scene.demo()), &["nats-server did not start", "   authentic\n"]);
    assert_eq!(scene.processes(), [""; 0]);
}

#[test]
fn the_long_demo_runs_with_and_without_nats() {
    let server = NatsServer::start();
    for arguments in [&["--all"][..], &["--nats", &server.url]] {
        assert_has(
            &stdout_of(Scene::new().demo().args(arguments)),
            &[r#""status": "shipped""#, "The door stored a proof", "Hello, Dexter!"],
        );
    }
}

/// The demo's working directory, which is also its whole `PATH`.
struct Scene(TempDir);

impl Scene {
    fn new() -> Self {
        let environment = std::env::var_os("CMTP_VENV").unwrap();
        Self::with_server(&Path::new(&environment).join("bin/nats-server"))
    }

    fn with_server(program: &Path) -> Self {
        let directory = tempfile::tempdir().unwrap();
        symlink(program, directory.path().join("nats-server")).unwrap();
        Self(directory)
    }

    fn demo(&self) -> Command {
        let directory = self.0.path();
        let mut command = Command::new(binary("cmtpd"));
        command.arg("demo").current_dir(directory).env_clear();
        command.envs(["HOME", "PATH", "TMPDIR"].map(|name| (name, directory)));
        command
    }

    /// Returns the names of the processes that run in the directory.
    fn processes(&self) -> Vec<String> {
        let directory = self.0.path().canonicalize().unwrap();
        let all = fs::read_dir("/proc").unwrap().flatten().map(|entry| entry.path());
        all.filter(|it| it.join("cwd").read_link().is_ok_and(|it| it == directory))
            .filter_map(|it| Some(fs::read_to_string(it.join("comm")).ok()?.trim().to_owned()))
            .collect()
    }
}
