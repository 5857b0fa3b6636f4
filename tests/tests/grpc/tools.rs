//! grpcurl and etcdctl.

use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use cmtp_tests::shared_door::DoorState;
use cmtp_tests::{OutputExt, Running, reserve_port, stdout_of, until};

use super::{Scene, script, serve};
use crate::readme::run_other_blocks;

fn tool(name: &str) -> Command {
    let directory = env::var_os("CMTP_GRPC_TOOLS").expect("run tests/run, which installs them");
    let mut command = Command::new(PathBuf::from(directory).join(name));
    command.env("no_proxy", "127.0.0.1,localhost");
    command
}

#[test]
fn the_commands_of_the_guide_work() {
    run_other_blocks("grpc.md");
}

#[test]
fn grpcurl_needs_no_protoset() {
    // [HTP-25] [HTP-31]
    let server = serve(&mut script("reflection_server.py"));
    let (scene, state) = (Scene::new(server.port(), ""), DoorState::new("app"));
    let (key, shared) = (state.add_key("ada", &[]), state.start(&scene.node, &[]));
    let certificate = state.file("cert.pem");
    let (bearer, address) =
        (format!("authorization: Bearer {key}"), format!("localhost:{}", shared.port()));
    let direct = format!("127.0.0.1:{}", server.port());
    let tls = ["-cacert", certificate.to_str().unwrap(), "-H", &bearer, &address];
    for arguments in
        [&["list"][..], &["describe", "grpc.health.v1.Health"], &["grpc.health.v1.Health/Check"]]
    {
        let grpcurl = |options: &[&str]| stdout_of(tool("grpcurl").args(options).args(arguments));
        let expected = grpcurl(&["-plaintext", &direct]);
        assert_eq!(grpcurl(&["-plaintext", &scene.door.address]), expected);
        assert_eq!(grpcurl(&tls), expected);
    }
    let stranger = tool("grpcurl").args(&tls[..2]).args([&address, "list"]).output().unwrap();
    let error = stranger.err();
    assert!(error.contains("Unauthenticated") && error.contains("no credentials"), "{error}");
    let mut writes = scene.home.command();
    writes.args(["audit", "entries", "--opcode", "0xSW"]).arg(scene.node.data());
    assert_eq!(stdout_of(&mut writes), "");
}

#[tokio::test]
async fn etcdctl_puts_gets_and_takes_a_snapshot() {
    let [port, peer] = [reserve_port(), reserve_port()];
    let scene = Scene::new(port, "reads = [\"/etcdserverpb.KV/Range\"]\n");
    let [url, peer] = [port, peer].map(|port| format!("http://127.0.0.1:{port}"));
    let mut etcd = tool("etcd");
    etcd.args(["--listen-client-urls", &url, "--advertise-client-urls", &url]);
    etcd.args(["--listen-peer-urls", &peer, "--data-dir"]).arg(scene.home.file("etcd"));
    let _etcd = Running::start(etcd.stderr(Stdio::null()));
    let etcdctl = |endpoint: &str, arguments: &[&str]| {
        let mut command = tool("etcdctl");
        command.args(["--dial-timeout=60s", "--command-timeout=60s", "--endpoints", endpoint]);
        command.args(arguments);
        command
    };
    until("etcd is up", async || etcdctl(&url, &["get", "a"]).output().unwrap().status.success())
        .await;
    let through = |arguments: &[&str]| stdout_of(&mut etcdctl(&scene.door.address, arguments));
    assert_eq!(through(&["put", "color", "blue"]), "OK\n");
    assert_eq!(through(&["get", "color"]), "color\nblue\n");
    assert_eq!(stdout_of(&mut etcdctl(&url, &["get", "color"])), "color\nblue\n");
    let snapshot = scene.home.file("snapshot.db");
    through(&["snapshot", "save", snapshot.to_str().unwrap()]);
    through(&["snapshot", "status", snapshot.to_str().unwrap()]);
    scene.audit();
}
