//! The listener's unsigned reads, and other callers who imitate them.

use cmtp_codec::Field;
use cmtp_spec::{Status, binding};
use cmtp_tests::load::Caller;
use cmtp_tests::readers::assert_readers_name;
use cmtp_tests::{OutputExt, Verdict, stdout_of, until};

use super::super::scene::request;
use super::Public;

const ADA: &str = r#"{"attributes":{},"groups":[],"id":"api_key/ada"}"#;

impl Public {
    /// Returns the number of calls that a search finds for `api_key/ada`.
    fn calls_of_ada(&self) -> usize {
        let mut search = self.scene.home.command();
        search.args(["audit", "search", "--user", "api_key/ada", "--json"]);
        stdout_of(search.arg(self.scene.node.data())).lines().count()
    }

    fn sound_audit(&self) -> Verdict {
        let node = &self.scene.node;
        let verdict = Verdict::of(node.data(), &node.did, "--policies journal");
        verdict.assert_sound();
        verdict
    }
}

#[test]
fn a_plain_read_is_unsigned_and_belongs_to_its_user() {
    // [DOR-21] [DOR-22]
    let public = Public::new("");
    let inline = format!("inline; nonce={}", "7".repeat(32));
    let mut links = Vec::new();
    for (call, is_signed) in [
        (public.call("GET /orders"), false),
        (public.call("GET /orders").header("cmtp-proof", &inline), true),
        (public.call("POST /orders"), true),
    ] {
        let link = public.link(&call);
        assert_eq!(public.scene.upstream.take_one().header("cmtp-user"), "api_key/ada");
        let proof = public.proof(&link);
        assert_eq!(proof.message.links[0].is_signed(), is_signed, "{}", call.0);
        assert_readers_name(&public.scene.node, &proof, Some("api_key/ada"));
        links.push(link);
    }
    assert_eq!(public.calls_of_ada(), 3);
    assert_eq!(public.sound_audit().count("recorded-by-node"), 3);

    public.scene.node.cmtpd(&["erase", "--user", "api_key/ada", "--redact", "--yes"]).succeeded();
    assert_eq!(public.get(&links[0]).status(), 410);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn neither_a_caller_nor_a_door_names_a_user_in_an_unsigned_origin() {
    // [DOR-4] [DOR-9] [DOR-22]
    let public = Public::new("");
    let node = &public.scene.node;
    public.link(&public.call("GET /orders"));
    let caller = Caller::new(node);
    let connection = caller.connect().await;
    let in_node = Field::new(binding::DOOR_IN_NODE, "true").unwrap();
    let assert_rejected = async |status| {
        public.scene.upstream.take();
        let plain = request("0xS:shop", &[(binding::DOOR_USER, ADA)]).unsigned();
        for forged in [plain.clone(), plain.field(in_node.clone())] {
            let response = connection.call(forged).await.unwrap();
            assert_eq!(response.status(), status, "{:?}", response.detail());
            assert_readers_name(node, response.replay(), None);
        }
        assert!(public.scene.upstream.take().is_empty());
    };
    assert_rejected(Status::FORBIDDEN).await;

    let did = caller.did();
    public.scene.add_policy(&format!(
        r#"@door("shop") permit (principal == Persona::"{did}", action, resource);"#
    ));
    until("the caller is a door", async || {
        connection.call(request("0xS:shop", &[])).await.unwrap().status() == Status::FORBIDDEN
    })
    .await;
    assert_rejected(Status::BAD_REQUEST).await;

    // Only the call through the listener is Ada's.
    assert_eq!(public.calls_of_ada(), 1);
    assert_eq!(public.sound_audit().count("recorded-by-node"), 1);
    let log = public.log();
    let did = did.to_string();
    assert!(!log.lines().any(|it| it.contains(&did) && it.contains("api_key/ada")), "{log}");
}
