//! The command lines of `compose.yaml`, with a network namespace in place of each container.

use std::collections::BTreeMap;
use std::fs;
use std::process::{Command, Stdio};

use cmtp_tests::network::Network;
use cmtp_tests::witness::{get, until};
use cmtp_tests::{Running, binary, root, stdout_of};

#[test]
fn the_compose_file_sets_up_three_members() {
    let Some(mut network) = Network::enter() else { return };
    let compose = fs::read_to_string(root().join("compose.yaml")).unwrap();
    let (volumes, machines) = (tempfile::tempdir().unwrap(), [(); 3].map(|()| network.attach()));
    let (config, hosts) = (volumes.path().join("cmtpd.toml"), volumes.path().join("hosts"));
    fs::write(&config, "").unwrap();
    fs::write(&hosts, machines.map(|it| format!("{} member{it}\n", Network::address(it))).concat())
        .unwrap();
    let cmtpd = |service: &str, arguments: &str| {
        let mut command = Command::new("env");
        command.args(network.prefix(service.strip_prefix("member").unwrap().parse().unwrap()));
        command.args([
            "unshare",
            "--mount",
            "sh",
            "-c",
            "mount --bind \"$0\" /etc/hosts && exec \"$@\"",
        ]);
        command.arg(&hosts).arg(binary("cmtpd")).env("CMTPD_DATA", volumes.path().join(service));
        command
            .args(arguments.replace("/etc/cmtpd/cmtpd.toml", config.to_str().unwrap()).split(' '));
        command
    };
    let serve = compose.lines().find_map(|line| line.trim().strip_prefix("command: ")).unwrap();
    let mut containers = BTreeMap::new();
    let mut run = |line: &str| {
        let mut output = String::new();
        for step in line.split(" | ") {
            let words = step.strip_prefix("docker compose ").unwrap().split(' ');
            let (verb, rest) =
                step["docker compose ".len()..].split_once(' ').unwrap_or(("build", ""));
            let service = words.clone().find(|word| word.starts_with("member"));
            match (verb, service) {
                ("build", None) => {}
                ("up", _) => {
                    for machine in machines
                        .iter()
                        .filter(|it| service.is_none_or(|one| one == format!("member{it}")))
                    {
                        let start =
                            || Running::start(&mut cmtpd(&format!("member{machine}"), serve));
                        containers.entry(*machine).or_insert_with(start);
                        let address = format!("{}:9433", Network::address(*machine));
                        until("the member is healthy", || {
                            get(&address, "/healthz").filter(|it| it.0.contains(" 200 "))
                        });
                    }
                }
                ("run" | "exec", Some(service)) => {
                    let arguments =
                        rest.split_once(service).unwrap().1.trim().trim_start_matches("cmtpd ");
                    let input = volumes.path().join("input");
                    fs::write(&input, &output).unwrap();
                    output = stdout_of(
                        cmtpd(service, arguments)
                            .stdin(Stdio::from(fs::File::open(input).unwrap())),
                    );
                }
                _ => panic!("unknown step: {step}"),
            }
        }
        output
    };
    let steps: Vec<_> = compose.lines().filter_map(|line| line.strip_prefix("#   ")).collect();
    let (status, setup) = steps.split_last().unwrap();
    assert!(status.ends_with("member1 cmtpd cluster status"), "{status}");
    setup.iter().for_each(|step| drop(run(step)));
    until("all three vote", || {
        let output = cmtpd("member1", "cluster status").output().unwrap();
        String::from_utf8_lossy(&output.stdout)
            .contains("3 of 3 voters are reachable")
            .then_some(())
    });
}
