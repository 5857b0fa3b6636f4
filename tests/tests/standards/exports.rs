//! The content of exports.

use std::fs;

use cmtp_codec::Digest;
use cmtp_tests::authority::Authority;
use cmtp_tests::door::ApiDoor;
use cmtp_tests::witness::until;
use cmtp_tests::{OutputExt, assert_has, reserve_port};
use data_encoding::BASE64;
use serde_json::{Value, json};

use super::scene::{ORDER, Shop, change, openssl, wait_for_file};
use crate::api::client::Call;
use crate::api::upstream::HOLD;

fn subject(name: &str, content: &[u8]) -> Value {
    json!({ "name": name, "digest": { "sha256": Digest::of(content).to_string() } })
}

/// Exports a proof as a container, and returns its statement.
fn statement_of(shop: &Shop, proof: &str, name: &str) -> Value {
    shop.export(proof, "asice", "last.asice").succeeded();
    shop.open_container(&shop.path("last.asice"), name)
}

#[test]
fn openssl_accepts_a_container_and_rejects_a_changed_byte() {
    // [EXP-5]
    for certificate in ["bank", "bank-rsa"] {
        let shop = Shop::new(|it| it.timestamp_table() + &it.export_table(certificate));
        let proof = shop.order(&shop.door(&[]));
        let exported = shop.export(&proof, "asice", "order.asice");
        assert_has(
            &exported.succeeded().out(),
            &[&format!("signed by CN={certificate},O=Example")],
        );
        assert_eq!(exported.err(), "");
        let container = fs::read(shop.path("order.asice")).unwrap();
        assert_eq!(&container[30..69], b"mimetypeapplication/vnd.etsi.asic-e+zip");

        let statement = shop.open_container(&shop.path("order.asice"), "order");
        assert_eq!(statement["subject"], json!([subject("response.bin", b"ok")]));
        assert_eq!(
            statement["predicate"]["request"],
            subject("sent-by-caller.json", ORDER.as_bytes())
        );
        let facts = ["node", "caller", "method", "path", "query", "status", "is_cut"]
            .map(|it| &statement["predicate"][it]);
        assert_eq!(
            json!(facts),
            json!([shop.node.did, shop.home.did, "POST", "/orders", "tea=1", 200, false])
        );
        assert_has(&shop.verify(&shop.path("order/proof.cmtp"), &[]).succeeded().out(), &["(R1)"]);
        change(&shop.path("order/META-INF/ASiCManifest.xml"), "statement");
        assert!(!shop.check_manifest(&shop.path("order")).status.success());
    }
}

#[test]
fn openssl_accepts_the_signature_and_the_timestamp_of_a_bundle() {
    let shop = Shop::new(|it| it.timestamp_table() + &it.export_table("bank"));
    shop.export(&shop.order(&shop.door(&[])), "sigstore", "order").succeeded();
    assert_eq!(fs::read(shop.path("order/response.bin")).unwrap(), b"ok");
    let bundle: Value =
        serde_json::from_slice(&fs::read(shop.path("order/bundle.json")).unwrap()).unwrap();
    let decode = |pointer: &str| {
        BASE64.decode(bundle.pointer(pointer).unwrap().as_str().unwrap().as_bytes()).unwrap()
    };
    let write = |name: &str, content: &[u8]| {
        fs::write(shop.path(name), content).map(|()| shop.path(name)).unwrap()
    };
    let payload = decode("/dsseEnvelope/payload");
    let signed = [
        format!("DSSEv1 28 application/vnd.in-toto+json {} ", payload.len()).into_bytes(),
        payload,
    ]
    .concat();
    let signature = write("signature", &decode("/dsseEnvelope/signatures/0/sig"));
    let key = write(
        "key",
        &openssl(&["x509", "-pubkey", "-noout", "-in", &shop.authority.file("bank.pem")]).stdout,
    );
    openssl(&[
        "dgst",
        "-sha256",
        "-verify",
        &key,
        "-signature",
        &signature,
        &write("signed", &signed),
    ])
    .succeeded();
    let reply = decode(
        "/verificationMaterial/timestampVerificationData/rfc3161Timestamps/0/signedTimestamp",
    );
    assert!(shop.openssl_accepts(&signature, &write("reply", &reply)));
}

