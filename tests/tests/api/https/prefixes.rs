//! An API whose paths have different upstreams.

use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has, reserve_port};

use super::{CONFIG, Public};
use crate::api::client::Call;
use crate::api::upstream::Upstream;

fn start(keys: &str) -> Public {
    Public::with_config(&CONFIG.replace("[https]", &format!("{keys}\n[https]")), None)
}

#[test]
fn the_longest_prefix_chooses_the_upstream_unless_the_readings_disagree() {
    // [HTP-53]
    let others = [(); 2].map(|()| Upstream::start());
    let [api, files] = others.each_ref().map(Upstream::url);
    let public = start(&format!(
        "paths = {{ '/api/' = '{api}', '/api/files' = '{files}', '/auth' = '{api}', '/home' = 'UPSTREAM' }}"
    ));
    let upstreams = [&public.scene.upstream, &others[0], &others[1]];
    let door = public.scene.door(&[]);
    for (paths, expected) in [
        ("/ /apis /API/a /a/api /a%2Fapi /home /home%2Fa", Some(0)),
        (
            "/api /api/ /api/a /%61pi/a /api/a%2Fb /api/a//b;c /api/files2 /auth/a?b=/api/files",
            Some(1),
        ),
        ("/api/files /api/files/a%2Fb", Some(2)),
        ("/api%2Fa /api;a/b /%2561pi /api//files /api/files%2Fa /api%5Ca /api%3Fa", None),
    ] {
        for line in paths.split(' ').map(|path| format!("PUT {path}")) {
            for (call, door) in [(public.call(&line), &public.door), (Call::new(&line), &door)] {
                let response = call.to(door);
                let arrived = upstreams.map(Upstream::take);
                assert_eq!(arrived.iter().position(|it| !it.is_empty()), expected, "{line}");
                let Some(at) = expected else {
                    assert_eq!(response.status(), 400, "{line}");
                    assert_has(&response.text(), &["different upstreams"]);
                    continue;
                };
                assert_eq!(arrived[at][0].line, format!("{line} HTTP/1.1"));
            }
        }
    }
    public.proof(&public.link(&public.call("POST /api/orders").body("tea")));
    public.scene.audit();
}

#[test]
fn a_service_that_is_down_affects_only_its_own_paths() {
    // [HTP-53]
    let other = Upstream::start();
    let down = format!("http://127.0.0.1:{}", reserve_port());
    let public =
        start(&format!("paths = {{ '/a' = '{down}', '/b' = ['{down}', '{}'] }}", other.url()));
    for (path, status) in [("/a", 503), ("/b", 200), ("/b", 200), ("/", 200)] {
        assert_eq!(public.send(&public.call(&format!("POST {path}"))).status(), status, "{path}");
    }
    assert_eq!([public.scene.upstream.take().len(), other.take().len()], [1, 2]);
    let status = until("the status has the warning", || {
        Some(public.scene.node.cmtpd(&["status"]).both()).filter(|it| it.contains("no upstream"))
    });
    assert!(
        status.contains("the API shop responds at /a") && !status.contains("at /b"),
        "{status}"
    );

    public.reload(|text| text.replace(&down, &other.url()));
    assert_eq!(public.send(&public.call("POST /a")).status(), 200);
}
