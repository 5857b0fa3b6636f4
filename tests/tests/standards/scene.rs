//! A node with the API `shop`, a customer, and an authority.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use cmtp_tests::authority::Authority;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::{Site, Witness, until};
use cmtp_tests::{Home, Node, OutputExt, python, stdout_of};
use serde_json::Value;

use crate::api::client::Call;
use crate::api::scene::{PERMIT_ALL, SHOP};
use crate::api::upstream::Upstream;

pub struct Shop {
    pub node: Node,
    pub site: Site,
    pub upstream: Upstream,
    pub home: Home,
    pub authority: Authority,
}

impl Shop {
    /// `tables` returns the end of the configuration, which starts in the API's route.
    pub fn new(tables: impl FnOnce(&Authority) -> String) -> Self {
        Self::at(Site::new(), &[], tables)
    }

    /// Like [`Self::new`], with a witness and the path of a policy that needs it.
    pub fn witnessed(tables: impl FnOnce(&Authority) -> String) -> (Self, Witness, String) {
        let site = Site::new();
        let logs = site.logs();
        let witness = Witness::start(&logs);
        let shop = Self::at(site, &[&witness], tables);
        let policy = shop.path("witness.policy");
        fs::write(&policy, format!("{logs}witness notary {}\nquorum notary\n", witness.key))
            .unwrap();
        (shop, witness, policy)
    }

    pub fn at(
        site: Site,
        witnesses: &[&Witness],
        tables: impl FnOnce(&Authority) -> String,
    ) -> Self {
        let (authority, upstream) = (Authority::start(), Upstream::start());
        fs::create_dir_all(site.data().join("policies")).unwrap();
        fs::write(site.data().join("policies/test.cedar"), PERMIT_ALL).unwrap();
        let start = site.config(witnesses).replace("[log]\n", "[log]\nmerge-delay = 3\n");
        let config = start + &SHOP.replace("UPSTREAM", &upstream.url()) + &tables(&authority);
        Self {
            node: Node::start_in(&site.data(), &config, &[]),
            site,
            upstream,
            home: Home::new(),
            authority,
        }
    }

    pub fn path(&self, name: &str) -> String {
        self.home.file(name).display().to_string()
    }

    pub fn door(&self, options: &[&str]) -> ApiDoor {
        ApiDoor::start(&self.node, &self.home, "shop", options)
    }

    /// Places an order, and returns the path of its proof.
    pub fn order(&self, door: &ApiDoor) -> String {
        let call = Call::new("POST /orders?tea=1").header("content-type", "application/json");
        let response = call.body(ORDER).to(door);
        assert_eq!(response.status(), 200, "{response}");
        door.proof(response.id()).display().to_string()
    }

    /// Runs `cmtp COMMAND FILE URL`, with a token that has nothing in its scope that matters here.
    pub fn at_node(&self, command: &str, file: &str, options: &[&str]) -> Output {
        let token = self.node.grant(&self.home.did, &["--read", "0xS:echo"]);
        self.home.cmtp([&[command, file, &self.node.url(""), "--token", &token], options].concat())
    }

    pub fn export(&self, proof: &str, format: &str, name: &str) -> Output {
        self.at_node("export", proof, &["--format", format, "-o", &self.path(name)])
    }

    pub fn stamp(&self, proofs: &[&str]) -> Output {
        self.home.cmtp([&["stamp", "--tsa", &self.authority.url()], proofs].concat())
    }

    pub fn verify(&self, proof: &str, options: &[&str]) -> Output {
        self.home.cmtp([&["verify", proof, "--pin", &self.node.did], options].concat())
    }

    pub fn verify_stamp(&self, proof: &str) -> Output {
        self.verify(proof, &["--tsa-roots", &self.authority.file("root.pem")])
    }

    /// Returns whether `openssl ts` accepts a reply for the bytes in a file.
    pub fn openssl_accepts(&self, data: &str, reply: &str) -> bool {
        let roots = self.authority.file("root.pem");
        openssl(&["ts", "-verify", "-data", data, "-in", reply, "-CAfile", &roots]).status.success()
    }

