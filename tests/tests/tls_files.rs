//! The certificate and credential files of outgoing connections: their paths, forms and errors.

use std::fs;
use std::io::Write;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use cmtp_client::bus;
use cmtp_spec::Status;
use cmtp_tests::cluster::Cluster;
use cmtp_tests::issuer::issuer;
use cmtp_tests::load::Caller;
use cmtp_tests::nkey::{ACCOUNT, Key, USER, operator_config};
use cmtp_tests::website::Website;
use cmtp_tests::{
    Fixture, Home, NatsServer, Node, OutputExt, binary, round_trip, stdout_of, until,
};
use futures::StreamExt;
use serde_json::json;

use self::Expected::{BadFile, Connects, Rejected};

#[test]
fn nats_reads_and_verifies_certificates_as_http_routes_do() {
    let home = Home::empty();
    let folder = &home.file("");
    certificates(folder);
    let read = |name: &str| fs::read_to_string(home.file(name)).unwrap();
    let ca = read("ca.pem");
    let other = read("self.pem");
    let indented =
        |text: &str| text.lines().map(|line| format!("    {line}\n")).collect::<String>();
    let from_windows = |text: &str| format!("\u{feff}{}", text.replace('\n', "\r\n"));
    let utf16 = from_windows(&ca).encode_utf16().flat_map(u16::to_le_bytes).collect();
    for (name, content) in [
        ("windows.pem", from_windows(&ca).into_bytes()),
        ("indented.pem", indented(&ca).into()),
        ("joined.pem", [other.trim_end(), &ca].concat().into()),
        ("marks.pem", [other.trim_end(), &from_windows(&ca)].concat().into()),
        ("comment.pem", [b"# M\xfcller GmbH\n", ca.as_bytes()].concat()),
        ("utf16.pem", utf16),
        ("cut.pem", b"-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n".into()),
        ("both.pem", from_windows(&indented(&(read("v1.key") + &read("v1.pem")))).into()),
    ] {
        fs::write(home.file(name), content).unwrap();
    }
    for options in [
        "-trustout -out bare.pem",
        "-addtrust clientAuth -addtrust serverAuth -addreject codeSigning -setalias ca -out servers.pem",
        "-addtrust emailProtection -out mail.pem",
        "-addtrust serverAuth -addreject serverAuth -out rejected.pem",
        "-outform DER -out ca.der",
    ] {
        openssl(folder, &format!("x509 -in ca.pem {options}"));
    }
    fs::write(home.file("mixed.pem"), read("rejected.pem") + &other).unwrap();

    let signed = tls_server(folder, "server", "");
    let self_signed = tls_server(folder, "self", "");
    let forged = tls_server(folder, "forged", "");
    let mutual = tls_server(folder, "server", "verify: true");
    let first = tls_server(folder, "server", "handshake_first: true, timeout: 1");
    let table = [
        (&signed, "ca=ca.pem", Connects),
        (&signed, "ca=~/ca.pem", Connects),
        (&signed, "ca=windows.pem", Connects),
        (&signed, "ca=indented.pem", Connects),
        (&signed, "ca=joined.pem", Connects),
        (&signed, "ca=marks.pem", Connects),
        (&signed, "ca=comment.pem", Connects),
        (&signed, "ca=bare.pem", Connects),
        (&signed, "ca=servers.pem", Connects),
        (&signed, "ca=server.pem", Connects),
        (&signed, "ca=mail.pem", BadFile("mail.pem: its trust settings forbid")),
        (&signed, "ca=rejected.pem", BadFile("rejected.pem: its trust settings forbid")),
        (&signed, "ca=mixed.pem", Rejected("UnknownIssuer")),
        (&signed, "ca=utf16.pem", Connects),
        (&signed, "ca=ca.der", BadFile("ca.der: it is not PEM")),
        (&signed, "ca=cut.pem", BadFile("cut.pem: its certificate is damaged")),
        (&signed, "ca=ca.key", BadFile("ca.key: there is no certificate")),
        (&signed, "ca=no.pem", BadFile("no.pem: No such file")),
        (&signed, "ca=ca.pem&creds=~/no.creds", BadFile("no.creds: No such file")),
        (&signed, "ca=ca.pem&nkey=~ann/user.nk", BadFile("option nkey: ~ann/user.nk")),
        (&signed, "ca=ca.pem&tls=first", Rejected("remove tls=first")),
        // A server's own certificate is no authority.
        (&forged, "ca=server.pem", Rejected("UnknownIssuer")),
        (&self_signed, "ca=self.pem", Connects),
        (&self_signed, "ca=ca.pem", Rejected("in the URL's ca=FILE")),
        (&mutual, "ca=ca.pem&cert=v1.pem&key=v1.key", Connects),
        (&mutual, "ca=ca.pem&cert=both.pem&key=both.pem", Connects),
        (&mutual, "ca=ca.pem&cert=v1.pem&key=ca.key", BadFile("ca.key: it is not the key of")),
        (&mutual, "ca=ca.pem&cert=server.pem&key=v1.key", BadFile("v1.key: it is not the key of")),
        (&mutual, "ca=ca.pem", Rejected("add cert=FILE&key=FILE")),
        (&first, "ca=ca.pem&tls=first", Connects),
        (&first, "ca=ca.pem", Rejected("add tls=first")),
    ];
    let faults = table.iter().flat_map(|(server, options, expected)| {
        expected.faults(&home, &format!("{}?{options}", server.url))
    });
    let mut faults: Vec<_> = faults.collect();
    // A trusted certificate is still valid only for its own names.
    let other_name = self_signed.url.replace("127.0.0.1", "localhost") + "?ca=self.pem";
    faults.extend(Rejected("not valid for \"localhost\"").faults(&home, &other_name));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn every_client_accepts_a_self_signed_server_only_if_it_is_trusted() {
    let home = Home::new();
    let folder = &home.file("");
    certificates(folder);
    let nats = tls_server(folder, "self", "");
    let site = Website::with_authority_as_server();
    site.serve("404 Not Found", "");
    let origin = format!("https://localhost:{}", site.port);
    fs::write(home.file("node.toml"), issuer(&format!("{origin}/jwks"))).unwrap();
    fs::write(home.file("empty.cmtp"), "").unwrap();
    let own = fs::read_to_string(home.file("self.pem")).unwrap();
    fs::write(home.file("marked.pem"), format!("\u{feff}{}\u{feff}{own}", site.authority)).unwrap();
    let mut faults = Vec::new();
    for (file, is_trusted) in [("marked.pem", true), ("ca.pem", false)] {
        for (program, line) in [
            ("cmtpd", "issuer check corp --config node.toml".to_owned()),
            ("cmtp", format!("verify empty.cmtp --pin {}", site.did())),
            ("cmtp", format!("call {origin}/orders")),
            // The URL does not mention TLS. Only the server requires it.
            ("cmtp", format!("services --wait 1 --bus {}", nats.url)),
        ] {
            let before = site.requests().len();
            let mut command = command(&home, program);
            let output = command.args(line.split(' ')).env("SSL_CERT_FILE", file).output().unwrap();
            if (output.status.success() || site.requests().len() > before) != is_trusted {
                faults.push(format!("{line} with {file}: {}", output.err()));
            }
        }
    }
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[test]
fn nats_accepts_a_bearer_jwt_and_credentials_from_a_pipe() {
    let home = Home::empty();
    let account = Key::new(ACCOUNT, 2);
    let user = Key::new(USER, 3);
    let server = nats_server(&home.file(""), &operator_config(&account));
    let jwt = |issuer: &Key, is_bearer: bool| {
        let rights = json!({"type": "user", "subs": -1, "data": -1, "payload": -1, "bearer_token": is_bearer});
        issuer.jwt(&user, json!({"name": "u", "nats": rights}))
    };
    let creds = format!("{}\n{}\n", jwt(&account, false), user.seed());
    let url = format!("{}?creds=user.creds", server.url);
    let mut faults = Vec::new();
    for (content, expected) in [
        (creds.clone(), Connects),
        (jwt(&account, true), Connects),
        (jwt(&account, false), BadFile("its JWT is not a bearer token")),
        (jwt(&Key::new(ACCOUNT, 4), true), Rejected("authorization violation")),
    ] {
        fs::write(home.file("user.creds"), content).unwrap();
        faults.extend(expected.faults(&home, &url));
    }
    let mut services = services(&home, &format!("{}?creds=/dev/stdin", server.url));
    let mut child = services.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(creds.as_bytes()).unwrap();
    faults.extend(fault("a pipe", &child.wait_with_output().unwrap(), 0, ""));

    let fixture = Fixture::start("");
    let mut export = fixture.home.command();
    export.env("CMTP_TOKEN", &fixture.token).current_dir(home.file(""));
    let channel = fixture.node.url("orders");
    export.args(["jetstream", "export", &channel, "--subject", "a", "--bus", &url]);
    let cause = format!("can't connect to NATS at {}: authorization violation", server.url);
    faults.extend(fault("jetstream", &export.output().unwrap(), 3, &cause));
    assert!(faults.is_empty(), "{}", faults.join("\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_finds_nats_files_next_to_its_configuration_and_reads_renewed_ones() {
    let home = Home::empty();
    // These characters have a meaning in a URL.
    let folder = &home.file("r&d %41@?a=b");
    fs::create_dir(folder).unwrap();
    certificates(folder);
    let user = Key::new(USER, 1);
    fs::write(home.file("user.nk"), user.seed()).unwrap();
    let users = format!("authorization {{ users = [{{ nkey: {} }}] }}\n", user.public());
    let mut server = nats_server(folder, &(users + &tls_block(folder, "server", "verify: true")));
    let options = "ca=ca.pem&cert=v1.pem&key=v1.key&nkey=~/user.nk";
    let config = format!("bus = \"{}?{options}\"\n{ROUTE}", server.url);
    let variable = format!("HOME={}", home.file("").display());
    let node = tokio::task::block_in_place(|| Node::start_in(folder, &config, &["env", &variable]));
    let mut check = command(&home, "cmtpd");
    check.arg("check-config").arg(folder.join("cmtpd.toml")).output().unwrap().succeeded();

    // Unlike the node, a service leaves its reconnects to the NATS client.
    let link = home.file("link");
    std::os::unix::fs::symlink(folder, &link).unwrap();
    let options = "ca=DIR/ca.pem&cert=DIR/v1.pem&key=DIR/v1.key&nkey=DIR/../user.nk";
    let url = format!("{}?{}", server.url, options.replace("DIR", link.to_str().unwrap()));
    echo(&url).await;
    let caller = Caller::new(&node);
    let connection = caller.connect().await;
    let responds = async || {
        let request = caller.write(&connection, "0xSW:echo", "x");
        connection.send(&request).await.unwrap().status() == Status::OK
    };
    until("the service responds", responds).await;

    server.kill();
    tokio::task::block_in_place(|| {
        certificates(folder);
        server.restart();
    });
    until("the service responds under another authority", responds).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_member_finds_nats_files_next_to_its_own_configuration() {
    let home = Home::empty();
    certificates(&home.file(""));
    let server = tls_server(&home.file(""), "server", "");
    echo(&format!("{}?ca={}", server.url, home.file("ca.pem").display())).await;
    let config = format!("bus = \"{}?ca=ca.pem\"\n{ROUTE}", server.url);
    let cluster = tokio::task::block_in_place(|| {
        let mut cluster = Cluster::single_node(&config, None);
        fs::copy(home.file("ca.pem"), cluster[1].data().join("ca.pem")).unwrap();
        cluster.init();
        cluster.leader();
        cluster
    });
    let caller = cluster.caller();
    let connection = caller.connect().await;
    until("the service responds", async || {
        let request = caller.write(&connection, "0xSW:echo", "x");
        connection.send(&request).await.unwrap().status() == Status::OK
    })
    .await;
}

/// Starts a service on the subject of [`ROUTE`].
async fn echo(url: &str) {
    let service = bus::connect(url, "echo").await.unwrap();
    let mut requests = service.subscribe("echo").await.unwrap();
    round_trip(&service).await;
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            service.publish(request.reply.unwrap(), request.payload).await.unwrap();
        }
    });
}

/// The result of a NATS URL.
enum Expected {
    Connects,
    /// The files are usable, but the connection fails with this text.
    Rejected(&'static str),
    /// `check-config` fails too, with the same text.
    BadFile(&'static str),
}

impl Expected {
    /// Returns how `cmtp services` and `cmtpd check-config` deviate.
    fn faults(&self, home: &Home, url: &str) -> Vec<String> {
        fs::write(home.file("node.toml"), format!("bus = {url:?}\n")).unwrap();
        let check = command(home, "cmtpd").args(["check-config", "node.toml"]).output().unwrap();
        let services = services(home, url).output().unwrap();
        let faults = match *self {
            Connects => vec![fault(url, &services, 0, ""), fault(url, &check, 0, "")],
            Rejected(text) => vec![
                fault(url, &services, 3, text),
                fault(url, &services, 3, "can't connect to NATS at"),
                fault(url, &check, 0, ""),
            ],
            BadFile(text) => vec![fault(url, &services, 3, text), fault(url, &check, 1, text)],
        };
        faults.into_iter().flatten().collect()
    }
}

fn fault(row: &str, output: &Output, code: i32, text: &str) -> Option<String> {
    let is_right = output.status.code() == Some(code) && output.err().contains(text);
    let got = format!("{}, {}", output.status, output.err().trim_end());
    (!is_right).then(|| format!("{row}: expected {code} with {text:?}, but got {got}"))
}

fn services(home: &Home, url: &str) -> Command {
    let mut services = command(home, "cmtp");
    services.args(["services", "--wait", "1", "--bus", url]);
    // Loading the system's certificates would take most of the time.
    services.env("SSL_CERT_FILE", "/dev/null");
    services
}

fn command(home: &Home, program: &str) -> Command {
    let mut command = home.command_of(&binary(program));
    command.current_dir(home.file("")).env("HOME", home.file("")).env_remove("SSL_CERT_DIR");
    command
}

/// Writes `NAME.pem` and `NAME.key` for an authority `ca`, its `server` and its client `v1`, and for
/// a self-signed server `self`.
fn certificates(folder: &Path) {
    let new = |name: &str, options: &str| {
        let key = format!("-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout {name}.key");
        openssl(folder, &format!("req {key} -subj /CN={name} {options}"));
    };
    let address = "-addext subjectAltName=IP:127.0.0.1";
    let issuer = "-CA ca.pem -CAkey ca.key";
    new("ca", "-x509 -out ca.pem");
    new("self", &format!("-x509 -out self.pem {address}"));
    new("server", &format!("-out server.pem {address} {issuer} -addext basicConstraints=CA:FALSE"));
    let by_server = "-CA server.pem -CAkey server.key -addext basicConstraints=CA:FALSE";
    new("forged", &format!("-out forged.pem {address} {by_server}"));
    new("v1", "-out v1.csr");
    openssl(folder, &format!("x509 -req -in v1.csr -out v1.pem {issuer}"));
}

fn openssl(folder: &Path, line: &str) {
    stdout_of(Command::new("openssl").args(line.split(' ')).current_dir(folder));
}

fn tls_server(folder: &Path, name: &str, more: &str) -> NatsServer {
    nats_server(folder, &tls_block(folder, name, more))
}

fn tls_block(folder: &Path, name: &str, more: &str) -> String {
    let folder = folder.display();
    format!(
        "tls {{ cert_file: '{folder}/{name}.pem', key_file: '{folder}/{name}.key', \
         ca_file: '{folder}/ca.pem'\n{more}\n}}\n"
    )
}

fn nats_server(folder: &Path, config: &str) -> NatsServer {
    let file = folder.join("nats.conf");
    fs::write(&file, config).unwrap();
    NatsServer::start_with(&["-c", file.to_str().unwrap()])
}

const ROUTE: &str = "[[route]]\ntarget = \"0xSW:echo\"\nto = \"nats:echo\"\n";
