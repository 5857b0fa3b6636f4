//! The address of the client, which an API needs to guard itself.

use crate::api::client::Call;
use crate::api::https::{CONFIG, Public};

const CLIENT: &str = "192.0.2.7";
const FORGED: &str = "203.0.113.9";

#[test]
fn the_api_gets_the_clients_address_and_the_journal_only_if_asked() {
    // [HTP-39]
    for (keys, expected, is_stored) in [
        ("", [Some(CLIENT); 2], false),
        ("headers = ['x-real-ip']", [Some(CLIENT), Some(FORGED)], false),
        ("client-address = true", [Some(CLIENT); 2], true),
        ("client-address = false", [None; 2], false),
        ("external = true", [None; 2], false),
    ] {
        let config = CONFIG.replace("[https]", &format!("auth = 'api'\n{keys}\n[https]"));
        let public = Public::with_config(&format!("{config}proxies = ['127.0.0.1']"), None);
        let call =
            Call::new("POST /login").header("x-forwarded-for", &format!("{FORGED}, {CLIENT}"));
        assert_eq!(public.send(&call.header("x-real-ip", FORGED)).status(), 200, "{keys}");
        let arrived = public.scene.upstream.take_one();
        let values = ["x-forwarded-for", "x-real-ip"].map(|name| arrived.values(name));
        assert_eq!(values, expected.map(Vec::from_iter), "{keys}");
        assert_eq!(public.scene.journal_has(CLIENT), is_stored, "{keys}");
    }
}
