//! `cmtp stamp`, and the verification of timestamps.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use cmtp_codec::stamp::StampFile;
use cmtp_tests::authority::Authority;
use cmtp_tests::{OutputExt, assert_has, reserve_port, size};
use cmtp_view::{Expectations, Roots, evaluate};

use super::scene::{Shop, change};

fn with_proofs<const N: usize>() -> (Shop, [String; N]) {
    let shop = Shop::new(|_| String::new());
    let door = shop.door(&[]);
    let proofs = [(); N].map(|()| shop.order(&door));
    (shop, proofs)
}

#[test]
fn openssl_accepts_a_stamp_and_rejects_a_changed_byte() {
    // [TSP-2] [TSP-3] [TSP-8]
    let (shop, [alone, first, second, third]) = with_proofs();
    assert!(shop.authority.requests().is_empty());
    let before = fs::read(&alone).unwrap();
    assert_has(&shop.stamp(&[&alone]).succeeded().out(), &[".cmtp.stamp: existed by 20", "CN=tsa"]);
    shop.stamp(&[&first, &second, &third]).succeeded();
    assert_eq!(shop.authority.requests(), ["application/timestamp-query None"; 2]);
    assert_eq!(fs::read(&alone).unwrap(), before);

    let [data, reply] = ["parts/1.data", "parts/1.tsr"].map(|it| shop.path(it));
    for proof in [alone, first, second, third] {
        assert_has(
            &shop.verify_stamp(&proof).succeeded().out(),
            &["authentic: ", "existed by 20", "says CN=tsa,O=Example"],
        );
        shop.home.cmtp(["stamp", &proof, "--extract", &shop.path("parts")]).succeeded();
        assert!(shop.openssl_accepts(&data, &reply));
        let mut bytes = fs::read(&data).unwrap();
        bytes[40] ^= 1;
        fs::write(&data, bytes).unwrap();
        assert!(!shop.openssl_accepts(&data, &reply));
    }
}

#[test]
fn a_stamp_counts_only_under_trusted_roots_and_for_its_own_exchange() {
    // [TSP-5]
    let (shop, [proof, other]) = with_proofs();
    assert_has(&shop.verify_stamp(&proof).exited(5).out(), &["authentic, not timestamped"]);
    shop.stamp(&[&proof]).succeeded();
    let unchecked = shop.verify(&proof, &[]).succeeded().out();
    assert!(
        unchecked.contains("timestamp not checked") && !unchecked.contains("existed by"),
        "{unchecked}"
    );

    // This root has the same name.
    let stranger = Authority::start();
    let untrusted =
        shop.verify(&proof, &["--tsa-roots", &stranger.file("root.pem")]).exited(5).out();
    assert_has(&untrusted, &["not timestamped", "certificate is not trusted"]);
    shop.verify(&proof, &["--tsa-roots", &shop.authority.file("tsa.pem")]).succeeded();
    assert_has(
        &shop.verify(&proof, &["--tsa-roots", &proof]).exited(2).err(),
        &["--tsa-roots", "BEGIN CERTIFICATE"],
    );

    let stamp_of = |proof: &str| format!("{proof}.stamp");
    fs::copy(stamp_of(&proof), stamp_of(&other)).unwrap();
    assert_has(&shop.verify_stamp(&other).exited(5).out(), &["it is for another exchange"]);
    change(&stamp_of(&other), "cmtp-stamp");
    assert_has(
        &shop.verify(&other, &[]).succeeded().out(),
        &["authentic: ", "timestamp rejected: not a file"],
    );
    assert_has(&shop.stamp(&[&other]).exited(2).err(), &["is in the way"]);

    // Neither redaction nor a later inclusion proof changes what was stamped.
    let copy = shop.path("copy.cmtp");
    shop.at_node("prove", &proof, &[]).succeeded();
    shop.home.cmtp(["disclose", &proof, "-o", &copy]).succeeded();
    fs::copy(stamp_of(&proof), stamp_of(&copy)).unwrap();
    shop.verify_stamp(&copy).succeeded();
}

