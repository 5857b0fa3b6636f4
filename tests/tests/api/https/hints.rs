//! Errors and commands that a gateway's users understand without knowing targets.

use cmtp_tests::OutputExt;

use super::{Call, Public, add_key, with};

#[test]
fn a_rejection_names_the_path_or_the_header() {
    let public = Public::new("");
    let reader = add_key(&public.scene.node, &["bob", "--group", "readers"]);
    for (line, expected) in [
        ("GET /v1/orders/7", "permits reading shop/v1/orders/7"),
        ("DELETE /v1/orders/7", "permits writing to shop/v1/orders/7"),
        // The slash is inside one element, which only a target can show.
        ("GET /a%2Fb", "permits 0xS:shop:a/b"),
    ] {
        let text = public.send(&with(&reader, line)).text();
        assert!(text.contains(expected), "{text}");
    }
    let cut = public.send(&Call::new("GET /").header("x-api-key", &reader[5..]));
    assert!(cut.status() == 401 && cut.text().contains("send the whole key"), "{cut}");
}

#[test]
fn commands_know_about_api_keys() {
    let public = Public::new("");
    let (node, home) = (&public.scene.node, &public.scene.home);
    let policy =
        |line: &str| node.cmtpd(&["policy"].into_iter().chain(line.split(' ')).collect::<Vec<_>>());
    policy("explain --user api_key/ada --target shop/v1 --write").succeeded();
    policy("explain --user api_key/ada --group api_key/other --target shop/v1").exited(1);
    let unknown = policy("explain --user api_key/bob --target shop/v1").exited(1).err();
    assert!(unknown.contains("no groups here"), "{unknown}");
    let bare = policy("allow shop/v1 --group readers").succeeded().err();
    assert!(bare.contains("for API keys, use \"api_key/readers\""), "{bare}");

    public.link(&public.call("GET /v1"));
    let search = ["audit", "search", node.data().to_str().unwrap(), "--user", "ada"];
    assert!(home.cmtp(search).succeeded().err().contains("such as api_key/ada"));
}