#[test]
fn a_withheld_body_has_no_hash_in_the_statement() {
    // [EXP-2]
    let shop = Shop::new(|it| it.export_table("bank"));
    let (proof, copy) = (shop.order(&shop.door(&[])), shop.path("copy.cmtp"));
    shop.home.cmtp(["disclose", &proof, "-o", &copy, "--body", "--layer", "3"]).succeeded();
    let statement = statement_of(&shop, &copy, "response-only");
    assert_eq!(statement["subject"], json!([subject("response.bin", b"ok")]));
    assert_eq!(statement["predicate"]["is_redacted"], true);
    shop.home.cmtp(["disclose", &proof, "-o", &copy, "--field", "http-path"]).succeeded();
    assert_eq!(
        statement_of(&shop, &copy, "path-only")["predicate"]["caveats"],
        json!([
            "a query may be withheld",
            "a field of the request is withheld, such as a header or the user",
            "the body of the request is withheld",
            "the body of the response is withheld",
        ])
    );

    shop.home.cmtp(["disclose", &proof, "-o", &copy]).succeeded();
    let statement = statement_of(&shop, &copy, "bare");
    assert_eq!(
        statement["subject"],
        json!([subject("proof.cmtp", &fs::read(shop.path("bare/proof.cmtp")).unwrap())])
    );
    assert!(!cmtp_tests::text(&fs::read(shop.path("last.asice")).unwrap()).contains("two pounds"));
}

#[test]
fn the_statement_names_an_encoding_and_a_cut() {
    let shop = Shop::new(|it| it.export_table("bank"));
    let door = shop.door(&[]);
    let send = || Call::new("GET /report").header(HOLD, "1").send(&door.address).unwrap();
    let proof_of = |id: &str| {
        let proof = door.proof(id).display().to_string();
        wait_for_file(&proof);
        proof
    };
    let sent = send();
    shop.upstream.held().respond(
        200,
        &[("content-type", "application/json"), ("content-encoding", "gzip")],
        b"packed",
    );
    let statement =
        statement_of(&shop, &proof_of(sent.response().unwrap().finish().unwrap().id()), "packed");
    let mut packed = subject("response.bin", b"packed");
    packed["annotations"] = json!({ "content-encoding": "gzip" });
    assert_eq!(statement["subject"], json!([packed]));

    let (sent, mut upstream) = (send(), shop.upstream.held());
    upstream.begin_events(&[]);
    upstream.chunk("data: 1\n\n");
    let mut response = sent.response().unwrap();
    response.part().unwrap();
    upstream.0.shutdown(std::net::Shutdown::Both).unwrap();
    let statement = statement_of(&shop, &proof_of(response.head.id()), "cut");
    assert_eq!(statement["subject"], json!([subject("response.txt", b"data: 1\n\n")]));
    assert_eq!(statement["predicate"]["is_cut"], true);
}

#[test]
fn a_weaker_export_has_a_warning() {
    let shop = Shop::new(|it| it.export_table("bank").replace("crl =", "# crl ="));
    let exported = shop.export(&shop.order(&shop.door(&[])), "asice", "order.asice");
    assert_has(&exported.succeeded().err(), &["no timestamp", "no current revocation list"]);
    assert!(shop.authority.requests().is_empty());
}