#[test]
fn roots_may_be_saved_in_any_usual_way() {
    let (shop, [proof]) = with_proofs();
    shop.stamp(&[&proof]).succeeded();
    let (root, file) = (shop.authority.file("root.pem"), shop.path("roots"));
    let pem = fs::read_to_string(&root).unwrap();
    shop.authority.issue("bank");
    let bank = fs::read_to_string(shop.authority.file("bank.pem")).unwrap();
    for content in [
        format!("\u{feff}{}", pem.replace('\n', "\r\n")).into_bytes(),
        format!("\u{feff}{pem}").encode_utf16().flat_map(u16::to_le_bytes).collect(),
        format!("# Zürich\n{}{}", bank.trim(), pem.replace('\n', "\n  ")).into_bytes(),
        super::scene::openssl(&["x509", "-in", &root, "-outform", "DER"]).stdout,
    ] {
        fs::write(&file, content).unwrap();
        shop.verify(&proof, &["--tsa-roots", &file]).succeeded();
    }
}

#[test]
fn the_usual_algorithms_are_supported() {
    // [TSP-4]
    let (shop, [proof]) = with_proofs();
    for mode in ["tsa-rsa", "tsa-p384", "pss"] {
        shop.authority.set_mode(mode);
        shop.stamp(&[&proof]).succeeded();
    }
    let verdict = shop
        .verify(&proof, &["--json", "--tsa-roots", &shop.authority.file("root.pem")])
        .succeeded()
        .json();
    let names = verdict["timestamps"]
        .as_array()
        .unwrap()
        .iter()
        .map(|it| it["authority"].as_str().unwrap());
    assert_eq!(
        names.map(|it| &it[3..it.len() - 10]).collect::<Vec<_>>(),
        ["tsa-rsa", "tsa-p384", "tsa-rsa"]
    );
}

#[test]
fn a_bad_reply_is_discarded() {
    // [TSP-3] [TSP-4]
    let (shop, [proof]) = with_proofs();
    for (mode, exit, cause) in [
        ("other-hash", 4, "another hash"),
        ("other-nonce", 4, "another nonce"),
        ("bad-signature", 4, "signature is invalid"),
        ("bank", 4, "not meant for timestamps"),
        ("tsa-expired", 4, "not valid at the reply's time"),
        ("no-certificate", 4, "lacks the certificate"),
        ("rejected", 4, "rejected the request"),
        ("html", 4, "not an RFC 3161 timestamp"),
        ("huge", 3, "larger than"),
        ("down", 3, "HTTP status 503"),
    ] {
        shop.authority.set_mode(mode);
        assert_has(&shop.stamp(&[&proof]).exited(exit).err(), &[cause]);
    }
    let closed = format!("http://ada:s3cret@127.0.0.1:{}", reserve_port());
    assert!(
        !shop.home.cmtp(["stamp", &proof, "--tsa", &closed]).exited(3).err().contains("s3cret")
    );
    assert!(!Path::new(&format!("{proof}.stamp")).exists());

    shop.authority.set_mode("tsa");
    shop.home
        .cmtp(["stamp", &proof, "--tsa", &shop.authority.url().replace("//", "//ada:s3cret@")])
        .succeeded();
    assert!(shop.authority.requests().last().unwrap().ends_with("Basic YWRhOnMzY3JldA=="));
}

#[test]
fn no_changed_byte_of_a_reply_changes_what_it_says() {
    let (shop, [proof]) = with_proofs();
    shop.stamp(&[&proof]).succeeded();
    let StampFile(stamps) = StampFile::parse(&fs::read(format!("{proof}.stamp")).unwrap()).unwrap();
    let mut expected = Expectations::of_node(shop.node.did.parse().unwrap());
    expected.timestamps.roots =
        Some(Arc::new(Roots::read(&fs::read(shop.authority.file("root.pem")).unwrap()).unwrap()));
    let mut check = |at: Option<usize>| {
        let mut stamps = stamps.clone();
        at.inspect(|at| stamps[0].reply[*at] ^= 1);
        expected.timestamps.file = Some(StampFile(stamps).to_bytes().into());
        evaluate(fs::read(&proof).unwrap(), &expected).exchange.unwrap().timestamps[0]
            .trusted()
            .cloned()
    };
    let original = check(None).unwrap();
    let results: Vec<_> =
        (0..stamps[0].reply.len()).step_by(size(13, 1)).map(|at| check(Some(at))).collect();
    // A few bytes, such as version numbers, are not signed.
    let accepted: Vec<_> = results.iter().flatten().collect();
    assert!(
        accepted.iter().all(|it| **it == original) && accepted.len() < results.len() / 10,
        "{accepted:?}"
    );
}

