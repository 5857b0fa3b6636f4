//! Certificate files and their renewal.

pub(crate) mod authority;

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;

use cmtp_tests::witness::until;
use cmtp_tests::{Home, OutputExt, binary, reserve_port, stdout_of};
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};

use self::authority::{Authority, EXPIRED, FUTURE, VALID, is_accepted};
use super::super::client::Call;
use super::{CONFIG, Public};

/// A node that serves the file `live.pem`. Its clients trust `root.pem`.
struct Served {
    public: Public,
    files: Home,
    monitoring: String,
}

impl Served {
    /// `hosts` is the content of the list `public`.
    fn start(root: &Authority, content: &str, hosts: &str) -> Self {
        let (files, monitoring) = (Home::empty(), format!("127.0.0.1:{}", reserve_port()));
        fs::write(files.file("root.pem"), &root.pem).unwrap();
        fs::write(files.file("live.pem"), content).unwrap();
        let config = config(&files, hosts) + &format!("[http]\nlisten = {monitoring:?}\n");
        Self { public: Public::with_config(&config, None), files, monitoring }
    }

    /// Replaces a file in one step.
    fn write(&self, name: &str, content: &str) {
        fs::write(self.files.file("new"), content).unwrap();
        fs::rename(self.files.file("new"), self.files.file(name)).unwrap();
    }

    fn works(&self, host: &str) -> bool {
        is_accepted(host, port(&self.public), &self.files.file("root.pem"))
    }

    fn page(&self, path: &str) -> String {
        Call::new(&format!("GET {path}")).try_to(&self.monitoring).unwrap().text()
    }

    /// Waits until the node has either rejected a certificate for `cause`, or broken `host`.
    #[track_caller]
    fn holds_back(&self, cause: &str, host: &str) {
        until(cause, || {
            let health = self.page("/healthz");
            assert!(self.works(host), "installed one that {cause}");
            health.split_once("stays in use")?.1.contains(cause).then_some(())
        });
        assert!(self.page("/metrics").contains("certificate_current 0\n"), "{cause}");
    }

    /// Waits until the earliest end in the chain is at this time, and the node finds no fault.
    fn serves_until(&self, seconds: u64) {
        until("the node serves the new certificate", || {
            let metrics = self.page("/metrics");
            let is_served = metrics.contains(&format!("expiry_timestamp_seconds {seconds}\n"));
            (is_served && metrics.contains("certificate_current 1")).then_some(())
        });
    }
}

fn config(files: &Home, hosts: &str) -> String {
    let file = files.file("live.pem");
    CONFIG
        .replace("plain = true", &format!("cert = {file:?}\nkey = {file:?}"))
        .replace("\"*\"", hosts)
}

fn port(public: &Public) -> u16 {
    public.door.address.rsplit(':').next().unwrap().parse().unwrap()
}

/// Returns files that fail `a.test`, each with the cause. Neighbours have different causes.
fn defective(root: &Authority, issuer: &Authority) -> Vec<(String, &'static str)> {
    let leaf = || issuer.leaf(&["a.test"], VALID);
    let upper = root.intermediate("upper", [2000, 2002]);
    let once = leaf();
    let twice = once.clone() + &once[once.find("-----BEGIN CERTIFICATE").unwrap()..];
    vec![
        (issuer.chain(&["other.test"], VALID), "is not for a.test"),
        (issuer.chain(&["a.test"], EXPIRED), "expired at 2001"),
        (leaf() + &root.intermediate("other", VALID).pem, "signed by none"),
        (issuer.chain(&["a.test"], FUTURE), "is not valid before 2999"),
        (leaf() + &root.intermediate("issuer", VALID).pem, "signed by none"),
        (leaf() + &root.certify(issuer, EXPIRED), "intermediate that expired at 2001"),
        (leaf() + &root.certify(issuer, FUTURE), "intermediate that is not valid before"),
        (leaf() + &upper.certify(issuer, VALID) + &upper.pem, "intermediate that expired at 2002"),
        (twice, NO_INTERMEDIATES),
        (leaf() + &root.certify_other_key_type(issuer), "signed by none"),
        (issuer.chain_for(&["a.test"], &[ClientAuth]), "is not for server authentication"),
        (leaf(), NO_INTERMEDIATES),
    ]
}

