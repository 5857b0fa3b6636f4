//! Requests that an API might take for more than the node has authorized.

use std::fs;
use std::io::Write;

use cmtp_tests::OutputExt;
use cmtp_tests::witness::until;
use flate2::Compression;
use flate2::write::GzEncoder;

use super::super::client::Call;
use super::super::scene::{SHOP, Scene};
use super::super::upstream::HOLD;
use super::{OPERATOR, Shared, token, with};

const EXCEPTIONS: &str = r#"
    permit (principal in Group::"corp/staff", action, resource in Fqmn::"0xS:shop")
    unless { resource in Fqmn::"0xS:shop:admin" || resource in Fqmn::"0xS:shop:v1:Billing" };
    permit (principal in Group::"corp/admins", action, resource in Fqmn::"0xS:shop:admin")
    unless { resource in Fqmn::"0xS:shop:admin:keys" };
    permit (principal in Group::"corp/guests", action, resource in Fqmn::"0xS:shop:Docs")
    when { !(resource in Fqmn::"0xS:shop:Docs:drafts") };"#;

#[test]
fn the_exception_of_a_permit_holds_in_any_case() {
    // [HTP-17]
    let shared = Shared::new(EXCEPTIONS, &[]);
    let [staff, guest] = ["staff", "guests"].map(|group| token("ada", &[group]));
    let admin = token("ada", &["staff", "admins"]);
    shared.passes(&with(&admin, "GET /ADMIN/users"));
    for (token, path) in [
        (&admin, "/ADMIN/KEYS"),
        (&staff, "/ADMIN/users"),
        (&staff, "/%41dmin%2Fusers"),
        (&staff, "/v1/billing/7"),
        (&guest, "/Docs/DRAFTS"),
    ] {
        shared.rejects(&with(token, &format!("GET {path}")), 403);
    }
    for (token, path) in [(&staff, "/V1/Orders/Admin"), (&guest, "/Docs/Intro")] {
        shared.passes(&with(token, &format!("GET {path}")));
    }
    shared.scene.audit();
    let explain = |more: &[&str]| {
        shared.scene.node.cmtpd(
            &[&["policy", "explain", "--user", "corp/ada", "--target", "0xS:shop:ADMIN"], more]
                .concat(),
        )
    };
    assert!(explain(&["--group", "corp/staff"]).exited(1).out().contains("0xS:shop:admin"));
    assert!(explain(&[]).exited(1).err().contains("--group"));
}

#[test]
fn a_policy_excludes_a_path_however_either_is_spelled() {
    // [HTP-55]
    let policy = r#"
        permit (principal, action, resource in Fqmn::"0xS:shop")
        unless { resource in Fqmn::"0xS:shop:Ärzte" };
        forbid (principal, action, resource in Fqmn::"0xS:shop:Admin")
        unless { resource in Fqmn::"0xS:shop:Admin:Help" };
        forbid (principal, action, resource == Fqmn::"0xS:shop:v1:deleteAll");
        forbid (principal, action, resource)
        when { resource in [Fqmn::"0xS:shop:Übersicht", Fqmn::"0xS:shop:~0xABC"] };
        forbid (principal in Group::"corp/guests", action, resource in Fqmn::"0xS:shop:Orders");"#;
    let shared = Shared::new(policy, &[]);
    let staff = token("ada", &["staff"]);
    let get = |path: &str| with(&staff, &format!("GET {path}"));
    for path in [
        "/Admin",
        "/admin",
        "/ADMIN/users",
        "/admin%2Fusers",
        "/adm%C4%B1n",
        "/V1/deleteall",
        "/%C3%BCbersicht",
        "/%C3%A4rzte/7",
        "/0xabc",
    ] {
        shared.rejects(&get(path), 403);
    }
    shared.rejects(&with(&staff, "MOVE /a").header("destination", "/admin/a"), 403);
    for path in ["/Admin/Help", "/administrators", "/v1/admin", "/v1/deleteall/7", "/orders"] {
        shared.passes(&get(path));
    }
    shared.scene.audit();
    let explain = ["policy", "explain", "--user", "corp/ada", "--target", "0xS:shop:admin"];
    assert!(shared.scene.node.cmtpd(&explain).exited(1).out().contains("0xS:shop:Admin"));
}

#[test]
fn the_destination_of_webdav_is_authorized() {
    // [HTP-32]
    let shared = Shared::new(EXCEPTIONS, &[]);
    let staff = token("ada", &["staff"]);
    let to = |destination| with(&staff, "MOVE /a").header("destination", destination);
    shared.rejects(&to("http://door/admin/a"), 403);
    shared.rejects(&to("/ADMIN/a?x"), 403);
    shared.rejects(&to("/b/../admin"), 400);
    shared.passes(&to("https://door/b"));
    shared.passes(&with(&staff, "POST /trips").header("destination", "Paris"));
}

