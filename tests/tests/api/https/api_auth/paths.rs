//! Paths that a server might take for any other.

use cmtp_tests::OutputExt;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;

use super::AUTH_API;
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public, with};

const OPAQUE: [&str; 6] = [
    "/b/a%252F..%252Fb",
    "/b/line%09break",
    "/a/%2e%2e/admin",
    "/a/..;/admin",
    "/a%00",
    "//orders",
];

#[test]
fn an_opaque_path_passes_unchanged_and_has_a_proof() {
    // [DOR-40]
    let public = Public::open("");
    for (method, path) in ["GET", "PUT"].into_iter().flat_map(|it| OPAQUE.map(|path| (it, path))) {
        let response = public.send(&with("sk_1", &format!("{method} {path}")));
        let request = public.scene.upstream.take_one();
        assert_eq!(request.line, format!("{method} {path} HTTP/1.1"));
        let file = public.download(&response, "sk_1");
        let verify = |asked: &str| {
            let pin = &public.scene.node.did;
            public.scene.home.cmtp([
                "verify",
                &file,
                "--pin",
                pin,
                "--by",
                request.header("cmtp-caller"),
                "-X",
                method,
                "--asked",
                asked,
            ])
        };
        verify(&format!("shop{path}")).succeeded();
        verify(&format!("shop{path}x")).exited(4);
        let verdict = public.verdict(&file);
        assert!(verdict.contains(&format!("{method} shop{path}")), "{verdict}");
    }
    assert_eq!(public.users().len(), 2 * OPAQUE.len());
    let unsearched = |target| public.search(&["--target", target, "--unsearched"]).0.len();
    assert_eq!(["other/**", "shop/**", "0xS:shop:~-"].map(unsearched), [0; 3]);
    assert_eq!(["shop/admin/**", "shop/*"].map(unsearched), [2 * OPAQUE.len(); 2]);
    for selector in [["--target", "shop/b/**"], ["--target", "shop/*"], ["--of", "0xS:shop:b"]] {
        let erase = [&["erase", "--forget", "--yes"][..], &selector].concat();
        let error = public.scene.node.cmtpd(&erase).exited(1).err();
        assert!(error.contains("may mean any other"), "{error}");
        assert_eq!(public.users().len(), 2 * OPAQUE.len());
    }
    for path in ["/a/../admin", "/./a", "//a/../b"] {
        public.scene.rejects(&public.door, &Call::new(&format!("GET {path}")), 400);
    }
    public.scene.audit();
}

#[test]
fn an_opaque_path_is_rejected_wherever_it_could_matter() {
    // [DOR-40]
    let assert_rejected = |public: &Public, door: &ApiDoor| {
        for path in OPAQUE {
            for body in ["", &"x".repeat(5000)] {
                public.scene.rejects(door, &Call::new(&format!("PUT {path}")).body(body), 400);
            }
        }
        assert_eq!(Call::new("GET /a").to(door).status(), 200);
    };
    let open = CONFIG.replace("[https]", AUTH_API);
    for config in [
        open.replace("UPSTREAM", "UPSTREAM/base"),
        open.replace("auth =", "paths = { '/b' = 'unix:/b' }\nauth ="),
        open.replace("auth =", "amounts = [\"/balance\"]\nauth ="),
        open.replace("auth =", "withhold-request = [\"/login\"]\nauth ="),
        format!("[[route]]\ntarget = \"0xS:shop:admin:**\"\nto = \"local:echo\"\n{open}"),
    ] {
        let public = Public::with_config(&config, None);
        assert_rejected(&public, &public.door);
    }

    let public = Public::open("");
    let (mut stream, _) = public.stream(with("sk_1", &format!("GET {}", OPAQUE[2])));
    stream.pass("data: 1\n\n");
    public.scene.add_policy(r#"forbid (principal, action, resource in Fqmn::"0xS:shop:admin");"#);
    stream.client.assert_broken();
    until("the policy applies", || {
        (public.send(&Call::new("GET /admin")).status() == 403).then_some(())
    });
    public.scene.upstream.take();
    assert_rejected(&public, &public.door);
}

#[test]
fn no_other_caller_can_send_an_opaque_path() {
    // [DOR-40]
    let public = Public::open("");
    public.scene.add_policy(r#"permit (principal, action, resource in Fqmn::"0xS:shop:~-");"#);
    let scope = ["--read", "0xS:**"];
    let token = public.scene.node.grant(&public.scene.home.did, &scope);
    let (url, field) = (public.scene.node.url("0xS:shop:~-"), format!("http-path: {}", OPAQUE[2]));
    let error = until("the policy applies", || {
        let output = public.scene.home.cmtp(["call", &url, "--token", &token, "-H", &field]);
        Some(output.both()).filter(|it| it.contains(".. segment"))
    });
    assert!(error.contains("400"), "{error}");
    assert!(public.scene.upstream.take().is_empty());
}
