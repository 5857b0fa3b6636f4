//! Paths pass unchanged, and each of their readings is authorized.

use cmtp_spec::{FieldIndex, Status, Step, limits};
use cmtp_tests::door::ApiDoor;
use cmtp_tests::load::Caller;

use super::client::Call;
use super::scene::{PERMIT_ALL, SHOP, Scene, assert_cut, request};

fn get(path: &str) -> Call {
    Call::new(&format!("GET {path}"))
}

#[tokio::test]
async fn paths_and_queries_arrive_unchanged() {
    // [HTP-15] [HTP-16]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    for (path, target) in [
        ("/", "0xS:shop"),
        ("/v1/orders/7/", "0xS:shop:v1:orders:7"),
        ("/users//ada", "0xS:shop:users:~:ada"),
        ("/@scope%2Fname", "0xS:shop:@scope/name"),
        ("/blocks/0x1", "0xS:shop:blocks:~0x1"),
        ("/a?", "0xS:shop:a"),
    ] {
        let response = get(path).to(&door);
        assert_eq!(scene.upstream.take_one().line, format!("GET {path} HTTP/1.1"), "{response}");
        let origin = &scene.proof(&door, response.id()).await[0];
        assert_eq!(origin.text(FieldIndex::TARGET), Some(target));
        assert_eq!(origin.literal("http-path"), path.split('?').next());
    }
    let max = limits::HTTP_PATH_MAX as usize;
    for path in [
        "/a%2fb%2F",
        "/100%25/%2525/%/%zz",
        "/%FF%fe/%C3%A9",
        "/items[0]/[\"a\"]/{id}|^",
        "/a:b/*/**/~/~-/a;v=1,2",
        "/.well-known/.../a..b",
        "/db/.%2Fsrc%2Fa.js",
        "/a?b[]=1&b[]=2&c=%2F+%20?/../",
        &"/x".repeat(40),
        &format!("/{}", "x".repeat(max - 1)),
    ] {
        scene.passes(&door, &get(path));
        scene.passes(&door, &Call::new(&format!("POST {path}")).body("x"));
    }
    for path in [
        "/a/../b",
        "/a/./b",
        "/a/%2E/b",
        "/.%2F..%2Fb",
        "/a/%2e%2E/b",
        "/a/%252e%252e/b",
        "/a/..;/b",
        "/a%2F..%2Fb",
        "/a%5C..%5Cb",
        "//host/a",
        "/\\host/a",
        "/a%00",
        "/a%250A",
    ] {
        scene.rejects(&door, &get(path), 400);
    }
    scene.rejects(&door, &Call::new("COPY /a").header("destination", "/.%2Fb"), 400);
    scene.rejects(&door, &get(&format!("/{}", "x".repeat(max))), 414);
    scene.audit();
}

#[tokio::test]
async fn no_spelling_avoids_a_forbid() {
    // [HTP-17]
    let forbid = "forbid (principal, action, resource in Fqmn::\"0xS:shop:admin\");";
    let scene = Scene::with_policy(SHOP, &format!("{PERMIT_ALL}{forbid}"), &[]);
    let door = scene.door(&[]);
    let deep = format!("/admin{}", "/x".repeat(40));
    for path in [
        "/admin",
        "/admin/",
        "/ADMIN",
        "/%61dmin",
        "/%2561dmin",
        "/admin%2Fx",
        "/admin%252Fx",
        "/admin%5Cx",
        "/admin;x",
        "/admin%3Bx",
        "/;x/admin",
        "/%2Fadmin",
        "/.%2Fadmin",
        "/.%2F.%252FADMIN",
        "/.%5Cadmin",
        "/.;x/admin",
        "/%252e/admin",
        "/.%2F%2Fadmin",
        &deep,
    ] {
        for method in ["GET", "POST"] {
            scene.rejects(&door, &Call::new(&format!("{method} {path}")), 403);
            let twin = path.replace("min", "mit").replace("MIN", "MIT");
            scene.passes(&door, &Call::new(&format!("{method} {twin}")));
        }
    }
    // Java takes `ı` and `İ` for `i`.
    for path in ["/adm%C4%B1n", "/adm%C4%B0n", "/admI%CC%87n"] {
        scene.rejects(&door, &get(path), 403);
    }
    let response = scene.rejects(&door, &Call::new("POST /ADMIN"), 403);
    let layers = scene.proof(&door, response.id()).await;
    assert_eq!(layers.last().unwrap().step, Step::DISPATCH);
    scene.audit();
}

