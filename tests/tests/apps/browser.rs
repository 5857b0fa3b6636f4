//! Web sites in Chromium: directly, through Caddy, and through the listener with `--auth api`.

use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::{env, fs};

use cmtp_tests::shared_door::DoorState;
use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, Running, binary, parity_python, reserve_port, root, stdout_of};
use serde_json::Value;

/// A server, and the script that drives Chromium through its pages.
struct Site {
    /// Returns the server's command, which takes its port and its public URL.
    server: fn() -> Command,
    client: &'static str,
}

impl Site {
    /// Runs the client on each of the three ways, and requires the same output and a sound journal.
    fn compare(&self) -> Journal {
        let port = reserve_port();
        let direct = self.browse(port, &format!("http://localhost:{port}"));
        assert!(!direct.is_empty());
        assert_eq!(self.browse_through(caddy(&DoorState::new("app"))), direct, "through Caddy");
        let journal = Journal(Home::empty());
        assert_eq!(self.browse_through(journal.listener()), direct, "through the listener");
        journal.audit();
        journal
    }

    fn browse_through(&self, mut proxy: Proxy) -> String {
        let _proxy = start(&mut proxy.command, proxy.port);
        self.browse(proxy.upstream, &format!("https://localhost:{}", proxy.port))
    }

    /// Starts a new server on `port`, and returns the output of the client at `url`.
    fn browse(&self, port: u16, url: &str) -> String {
        let folder = tempfile::tempdir().unwrap();
        let mut server = (self.server)();
        let _server = start(server.args([&port.to_string(), url]).current_dir(&folder), port);
        println!("{url}");
        stdout_of(node(self.client).arg(url).current_dir(&folder))
    }
}

/// A command that serves HTTPS on `port`, for the server on the port `upstream`.
struct Proxy {
    command: Command,
    port: u16,
    upstream: u16,
}

/// Returns Caddy with the certificate of `state`, and its files in the same folder.
fn caddy(state: &DoorState) -> Proxy {
    let port = reserve_port();
    let upstream = reserve_port();
    let config = format!(
        "{{
            admin off
            auto_https off
            log {{
                level error
            }}
            servers {{
                protocols h1 h2
            }}
        }}
        https://localhost:{port} {{
            bind 127.0.0.1
            tls cert.pem key.pem
            reverse_proxy 127.0.0.1:{upstream}
        }}\n"
    );
    fs::write(state.file("Caddyfile"), config).unwrap();
    let folder = state.file("");
    let mut command = Command::new(installed("caddy/bin/caddy"));
    command.arg("run").current_dir(&folder);
    command.env("XDG_DATA_HOME", &folder).env("XDG_CONFIG_HOME", &folder);
    Proxy { command, port, upstream }
}

/// The journal of a node, whose data directory is in this home.
struct Journal(Home);

impl Journal {
    fn listener(&self) -> Proxy {
        let port = reserve_port();
        let upstream = reserve_port();
        let mut command = self.cmtpd(&["serve", "--listen", "127.0.0.1:0", "--auth", "api"]);
        command.args(["--api", &format!("app=http://127.0.0.1:{upstream}")]);
        command.args(["--https", &format!("localhost:{port}")]);
        Proxy { command, port, upstream }
    }

    fn cmtpd(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(binary("cmtpd"));
        command.args(arguments).arg("--data").arg(self.0.file("data"));
        command
    }

    fn cmtp_audit(&self, arguments: &[&str]) -> String {
        let mut command = self.0.command();
        command.arg("audit").args(arguments).arg(self.0.file("data"));
        command.output().unwrap().succeeded().out()
    }

    fn audit(&self) {
        let did = stdout_of(&mut self.cmtpd(&["did"]));
        let report = self.cmtp_audit(&["verify", "--pin", did.trim()]);
        assert!(report.starts_with("sound"), "{report}");
    }