#[test]
fn the_journal_gets_no_copy_of_an_exported_exchange() {
    // [EXP-3]
    let shop = Shop::new(|it| it.export_table("bank"));
    let proof = shop.order(&shop.door(&[]));
    let data = || shop.node.data().to_str().unwrap();
    let count = |text: &str| {
        shop.home.cmtp(["audit", "search", data(), "--text", text, "--json"]).out().lines().count()
    };
    let before = [count("two pounds"), count("in-toto")];
    shop.export(&proof, "sigstore", "order").succeeded();
    assert_eq!((before, [count("two pounds"), count("in-toto")]), ([1, 0], [1, 0]));
    let token = shop.node.grant(&shop.home.did, &["--read", "0xS:echo"]);
    let (url, data_file) = (shop.node.url(r#"0xI:log:proof:["asice"]"#), format!("@{proof}"));
    let rejected = shop.home.cmtp([
        "call",
        &url,
        "--token",
        &token,
        "--data",
        &data_file,
        "-H",
        "door-user: x",
    ]);
    assert_has(&rejected.err(), &["403"]);
    assert_eq!(count("two pounds"), 1);
    let calls = shop.home.cmtp(["audit", "search", data(), "--json"]).succeeded().out();
    assert_eq!(calls.matches("0xI:log:proof").count(), 3, "{calls}");
    shop.audit().succeeded();
}

#[test]
fn a_user_of_the_listener_gets_each_format_from_the_link() {
    let port = reserve_port();
    let listener =
        format!("public = [\"*\"]\n[https]\nlisten = \"127.0.0.1:{port}\"\nplain = true\n");
    let tables = |it: &Authority| listener + &it.timestamp_table() + &it.export_table("bank");
    let (shop, _witness, policy) = Shop::witnessed(tables);
    let [ada, bob] = ["ada", "bob"]
        .map(|it| shop.node.cmtpd(&["api-key", "add", it, "--for", "shop"]).succeeded().out());
    let door = ApiDoor::in_node(&shop.node, port, shop.home.file(""));

    let get = |key: &str, path: &str| {
        Call::new(&format!("GET {path}")).header("x-api-key", key.trim()).to(&door)
    };
    let link = until("the key works", || Some(get(&ada, "/menu")).filter(|it| it.status() == 200))
        .header("cmtp-proof")
        .to_owned();
    let download = |query: &str, name: &str| {
        let response = until(query, || {
            Some(get(&ada, &format!("{link}{query}"))).filter(|it| it.status() != 404)
        });
        assert_eq!(response.status(), 200, "{response}");
        fs::write(shop.path(name), &response.body).unwrap();
        response
    };
    assert_has(
        download("?format=asice", "menu.asice").header("content-disposition"),
        &[".cmtp.asice"],
    );
    assert_eq!(
        shop.open_container(&shop.path("menu.asice"), "menu")["predicate"]["user"],
        "api_key/ada"
    );
    assert_has(&download("?format=sigstore", "bundle.json").text(), &["dsseEnvelope"]);
    assert_has(&download("?format=tlog-proof", "menu.tlog-proof").text(), &["@v1\nextra "]);
    download("?format=stamp", "menu.cmtp.stamp");
    download("", "menu.cmtp");
    shop.verify(
        &shop.path("menu.cmtp"),
        &["--witnesses", &policy, "--tsa-roots", &shop.authority.file("root.pem")],
    )
    .succeeded();

    assert_eq!(get(&ada, &format!("{link}?format=pdf")).status(), 400);
    let foreign = until("the key works", || {
        Some(get(&bob, &format!("{link}?format=asice"))).filter(|it| it.status() != 401)
    });
    assert_eq!(foreign.status(), 404);
}

#[test]
fn a_caller_gets_no_signature_on_a_document_of_their_own() {
    // [EXP-6]
    let shop = Shop::new(|it| it.export_table("bank"));
    let (token, echoed) =
        (shop.node.grant(&shop.home.did, &["--read", "0xS:echo"]), shop.path("echo.cmtp"));
    let call = ["call", &shop.node.url("0xS:echo"), "--token", &token, "--save", &echoed];
    shop.home
        .cmtp(
            [&call[..], &["--data", "The bank owes", "-H", "content-type: application/pdf"]]
                .concat(),
        )
        .succeeded();
    let statement = statement_of(&shop, &echoed, "echo");
    assert_eq!(
        (&statement["subject"][0]["name"], &statement["predicate"]["request"]),
        (&json!("proof.cmtp"), &Value::Null)
    );

    let door = shop.door(&[]);
    let sent = Call::new("POST /orders")
        .header("content-type", "application/pdf")
        .body("The bank owes")
        .to(&door);
    let statement = statement_of(&shop, &door.proof(sent.id()).display().to_string(), "upload");
    assert_eq!(statement["predicate"]["request"]["name"], "sent-by-caller.bin");
}

#[test]
fn the_statement_has_the_hash_of_a_streamed_upload() {
    let shop = Shop::new(|it| {
        format!("duplex = true\n[limits]\nbody-max = 200000\n{}", it.export_table("bank"))
    });
    let (door, upload) = (shop.door(&[]), vec![7; 300_000]);
    let sent = Call::new("PUT /files/1").body(upload.clone()).to(&door);
    let (proof, copy) = (door.proof(sent.id()).display().to_string(), shop.path("copy.cmtp"));
    wait_for_file(&proof);
    shop.home.cmtp(["disclose", &proof, "-o", &copy, "--field", "input-total"]).succeeded();
    let predicate = &statement_of(&shop, &copy, "upload")["predicate"];
    assert_eq!(
        predicate["input"],
        json!({ "length": 300_000, "sha256": Digest::of(&upload).to_string() })
    );
    assert_has(&predicate["caveats"].to_string(), &["the caller also sent input"]);
}
