//! The Python and Node.js packages: their own tests, and the manual's guides with installed packages.

mod calls;
pub(crate) mod nats;

use std::env;
use std::fs;
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;

use cmtp_tests::cluster::{Cluster, succeeds, write_policies};
use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, Running, files, reserve_port, root, stdout_of};

use crate::readme::run_other_blocks;

#[test]
fn python_client() {
    pytest("not test_middleware");
}

#[test]
fn python_middleware() {
    pytest("test_middleware");
}

#[test]
fn node_package() {
    let mut tests = files(&root().join("cmtp-client/sdk/node/test"), &["js"]);
    tests.retain(|path| path.to_str().unwrap().ends_with(".test.js"));
    assert!(!tests.is_empty());
    stdout_of(Command::new("node").args(["--test", "--test-reporter", "spec"]).args(tests));
}

#[test]
fn the_examples_for_https_work() {
    for page in ["python.md", "nodejs.md", "external.md", "nats-callers.md"] {
        run_other_blocks(page);
    }
}

#[test]
#[ignore = "run by `tests/run packages`"]
fn installed_packages_call_a_node() {
    for package in PACKAGES {
        let guide = Guide::new(package);
        let mut node = Node::start(&guide.route());
        node.kill();
        write_policies(&node, &guide.policy());
        node.restart();
        guide.run(&node, &node.address);
    }
}

#[test]
#[ignore = "run by `tests/run packages`"]
fn installed_packages_call_a_cluster() {
    for package in PACKAGES {
        let guide = Guide::new(package);
        let cluster = Cluster::start(&guide.route(), 3);
        write_policies(cluster.any(), &guide.policy());
        cluster.command(&["cluster", "apply", "--yes"]);
        guide.run(cluster.any(), &cluster.addresses());
    }
}

fn pytest(selection: &str) {
    let run = root().join("cmtp-client/sdk/python/tests/run");
    stdout_of(Command::new(run).args(["-k", selection]));
}

/// A guide's code blocks, and an environment in which `tests/run packages` has installed the package.
struct Guide {
    text: String,
    environment: PathBuf,
    is_python: bool,
    home: Home,
    port: u16,
}

impl Guide {
    fn new(package: &str) -> Self {
        let environment = Path::new(&env::var_os("CMTP_INSTALLED").unwrap()).join(package);
        let is_python = package != "npm";
        let page = if is_python { "docs/quic/python.md" } else { "docs/quic/nodejs.md" };
        let port = reserve_port();
        let text = fs::read_to_string(root().join(page)).unwrap();
        let text = text.replace("8080", &port.to_string());
        Self { text, environment, is_python, home: Home::new(), port }
    }

    fn route(&self) -> String {
        self.blocks("toml").concat()
    }

    fn policy(&self) -> String {
        let principal = format!(r#"principal == Persona::"{}""#, self.home.did);
        format!(r#"permit ({principal}, action, resource in Fqmn::"0xS:orders");"#)
    }

    /// Starts the block with the service, and runs the others as one program.
    fn run(&self, node: &Node, addresses: &str) {
        // Node.js looks for packages in the directories above a module.
        let folder = tempfile::tempdir_in(&self.environment).unwrap();
        let (language, extension) = if self.is_python { ("python", "py") } else { ("js", "mjs") };
        let mut blocks = self.blocks(language);
        let write = |name: &str, text: &str| fs::write(folder.path().join(name), text).unwrap();
        let (service, client) = (format!("service.{extension}"), format!("client.{extension}"));
        write("node.jwks", &succeeds(node, &["keys", "jwks"]));
        let at = blocks.iter().position(|block| block.contains("node.jwks")).unwrap();
        write(&service, blocks.remove(at));
        let url = format!("{}@{addresses}", node.did);
        write(&client, &blocks.concat().replace("did:key:z6Mk…@node.example", &url));

        let mut server = self.interpreter(folder.path());
        if self.is_python {
            server.args(["-m", "uvicorn", "service:app", "--port", &self.port.to_string()]);
        } else {
            server.arg(service);
        }
        let mut server = Running::start(&mut server);
        until("the service listens", || {
            assert!(!server.has_exited());
            TcpStream::connect((Ipv4Addr::LOCALHOST, self.port)).ok()
        });
        let output = stdout_of(self.interpreter(folder.path()).arg(client));
        assert_eq!(output, format!("{}\n200\n", self.home.did));
        let mut verify = self.home.command();
        verify.args(["verify", "--pin", &node.did, "--asked=orders/v1/orders/7"]);
        stdout_of(verify.arg(folder.path().join("7.cmtp")));
    }

    fn interpreter(&self, folder: &Path) -> Command {
        let python = self.environment.join("bin/python");
        let mut command = Command::new(if self.is_python { python } else { "node".into() });
        command.env_clear().env("PATH", env::var_os("PATH").unwrap());
        command.env("CMTP_HOME", self.home.file("")).current_dir(folder);
        command
    }

    fn blocks(&self, language: &str) -> Vec<&str> {
        let blocks = self.text.split("```").skip(1).step_by(2);
        blocks.filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n')).collect()
    }
}

/// The environments: the Python package from its wheel and from a Git URL, and the npm package.
const PACKAGES: [&str; 3] = ["wheel", "git", "npm"];
