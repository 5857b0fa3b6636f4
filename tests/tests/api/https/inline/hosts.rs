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
fn a_changed_host_gets_a_warning() {
    let public = Public::new("");
    let proxy = Proxy::to(&public.door.address);
    let url = format!("{}/orders", proxy.origin());
    assert!(!public.cmtp_call(&url, &[]).succeeded().err().contains("warning"));
    proxy.set(|mut request, forward| {
        set_header(&mut request, "host", "sandbox.test");
        forward(request)
    });
    assert!(public.cmtp_call(&url, &[]).succeeded().err().contains("host: sandbox.test"));
}
