//! The links to proofs, which no credential of the node protects.

use cmtp_tests::OutputExt;
use cmtp_tests::cluster::Cluster;
use cmtp_tests::witness::until;

use super::AUTH_API;
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public, authentic, with};
use crate::api::upstream::Upstream;

#[test]
fn a_download_needs_the_credential_of_its_call_and_never_asks_for_a_password() {
    // [DOR-36]
    let public = Public::open("");
    let credentials = [
        ("authorization", "Bearer sk_1"),
        ("authorization", "Bearer sk_2"),
        ("authorization", "Basic YTpi"),
        ("x-api-key", "sk_1"),
        ("x-api-key", "Bearer sk_1"),
        ("x-goog-api-key", "sk_1"),
        ("private-token", "sk_1"),
        ("api_key", "sk_1"),
    ];
    let browser = [
        ("sec-fetch-dest", "document"),
        ("sec-fetch-mode", "navigate"),
        ("sec-fetch-site", "cross-site"),
    ];
    for own in credentials {
        let link = public.link(&Call::new("POST /").headers(&[own]));
        for sent in credentials.into_iter().chain([("cookie", "a=1"), ("user-agent", "git/2")]) {
            let call = Call::new(&format!("GET {link}")).headers(&browser).headers(&[sent]);
            let download = public.send(&call);
            assert_eq!(download.status(), if sent == own { 200 } else { 404 }, "{own:?} {sent:?}");
            assert!(download.values("www-authenticate").is_empty(), "{download}");
            assert!(download.header("cache-control").contains("no-store"), "{download}");
        }
        assert_eq!(public.get(&link).status(), 404);
    }
}

#[test]
fn only_a_header_that_reaches_the_api_as_a_secret_is_a_credential() {
    // [DOR-33]
    let config = CONFIG.replace(
        "[https]",
        &format!("secrets = [\"x-pin\"]\nnot-secret = [\"x-page-token\"]\n{AUTH_API}"),
    );
    let public = Public::with_config(&config, None);
    let real = |path: &str| Call::new(&format!("POST {path}")).header("x-vault-token", "sk_1");
    public.link(&real("/plain"));
    for name in ["token", "x-pin", "x-auth-key", "ocp-apim-subscription-key"] {
        let response = public.send(&Call::new("POST /").header(name, "sk_1"));
        assert!(response.values("cmtp-proof").is_empty(), "{name}");
    }
    for (path, others) in [
        ("/hop", &[("authorization", "Bearer sk_2"), ("connection", "authorization")][..]),
        ("/reserved", &[("cmtp-token", "1")]),
        ("/not-secret", &[("x-page-token", "1")]),
        ("/of-proxy", &[("x-auth-request-access-token", "1")]),
    ] {
        public.link(&real(path).headers(others));
        assert_eq!(public.user_of(path), public.user_of("/plain"), "{path}");
    }
}

#[test]
fn a_call_without_a_credential_has_a_link_only_if_it_is_nobodys() {
    // [DOR-36]
    let public = Public::open("");
    let none = ("x-none", "1");
    let private = ("cache-control", "private");
    let cacheable = ("cache-control", "max-age=5");
    for (line, request, response, has_link) in [
        ("GET /", none, none, false),
        ("GET /", none, private, true),
        ("GET /", none, ("cache-control", "private=\"a\""), false),
        ("POST /", none, cacheable, true),
        ("POST /?appid=sk_1", none, private, false),
        ("GET /", none, ("cache-control", "no-store"), true),
        ("GET /", none, cacheable, false),
        ("GET /", ("authorization", ""), cacheable, false),
        ("GET /", ("cookie", "a=1"), private, false),
        ("POST /", ("x-csrf-token", "1"), none, true),
        ("POST /", none, ("set-cookie", "a=1"), false),
        ("POST /", none, ("cmtp-user", "acme"), false),
    ] {
        let bare = public.exchange(Call::new(line).headers(&[request]), &[response]);
        assert_eq!(
            bare.values("cmtp-proof").len(),
            usize::from(has_link),
            "{request:?} {response:?}"
        );
        for link in bare.values("cmtp-proof") {
            authentic(&public.scene.node.did, public.send(&Call::new(&format!("GET {link}"))));
        }
        let keyed = Call::new(line).headers(&[request, ("x-api-key", "1")]);
        assert_eq!(public.exchange(keyed, &[response]).values("cmtp-proof").len(), 1);
    }
    let of_visitor = Call::new("GET /").headers(&[("x-api-key", "public"), ("cookie", "a=1")]);
    let of_user = with("sk_1", "GET /").header("cookie", "a=1");
    let for_cdn = ("surrogate-control", "content=\"ESI/1.0\"");
    for (call, response, links) in [
        (&of_visitor, &[none][..], 0),
        (&of_visitor, &[private, for_cdn], 0),
        (&of_user, &[("cache-control", "must-revalidate")], 0),
        (&of_user, &[("cache-control", "private, must-revalidate")], 1),
        (&of_user, &[none], 1),
        (&of_user, &[cacheable], 0),
    ] {
        assert_eq!(
            public.exchange(call.clone(), response).values("cmtp-proof").len(),
            links,
            "{response:?}"
        );
    }
}

