//! Several APIs on one port, their keys, and reloads.

use std::fs;
use std::process::Command;

use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::load::entries;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, reserve_port};
use serde_json::json;

use super::super::client::Call;
use super::{CONFIG, Public, add_key, with};

#[test]
fn each_host_name_has_its_own_api_keys_and_links() {
    // [DOR-13]
    let public = Public::with_config(&CONFIG.replace('*', "Shop.test"), None);
    let to = |host, call: Call| public.send(&call.header("host", host));
    let bank = format!(
        "[[route]]\napi = \"bank\"\nto = \"{}\"\npublic = [\"bank.test\"]\n",
        public.scene.upstream.url()
    );
    public.reload(|config| bank + &config);
    let bank_key = add_key(&public.scene.node, &["ada", "--for", "bank"]);
    let link = to("SHOP.test.:443", public.call("GET /")).header("cmtp-proof").to_owned();
    assert_eq!(to("bank.test", with(&bank_key, "GET /")).status(), 200);
    let arrived = public.scene.upstream.take();
    assert_eq!(
        [arrived[1].header("cmtp-target"), arrived[1].header("host")],
        ["0xS:bank", "bank.test"]
    );

    let count = || entries(&public.scene.node).iter().filter(|it| it["type"] != "api-keys").count();
    let before = count();
    assert_eq!(to("bank.test", public.call("GET /")).status(), 401);
    assert_eq!(to("other.test", public.call("GET /")).status(), 421);
    assert_eq!(to("other.test", Call::new("GET /.cmtp/healthz")).status(), 200);
    // Both users are called api_key/ada.
    let get = format!("GET {link}");
    assert_eq!(to("bank.test", with(&bank_key, &get)).status(), 404);
    assert_eq!(to("shop.test", with(&add_key(&public.scene.node, &["bob"]), &get)).status(), 404);
    assert_eq!(to("shop.test", public.call(&get)).status(), 200);
    assert_eq!((count(), public.scene.upstream.take().len()), (before, 0));
    let unknown = public.scene.node.cmtpd(&["api-key", "add", "cy", "--for", "shpo"]);
    assert!(unknown.exited(1).err().contains("only bank, shop"));
    public.scene.audit();
}

#[test]
fn wrong_keys_are_limited_by_address() {
    let public = Public::with_config(&CONFIG.replace("100000", "2"), None);
    let statuses: Vec<_> =
        (0..30).map(|_| public.send(&with("cmtp_0000", "GET /")).status()).collect();
    assert!(statuses[0] == 401 && statuses.contains(&429), "{statuses:?}");
    public.link(&public.call("GET /"));
}

#[test]
fn a_key_is_replaced_without_a_gap() {
    // [DOR-12]
    let public = Public::new("");
    let (node, link) = (&public.scene.node, public.link(&public.call("GET /")));
    let remove = |old: &[&str]| node.cmtpd(&[&["api-key", "remove", "ada"], old].concat());
    assert!(remove(&["--old"]).exited(1).err().contains("--next"));
    let next = add_key(node, &["ada", "--next"]);
    let ((old, _), (mut kept, _)) =
        (public.stream(public.call("GET /")), public.stream(with(&next, "GET /")));
    remove(&["--old"]).succeeded();
    assert_eq!(public.get(&link).status(), 401);
    old.client.assert_broken();
    kept.pass("data: 1\n\n");
    assert_eq!(public.send(&with(&next, &format!("GET {link}"))).status(), 200);
    let third = add_key(node, &["ada", "--next"]);
    remove(&[]).succeeded();
    assert_eq!([next, third].map(|key| public.send(&with(&key, "GET /")).status()), [401; 2]);
}