    /// Unpacks a container with Python's `zipfile`, checks it with OpenSSL, and returns its statement.
    pub fn open_container(&self, container: &str, into: &str) -> Value {
        let into = self.path(into);
        stdout_of(python().args(["-m", "zipfile", "-e", container, &into]));
        self.check_manifest(&into).succeeded();
        let manifest = fs::read_to_string(format!("{into}/META-INF/ASiCManifest.xml")).unwrap();
        let files = fs::read_dir(&into).unwrap().map(|it| it.unwrap().path());
        for file in files.filter(|it| it.extension().is_some()) {
            let digest =
                data_encoding::BASE64.encode(&cmtp_codec::Digest::of(&fs::read(&file).unwrap()).0);
            assert!(manifest.contains(&digest), "{file:?}");
        }
        serde_json::from_slice(&fs::read(format!("{into}/statement.json")).unwrap()).unwrap()
    }

    /// Verifies the CAdES signature of an unpacked container.
    pub fn check_manifest(&self, directory: &str) -> Output {
        let [signature, manifest] =
            ["signature.p7s", "ASiCManifest.xml"].map(|it| format!("{directory}/META-INF/{it}"));
        let roots = self.authority.file("root.pem");
        openssl(&[
            "cms", "-verify", "-cades", "-binary", "-inform", "DER", "-in", &signature, "-content",
            &manifest, "-CAfile", &roots,
        ])
    }

    pub fn page(&self, path: &str) -> String {
        cmtp_tests::text(&cmtp_tests::http::get(self.site.http, path).unwrap().1)
    }

    pub fn audit(&self) -> Output {
        let data = self.node.data().to_str().unwrap();
        self.home.cmtp(["audit", "verify", data, "--pin", &self.node.did, "--policies", "journal"])
    }

    /// Stops the node, replaces its data with a backup, and starts it.
    pub fn restore(&mut self, backup: &str) {
        self.node.kill();
        self.node.cmtpd(&["restore", backup]).succeeded();
        self.node.relaunch();
    }

    /// Declares the keys stolen, and waits until the node has the new ones.
    pub fn declare_stolen(&self) {
        self.node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
        until("the node uses the new keys", || {
            let token = self.node.grant(&self.home.did, &["--read", "0xS:echo"]);
            self.home
                .cmtp(["call", &self.node.url("0xS:echo"), "--token", &token])
                .status
                .success()
                .then_some(())
        });
    }

    /// Edits the configuration file, and restarts the node.
    pub fn reconfigure(&mut self, from: &str, to: &str) {
        let file = self.node.data().join("cmtpd.toml");
        fs::write(&file, fs::read_to_string(&file).unwrap().replace(from, to)).unwrap();
        self.node.kill();
        self.node.restart();
    }
}

pub fn openssl(arguments: &[&str]) -> Output {
    Command::new("openssl").args(arguments).output().unwrap()
}

pub fn wait_for_file(path: &str) {
    until(path, || Path::new(path).exists().then_some(()));
}

/// Changes the first byte of `text` in a file.
pub fn change(path: &str, text: &str) {
    let mut bytes = fs::read(path).unwrap();
    let at = bytes.windows(text.len()).position(|it| it == text.as_bytes()).unwrap();
    bytes[at] ^= 1;
    fs::write(path, bytes).unwrap();
}

pub const ORDER: &str = r#"{"tea":"two pounds"}"#;

/// Returns the path of the key list that ends the first keys of `node`, as its operator would give it to a court.
pub fn newer_key_list(node: &Node, home: &Home) -> String {
    let archive = home.file("archive").display().to_string();
    // An archive has a new list only a moment after the node uses it.
    until("the archive has the new key list", || {
        let _missing = fs::remove_dir_all(&archive);
        home.cmtp(["audit", "export", node.data().to_str().unwrap(), &archive]).succeeded();
        let path = format!("{archive}/key-list");
        let list = cmtp_codec::KeyList::from_bytes(fs::read(&path).unwrap()).unwrap();
        list.keys.iter().any(|it| it.key_use == cmtp_spec::KeyUse::MARK).then_some(path)
    })
}
