//! NATS events, errors and permission failures, and how the node reports each.

use cmtp_spec::Status;

use super::fake::{Act, Fake};
use super::site::{Site, outcome, plain};

/// A test case: server behaviour, the resulting status and outcome of a write, and the log text.
type Row = (&'static str, Act, Status, &'static str, &'static str);

const UNSENT: (Status, &str) = (Status::UNAVAILABLE, "no effect");
const LOST: (Status, &str) = (Status::BAD_SERVICE_ANSWER, "unknown");
const BROKE: &str = "a NATS connection broke during requests on svc";
const LATE: (Status, &str) = (Status::DEADLINE_EXCEEDED, "unknown");

fn row(
    name: &'static str,
    act: Act,
    (status, outcome): (Status, &'static str),
    log: &'static str,
) -> Row {
    (name, act, status, outcome, log)
}

fn rows() -> Vec<Row> {
    use Act::{End, Headers, Refuse, Say, Unheard};
    vec![
        row(
            "publish forbidden",
            Say(b"-ERR 'Permissions Violation for Publish to \"svc\"'\r\n"),
            UNSENT,
            "does not let the node publish to svc",
        ),
        row(
            "reply subject forbidden",
            Say(b"-ERR 'Permissions Violation for Publish with Reply of \"_INBOX.x\"'\r\n"),
            LATE,
            "Permissions Violation for Publish with Reply of",
        ),
        row(
            "inbox forbidden",
            Unheard("-ERR 'Permissions Violation for Subscription to \"%\"'\r\n"),
            UNSENT,
            "does not let the node subscribe to _INBOX.>",
        ),
        row(
            "inbox taken away",
            Unheard("-ERR 'Permissions Violation for Subscription to \"%\" (sid \"1\")'\r\n"),
            UNSENT,
            "does not let the node subscribe to _INBOX.>",
        ),
        row(
            "too many subscriptions",
            Unheard("-ERR 'maximum subscriptions exceeded'\r\n"),
            LATE,
            "maximum subscriptions exceeded",
        ),
        row(
            "invalid subject",
            Say(b"-ERR 'Invalid Publish Subject'\r\n"),
            LATE,
            "Invalid Publish Subject",
        ),
        row(
            "lame duck",
            Say(b"INFO {\"max_payload\":1048576,\"headers\":true,\"proto\":1,\"ldm\":true}\r\n"),
            LATE,
            "server is shutting down",
        ),
        row(
            "payload too large",
            End(b"-ERR 'Maximum Payload Violation'\r\n"),
            LOST,
            "Maximum Payload Violation",
        ),
        row("stale", End(b"-ERR 'Stale Connection'\r\n"), LOST, "Stale Connection"),
        row(
            "expired",
            End(b"-ERR 'User Authentication Expired'\r\n"),
            LATE,
            "User Authentication Expired",
        ),
        row(
            "revoked",
            End(b"-ERR 'User Authentication Revoked'\r\n"),
            LATE,
            "User Authentication Revoked",
        ),
        row(
            "misunderstood",
            End(b"-ERR 'Unknown Protocol Operation'\r\n"),
            LOST,
            "Unknown Protocol Operation",
        ),
        row("gone", End(b""), LOST, BROKE),
        row("no NATS", Say(b"HTTP/1.1 400 Bad Request\r\n"), LOST, BROKE),
        row(
            "carriage return in a header",
            Headers(b"X-Note: a\rb"),
            (Status::OK, "done"),
            "connected to NATS",
        ),
        row("header in Latin-1", Headers(b"X-Name: caf\xe9"), LOST, BROKE),
        row("header with a blank in its name", Headers(b"X Name: a"), LOST, BROKE),
        row("header without a colon", Headers(b"X-Name"), LOST, BROKE),
        row(
            "header with a zero byte",
            Headers(b"X-Name: a\0b"),
            (Status::OK, "done"),
            "connected to NATS",
        ),
        row(
            "password refused",
            Refuse(b"-ERR 'Authorization Violation'\r\n"),
            UNSENT,
            "authorization violation",
        ),
        row(
            "too many connections",
            Refuse(b"-ERR 'maximum connections exceeded'\r\n"),
            UNSENT,
            "maximum connections exceeded",
        ),
        row(
            "throttled",
            Refuse(b"-ERR 'Connection throttling is active. Please try again later.'\r\n"),
            UNSENT,
            "throttling is active",
        ),
        row("refused without a word", Refuse(b""), UNSENT, "broken pipe"),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn each_server_event_and_error_is_reported() {
    for (name, act, status, expected, log) in rows() {
        println!("{name}");
        let fake = Fake::start(act);
        let deadline = if status == LATE.0 { "timeout-ms = 2000\n" } else { "" };
        let config = plain("svc").replace("to =", &format!("{deadline}to ="));
        let site = Site::new(&fake.url, &config).await;
        if matches!(act, Act::Unheard(_)) {
            site.logged(log).await;
        }
        let answer = site.call("0xSW:svc", "x").await;
        let detail = answer.detail().unwrap_or_default();
        assert_eq!((answer.status(), outcome(&answer)), (status, expected), "{name}: {detail}");
        site.logged(log).await;
        // The node stays up, serves targets that need no NATS, and recovers with the server.
        assert_eq!(site.call("0xS:echo", "x").await.status(), Status::OK, "{name}");
        fake.now(Act::Echo);
        if !matches!(act, Act::Unheard(_)) {
            site.until("0xSW:svc", Status::OK).await;
        }
    }
}
