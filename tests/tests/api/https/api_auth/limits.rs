//! The accounts of callers whom the node does not know.

use cmtp_spec::limits;

use super::AUTH_API;
use crate::api::client::Call;
use crate::api::https::{CONFIG, Public, with};

#[test]
fn calls_count_by_address_until_the_api_names_their_user() {
    // [DOR-37] Each call costs over 2,048 bytes, so an account lasts for 13 at most.
    let public = Public::open("daily-bytes = 28000\n");
    let cookie = |value: &str| Call::new("GET /").header("cookie", value);
    public.named(with("sk_1", "GET /"), "acme");
    public.named(with("sk_2", "GET /"), "acme");
    public.named(cookie("session=1"), "globex");
    public.named(Call::new("GET /"), "nobody");
    let passes = |call: &Call| public.send(call).status() == 200;
    let invented = (0..20).filter(|it| passes(&with(&format!("junk_{it}"), "GET /"))).count();
    assert!((1..=9).contains(&invented), "{invented}");
    for stranger in [
        Call::new("GET /"),
        cookie("session=2"),
        with("sk_1", "GET /").header("cookie", "a=1"),
        with("sk_1", "GET /").header("x-auth", "1"),
    ] {
        assert_eq!(public.send(&stranger).status(), 429);
    }
    // Both tokens share the account of their user.
    let own = (0..20).filter(|it| passes(&with(["sk_1", "sk_2"][it % 2], "GET /"))).count();
    assert!((10..=13).contains(&own), "{own}");
    assert!(passes(&cookie("session=1")));
}

#[test]
fn an_office_at_one_address_needs_no_setting() {
    // [DOR-46]
    let config = CONFIG.replace("[https]", AUTH_API).replace("rate = 100000\n", "");
    let public = Public::with_config(&config, None);
    let user = |number: usize, line| with(&format!("sk_{number}"), line);
    let open = |number| public.stream(user(number, ["GET /events", "POST /chat"][number % 2])).0;
    let mut streams = Vec::from_iter((0..140).map(open));
    assert_eq!(public.send(&user(140, "GET /page")).status(), 200);
    streams.iter_mut().for_each(|stream| stream.pass("data: 1\n\n"));
    public.assert_log_lacks("requests wait because of");
}

#[test]
fn rejected_calls_have_the_quota_of_guests() {
    // [DOR-50]
    let public = Public::open("");
    let post = |token: &str, bytes: usize| match token {
        "" => Call::new("POST /").body(vec![b'x'; bytes]),
        _ => with(token, "POST /").body(vec![b'x'; bytes]),
    };
    let respond = |call: Call, status: u16| {
        let response = public.scene.exchange(&public.door, call, |held| {
            held.respond(status, &[("connection", "close")], b"no");
        });
        assert_eq!(response.status(), status);
    };
    let status = |token: &str, bytes: usize| public.send(&post(token, bytes)).status();
    // The quota lasts for two of these bodies. A customer's ordinary error does not count.
    let large = limits::GUEST_JOURNAL_MAX as usize / 3 + 1;
    respond(post("customer", 1), 200);
    respond(post("customer", large), 404);
    for (token, status) in [("400", 400), ("404", 404), ("302", 302), ("500", 500)] {
        respond(post(token, large / 8), status);
    }
    respond(post("junk", large / 2), 401);
    respond(post("", large), 404);
    assert_eq!(status("early", 5000), 200);
    respond(post("junk", large), 403);
    for (token, bytes, expected) in [
        ("junk", 5000, 429),
        ("", 5000, 429),
        ("400", 5000, 429),
        ("404", 5000, 429),
        ("302", 5000, 429),
        ("500", 5000, 429),
        ("customer", 5000, 200),
        ("new", 5000, 429),
        ("new", 1, 200),
        ("new", 5000, 200),
    ] {
        assert_eq!(status(token, bytes), expected, "{token}, {bytes}");
    }
    let tried = (0..2 * limits::GRANT_BURST).find(|it| status(&format!("try_{it}"), 1) == 429);
    assert!(tried >= Some(limits::GRANT_BURST - 1), "{tried:?}");
    assert_eq!(status("customer", 1), 200);
}
