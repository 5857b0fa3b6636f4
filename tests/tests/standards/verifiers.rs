//! Unmodified cosign, DSS, torchwood and SoftHSM2.

use std::path::PathBuf;
use std::process::{Command, Output};
use std::{env, fs};

use cmtp_spec::binding;
use cmtp_tests::authority::Authority;
use cmtp_tests::witness::{Site, until};
use cmtp_tests::{OutputExt, assert_has, stdout_of};
use data_encoding::BASE64;

use super::litewitness::Litewitness;
use super::scene::{Shop, change, openssl};

/// Runs one of the suite's programs without a network.
fn run(name: &str, arguments: &[&str]) -> Output {
    let installed = PathBuf::from(env::var_os("CMTP_STANDARDS").expect("run tests/run standards"));
    Command::new("unshare")
        .arg("--net")
        .arg(installed.join("bin").join(name))
        .args(arguments)
        .output()
        .unwrap()
}

/// Verifies the bundle and the response in `order` under the key of a certificate.
fn cosign(shop: &Shop, certificate: &str) -> Output {
    let file = |name: &str| shop.authority.file(name);
    let [key, chain, trust] = ["key.pub", "chain.pem", "trust.json"].map(|it| shop.path(it));
    fs::write(
        &key,
        openssl(&["x509", "-pubkey", "-noout", "-in", &file(&format!("{certificate}.pem"))]).stdout,
    )
    .unwrap();
    fs::write(&chain, ["tsa.pem", "root.pem"].map(|it| fs::read(file(it)).unwrap()).concat())
        .unwrap();
    let tsa = format!("--tsa=url=http://127.0.0.1,certificate-chain={chain}");
    run("cosign", &["trusted-root", "create", &tsa, "--out", &trust]).succeeded();
    let trusted = [
        "verify-blob-attestation",
        "--key",
        &key,
        "--trusted-root",
        &trust,
        "--private-infrastructure",
    ];
    let [bundle, body] = ["order/bundle.json", "order/response.bin"].map(|it| shop.path(it));
    let checked = [
        "--use-signed-timestamps",
        "--type",
        binding::EXPORT_PREDICATE,
        "--bundle",
        &bundle,
        &body,
    ];
    run("cosign", &[&trusted[..], &checked].concat())
}

fn dss(shop: &Shop, authority: &Authority) -> String {
    run("dss", &[&authority.file("root.pem"), &shop.path("order.asice")]).both()
}

/// Exports an order in both signed formats, and has cosign and DSS accept them.
fn export_and_verify(shop: &Shop, certificate: &str) {
    let proof = shop.order(&shop.door(&[]));
    shop.export(&proof, "sigstore", "order").succeeded();
    cosign(shop, certificate).succeeded();
    shop.export(&proof, "asice", "order.asice").succeeded();
    assert_has(&dss(shop, &shop.authority), &["TOTAL_PASSED CAdES-BASELINE-LT"]);
}

#[test]
#[ignore = "tests/run standards"]
fn cosign_and_dss_accept_an_export_and_reject_a_changed_byte() {
    for certificate in ["bank", "bank-rsa"] {
        let shop = Shop::new(|it| it.timestamp_table() + &it.export_table(certificate));
        export_and_verify(&shop, certificate);

        // The key and the roots must come from elsewhere: those in the export prove nothing.
        shop.authority.issue("stranger");
        assert!(!cosign(&shop, "stranger").status.success());
        assert_has(&dss(&shop, &Authority::start()), &["INDETERMINATE"]);

        change(&shop.path("order/response.bin"), "ok");
        assert!(!cosign(&shop, certificate).status.success());
        // The container is packed again, so that its checksums are right.
        let repack = "import sys, zipfile\n\
            old = zipfile.ZipFile(sys.argv[1])\n\
            parts = {name: old.read(name) for name in old.namelist()} | {'response.bin': b'nk'}\n\
            with zipfile.ZipFile(sys.argv[1], 'w') as new: [new.writestr(*part) for part in parts.items()]";
        stdout_of(cmtp_tests::python().args(["-c", repack, &shop.path("order.asice")]));
        assert_has(&dss(&shop, &shop.authority), &["TOTAL_FAILED"]);
    }
}