fn authorities() -> (Authority, Authority) {
    let root = Authority::root("root", VALID);
    let issuer = root.intermediate("issuer", VALID);
    (root, issuer)
}

#[test]
fn changed_files_never_fail_a_name_that_works() {
    let (root, issuer) = authorities();
    // A name that fails already does not end the checks.
    let served = Served::start(&root, &issuer.chain(&["a.test"], VALID), r#""a.test", "b.test""#);
    for (content, cause) in defective(&root, &issuer) {
        served.write("live.pem", &content);
        served.holds_back(cause, "a.test");
    }
    served.write("live.pem", &issuer.chain(&["a.test", "b.test"], VALID));
    until("both names work", || served.works("b.test").then_some(()));
}

#[test]
fn a_reload_never_fails_a_name_that_works() {
    let (root, issuer) = authorities();
    let served = Served::start(&root, &issuer.chain(&["a.test"], VALID), r#""a.test""#);
    let mut previous = "live.pem".to_owned();
    for (number, (content, cause)) in defective(&root, &issuer).into_iter().enumerate() {
        let name = format!("{number}.pem");
        served.write(&name, &content);
        served.public.reload(|it| it.replace(&previous, &name));
        served.holds_back(cause, "a.test");
        previous = name;
    }
    // The certificate that stays is still renewed.
    served.write("live.pem", &issuer.chain(&["a.test"], [2000, 2100]));
    until("it is renewed", || {
        served.page("/metrics").contains(&format!(" {YEAR_2100}\n")).then_some(())
    });
    // A repair needs no further reload.
    served.write(&previous, &issuer.chain(&["a.test"], [2000, 2200]));
    served.serves_until(YEAR_2200);
}

#[test]
fn held_back_files_are_installed_only_once_their_name_is_gone() {
    let (root, issuer) = authorities();
    let served = Served::start(&root, &issuer.chain(&["a.test"], VALID), r#""a.test""#);
    served.write("live.pem", &issuer.chain(&["b.test"], VALID));
    served.holds_back("is not for a.test", "a.test");
    let reports = || served.public.log().matches("stays in use").count();
    let before = reports();
    served.public.reload(|it| it.replace(r#""a.test""#, r#""a.test", "b.test""#));
    until("the reload has reached the listener", || {
        assert!(served.works("a.test"));
        (reports() > before).then_some(())
    });
    assert!(served.works("a.test"));
    served.public.reload(|it| it.replace(r#""a.test", "#, ""));
    until("the new name works", || served.works("b.test").then_some(()));
}

#[test]
fn a_listener_for_any_host_keeps_at_least_one_name() {
    let (root, issuer) = authorities();
    let served = Served::start(&root, &issuer.chain(&["a.test", "b.test"], VALID), r#""*""#);
    served.write("live.pem", &issuer.chain(&["c.test"], VALID));
    served.holds_back("is not for a.test, b.test", "a.test");
    served.write("live.pem", &issuer.chain(&["b.test", "c.test"], VALID));
    until("the new name works", || served.works("c.test").then_some(()));
}

#[test]
fn every_chain_that_clients_accept_is_installed() {
    let (root, issuer) = authorities();
    let upper = root.intermediate("upper", VALID);
    let unrelated = Authority::root("unrelated", EXPIRED);
    let served = Served::start(&root, &issuer.chain(&["a.test"], EXPIRED), r#""a.test""#);
    let rests = [
        root.certify(&issuer, EXPIRED) + &issuer.pem,
        [&*root.pem, &upper.pem, &upper.certify(&issuer, VALID)].concat(),
        issuer.pem.clone() + &unrelated.pem,
        issuer.pem.clone() + &root.certify(&root, EXPIRED),
    ];
    for (rest, (year, end)) in rests.iter().zip([(2100, YEAR_2100), (2200, YEAR_2200)].repeat(2)) {
        served.write("live.pem", &(issuer.leaf(&["a.test"], [2000, year]) + rest));
        served.serves_until(end);
        assert!(served.works("a.test"), "{rest}");
    }
    // The metric follows an intermediate that ends first.
    served.write(
        "live.pem",
        &(issuer.leaf(&["a.test"], VALID) + &root.certify(&issuer, [2000, 2100])),
    );
    served.serves_until(YEAR_2100);
}

#[test]
fn a_defect_of_the_chain_in_use_excuses_only_its_own_kind() {
    let (root, issuer) = authorities();
    // Clients that trust the root ignore its expired cross-certificate.
    let crossed = Authority::root("older", VALID).certify(&root, EXPIRED);
    let served =
        Served::start(&root, &(issuer.chain(&["a.test"], VALID) + &crossed), r#""a.test""#);
    let other = root.intermediate("other", VALID);
    served.write("live.pem", &(issuer.leaf(&["a.test"], VALID) + &other.pem));
    served.holds_back("signed by none", "a.test");
    served.write("live.pem", &(issuer.chain(&["a.test", "b.test"], VALID) + &crossed));
    until("the renewal is installed", || served.works("b.test").then_some(()));
}

#[test]
fn a_start_with_a_broken_chain_warns() {
    let (root, issuer) = authorities();
    let content = issuer.leaf(&["a.test"], VALID) + &root.certify(&issuer, EXPIRED);
    let served = Served::start(&root, &content, r#""a.test""#);
    assert!(served.page("/metrics").contains("certificate_current 0\n"));
    until("the node warns", || {
        served.page("/healthz").contains("intermediate that expired").then_some(())
    });
}

#[test]
fn a_failed_switch_from_plain_http_rejects_calls() {
    let (public, files) = (Public::new(""), Home::empty());
    let (root, issuer) = authorities();
    let file = files.file("live.pem");
    let tls = format!("cert = {file:?}\nkey = {file:?}");
    let is_served = || {
        let response = public.call("GET /").try_to(&public.door.address);
        response.is_ok_and(|it| it.status() == 200)
    };
    let mut earlier = BufReader::new(TcpStream::connect(&public.door.address).unwrap());
    assert!(is_served());
    public.reload(|it| it.replace("plain = true", &tls));
    public.scene.node.await_log("rejects all calls");
    assert!(!is_served());
    earlier.get_mut().write_all(b"GET / HTTP/1.1\r\nhost: a.test\r\n\r\n").unwrap();
    let mut status = String::new();
    earlier.read_line(&mut status).unwrap();
    assert!(status.starts_with("HTTP/1.1 400"), "{status}");

    public.reload(|it| it.replace(&tls, "plain = true"));
    until("plain HTTP is served again", || is_served().then_some(()));
    public.reload(|it| it.replace("plain = true", &tls));
    fs::write(files.file("root.pem"), &root.pem).unwrap();
    fs::write(file, issuer.chain(&["a.test"], VALID)).unwrap();
    until("TLS starts", || {
        is_accepted("a.test", port(&public), &files.file("root.pem")).then_some(())
    });
}

/// Returns the diagnostics of `cmtpd check-config` for a file with this content, which must pass.
fn check(content: &[u8]) -> String {
    let files = Home::empty();
    let config = config(&files, r#""a.test""#).replace("UPSTREAM", "http://127.0.0.1:1");
    fs::write(files.file("cmtpd.toml"), config.replace("PORT", "0")).unwrap();
    fs::write(files.file("live.pem"), content).unwrap();
    let mut check = Command::new(binary("cmtpd"));
    check.arg("check-config").arg(files.file("cmtpd.toml")).output().unwrap().succeeded().err()
}

#[test]
fn check_config_reports_each_defect() {
    let (root, issuer) = authorities();
    assert_eq!(check(issuer.chain(&["a.test"], VALID).as_bytes()), "");
    assert_eq!(check(issuer.chain_for(&["a.test"], &[ClientAuth, ServerAuth]).as_bytes()), "");
    for (content, cause) in defective(&root, &issuer) {
        let warnings = check(content.as_bytes());
        // A single certificate may be from a root that the clients trust.
        if cause == NO_INTERMEDIATES {
            assert_eq!(warnings, "");
        } else {
            assert!(warnings.contains(cause), "{cause}: {warnings}");
        }
    }
    let warnings = check(issuer.chain(&["other.test"], EXPIRED).as_bytes());
    assert!(warnings.contains("expired") && warnings.contains("not for a.test"), "{warnings}");
}

#[test]
fn an_intermediate_near_its_end_gives_a_warning() {
    let (root, issuer) = authorities();
    let content = issuer.leaf(&["a.test"], VALID) + &root.certify_until_tomorrow(&issuer);
    let warnings = check(content.as_bytes());
    assert!(warnings.contains("intermediate that expires at"), "{warnings}");
}

#[test]
fn unusual_pem_files_load() {
    let (root, issuer) = authorities();
    let served = Served::start(&root, &issuer.chain(&["a.test"], VALID), r#""a.test""#);
    let leaf = issuer.leaf(&["a.test"], [2000, 2100]);
    served.write("leaf.pem", &leaf);
    let mut openssl = Command::new("openssl");
    openssl.args(["x509", "-addtrust", "serverAuth", "-in"]).arg(served.files.file("leaf.pem"));
    let trusted = stdout_of(&mut openssl);
    assert!(trusted.contains("BEGIN TRUSTED CERTIFICATE"));
    let key = leaf.split("-----BEGIN CERTIFICATE").next().unwrap();
    let comment = b"# M\xfcller GmbH\r\n";
    for content in [
        [comment, leaf.as_bytes()].concat(),
        [key, &trusted].concat().into(),
        leaf.replace("PRIVATE KEY", "RSA PRIVATE KEY").into(),
        leaf.replace("PRIVATE KEY", "EC PRIVATE KEY").into(),
    ] {
        assert_eq!(check(&content), "", "{}", String::from_utf8_lossy(&content));
    }
    let all = [&key.replace("PRIVATE KEY", "RSA PRIVATE KEY"), &*trusted, &issuer.pem].concat();
    fs::write(served.files.file("live.pem"), [comment, all.as_bytes()].concat()).unwrap();
    served.serves_until(YEAR_2100);
    assert!(served.works("a.test"));
}

#[test]
fn the_local_certificates_of_two_nodes_share_one_file_of_roots() {
    let config = CONFIG.replace("plain = true\n", "").replace('*', "localhost");
    let nodes = [(); 2].map(|()| Public::with_config(&config, None));
    let own = |it: &Public| it.scene.node.data().join("certificates/localhost.pem");
    let both = nodes[0].scene.home.file("both.pem");
    fs::write(&both, nodes.each_ref().map(|it| fs::read(own(it)).unwrap()).concat()).unwrap();
    for node in &nodes {
        assert!(is_accepted("localhost", port(node), &both));
        // Unlike curl, OpenSSL's defaults try only the first root with the right subject.
        let mut verify = Command::new("openssl");
        stdout_of(verify.args(["verify", "-x509_strict", "-CAfile"]).arg(&both).arg(own(node)));
    }
    assert!(!is_accepted("localhost", port(&nodes[0]), &own(&nodes[1])));
}

#[test]
fn a_copy_of_the_local_certificate_still_works_after_a_new_host_name() {
    let hosts = ["localhost", "b.localhost", "a.localhost"];
    let config = CONFIG.replace("plain = true\n", "").replace('*', hosts[0]);
    let public = Public::with_config(&config, None);
    let file = public.scene.node.data().join("certificates/localhost.pem");
    let copies = hosts.map(|host| public.scene.home.file(host));
    fs::copy(&file, &copies[0]).unwrap();
    // Somebody has appended a certificate with another key, and no final line break.
    let foreign = rcgen::generate_simple_self_signed([hosts[1].to_owned()]).unwrap().cert.pem();
    fs::write(&file, fs::read_to_string(&file).unwrap() + foreign.trim_end()).unwrap();
    for (host, copy) in hosts.iter().zip(&copies).skip(1) {
        public.reload(|it| it.replace("public = [", &format!("public = [{host:?}, ")));
        fs::copy(&file, copy).unwrap();
    }
    for is_restarted in [false, true] {
        if is_restarted {
            public.scene.node.relaunch();
        }
        for (known, copy) in copies.iter().enumerate() {
            for (number, host) in hosts.into_iter().enumerate() {
                assert_eq!(
                    is_accepted(host, port(&public), copy),
                    number <= known,
                    "{host} {known}"
                );
            }
            assert!(is_accepted("127.0.0.1", port(&public), copy));
        }
    }
}

const NO_INTERMEDIATES: &str = "has no intermediates";
const YEAR_2100: u64 = 4_102_444_800;
const YEAR_2200: u64 = 7_258_118_400;
