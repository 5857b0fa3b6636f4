//! Policies hold for every spelling of a path, on two servers that read paths differently.

use std::fs;
use std::process::Command;

use cmtp_tests::door::ApiDoor;
use cmtp_tests::http::{Service, get};
use cmtp_tests::{Home, Node, parity_python};

use super::{api_route, script};

#[test]
fn no_spelling_bypasses_a_policy_on_express() {
    check_policies(Command::new("node").arg(script("paths_app.js")), &["/ADMIN", "/Admin/x"]);
}

#[test]
fn no_spelling_bypasses_a_policy_on_fastapi() {
    check_policies(parity_python().arg(script("paths_app.py")), &["/%61dmin", "/admin%2Fx"]);
}

/// `aliases` are spellings that this server itself sends to the handler of `/admin`.
fn check_policies(server: &mut Command, aliases: &[&str]) {
    let service = Service::start(server);
    let port = service.port();
    let body = |path| String::from_utf8(get(port, path).unwrap().1).unwrap();
    for alias in aliases {
        assert_eq!(body(alias), "admin", "{alias}");
        assert!(FORBID_ADMIN.contains(&(alias, 403)), "{alias}");
    }
    assert_eq!(body("/seen"), aliases.join("\n"));

    let data = tempfile::tempdir().unwrap();
    fs::create_dir(data.path().join("policies")).unwrap();
    fs::write(data.path().join("policies/paths.cedar"), POLICIES).unwrap();
    let config = api_route("wide", port) + &api_route("narrow", port);
    let (node, home) = (Node::start_in(data.path(), &config, &[]), Home::new());
    // [HTP-15] [HTP-17]
    for (api, cases) in [("wide", FORBID_ADMIN), ("narrow", PERMIT_PUBLIC)] {
        let door = ApiDoor::start(&node, &home, api, &[]);
        for &(path, status) in cases {
            let (head, response) = get(door.port(), path).unwrap();
            let response = String::from_utf8_lossy(&response);
            assert!(head.starts_with(&format!("HTTP/1.1 {status} ")), "{path}: {head}\n{response}");
            assert_eq!(response == "other", status == 200, "{api} {path}: {response}");
            // A permitted path arrives unchanged, and any other does not arrive.
            assert_eq!(body("/seen"), if status == 200 { path } else { "" }, "{api} {path}");
        }
    }
}

const POLICIES: &str = r#"
    permit (principal, action, resource) unless { resource in Fqmn::"0xS:narrow" };
    forbid (principal, action, resource in Fqmn::"0xS:wide:admin");
    permit (principal, action, resource in Fqmn::"0xS:narrow:public");
"#;

/// Paths and statuses if all but `admin` is permitted. Rejected spellings are followed by twins.
const FORBID_ADMIN: &[(&str, u16)] = &[
    ("/admin", 403),
    ("/admin/", 403),
    ("/admin/x", 403),
    ("/admin//x", 403),
    ("/administrator", 200),
    ("/x/admin", 200),
    ("/public//x", 200),
    // Case. The upper case of a dotless i is I.
    ("/ADMIN", 403),
    ("/Admin/x", 403),
    ("/adm%C4%B1n", 403),
    ("/PUBLIC", 200),
    ("/publ%C4%B1c", 200),
    // Percent-encoding, once and twice.
    ("/%61dmin", 403),
    ("/%41DMIN", 403),
    ("/%2561dmin", 403),
    ("/%70ublic", 200),
    ("/%2570ublic", 200),
    // Other separators.
    ("/admin%2Fx", 403),
    ("/admin%2fx", 403),
    ("/admin%252Fx", 403),
    ("/admin%5Cx", 403),
    ("/admin\\x", 403),
    ("/%2Fadmin", 403),
    ("/public%2Fx", 200),
    ("/public%252Fx", 200),
    ("/public%5Cx", 200),
    ("/public\\x", 200),
    ("/%2Fpublic", 200),
    // Path parameters.
    ("/admin;x", 403),
    ("/admin%3Bx", 403),
    ("/ADMIN;x/y", 403),
    ("/;x/admin", 403),
    ("/public;x", 200),
    ("/public%3Bx", 200),
    ("/;x/public", 200),
    // Dot segments, control characters and a second leading slash are invalid in any path.
    ("/x/../admin", 400),
    ("/./admin", 400),
    ("/x/..;/admin", 400),
    ("/x/%2e%2e/admin", 400),
    ("/x/%252e%252e/admin", 400),
    ("/x%2F..%2Fadmin", 400),
    ("/admin%00", 400),
    ("//admin", 400),
    ("/x/...;/admin", 200),
    ("/x/..y/admin", 200),
];

/// Paths and statuses if only `public` is permitted.
const PERMIT_PUBLIC: &[(&str, u16)] = &[
    ("/public", 200),
    ("/public/x", 200),
    ("/public/a%2Fb;c", 200),
    ("/%70ublic/X", 200),
    ("/public%2Fx", 403),
    ("/public;x", 403),
    ("/PUBLIC/x", 403),
    ("/publicity", 403),
    ("/", 403),
    ("/admin", 403),
    ("/public/../admin", 400),
    ("/public/..%2Fadmin", 400),
];
