//! Two nodes in front of the bank, and its customer.

use std::cell::Cell;
use std::path::PathBuf;
use std::process::Output;

use cmtp_tests::http::Service;
use cmtp_tests::{Home, Node, OutputExt, parity_python, reserve_port, root};

pub(super) const READER: &str = "Oak Lettings, 81f3";

pub(super) struct Scene {
    pub(super) nodes: [Node; 2],
    pub(super) home: Home,
    /// The claim.
    pub(super) file: PathBuf,
    /// The port of the first node's metrics.
    pub(super) metrics: u16,
    pub(super) bank: Service,
    tokens: [String; 2],
    calls: Cell<u32>,
}

impl Scene {
    /// The first node also serves the bank as `plain`, without values.
    pub(super) fn new() -> Self {
        let bank = Service::start(parity_python().arg(root().join("tests/tests/claims/bank.py")));
        let route = |api| {
            format!("[[route]]\napi = \"{api}\"\nto = \"http://127.0.0.1:{}\"\n", bank.port())
        };
        let listed = route("bank")
            + "values = [\"/currency\", \"/owner\", \"/balance\"]\namounts = [\"/balance\", \"/loan\"]\ndecimals = 2\n";
        let metrics = reserve_port();
        let first = format!("[http]\nlisten = \"127.0.0.1:{metrics}\"\n{listed}{}", route("plain"));
        let (nodes, home) = ([Node::start(&first), Node::start(&listed)], Home::new());
        let tokens = nodes
            .each_ref()
            .map(|it| it.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:bank:**"]));
        Self {
            nodes,
            file: home.file("funds.claim"),
            home,
            metrics,
            bank,
            tokens,
            calls: Cell::new(0),
        }
    }

    /// Calls a target, and returns the proof.
    pub(super) fn call_target(&self, node: usize, target: &str, options: &[&str]) -> PathBuf {
        let proof = self.home.file(&format!("{}.cmtp", self.calls.replace(self.calls.get() + 1)));
        let mut call = self.home.command();
        call.args(["call", &self.nodes[node].url(target), "--token", &self.tokens[node], "--save"]);
        call.arg(&proof).args(options).output().unwrap().succeeded();
        proof
    }

    pub(super) fn call(&self, node: usize, path: &str, options: &[&str]) -> PathBuf {
        self.call_target(node, &format!("bank/{path}"), options)
    }

    /// Returns the proof of a response with this body. `more` continues the query.
    pub(super) fn raw(&self, node: usize, body: &str, more: &str) -> PathBuf {
        let body: String = body.bytes().map(|it| format!("%{it:02X}")).collect();
        self.call(node, &format!("raw/a?body={body}{more}"), &[])
    }

    pub(super) fn two_accounts(&self) -> [PathBuf; 2] {
        [
            self.call(0, "accounts/savings", &["-H", "accept-encoding: gzip"]),
            self.call(1, "accounts/checking", &[]),
        ]
    }

    pub(super) fn claim(&self, proofs: &[PathBuf], options: &str) -> Output {
        self.claim_as(&self.home, proofs, options)
    }

    pub(super) fn claim_as(&self, home: &Home, proofs: &[PathBuf], options: &str) -> Output {
        let mut claim = home.command();
        claim.arg("claim").args(proofs).args(["--sum", "/balance", "--for", READER, "-o"]);
        claim.arg(&self.file).args(options.split(' ')).output().unwrap()
    }

    /// Verifies the claim as a stranger who trusts both nodes.
    pub(super) fn verify(&self, options: &[&str]) -> Output {
        let is_claim = std::fs::read(&self.file).unwrap().starts_with(b"\x89CLAIM");
        let reader =
            ["--for", READER].into_iter().filter(|_| is_claim && !options.contains(&"--for"));
        let pins = self.nodes.iter().flat_map(|it| ["--pin", &it.did]);
        Home::empty()
            .command()
            .arg("verify")
            .arg(&self.file)
            .args(pins.chain(reader))
            .args(options)
            .output()
            .unwrap()
    }
}
