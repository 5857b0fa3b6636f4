//! The limits that each user gets, and what they have used.

use std::sync::mpsc::{Sender, channel};
use std::{fs, thread};

use cmtp_tests::Home;
use cmtp_tests::cluster::succeeds;
use cmtp_tests::issuer::{issuer, keys_of, sign};
use cmtp_tests::wire::now;
use serde_json::json;

use super::{PLANS, assert_limit, customer, exhaust, set_plan, start};
use crate::api::client::Call;
use crate::api::https::{Public, add_key, with};
use crate::api::message::Message;

/// Sends `call` on `count` connections at once. Each response goes to `responses`, with `label`.
fn flood(
    public: &Public,
    call: &Call,
    count: usize,
    label: usize,
    responses: &Sender<(usize, Message)>,
) {
    for _ in 0..count {
        let sent = call.send(&public.door.address).unwrap();
        let responses = responses.clone();
        thread::spawn(move || {
            // The test ends while most requests still wait.
            if let Ok(response) = sent.response().and_then(|it| it.finish()) {
                let _or_ended = responses.send((label, response));
            }
        });
    }
}

#[test]
fn three_customers_on_two_plans_get_their_own_rates() {
    // [DOR-42]
    let plans =
        "limit = [{ group = 'api_key/gold', rate = 4 }, { group = 'api_key/free', rate = 1 }]";
    let public = start(plans, "");
    let customers = [("acme", "gold", 4), ("bob", "free", 1), ("cy", "free", 1)];
    let keys = customers.map(|(name, plan, _)| customer(&public.scene.node, name, plan));
    let rates = customers.map(|(_, _, rate)| rate);
    let (sender, responses) = channel();
    for (label, key) in keys.iter().enumerate() {
        // A burst has the requests of two seconds, and those of a minute wait. The others are rejected.
        flood(&public, &with(key, "GET /"), 80 * rates[label], label, &sender);
    }
    drop(sender);
    // A user without a plan waits for none of them.
    for _ in 0..20 {
        public.link(&public.call("GET /"));
    }
    let mut served = [0; 3];
    let mut rejected = [0; 3];
    while served[0] < 24 || served.iter().any(|it| *it < 4) || rejected.contains(&0) {
        let (label, response) = responses.recv().unwrap();
        if response.status() == 200 {
            served[label] += 1;
        } else {
            assert_limit(&response, &format!("limit of {} requests a second (rate)", rates[label]));
            rejected[label] += 1;
        }
    }
    assert!(served[0] > served[1] + served[2], "{served:?}");
    // With one account for the group, the second customer's queue would have been full already.
    assert!(rejected.iter().zip(rates).all(|(count, rate)| *count <= 20 * rate), "{rejected:?}");
}

#[test]
fn the_first_rule_applies_and_https_has_the_defaults() {
    // [DOR-42]
    let rules = "limit = [{ user = 'api_key/own', daily-bytes = 3000 }, { user = 'api_key/exempt' }, \
                 { group = 'api_key/b', daily-bytes = 4000 }, { group = 'api_key/a', daily-bytes = 5000 }, \
                 { group = 'api_key/fast', rate = 1000 }, { user = 'api_key/late', daily-bytes = 6000 }, \
                 { user = 'anonymous', daily-bytes = 7000 }]";
    let bank = "[[route]]\napi = \"bank\"\nto = \"UPSTREAM\"\npublic = [\"bank.test\"]\n";
    let https = format!("daily-bytes = 9000\nanonymous = true\nproxies = ['127.0.0.1']\n{bank}");
    let public = start(rules, &https);
    let node = &public.scene.node;
    let address = &public.door.address;
    for (name, groups, daily_bytes) in [
        ("own", ["a", "a"], 3000),
        ("exempt", ["a", "a"], 9000),
        ("both", ["a", "b"], 4000),
        ("one", ["a", "a"], 5000),
        ("late", ["a", "a"], 5000),
        ("quick", ["fast", "fast"], 9000),
        ("a", ["other", "own"], 9000),
    ] {
        let key =
            add_key(node, &[name, "--group", "shop", "--group", groups[0], "--group", groups[1]]);
        assert!(exhaust(address, &with(&key, "GET /"), daily_bytes) > 0, "{name}");
    }
    let other = add_key(node, &["own", "--for", "bank"]);
    assert!(exhaust(address, &with(&other, "GET /").header("host", "bank.test"), 9000) > 0);
    succeeds(node, &["policy", "allow", "shop", "--user", "anonymous"]);
    for from in ["192.0.2.1", "192.0.2.2"] {
        let call = Call::new("GET /").header("x-forwarded-for", from);
        assert!(exhaust(address, &call, 7000) > 0, "{from}");
    }
}

#[test]
fn a_reload_a_new_key_and_another_plan_keep_the_days_count() {
    // [DOR-42]
    let public = start(PLANS, "");
    let node = &public.scene.node;
    let address = &public.door.address;
    let fresh = exhaust(address, &with(&customer(node, "bob", "gold"), "GET /"), 40_000);
    let first = customer(node, "acme", "gold");
    for _ in 0..10 {
        public.link(&with(&first, "GET /"));
    }
    public.reload(|config| config.replace("= 40000", "= 9000"));
    assert_eq!(exhaust(address, &with(&first, "GET /"), 9000), 0);
    public.reload(|config| config.replace("= 9000", "= 40000, concurrency = 2"));
    let second = add_key(node, &["acme", "--next"]);
    public.link(&with(&second, "GET /"));
    // A smaller plan must not cut the count down to its own size.
    set_plan(node, "acme", "free");
    assert_eq!(exhaust(address, &with(&second, "GET /"), 10_000), 0);
    succeeds(node, &["api-key", "remove", "acme"]);
    let third = add_key(node, &["acme", "--same-user"]);
    set_plan(node, "acme", "gold");
    let rest = exhaust(address, &with(&third, "GET /"), 40_000);
    // The day's bytes are refilled meanwhile, by far less than one call.
    assert!(fresh > 15 && (11 + rest).abs_diff(fresh) <= 1, "{rest} of {fresh}");
}

