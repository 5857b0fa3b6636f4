//! An auditor's question about an API, answered from an archive.

use cmtp_tests::clock::Clock;
use cmtp_tests::wire::now;
use cmtp_tests::{Home, binary, stdout_of};
use serde_json::{Value, json};

use super::scene::{SHOP, Scene};

/// 2026-03-01T12:00:00Z, in seconds since 1970.
const MARCH: i64 = 1_772_366_400;

#[test]
fn two_commands_say_who_changed_order_7_in_march_and_to_what() {
    let clock = Clock::new();
    let set_day = |day: i64| {
        let offset = MARCH + (day - 1) * 86_400 - i64::try_from(now() / 1_000_000).unwrap();
        clock.set(&format!("{offset:+}"));
    };
    set_day(0);
    let variables = clock.variables();
    let wrapper: Vec<_> = ["env"].into_iter().chain(variables.iter().map(String::as_str)).collect();
    let mut scene = Scene::wrapped(SHOP, &wrapper);
    let (data, url) = (scene.node.data().to_owned(), scene.node.url(""));
    let cmtpd = |line: &str| {
        let mut command = std::process::Command::new("env");
        command.args(&variables).arg(binary("cmtpd")).args(line.split(' '));
        stdout_of(command.arg("--data").arg(&data)).trim().to_owned()
    };
    let call = |home: &Home, line: &str| {
        let token = cmtpd(&format!("grant --to {} --read 0xS:** --write 0xS:**", home.did));
        let line = format!("call {url}{line} --token {token}");
        let output = clock.cmtp(home, &line.split(' ').collect::<Vec<_>>());
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let mut stop = |day: Option<i64>| {
        scene.node.stop();
        if let Some(day) = day {
            set_day(day);
            scene.node.restart();
        }
    };

    let (ada, grace) = (Home::new(), Home::new());
    cmtpd(&format!("member add ada {}", ada.did));
    cmtpd(&format!("member add grace {}", grace.did));
    call(&grace, r#"0xSW:shop:orders:7 -X PUT -d {"qty":1}"#);
    stop(Some(31));
    call(&grace, "0xS:shop:orders:7");
    call(&grace, r#"0xSW:shop:orders:70 -X PATCH -d {"qty":70}"#);
    call(&ada, r#"0xSW:shop:orders:7 -X PATCH -d {"qty":5}"#);
    // The message must still verify after its key was replaced.
    cmtpd("keys rotate");
    stop(Some(32));
    call(&grace, "0xSW:shop:orders:7 -X DELETE");
    stop(None);

    let auditor = Home::empty();
    let run = |line: &str| {
        stdout_of(auditor.command().current_dir(auditor.file("")).args(line.split(' ')))
    };
    run(&format!("audit export {} archive --with-keys keys", data.display()));
    let (search, show) = ("audit search archive --keys keys", "audit show archive --keys keys");
    let march = "--since 2026-03-01 --until 2026-04-01";

    let table = run(&format!("{search} --target shop:orders:7 --writes {march}"));
    let rows: Vec<Vec<_>> = table.lines().map(|it| it.split_whitespace().collect()).collect();
    assert_eq!(rows.len(), 2, "{table}");
    assert_eq!(rows[0], ["ENTRY", "TIME", "STATUS", "METHOD", "CALLER", "TARGET"]);
    assert_eq!(rows[1][2..], ["200", "PATCH", "ada", "0xSW:shop:orders:7"]);
    assert!(rows[1][1].starts_with("2026-03-31T12:"), "{table}");
    let (entry, pin) = (rows[1][0], &scene.node.did);
    let shown = run(&format!("{show} {entry} --pin {pin} --save order.cmtp"));
    let caller = format!("\ncaller   ada ({})\n", ada.did);
    for part in
        [caller.as_str(), "\nrequest body: 9 bytes\n  {\"qty\":5}\n", "\nverdict  authentic"]
    {
        assert!(shown.contains(part), "{part}\n{shown}");
    }
    assert!(run(&format!("verify order.cmtp --pin {pin}")).starts_with("authentic"));

    // The intent selects the same message as the outcome.
    let view: Value = serde_json::from_str(&run(&format!("{show} {entry} --json"))).unwrap();
    assert_eq!((&view["verdict"], &view["response"]["body"]), (&json!("consistent"), &json!("ok")));
    assert_ne!(view["begin"], view["index"]);
    assert_eq!(run(&format!("{show} {} --body request", view["begin"])), r#"{"qty":5}"#);

    let methods = |filters: &str| -> Vec<Value> {
        let lines = run(&format!("{search} --json {filters}"));
        lines
            .lines()
            .map(|it| serde_json::from_str::<Value>(it).unwrap()["method"].take())
            .collect()
    };
    assert_eq!(methods("--target 0xS:shop:orders:7"), ["PUT", "GET", "PATCH", "DELETE"]);
    assert_eq!(methods("--target 0xSW:shop:*:7 --member grace"), ["PUT", "DELETE"]);
    assert_eq!(methods("--target shop:** --method patch,delete"), ["PATCH", "PATCH", "DELETE"]);
    // `grep` still has a line for each entry, and matches substrings.
    let entries =
        run(&format!("audit entries archive --keys keys --target 0xSW:shop:orders:7 {march}"));
    assert_eq!(entries.lines().count(), 4, "{entries}");
}

#[test]
fn no_spelling_or_method_field_hides_a_request_from_a_search() {
    let scene = Scene::new(SHOP);
    let (node, home) = (&scene.node, &scene.home);
    let token = node.grant(&home.did, &["--read", "0xS:**", "--write", "0xS:**"]);
    for (line, exit) in [
        // [HTP-3] These have no `http-path`.
        ("0xSW:shop:Orders:7 -X PATCH -d x", 0),
        ("0xSW:shop:orders:7;x -X PUT -d x", 0),
        ("0xSW:shop:ORDERS:Ord-8 -X DELETE -H http-path:/ORDERS/Ord-8", 0),
        ("0xSW:0x001:Color -d blue", 0),
        // No HTTP service gets these.
        ("0xS:0x001:missing -H http-method:DELETE", 1),
        ("0xEW:denied -d x -H http-method:GET", 1),
    ] {
        let line = format!("call {}{line} --token {token}", node.url(""));
        let output = home.command().args(line.split(' ')).output().unwrap();
        assert_eq!(output.status.code(), Some(exit), "{line}: {output:?}");
    }
    let methods = |target: &str| -> Vec<Value> {
        let mut search = home.command();
        search.args(["audit", "search", "--json", "--target", target]).arg(node.data());
        let method = |line: &str| serde_json::from_str::<Value>(line).unwrap()["method"].take();
        stdout_of(&mut search).lines().map(method).collect()
    };
    assert_eq!(methods("shop:orders:7"), ["PATCH", "PUT"]);
    for path in ["shop/orders/7", "shop/*/7"] {
        assert_eq!(methods(path), ["PATCH", "PUT"], "{path}");
    }
    assert_eq!(methods("shop/orders/**"), ["PATCH", "PUT", "DELETE"]);
    assert_eq!(methods("shop:orders:Ord-8"), ["DELETE"]);
    assert_eq!(methods("0x001:color"), [""; 0]);
    assert_eq!(methods("0x001:missing"), ["GET"]);
    assert_eq!(methods("0xE:denied"), ["POST"]);
}
