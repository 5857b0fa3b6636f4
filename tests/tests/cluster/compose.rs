//! The command lines of `compose.yaml`, with a network namespace in place of each container.

use std::fs;
use std::process::Command;

use cmtp_tests::network::Network;
use cmtp_tests::witness::{get, until};
use cmtp_tests::{OutputExt, Running, binary, root, stdout_of};

#[test]
fn the_compose_file_sets_up_three_members() {
    let Some(mut network) = Network::enter() else { return };
    let compose = fs::read_to_string(root().join("compose.yaml")).unwrap();
    let values = |key| compose.lines().filter_map(move |line| line.trim().strip_prefix(key));
    let volumes = tempfile::tempdir().unwrap();
    let path = |name: &str| volumes.path().join(name).display().to_string();
    let machines = [(); 3].map(|()| network.attach());
    fs::write(path("cmtpd.toml"), "").unwrap();
    let hosts = machines.map(|it| format!("{} member{it}\n", Network::address(it)));
    fs::write(path("hosts"), hosts.concat()).unwrap();

    let script = values("- umask").next().unwrap();
    let script = script.replace("/var/lib/cmtpd/join.secret", &path("secret"));
    stdout_of(Command::new("sh").arg("-c").arg(format!("umask{script}")));

    let cmtpd = |machine: u64, arguments: &str| {
        let mut command = Command::new("env");
        command.args(network.prefix(machine)).args(["unshare", "--mount", "sh", "-c"]);
        command.arg("mount --bind \"$0\" /etc/hosts && exec \"$@\"").arg(path("hosts"));
        command.arg(binary("cmtpd")).env("CMTPD_DATA", path(&format!("member{machine}")));
        let arguments = arguments
            .replace("/etc/cmtpd/cmtpd.toml", &path("cmtpd.toml"))
            .replace("/run/cmtpd/join.secret", &path("secret"));
        command.args(arguments.split(' '));
        command
    };
    let serve = values("command: ").next().unwrap();
    let start = |(machine, variable): (u64, &str)| {
        let (name, value) = variable.trim_end_matches(']').split_once('=').unwrap();
        Running::start(cmtpd(machine, serve).env(name, value))
    };
    let _containers: Vec<_> =
        machines.into_iter().zip(values("environment: [")).map(start).collect();
    for machine in machines {
        let address = format!("{}:9433", Network::address(machine));
        until("the member is healthy", || {
            get(&address, "/healthz").filter(|it| it.0.contains(" 200 "))
        });
    }
    let status = values("#   docker compose exec member1 cmtpd ").next().unwrap();
    until("all three vote", || {
        let output = cmtpd(1, status).output().unwrap();
        output.out().contains("3 of 3 voters are reachable").then_some(())
    });
}