#[test]
fn users_and_links_outlast_rotations_and_a_restore() {
    // [DOR-33] [DOR-24]
    let mut public = Public::open("");
    let mut links = vec![public.link(&with("sk_1", "GET /first"))];
    for (rotations, flags) in [(1, &[][..]), (2, &["--now"])] {
        if rotations == 2 {
            let backup = public.scene.home.file("backup").display().to_string();
            public.scene.node.cmtpd(&["backup", &backup]).succeeded();
            public.scene.node.kill();
            public.scene.node.cmtpd(&["restore", &backup]).succeeded();
            public.scene.node.restart();
            links.push(public.link(&with("sk_1", "GET /restored")));
        }
        public.scene.node.cmtpd(&[&["keys", "rotate"], flags].concat()).succeeded();
        until("the node switches", || {
            (public.log().matches("switched to a new key").count() == rotations).then_some(())
        });
        links.push(public.link(&with("sk_1", &format!("GET /{rotations}"))));
    }
    let first = public.user_of("/first");
    assert_eq!(
        ["/1", "/restored", "/2"].map(|it| public.user_of(it) == first),
        [true, true, false]
    );
    for link in links {
        let statuses =
            ["sk_1", "sk_2"].map(|it| public.send(&with(it, &format!("GET {link}"))).status());
        assert_eq!(statuses, [200, 404]);
    }
}

#[test]
fn earlier_links_work_after_a_route_moves_here_and_a_move_back_ends_streams() {
    // [DOR-24]
    let public = Public::new("anonymous = true\n");
    cmtp_tests::cluster::succeeds(
        &public.scene.node,
        &["policy", "allow", "shop", "--user", "anonymous"],
    );
    let of_key = public.link(&public.call("GET /"));
    let anonymous = public.link(&with("sk_1", "GET /"));
    public.reload(|config| config.replace("[https]", AUTH_API));
    public.proof(&of_key);
    for (link, status) in [(&of_key, 404), (&anonymous, 200)] {
        assert_eq!(public.send(&with("sk_1", &format!("GET {link}"))).status(), status);
    }
    let (mut stream, _) = public.stream(with("sk_1", "GET /events"));
    stream.pass("data: 1\n\n");
    public.reload(|config| config.replace(AUTH_API, "[https]"));
    stream.client.assert_broken();
}

#[test]
fn a_key_that_the_node_would_reject_gets_a_warning() {
    let public = Public::open("");
    let add = |name| public.scene.node.cmtpd(&["api-key", "add", name]).succeeded().err();
    assert!(add("bob").contains("rejects this key while shop has auth = \"api\""));
    public.reload(|config| config.replace(AUTH_API, "[https]"));
    public.scene.node.cmtpd(&["reload"]).succeeded();
    assert!(!add("cy").contains("warning"));
}

#[test]
fn users_and_links_outlast_a_failover() {
    // [DOR-33]
    let upstream = Upstream::start();
    let config = CONFIG.replace("UPSTREAM", &upstream.url()).replace("[https]", AUTH_API);
    let mut cluster = Cluster::single_node(&config.replace("PORT", "0"), None);
    cluster.init();
    cluster.grow(3);
    let addresses = cluster.restart_with_ports(&config);
    let at_leader = |line: &str| {
        until("a member serves", || {
            addresses.iter().find_map(|(id, address)| {
                let response = with("sk_1", line).try_to(address).ok()?;
                (response.status() == 200).then_some((*id, response))
            })
        })
    };
    let (leader, before) = at_leader("GET /");
    cluster.stop(leader);
    let users = [before, at_leader("GET /").1].map(|response| {
        let (_, download) = at_leader(&format!("GET {}", response.header("cmtp-proof")));
        authentic(&cluster.did, download).door().unwrap().user_id().unwrap().to_owned()
    });
    assert!(users[0].starts_with("credential/") && users[0] == users[1], "{users:?}");
}