#[test]
fn an_expired_certificate_is_reported_until_a_later_stamp_covers_it() {
    // [TSP-6]
    let (shop, [proof]) = with_proofs();
    shop.authority.set_mode("tsa-expired 20200601120000");
    shop.stamp(&[&proof]).succeeded();
    let expired = "that certificate was valid then, but expired at 2021-01-01T00:00:00Z";
    let first = ["existed by 2020-06-01T12:00:01Z", expired, "the node's clock was wrong"];
    assert_has(&shop.verify_stamp(&proof).succeeded().out(), &first);

    for (mode, is_in_time) in [("tsa", false), ("tsa 20201201120000", true)] {
        shop.authority.set_mode(mode);
        shop.stamp(&[&proof]).succeeded();
        assert_eq!(shop.verify_stamp(&proof).succeeded().out().contains(expired), !is_in_time);
    }
}

#[test]
fn renewals_count_only_if_they_lead_to_a_valid_certificate() {
    // [TSP-6]
    let (shop, proofs) = with_proofs::<3>();
    let old = "tsa-expired 20200601120000";
    let later = "tsa-expired-later 20201201120000";
    // The modes of the stamps, and how many are reported as expired.
    let cases = [
        ([old, old, old], 3),
        ([old, later, "tsa 20220601120000"], 2),
        ([old, later, "tsa 20211201120000"], 0),
    ];
    for (proof, (modes, expired)) in proofs.iter().zip(cases) {
        for mode in modes {
            shop.authority.set_mode(mode);
            shop.stamp(&[proof]).succeeded();
        }
        let verdict = shop.verify_stamp(proof).succeeded().out();
        assert_eq!(verdict.matches("but expired at").count(), expired, "{modes:?}: {verdict}");
    }
}

#[test]
fn only_a_certificate_authority_can_name_a_timestamp_authority() {
    // [TSP-5]
    let (shop, proofs) = with_proofs::<2>();
    for (proof, issuer) in proofs.iter().zip(["bank", "no-issuer"]) {
        shop.authority.set_mode(&format!("tsa-of-{issuer}"));
        shop.stamp(&[proof]).succeeded();
        let chain =
            [issuer, "root"].map(|it| fs::read(shop.authority.file(&format!("{it}.pem"))).unwrap());
        fs::write(shop.path("chain.pem"), chain.concat()).unwrap();
        let verified = shop.verify(proof, &["--tsa-roots", &shop.path("chain.pem")]);
        assert_has(&verified.exited(5).out(), &[issuer, "may not issue certificates"]);
    }
}

#[test]
fn a_copy_keeps_its_timestamps_and_a_wrong_clock_gets_a_warning() {
    let (shop, [proof]) = with_proofs();
    assert_has(&shop.verify_stamp(&proof).exited(5).out(), &["there is no .stamp file"]);
    assert_eq!(shop.stamp(&[&proof]).succeeded().err(), "");
    let copy = shop.path("copy.cmtp");
    shop.home.cmtp(["disclose", &proof, "-o", &copy]).succeeded();
    shop.stamp(&[&copy]).succeeded();
    shop.home.cmtp(["disclose", &proof, "-o", &copy]).succeeded();
    assert_eq!(shop.verify_stamp(&copy).succeeded().out().matches("existed by").count(), 2);
    assert_has(
        &shop.verify(&(copy + ".stamp"), &[]).exited(4).err(),
        &["lacks the magic bytes of a proof"],
    );
    shop.authority.set_mode("tsa 20900101000000");
    assert_has(
        &shop.stamp(&[&proof, &format!("{proof}.stamp")]).succeeded().err(),
        &["ahead of this machine"],
    );
}
