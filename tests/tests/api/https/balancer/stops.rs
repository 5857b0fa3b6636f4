//! The stop delay, and the calls that are in flight at a stop.

use cmtp_tests::witness::until;
use cmtp_tests::{reserve_port, signal};

use super::{Connection, health};
use crate::api::client::Call;
use crate::api::https::{Public, with};
use crate::api::upstream::HOLD;

#[test]
fn during_the_stop_delay_health_checks_fail_and_all_calls_are_served() {
    let [own, doors] = [(); 2].map(|()| format!("127.0.0.1:{}", reserve_port()));
    let mut public = Public::new(&format!("stop-delay-ms = 600000\n[http]\nlisten = \"{own}\"\n"));
    let (mut door, _state, key) = public.shared_door(&["--stop-delay", "10m", "--http", &doors]);
    for (listener, key, monitoring) in [(&door, &key, &doors), (&public.door, &public.key, &own)] {
        let statuses = || {
            let private = Call::new("GET /healthz").try_to(monitoring).unwrap();
            [health().to(listener).status(), private.status()]
        };
        assert_eq!(statuses(), [200; 2]);
        signal(listener.id(), "TERM");
        until("the health checks fail", || (statuses() == [503; 2]).then_some(()));
        for line in ["GET /", "POST /"] {
            assert_eq!(with(key, line).to(listener).status(), 200);
        }
        until("clients are told to reconnect", || {
            (with(key, "GET /").to(listener).values("connection") == ["close"]).then_some(())
        });
    }
    // The node also serves callers over QUIC.
    assert_eq!(with(&key, "POST /").to(&door).status(), 200);
    // A second signal ends the delay.
    assert!(door.stop().success());
    public.scene.node.stop();
}

#[test]
fn after_the_stop_delay_idle_connections_close_and_calls_finish() {
    let mut public = Public::new("stop-delay-ms = 100\n");
    let (mut door, _state, _key) = public.shared_door(&["--stop-delay", "100ms"]);
    assert!(door.stop().success());

    let mut idle = Connection::to(&public.door.address);
    assert_eq!(idle.call(&health()).unwrap().status(), 200);
    let sent = public.call("POST /").header(HOLD, "1").send(&public.door.address).unwrap();
    let held = public.scene.upstream.held();
    public.scene.node.signal("TERM");
    idle.assert_closed();
    public.link(&public.call("GET /"));
    held.respond(201, &[], b"");
    assert_eq!(sent.response().unwrap().head.status(), 201);
    assert!(public.scene.node.wait().success());
}

#[test]
fn an_upload_that_began_before_a_stop_is_executed() {
    // [QUI-31]
    let mut public = Public::new("");
    let _sent = public.call("POST /").header(HOLD, "1").send(&public.door.address).unwrap();
    let held = public.scene.upstream.held();
    let uploads = [100, 100_000].map(|size| {
        let length = size.to_string();
        let headers = [("content-length", length.as_str()), ("expect", "100-continue")];
        let mut upload = Connection::to(&public.door.address);
        assert_eq!(upload.call(&public.call("PUT /").headers(&headers)).unwrap().status(), 100);
        (upload, size)
    });
    public.scene.node.signal("TERM");
    until("new writes are rejected", || {
        (public.send(&public.call("POST /")).status() == 503).then_some(())
    });
    held.respond(200, &[], b"");
    until("the port is closed", || health().try_to(&public.door.address).err());
    for (mut upload, size) in uploads {
        upload.write(&vec![7; size]).unwrap();
        let response = upload.response().unwrap();
        assert_eq!(response.status(), 200, "{response}");
    }
    assert!(public.scene.node.wait().success());
}
