//! The first start, and what each tool says about a proof.

use std::fs;
use std::path::Path;
use std::process::Command;

use cmtp_tests::witness::until;
use cmtp_tests::{Home, Node, OutputExt, binary, reserve_port, stdout_of};

use super::super::upstream::Upstream;
use super::{Public, add_key};

#[test]
fn one_command_serves_https_and_its_proofs() {
    // [DOR-21] [DOR-22]
    let (upstream, home, port) = (Upstream::start(), Home::new(), reserve_port());
    let flags = format!("exec \"$@\" --api shop={} --https localhost:{port}", upstream.url());
    let mut node = Node::start_wrapped("", &["sh", "-c", &flags, "sh"]);
    let (key, certificate) =
        (add_key(&node, &["ada"]), node.data().join("certificates/localhost.pem"));
    let curl = |arguments: &[&str], path: &str| {
        let mut curl = Command::new("curl");
        curl.args(["-sSf", "--noproxy", "*", "--oauth2-bearer", &key, "--cacert"])
            .arg(&certificate);
        stdout_of(curl.args(arguments).arg(format!("https://localhost:{port}{path}")))
    };
    let file = home.file("order.cmtp");
    let file = file.to_str().unwrap();
    for version in ["--http1.1", "--http2"] {
        let written = curl(&[version, "-d", "5 teas", "-w", " %header{cmtp-proof}"], "/v1/orders");
        let link = written.strip_prefix("ok ").unwrap();
        let arrived = upstream.take_one();
        assert_eq!(
            [arrived.header("cmtp-user"), arrived.header("x-forwarded-proto")],
            ["api_key/ada", "https"]
        );
        curl(&["-o", file], link);
        let says = "recorded by the node, which says that api_key/ada asked";
        for command in ["verify", "inspect"] {
            let text = home.cmtp([command, file, "--pin", &node.did]).succeeded().out();
            assert!(
                text.contains("authentic")
                    && text.contains(says)
                    && !text.contains("signed by door"),
                "{text}"
            );
        }
        let page = curl(&["-H", "accept: text/html"], link);
        assert!(
            page.contains(says) && page.contains("5 teas") && page.contains("Download the proof")
        );
        let (data, url) =
            (node.data().to_str().unwrap(), format!("https://localhost:{port}{link}"));
        assert!(home.cmtp(["audit", "show", data, &url]).succeeded().out().contains("5 teas"));
        assert_eq!(
            home.cmtp(["audit", "search", data, "--id", link]).succeeded().out().lines().count(),
            2
        );
        // Clients that trust the certificate keep working.
        node.kill();
        node.restart();
    }
    let mut audit = home.command();
    stdout_of(
        audit
            .args(["audit", "verify", "--pin", &node.did, "--policies", "journal"])
            .arg(node.data()),
    );
    // The automatic permit for local callers would cover this key too.
    let stranger = add_key(&node, &["eve", "--group", "none"]);
    let mut denied = Command::new("curl");
    denied.args([
        "-sk",
        "--noproxy",
        "*",
        "--oauth2-bearer",
        &stranger,
        &format!("https://localhost:{port}/"),
    ]);
    assert!(stdout_of(denied.arg("--http2")).contains("\"status\": 403"));
    let mut search = home.command();
    search.args(["audit", "search", "--user", "api_key/eve", "--status", "403", "--json"]);
    search.arg(node.data());
    assert_eq!(stdout_of(&mut search).lines().count(), 1);
}

#[test]
fn wrong_flags_name_their_fix() {
    let data = tempfile::tempdir().unwrap();
    let (one, two) =
        ("--api a=http://127.0.0.1:1", "--api a=http://127.0.0.1:1 --api b=http://127.0.0.1:1");
    for (flags, cause) in [
        ("--https localhost:0".to_owned(), "add --api NAME=URL"),
        (format!("{one} --https api.test:0"), "pass --acme"),
        (
            format!("{one} --https localhost:0 --acme https://127.0.0.1:1"),
            "no certificate for localhost",
        ),
        (format!("{one} --acme https://127.0.0.1:1"), "with --https"),
        (format!("{one} --https 8443"), "expected a host name"),
        (format!("{two} --https localhost:0"), "--https NAME=localhost"),
        (format!("{two} --https a=localhost:0 --https b=localhost"), "public twice"),
    ] {
        let mut serve = Command::new(binary("cmtpd"));
        serve.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(data.path());
        let output = serve.args(flags.split(' ')).output().unwrap();
        assert!(
            !output.status.success() && output.err().contains(cause),
            "{flags}: {}",
            output.err()
        );
    }
}

#[test]
#[ignore = "tests/run https-released"]
fn the_first_release_verifies_proofs_and_opens_the_data() {
    let released = std::env::var_os("CMTP_RELEASED").expect("tests/run builds it");
    let mut public = Public::new("");
    let mut links = Vec::from(["GET /a", "POST /a"].map(|line| public.link(&public.call(line))));
    for line in ["GET /events", "POST /events"] {
        let (mut stream, link) = public.stream(public.call(line));
        stream.pass("data: 1\n\n");
        stream.upstream.chunk("");
        stream.client.finish().unwrap();
        links.push(link);
    }
    let (did, data) = (public.scene.node.did.clone(), public.scene.node.data().to_owned());
    let cmtp = |arguments: &[&str], path: &Path| {
        let mut cmtp = Command::new(Path::new(&released).join("cmtp"));
        stdout_of(
            cmtp.env("CMTP_HOME", data.join("home"))
                .args(arguments)
                .args(["--pin", &did])
                .arg(path),
        )
    };
    for link in links {
        fs::write(data.join("proof.cmtp"), public.get(&link).body).unwrap();
        let text = cmtp(&["verify"], &data.join("proof.cmtp"));
        assert!(text.contains("authentic") && text.contains("signed by door"), "{text}");
    }
    public.scene.node.signal("TERM");
    public.scene.node.wait();
    assert!(cmtp(&["audit", "verify", "--policies", "journal"], &data).contains("sound"));
    // Only a directory from before duplex calls may return to that release.
    crate::api::duplex::upgrade::downgrade(&public.scene.node);
    let mut serve = Command::new(Path::new(&released).join("cmtpd"));
    serve.args(["serve", "--listen", "127.0.0.1:0", "--data"]).arg(&data);
    let mut older =
        cmtp_tests::Running::start(serve.stdout(fs::File::create(data.join("out")).unwrap()));
    until("the older node listens", || {
        fs::read_to_string(data.join("out")).unwrap().contains(&did).then_some(())
    });
    assert!(older.interrupt().success());
}

#[test]
fn policies_that_would_not_do_what_they_say_are_reported() {
    let public = Public::new("");
    let policies = public.scene.node.data().join("policies");
    let forbid = "forbid (principal, action, resource in Fqmn::\"0xS:shop:admin\") \
                  unless { principal in Group::\"api_key/shop\" };";
    fs::write(policies.join("cmtpd-https.cedar"), forbid).unwrap();
    until("the name is rejected", || public.log().contains("reserves this name").then_some(()));
    let checked = public.scene.node.cmtpd(&["policy", "check"]);
    assert!(checked.err().contains("forbids the HTTPS listener of shop"), "{}", checked.err());
}
