//! A door's users in `cmtp audit search` and `cmtp audit show`.

use cmtp_tests::stdout_of;
use serde_json::Value;

use super::{Shared, with};

#[test]
fn a_search_names_the_user_and_finds_other_spellings_of_a_path() {
    // [DOR-9] [HTP-17]
    let shared = Shared::new("", &[]);
    let bob = shared.state.add_key("bob", &[]);
    shared.passes(&shared.call("PATCH /orders/7?force=1").body("5 teas"));
    shared.passes(&with(&bob, "DELETE /Orders/7;x"));
    shared.passes(&with(&bob, "DELETE /orders/70"));
    let mut stream = shared.stream(&bob);
    stream.pass("data: 1\n\n");
    let audit = |command: &str, line: &str| {
        let mut audit = shared.scene.home.command();
        stdout_of(
            audit.args(["audit", command]).arg(shared.scene.node.data()).args(line.split(' ')),
        )
    };
    let only = |filters: &str| -> Value {
        serde_json::from_str(&audit("search", &format!("{filters} --json"))).unwrap()
    };

    let table = audit("search", "--target shop:orders:7");
    assert_eq!(table.lines().count(), 3, "{table}");
    assert!(table.contains("(api_key/ada)") && table.contains("(api_key/bob)"), "{table}");
    let patch = only("--user api_key/ada");
    assert_eq!(patch["path"], "/orders/7?force=1");
    let shown = audit("show", &patch["index"].to_string());
    let source = if shared.door.is_in_node() { "node" } else { "door" };
    assert!(
        shown.contains(&format!("\nuser     api_key/ada, according to the {source}\n")),
        "{shown}"
    );
    assert!(shown.contains("\n  5 teas\n"), "{shown}");

    // A stream has an entry for each segment, and one line.
    let open = only("--target shop:events");
    assert_eq!(open["outcome"], "open");
    let shown = audit("show", &open["begin"].to_string());
    assert!(shown.contains("not verified") && shown.contains("\n  data: 1\n"), "{shown}");
}