#[test]
fn a_reload_changes_who_is_admitted_and_keeps_other_streams() {
    // [DOR-23]
    let port = reserve_port();
    let config = format!(
        "[http]\nlisten = \"127.0.0.1:{port}\"\n[limits]\naddress-journal-max = 100000\n{CONFIG}"
    );
    let public = Public::with_config(&config, None);
    let jwks = public.scene.home.file("jwks");
    fs::write(&jwks, keys_of(1)).unwrap();
    let now = cmtp_tests::wire::now() / 1_000_000;
    let claims = json!({ "iss": "https://login.example", "aud": "cmtp-node-1", "iat": now, "exp": now + 3600, "sub": "bob" });
    let bob = with(&sign(1, &claims), "GET /");
    let (mut kept, _) = public.stream(public.call("GET /"));
    // An issuer for logins is none for the listener.
    public.reload(|config| issuer(jwks.to_str().unwrap()) + &config);
    assert_eq!([&bob, &Call::new("GET /")].map(|call| public.send(call).status()), [401; 2]);

    let keys = "anonymous = true\nissuers = [\"corp\"]\nproxies = [\"127.0.0.1\"]\n";
    public.reload(|config| config + keys);
    public.scene.add_policy(r#"permit (principal, action, resource in Fqmn::"0xS:shop");"#);
    let page = |path: &str| {
        Call::new(&format!("GET {path}")).try_to(&format!("127.0.0.1:{port}")).unwrap().text()
    };
    until("the node warns", || page("/healthz").contains("permits every principal").then_some(()));
    assert!(page("/metrics").contains("\ncmtp_door_requests_total{status=\"401\"} 2\n"));
    let from = |address| Call::new("POST /").header("x-forwarded-for", address);
    public.link(&from("192.0.2.1").body(vec![7; 200_000]));
    assert_eq!(["192.0.2.1", "198.51.100.1"].map(|it| public.send(&from(it)).status()), [429, 200]);

    let streams = [bob, Call::new("GET /")].map(|call| public.stream(call).0);
    public.reload(|config| config.replace(keys, ""));
    streams.into_iter().for_each(|stream| stream.client.assert_broken());
    kept.pass("data: 1\n\n");
}

#[test]
fn clients_that_wait_for_a_challenge_get_one_although_anonymous_calls_are_allowed() {
    let public = Public::new("anonymous = true\n");
    let link = public.link(&public.call("GET /"));
    let git = Call::new("GET /repo.git/info/refs").header("user-agent", "git/2.39.5");
    let browser = Call::new(&format!("GET {link}")).header("sec-fetch-dest", "document");
    for response in [git, browser].map(|call| public.send(&call)) {
        assert_eq!(response.status(), 401, "{response}");
        assert!(response.to_string().contains("Basic"), "{response}");
    }
    assert_eq!(public.send(&Call::new("GET /").header("x-api-key", "of-the-api")).status(), 403);
}

#[test]
fn a_certificate_that_clients_reject_does_not_replace_a_good_one() {
    let files = tempfile::tempdir().unwrap();
    let file = files.path().join("both.pem");
    let write = |host: &str, years: [i32; 2]| {
        let mut params = rcgen::CertificateParams::new([host.to_owned()]).unwrap();
        [params.not_before, params.not_after] = years.map(|year| rcgen::date_time_ymd(year, 1, 1));
        let key = rcgen::KeyPair::generate().unwrap();
        fs::write(&file, params.self_signed(&key).unwrap().pem() + &key.serialize_pem()).unwrap();
    };
    write("localhost", [2000, 3000]);
    let trusted = files.path().join("trusted.pem");
    fs::copy(&file, &trusted).unwrap();
    let config = CONFIG.replace("plain = true", &format!("cert = {file:?}\nkey = {file:?}"));
    let public = Public::with_config(&config.replace('*', "localhost"), None);
    let url =
        format!("https://{}/.cmtp/healthz", public.door.address.replace("127.0.0.1", "localhost"));
    for (host, years, cause) in [
        ("other.test", [2000, 3000], "is not for localhost"),
        ("localhost", [2000, 2001], "expired at"),
        ("localhost", [2999, 3000], "is not valid before"),
    ] {
        write(host, years);
        until(cause, || public.log().contains(cause).then_some(()));
        let mut curl = Command::new("curl");
        curl.args(["-sSf", &url, "--cacert"]).arg(&trusted).output().unwrap().succeeded();
    }
    let plain = Command::new("curl").args(["-s", &url.replace("https", "http")]).output().unwrap();
    assert!(plain.out().contains("use https://"), "{plain:?}");
}