    /// Returns the user, method, path and status of each call that matches.
    fn search(&self, filters: &[&str]) -> Vec<String> {
        let describe = |line| {
            let row: Value = serde_json::from_str(line).unwrap();
            let [user, method, path] = ["user", "method", "path"].map(|it| row[it].as_str());
            let path = path.unwrap().split('?').next().unwrap();
            format!("{} {} {path} {}", user.unwrap(), method.unwrap(), row["response_status"])
        };
        self.cmtp_audit(&[&["search", "--json"], filters].concat()).lines().map(describe).collect()
    }

    fn erase(&self, filters: &[&str]) {
        stdout_of(self.cmtpd(&["erase", "--forget", "--yes"]).args(filters));
        self.audit();
    }
}

/// Starts a server, and waits until it listens on `port`.
fn start(command: &mut Command, port: u16) -> Running {
    let mut server = Running::start(command.stdout(Stdio::null()));
    until("the server listens", || {
        assert!(!server.has_exited(), "{command:?}");
        TcpStream::connect(("127.0.0.1", port)).ok()
    });
    server
}

fn installed(path: &str) -> PathBuf {
    Path::new(&env::var_os("CMTP_APPS").expect("tests/run sets it")).join(path)
}

fn script(name: &str) -> PathBuf {
    root().join("tests/tests/apps").join(name)
}

fn node(name: &str) -> Command {
    let mut command = Command::new("node");
    command.arg(script(name));
    command
}

#[test]
#[ignore = "tests/run apps"]
fn vite() {
    let server = || {
        let mut server = node("vite_server.mjs");
        server.env("NODE_PATH", installed("npm/node_modules"));
        server
    };
    let journal = Site { server, client: "vite_client.mjs" }.compare();
    for folder in ["app/parts/**", "app/photos/**"] {
        assert_eq!(journal.search(&["--target", folder]).len(), 300, "{folder}");
    }
}

#[test]
#[ignore = "tests/run apps"]
fn django() {
    let server = || {
        let mut server = parity_python();
        server.arg(script("django_server.py"));
        server
    };
    let journal = Site { server, client: "django_client.mjs" }.compare();
    let with_text = |text: &str| journal.search(&["--text", text]);
    for (user, name) in [("api/1", "ada"), ("api/2", "bob")] {
        let writes = ["/admin/login/ 302", "/admin/auth/group/add/ 302", "/upload/ 200"]
            .map(|call| format!("{user} POST {call}"));
        assert_eq!(journal.search(&["--user", user, "--writes"]), writes);
        let login = ["--user", user, "--text", &format!("username={name}&")];
        assert_eq!(journal.search(&login), writes[..1]);
        assert_eq!(with_text(&format!("password-of-{name}")), [""; 0]);
        assert_eq!(with_text(&format!("diary-of-{name}")), writes[2..]);
    }

    let of_bob = journal.search(&["--user", "api/2"]);
    journal.erase(&["--user", "api/1", "--for", "app"]);
    assert_eq!(journal.search(&["--user", "api/2"]), of_bob);
    for filter in [["--user", "api/1"], ["--text", "diary-of-ada"]] {
        assert_eq!(journal.search(&filter), [""; 0], "{filter:?}");
    }

    // The site names nobody for a failed login, and bob has seen the name of ada's group.
    assert_eq!(with_text("username=ada&"), ["anonymous POST /admin/login/ 200"]);
    assert_eq!(with_text("from ada"), ["api/2 GET /admin/auth/group/ 200"]);
    journal.erase(&["--user", "anonymous", "--text", "username=ada&"]);
    assert_eq!(with_text("username=ada&"), [""; 0]);
    assert_eq!(journal.search(&["--user", "anonymous", "--text", "username=bob&"]).len(), 1);
}

#[test]
#[ignore = "tests/run apps"]
fn oidc() {
    let journal = Site { server: || node("oidc_server.mjs"), client: "oidc_client.mjs" }.compare();
    let calls = journal.search(&["--user", "api/ada"]);
    assert_eq!(calls, ["api/ada POST /callback 303", "api/ada GET / 200"]);
}