#[test]
fn a_user_with_tokens_of_two_plans_has_one_count() {
    // [DOR-42]
    let files = Home::empty();
    fs::write(files.file("jwks"), keys_of(1)).unwrap();
    let https = format!("issuers = ['corp']\n{}", issuer(files.file("jwks").to_str().unwrap()));
    let public = start(&PLANS.replace("api_key/", "corp/"), &https);
    succeeds(&public.scene.node, &["policy", "allow", "shop", "--group", "corp/staff"]);
    let [gold, free] = ["gold", "free"].map(|plan| {
        let now = now() / 1_000_000;
        let claims = json!({
            "iss": "https://login.example", "aud": "cmtp-node-1", "iat": now - 60, "exp": now + 3600,
            "sub": "ada", "realm_access": { "roles": ["staff", plan] },
        });
        with(&sign(1, &claims), "GET /")
    });
    let address = &public.door.address;
    assert!(exhaust(address, &gold, 40_000) > 10);
    for _ in 0..2 {
        assert_eq!(exhaust(address, &free, 10_000), 0);
        assert!(exhaust(address, &gold, 40_000) <= 1);
    }
}

#[test]
fn a_reload_gives_an_open_stream_the_limits_of_its_group() {
    // [DOR-42]
    let public = start("", "daily-bytes = 40000\n");
    let key = customer(&public.scene.node, "acme", "free");
    let (mut cut, _) = public.stream(with(&key, "GET /events"));
    let (mut kept, _) = public.stream(public.call("GET /events"));
    // The first two frames may be a whole response, which is never cut.
    cut.pass("data: 1\n\n");
    cut.pass("data: 2\n\n");
    let rule = "limit = [{ group = 'api_key/free', daily-bytes = 1000 }]\n[https]";
    public.reload(|config| config.replace("[https]", rule));
    cut.upstream.chunk("data: 3\n\n");
    cut.client.assert_broken();
    for _ in 0..3 {
        kept.pass("data: 1\n\n");
    }
}

#[test]
fn a_rate_with_a_period_rejects_at_once_and_outlasts_a_reload() {
    // [DOR-45] [DOR-42]
    let public = start("limit = [{ group = 'api_key/free', rate = '3/day' }]", "");
    let write = with(&customer(&public.scene.node, "acme", "free"), "POST /");
    let (sender, responses) = channel();
    flood(&public, &write, 30, 0, &sender);
    drop(sender);
    let rejected = Vec::from_iter(responses.iter().filter(|(_, it)| it.status() != 200));
    assert_eq!((rejected.len(), public.scene.upstream.take().len()), (27, 3));
    for (_, response) in rejected {
        assert_limit(&response, "3 requests per day (rate)");
        let wait: u64 = response.header("retry-after").parse().unwrap();
        assert!((28_000..=28_801).contains(&wait), "{wait}");
    }
    public.reload(|config| config.replace("3/day", "4/hour"));
    assert_eq!(public.send(&write).status(), 200);
    assert_limit(&public.send(&write), "4 requests per hour (rate)");
    public.reload(|config| config.replace("4/hour", "1/minute"));
    assert!(public.send(&write).header("retry-after").parse::<u64>().unwrap() <= 61);
    public.link(&public.call("POST /"));
}

#[test]
fn a_full_queue_names_the_concurrency_of_the_plan() {
    // [DOR-42]
    let public = start("limit = [{ group = 'api_key/free', concurrency = 2 }]", "");
    let key = customer(&public.scene.node, "acme", "free");
    let (sender, responses) = channel();
    // About 120 uploads can wait. None sends its body, so the first two keep their slots.
    flood(&public, &with(&key, "POST /").header("content-length", "1000000"), 140, 0, &sender);
    drop(sender);
    let (_, response) = responses.recv().unwrap();
    assert_limit(
        &response,
        "you have 2 requests and streams in flight, which is the limit (concurrency)",
    );
    public.link(&public.call("POST /"));
}

#[test]
fn a_user_whom_the_api_names_gets_their_own_limits() {
    // [DOR-37] [DOR-42]
    let rules = "auth = 'api'\nlimit = [{ user = 'api/acme', daily-bytes = 20000 }, \
                 { user = 'anonymous', daily-bytes = 8000 }]";
    let public = start(rules, "daily-bytes = 12000\n");
    for (credential, user) in [("sk_1", "acme"), ("sk_2", "globex")] {
        public.scene.exchange(&public.door, with(credential, "GET /"), |held| {
            held.respond(200, &[("cmtp-user", user), ("connection", "close")], b"ok");
        });
    }
    for (credential, daily_bytes) in [("sk_1", 20_000), ("sk_2", 12_000), ("junk", 8000)] {
        let passed = exhaust(&public.door.address, &with(credential, "GET /"), daily_bytes);
        assert!(passed > 0, "{credential}");
    }
}
