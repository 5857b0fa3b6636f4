//! The host name under which the node gets a call.

use cmtp_tests::OutputExt;

use super::proxy::{Proxy, set_header};
use super::{Call, Public};

#[test]
fn a_door_replaces_only_its_own_origin() {
    let public = Public::new("");
    let door = public.own_door();
    let own = format!("http://{}", door.address);
    let node = public.origin();
    for (sent, arrives) in [(&*own, &*node), (&format!("{own}0"), &format!("{own}0"))] {
        let call = Call::new("GET /login").header("referer", &format!("{sent}/form"));
        assert_eq!(call.to(&door).status(), 200);
        assert_eq!(public.scene.upstream.take_one().header("referer"), format!("{arrives}/form"));
    }
    assert_eq!(Call::new("POST /login").header("origin", &own).to(&door).status(), 200);
    assert_eq!(public.scene.upstream.take_one().header("origin"), node);
}

#[test]
fn a_changed_host_is_rejected() {
    // [INL-5] [INL-9]
    let public = Public::new("");
    let proxy = Proxy::to(&public.door.address);
    let url = format!("{}/orders", proxy.origin());
    proxy.replace_host("localhost");
    assert!(!public.cmtp_call(&url, &[]).succeeded().err().contains("warning"));
    proxy.set(|mut request, forward| {
        set_header(&mut request, "host", "sandbox.test");
        forward(request)
    });
    let fails = |cause: &str| {
        let output = public.cmtp_call(&url, &[]);
        assert!(!output.status.success() && output.err().contains(cause), "{output:?}");
    };
    fails("host was changed to \"sandbox.test\"");

    // A proxy that always changes it gets no call.
    assert_eq!(proxy.take_calls(), 2);
    for host in ["sandbox.test", "127.0.0.1:8443"] {
        proxy.replace_host(host);
        fails("pass Host unchanged");
    }
    assert_eq!(proxy.take_calls(), 0);
}
