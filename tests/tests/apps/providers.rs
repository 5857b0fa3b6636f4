//! The SDKs of LLM and payment providers, which call a mock directly and through an external route.

use std::fs;

use cmtp_tests::http::Service;
use cmtp_tests::{Home, Node, OutputExt, reserve_port, stdout_of};

use super::script;

/// A provider's mock behind the HTTPS listener. Only the node has the provider's key.
struct Provider {
    name: &'static str,
    node: Node,
    mock: Service,
    home: Home,
    port: u16,
    key: String,
}

impl Provider {
    /// Starts `NAME_server.py`.
    fn start(name: &'static str) -> Self {
        let (home, port) = (Home::new(), reserve_port());
        let mock = Service::start(&mut script(&format!("{name}_server.py")));
        let (bearer, plain) = (home.file("bearer.key"), home.file("plain.key"));
        fs::write(&bearer, format!("Bearer {PROVIDER_KEY}")).unwrap();
        fs::write(&plain, PROVIDER_KEY).unwrap();
        let config = format!(
            "[[route]]\napi = \"{name}\"\nto = \"http://127.0.0.1:{}\"\npublic = [\"localhost\"]\n\
             external = true\nidempotency-key = \"pass\"\n\
             send = {{ authorization = {{ file = {bearer:?} }}, x-api-key = {{ file = {plain:?} }} }}\n\
             [https]\nlisten = \"127.0.0.1:{port}\"\n",
            mock.port()
        );
        let node = Node::start(&config);
        let key = node.cmtpd(&["api-key", "add", "bot", "--for", name]).succeeded().out();
        Self { name, node, mock, home, port, key: key.trim().to_owned() }
    }

    /// Runs `NAME_client.py`, and returns its output.
    fn run(&self, is_direct: bool, arguments: &[&str]) -> String {
        let direct = format!("http://127.0.0.1:{}", self.mock.port());
        let listener = format!("https://localhost:{}", self.port);
        let (url, key) = if is_direct { (&direct, PROVIDER_KEY) } else { (&listener, &*self.key) };
        let mut client = script(&format!("{}_client.py", self.name));
        client.arg(url).args(arguments).env("API_KEY", key).env("DIRECT_URL", &direct);
        client.env("SSL_CERT_FILE", self.node.data().join("certificates/localhost.pem"));
        stdout_of(client.env("HOME", self.home.file("")))
    }

    /// Asserts that the client prints the same in both ways, and that the journal is sound.
    fn compare(&self) -> String {
        let direct = self.run(true, &["direct"]);
        assert_eq!(self.run(false, &["listener"]), direct);
        let mut audit = self.home.command();
        stdout_of(audit.args(["audit", "verify", "--pin", &self.node.did]).arg(self.node.data()));
        direct
    }
}

const PROVIDER_KEY: &str = "sk_test_provider";

#[test]
#[ignore = "tests/run apps"]
fn llm() {
    let provider = Provider::start("llm");
    let output = provider.compare();
    assert!(output.contains("slow: ['hi', 'hi'] runs 1 1\n"), "{output}");
    // [HTP-49] The SDKs repeat a request whose connection broke, but not the node's error for it.
    assert_eq!(provider.run(true, &["direct", "lost"]).trim(), "runs 3 3");
    assert_eq!(provider.run(false, &["listener", "lost"]).trim(), "runs 1 1");
}

#[test]
#[ignore = "tests/run apps"]
fn payments() {
    let output = Provider::start("payments").compare();
    for line in ["moved: 1\n", "key in response: True\n", "signed: 201\n", "tampered: 401\n"] {
        assert!(output.contains(line), "{output}");
    }
}