#[test]
fn every_reading_must_be_permitted_and_in_scope() {
    // [HTP-17]
    let policy = "permit (principal, action, resource in Fqmn::\"0xS:shop:public\");\n\
                  permit (principal, action, resource) when { context.granted == \"operator\" };";
    let scene = Scene::with_policy(SHOP, policy, &[]);
    let public = "0xS:shop:public:**";
    let token = scene.node.grant(&scene.home.did, &["--read", public]);
    let doors = [
        ApiDoor::spawn(&mut scene.door_command("shop")),
        ApiDoor::spawn(scene.door_command("shop").args(["--token", &token])),
        scene.door(&["--read", public]),
    ];
    let unrestricted = scene.door(&[]);
    for door in &doors {
        for path in ["/public/x", "/public/a%2Fb", "/public/X;v=1", "/%70ublic/x"] {
            scene.passes(door, &get(path));
        }
        for path in ["/private", "/public%2Fx", "/public;v=1/x", "/PUBLIC/x"] {
            scene.rejects(door, &get(path), 403);
            scene.passes(&unrestricted, &get(path));
        }
    }
    // One reading is `0xS:shop:public`, which the `permit` covers and the pattern does not.
    scene.passes(&doors[0], &get("/public//"));
    for door in &doors[1..] {
        scene.rejects(door, &get("/public//"), 403);
    }
    let read_only = scene.rejects(&doors[0], &Call::new("POST /public/x"), 403);
    assert!(read_only.text().contains("--write '0xS:shop:**'"), "{read_only}");
    scene.audit();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn the_node_checks_paths_without_a_door() {
    // [HTP-4] [HTP-15] [HTP-16] [HTP-17]
    let others = "[[route]]\ntarget = \"0xS:shop:internal:**\"\nto = \"local:echo\"\n\
                  [[route]]\ntarget = \"0xS:files:**\"\nto = \"UPSTREAM/files/\"\n";
    let forbid = "forbid (principal, action, resource in Fqmn::\"0xS:shop:admin\");";
    let scene =
        Scene::with_policy(&format!("{others}{SHOP}"), &format!("{PERMIT_ALL}{forbid}"), &[]);
    let connection = Caller::new(&scene.node).connect().await;
    let long = format!("/{}", "x".repeat(limits::HTTP_PATH_MAX as usize));
    for (target, path, expected) in [
        ("0xS:shop", None, Ok("GET /")),
        ("0xS:shop:v1:a@b", None, Ok("GET /v1/a%40b")),
        ("0xSW:shop:v1", None, Ok("POST /v1")),
        ("0xS:shop:ADMIT", None, Ok("GET /ADMIT")),
        ("0xS:shop:ADMIN", None, Err(403)),
        ("0xS:shop:admin;x", None, Err(403)),
        ("0xS:shop:%2561dmin", None, Err(403)),
        ("0xS:shop:a:..:admin", None, Err(400)),
        ("0xS:shop:a", Some("/%61/"), Ok("GET /%61/")),
        ("0xS:shop:a", Some("/admin"), Err(400)),
        ("0xSW:shop:a", Some("/b"), Err(400)),
        ("0xS:shop:a", Some("a"), Err(400)),
        ("0xS:shop:a?b", Some("/a?b"), Err(400)),
        ("0xS:shop:~:a", Some("//a"), Err(400)),
        ("0xS:shop:a:..;", Some("/a/..;"), Err(400)),
        ("0xS:shop:~-", Some(&long), Err(414)),
        ("0xS:shop:external/x", Some("/external%2Fx"), Ok("GET /external%2Fx")),
        ("0xS:shop:internal/x", Some("/internal%2Fx"), Err(403)),
        ("0xS:shop:internal:x", Some("/internal/x"), Err(400)),
        ("0xS:files:a", None, Ok("GET /files/a")),
        ("0xS:files:a", Some("/a"), Err(400)),
    ] {
        let fields = Vec::from_iter(path.map(|path| ("http-path", path)));
        let answer = connection.call(request(target, &fields)).await.unwrap();
        let arrived = Vec::from_iter(scene.upstream.take().into_iter().map(|it| it.line));
        let lines = Vec::from_iter(expected.map(|line| format!("{line} HTTP/1.1")));
        let status = expected.err().unwrap_or(200);
        assert_eq!(
            (answer.status().0, arrived),
            (status, lines),
            "{target}: {:?}",
            answer.detail()
        );
        assert!(!answer.is_outcome_unknown(), "{target}");
    }
    let call = async |request| connection.call(request).await.unwrap().status();
    let write = |fields| request("0xSW:0x001:a", fields).body("x");
    assert_eq!(call(write(&[("http-path", "/a")])).await, Status::BAD_REQUEST);
    assert_eq!(call(request("0xS:0x001:a", &[])).await, Status::NOT_FOUND);
    assert!(call(write(&[])).await.0 < 300);
    scene.audit();
}

#[tokio::test]
async fn a_new_forbid_cuts_a_stream_by_its_folded_reading() {
    // [HTP-17] [HTP-23]
    let scene = Scene::new(SHOP);
    let door = scene.door(&[]);
    let mut other = scene.stream(&door, "GET /NEWS");
    let streams = [("GET /FEED", Status::NONE), ("POST /FEED", Status::BAD_SERVICE_ANSWER)]
        .map(|(line, status)| (scene.stream(&door, line), status));
    scene.add_policy("forbid (principal, action, resource in Fqmn::\"0xS:shop:feed\");");
    for (stream, status) in streams {
        stream.client.assert_broken();
        stream.upstream.assert_closed();
        assert_cut(&scene.proof(&door, &stream.id).await, status, "policies");
    }
    other.pass("data: 1\n\n");
    scene.audit();
}