#[test]
fn the_method_parameter_is_found_in_every_body() {
    // [HTP-19]
    let scene = Scene::new(&format!("{SHOP}methods = [\"GET\", \"POST\"]\n"));
    let door = scene.door(&[]);
    let post = |kind, body: &[u8]| Call::new("POST /").header("content-type", kind).body(body);
    let gzip = |kind, text: &str| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(text.as_bytes()).unwrap();
        post(kind, &encoder.finish().unwrap()).header("content-encoding", "gzip")
    };
    let (form, json) = ("application/x-www-form-urlencoded", "application/json");
    for call in [
        gzip(form, "_method=DELETE"),
        post(form, b"_method[]=DELETE"),
        post(form, b"%5B_method%5D=DELETE"),
        post(json, br#"{"_method":"DELETE"}"#),
        post("application/vnd.api+json", br#"{"\u005fmethod":"DELETE"}"#),
        post(json, b"\xef\xbb\xbf{\"_method\":\"DELETE\"}"),
        post("application/json; charset=utf-16", b"{\0}\0"),
        gzip(json, r#"{"_method":"DELETE"}"#),
        post(json, b"x").header("content-encoding", "br"),
        post(
            "multipart/form-data; boundary=b",
            b"--b\r\ncontent-disposition: form-data; name=\"_method[0]\"\r\n",
        ),
    ] {
        assert!(scene.rejects(&door, &call, 400).text().contains("_method"));
    }
    let part = |name: &str| {
        let body = format!("--b\r\ncontent-disposition: form-data; {name}\r\n\r\n_method\r\n--b--");
        post("multipart/form-data; boundary=b", body.as_bytes())
    };
    for name in
        ["name='_method'", "NAME = _method", r#"name=" _me\thod""#, "name*=utf-8''%5Fmethod"]
    {
        scene.rejects(&door, &part(name), 400);
    }
    scene.passes(&door, &part("name=\"payment_method\""));
    scene.passes(&door, &gzip(json, r#"{"payment_method":"card"}"#));
    scene.passes(&door, &post(json, br#"{"a":{"_method":"x"},"b":"_method \u00e9"}"#));
    scene.passes(&door, &post(form, b"payment_method=card&a[_method]=x"));
}

#[test]
fn a_new_secret_name_applies_to_a_running_door() {
    // [HTP-33]
    let scene = Scene::with_policy(SHOP, OPERATOR, &[]);
    let door = scene.door(&[]);
    scene.passes(&door, &Call::new("GET /"));
    let config = scene.node.data().join("cmtpd.toml");
    let before = fs::read_to_string(&config).unwrap();
    let marker = before.replace("\"shop\"", "\"marker\"");
    fs::write(&config, format!("{before}secrets = [\"x-pin\"]\n{marker}")).unwrap();
    scene.node.signal("HUP");
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**"]);
    let url = scene.node.url("0xS:marker");
    until("the node has reloaded", || {
        scene.home.cmtp(["call", &url, "--token", &token]).status.success().then_some(())
    });
    scene.upstream.take();
    let arrived = scene.passes(&door, &Call::new("POST /").header("x-pin", "hunter2").body("once"));
    assert_eq!(arrived.header("x-pin"), "hunter2");
    assert!(!scene.journal_has("hunter2"));
    for proof in cmtp_tests::files(&door.proofs, &["cmtp"]) {
        assert!(!String::from_utf8_lossy(&fs::read(proof).unwrap()).contains("hunter2"));
    }
}

#[test]
fn headers_that_imply_trust_pass_only_if_the_route_lists_them() {
    // [HTP-34]
    let scene = Scene::new(&format!("{SHOP}headers = [\"true-client-ip\"]\n"));
    let names =
        ["x-real-ip", "remote-user", "x-original-uri", "proxy", "x_real_ip", "x-webauth-user"];
    let call = names.iter().fold(Call::new("GET /"), |call, name| call.header(name, "1"));
    let arrived = scene.passes(&scene.door(&[]), &call.header("true-client-ip", "1"));
    assert!(names.iter().all(|name| arrived.values(name).is_empty()), "{arrived}");
    assert_eq!(arrived.header("true-client-ip"), "1");
    // A caller without a door.
    let token = scene.node.grant(&scene.home.did, &["--read", "0xS:**"]);
    scene
        .home
        .cmtp(["call", &scene.node.url("0xS:shop"), "--token", &token, "-H", "remote-user: root"])
        .succeeded();
    assert!(scene.upstream.take_one().values("remote-user").is_empty());
}

#[test]
fn a_response_for_shared_caches_has_no_link_to_a_proof() {
    // [DOR-13]
    let shared = Shared::new(
        r#"permit (principal == Persona::"anonymous", action, resource);"#,
        &["--anonymous"],
    );
    let respond = |headers: &[(&str, &str)]| {
        shared.scene.exchange(&shared.door, Call::new("GET /").header(HOLD, "1"), |held| {
            held.respond(200, headers, b"")
        })
    };
    for header in [
        ("cache-control", "public"),
        ("cache-control", "Max-Age=60"),
        ("surrogate-control", "max-age=60"),
    ] {
        let response = respond(&[header]);
        assert!(
            response.values("cmtp-proof").is_empty() && response.header(header.0) == header.1,
            "{response}"
        );
    }
    let response = respond(&[]);
    assert_eq!(
        (response.values("cmtp-proof").len(), response.header("cache-control")),
        (1, "private")
    );
}
