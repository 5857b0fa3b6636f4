//! Forwarded and served messages in `cmtp audit search` and `cmtp audit show`.

use cmtp_codec::Field;
use cmtp_tests::cluster::succeeds;
use cmtp_tests::mesh::Mesh;
use cmtp_tests::{Node, stdout_of};
use serde_json::{Value, json};

#[tokio::test]
async fn each_node_lists_a_forwarded_write_once() {
    // [MSH-16]
    let mesh = Mesh::start().await;
    succeeds(&mesh.shop, &["member", "add", "grace", &mesh.identity.did().to_string()]);
    let batch = mesh.request("0xSW:0x001").field(Field::new("verb", "batch").unwrap());
    for request in [
        mesh.request("0xRW:register:seven.mcom:0xS:0x001:7"),
        mesh.request("0xSW:0x001:7").body("blue"),
        mesh.request("0xSW:0x001:70").body("red"),
        mesh.request("0xR:seven.mcom"),
        batch.body(r#"[{"key":"7","delete":true}]"#),
    ] {
        assert!(mesh.send(request).await.status().0 < 400);
    }
    let audit = |command: &str, node: &Node, line: &str| {
        stdout_of(
            mesh.ada.command().args(["audit", command]).arg(node.data()).args(line.split(' ')),
        )
    };
    let search = |node: &Node, filters: &str| -> Vec<Value> {
        let lines = audit("search", node, &format!("{filters} --json"));
        lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    };

    // The shop has no such key of its own.
    assert!(search(&mesh.shop, "--target 0x001:7").is_empty());
    for (node, filters, direction, peer, cell) in [
        (&mesh.shop, "--target 0x001:7 --peer bank", "to", "bank", "0xSW:0x001:7 at bank\n"),
        (&mesh.shop, "--target 0xP:*:0xS:0x001:7", "to", "bank", " grace "),
        (&mesh.bank, "--target 0x001:7", "from", "shop", "@shop "),
    ] {
        let rows = search(node, filters);
        let methods: Vec<_> = rows.iter().map(|row| row["method"].clone()).collect();
        assert_eq!(methods, ["PUT", "GET", "BATCH"], "{filters}");
        let put = &rows[0];
        assert_eq!(
            json!([put["target"], put["direction"], put["peer_name"], put["caller"]]),
            json!(["0xSW:0x001:7", direction, peer, mesh.identity.did().to_string()])
        );
        assert!(audit("search", node, filters).contains(cell), "{cell}");

        let (file, pin) = (mesh.ada.file("put.cmtp"), &node.did);
        let shown =
            audit("show", node, &format!("{} --pin {pin} --save {}", put["index"], file.display()));
        assert!(shown.contains(&format!("\nforward  {direction} {peer} (did:key:")), "{shown}");
        assert!(shown.contains("\n  blue\n"), "{shown}");
        stdout_of(mesh.ada.command().args(["verify", "--pin", pin]).arg(file));
    }

    // The cores of a redacted message still show that a peer sent it.
    let index = search(&mesh.bank, "--target 0x001:70")[0]["index"].to_string();
    succeeds(&mesh.bank, &["erase", "--redact", &index, "--yes"]);
    let table = audit("search", &mesh.bank, "--writes");
    assert!(
        table.lines().any(|it| it.contains("@? ") && it.ends_with("0xSW (redacted)")),
        "{table}"
    );
    assert!(audit("show", &mesh.bank, &index).contains("\nforward  from an unknown peer\n"));
}
