//! The exports that a node does not sign, and the responses that a caller does not take.

use std::fs;

use bytes::Bytes;
use cmtp_client::evidence::{
    Export, ExportFormat, ProofRequest, ProofRequestError, SignedStatement,
};
use cmtp_codec::Unverified;
use cmtp_spec::limits;
use cmtp_tests::authority::Authority;
use cmtp_tests::load::Caller;
use cmtp_tests::{OutputExt, assert_has};
use cmtp_view::Expectations;

use super::scene::Shop;

/// Returns a proof with its inclusion proof.
fn proved_order(shop: &Shop) -> Bytes {
    let proof = shop.order(&shop.door(&[]));
    shop.at_node("prove", &proof, &[]).succeeded();
    fs::read(proof).unwrap().into()
}

/// Sends a file without the checks of `cmtp export`. An error has the status and the detail.
async fn ask(caller: &Caller, stored: &Bytes) -> Result<SignedStatement, (u16, String)> {
    match ProofRequest::export(ExportFormat::Sigstore, stored.clone()).send(&caller.channel()).await
    {
        Ok(response) => Ok(SignedStatement::parse(&response).unwrap()),
        Err(ProofRequestError::Rejected { status, detail, .. }) => Err((status.0, detail)),
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn only_an_authentic_exchange_in_the_log_is_signed() {
    // [EXP-1]
    let mut shop = Shop::new(|it| it.export_table("bank"));
    let (kept, backup) = (proved_order(&shop), shop.path("backup"));
    shop.node.cmtpd(&["backup", &backup]).succeeded();
    // The restored node's keys have signed this and its checkpoint, as a thief of those keys could.
    let lost = proved_order(&shop);
    shop.restore(&backup);
    (0..3).for_each(|_| drop(proved_order(&shop)));

    let mut changed = kept.to_vec();
    let at = changed.windows(10).position(|it| it == b"two pounds").unwrap();
    changed[at] ^= 1;
    let mut bare = Unverified::from_stored(kept.clone()).unwrap().into_untrusted();
    bare.seal.proof = None;
    let foreign = proved_order(&Shop::new(|_| String::new()));
    let caller = Caller::new(&shop.node);
    ask(&caller, &kept).await.unwrap();
    for (stored, status, cause) in [
        (lost, 404, "not that of the message"),
        (changed.into(), 422, "invalid"),
        (foreign, 422, "invalid"),
        (bare.to_stored(), 422, "does not show"),
        (Bytes::new(), 422, "invalid"),
    ] {
        let (got, detail) = ask(&caller, &stored).await.unwrap_err();
        assert!(got == status && detail.contains(cause), "{got} {detail}");
    }

    // After a theft, `cmtp export` gets the proof under the mark first.
    shop.declare_stolen();
    assert_eq!(ask(&Caller::new(&shop.node), &kept).await.unwrap_err().0, 422);
    fs::write(shop.path("kept.cmtp"), kept).unwrap();
    shop.export(&shop.path("kept.cmtp"), "asice", "kept.asice").succeeded();
}

#[test]
fn a_failing_signer_or_authority_affects_only_exports() {
    // [EXP-4]
    // Each checkpoint that fails with 503 would slow the exports down further.
    let rare_checkpoints = |it: &Authority| it.timestamp_table().replace("= 1000", "= 3600000");
    let mut shop = Shop::new(|it| rare_checkpoints(it) + &it.export_table("bank"));
    let proof = shop.order(&shop.door(&[]));
    let assert_fails = |shop: &Shop, told: &str, logged: &str| {
        let error = shop.export(&proof, "asice", "order.asice").exited(4).err();
        assert!(
            error.contains("503") && error.contains(told) && !error.contains("/tmp"),
            "{error}"
        );
        assert_has(&shop.page("/healthz"), &["ok\n", "cannot sign exports", logged]);
        shop.order(&shop.door(&[]));
    };
    shop.authority.set_mode("down");
    assert_fails(&shop, "timestamp authority has failed", "HTTP status 503");
    shop.authority.set_mode("tsa");
    shop.export(&proof, "asice", "order.asice").succeeded();
    assert!(!shop.page("/healthz").contains("exports"));

    shop.authority.write_crl(&["bank"]);
    assert_fails(&shop, "is revoked", "is revoked");
    shop.authority.issue("bank-expired");
    shop.reconfigure("/bank.", "/bank-expired.");
    assert_fails(&shop, "has expired", "has expired");

    shop.authority.issue("second");
    shop.reconfigure("/bank-expired.", "/second.");
    let key = shop.authority.file("second.key");
    let signing = |key: &str| {
        format!("command = [\"openssl\", \"pkeyutl\", \"-sign\", \"-inkey\", \"{key}\"]")
    };
    shop.reconfigure(&format!("key = \"{key}\""), &signing(&key));
    shop.export(&proof, "asice", "order.asice").succeeded();
    shop.open_container(&shop.path("order.asice"), "order");
    fs::copy(shop.authority.file("bank.key"), &key).unwrap();
    assert_fails(&shop, "signer has failed", "no binary signature by the key");
    fs::remove_file(&key).unwrap();
    assert_fails(&shop, "signer has failed", "openssl failed with exit status");
    shop.reconfigure(&signing(&key), r#"command = ["head", "-c", "10000000", "/dev/zero"]"#);
    assert_fails(&shop, "signer has failed", "no binary signature by the key");
}

#[tokio::test]
async fn each_caller_has_a_limit() {
    // [EXP-4]
    let shop = Shop::new(|it| it.export_table("bank"));
    let (stored, greedy) = (proved_order(&shop), Caller::new(&shop.node));
    let mut count = 0;
    // A new minute may begin in between.
    while ask(&greedy, &Bytes::new()).await.unwrap_err().0 != 429 {
        count += 1;
    }
    assert!((limits::EXPORTS_MAX..=2 * limits::EXPORTS_MAX).contains(&count), "{count}");
    ask(&Caller::new(&shop.node), &stored).await.unwrap();
}

#[test]
fn a_node_without_a_certificate_says_so_and_still_gives_a_tlog_proof() {
    // [EXP-4]
    let shop = Shop::new(|_| String::new());
    let proof = shop.order(&shop.door(&[]));
    assert_has(&shop.export(&proof, "sigstore", "order").exited(4).err(), &["501", "[export]"]);
    assert_has(&shop.export(&proof, "tlog-proof", "order.tlog-proof").succeeded().out(), &["(R1)"]);
    let replacing = shop.at_node("export", &proof, &["--format", "tlog-proof", "-o", &proof]);
    assert_has(&replacing.exited(2).err(), &["would replace the proof"]);
}

#[tokio::test]
async fn a_caller_takes_no_statement_that_would_fail_it_later() {
    // [EXP-5]
    let shop = Shop::new(|it| it.timestamp_table() + &it.export_table("bank"));
    let (own, other, caller) = (proved_order(&shop), proved_order(&shop), Caller::new(&shop.node));
    let expected = Expectations::of_node(shop.node.did.parse().unwrap());
    let export = Export::new(ExportFormat::Sigstore, own.clone(), &expected).unwrap();
    let (good, foreign) = (ask(&caller, &own).await.unwrap(), ask(&caller, &other).await.unwrap());
    export.assemble(&good).unwrap();
    for (signed, cause) in [
        (
            SignedStatement { signature: foreign.signature.clone(), ..good.clone() },
            "signature is invalid",
        ),
        (SignedStatement { timestamp: foreign.timestamp.clone(), ..good.clone() }, "another hash"),
        (foreign, "not that of this exchange"),
    ] {
        assert_has(&export.assemble(&signed).unwrap_err().to_string(), &[cause]);
    }
}