#[test]
#[ignore = "tests/run standards"]
fn dss_is_undecided_without_a_revocation_list() {
    let shop =
        Shop::new(|it| it.timestamp_table() + &it.export_table("bank").replace("crl =", "# crl ="));
    let exported = shop.export(&shop.order(&shop.door(&[])), "asice", "order.asice");
    assert_has(&exported.succeeded().err(), &["INDETERMINATE"]);
    assert_has(&dss(&shop, &shop.authority), &["INDETERMINATE CAdES-BASELINE-T"]);
}

#[test]
#[ignore = "tests/run standards"]
fn the_key_may_be_in_softhsm() {
    let shop = Shop::new(|authority| {
        let table = authority.export_table("bank");
        let [tokens, config, key] =
            ["tokens", "softhsm.conf", "bank.key"].map(|it| authority.file(it));
        fs::create_dir(&tokens).unwrap();
        fs::write(&config, format!("directories.tokendir = {tokens}\n")).unwrap();
        let util = |options: &[&str]| {
            stdout_of(
                Command::new("softhsm2-util")
                    .env("SOFTHSM2_CONF", &config)
                    .args(["--pin", "1234", "--label", "seal"])
                    .args(options),
            )
        };
        util(&["--init-token", "--free", "--so-pin", "1234"]);
        util(&["--import", &key, "--token", "seal", "--id", "01"]);
        fs::remove_file(&key).unwrap();
        let command = format!(
            "env SOFTHSM2_CONF={config} pkcs11-tool --module /usr/lib/softhsm/libsofthsm2.so --token-label seal --pin 1234 \
             --sign --mechanism ECDSA --id 01"
        );
        let command = format!("command = {:?}", command.split(' ').collect::<Vec<_>>());
        authority.timestamp_table() + &table.replace(&format!("key = \"{key}\""), &command)
    });
    export_and_verify(&shop, "bank");
    // The journal has the configuration, but not the PIN.
    let search = |text: &str| {
        shop.home
            .cmtp(["audit", "search", shop.node.data().to_str().unwrap(), "--text", text, "--json"])
            .out()
    };
    assert!(search("--pin").is_empty());
}

#[test]
#[ignore = "tests/run standards"]
fn torchwood_accepts_a_witnessed_tlog_proof_and_rejects_a_changed_byte() {
    let (site, witness) = (Site::new(), Litewitness::start());
    let log = site.log_key(0);
    witness.register(&log);
    let (shop, policy) = (Shop::at(site, &[], |_| witness.table()), witness.write_policy(&[&log]));
    let door = shop.door(&["--witnesses", &policy]);
    let (proof, file) = (shop.order(&door), shop.path("order.tlog-proof"));
    until("the proof is witnessed", || {
        shop.verify(&proof, &["--witnesses", &policy]).status.success().then_some(())
    });
    shop.home.cmtp(["export", &proof, "--format", "tlog-proof", "-o", &file]).succeeded();
    run("tlogcheck", &[&policy, &file]).succeeded();

    let text = fs::read_to_string(&file).unwrap();
    let entry = text.lines().nth(1).unwrap().strip_prefix("extra ").unwrap();
    let mut changed = BASE64.decode(entry.as_bytes()).unwrap();
    changed[67] ^= 1;
    let unwitnessed =
        text.split_inclusive('\n').filter(|line| !line.contains("witness.example")).collect();
    for text in [text.replace(entry, &BASE64.encode(&changed)), unwitnessed] {
        fs::write(&file, text).unwrap();
        run("tlogcheck", &[&policy, &file]).exited(1);
    }
}
