//! Single values and claims, with FastAPI behind two nodes. See `cmtp-spec/spec/38-claims.md`.

mod readers;
mod scene;
mod values;

use std::fs;

use cmtp_codec::claim::Claim;
use cmtp_codec::{Link, SigningKey, Unverified};
use cmtp_tests::shared_door::DoorState;
use cmtp_tests::{Home, OutputExt, assert_has, stdout_of};
use data_encoding::{BASE64_NOPAD, HEXLOWER};

use self::scene::{READER, Scene};

/// The balances of savings and checking together.
const SUM: &str = "70678.39";

#[test]
fn a_stranger_verifies_a_sum_and_learns_no_amount() {
    // [CLM-7] [CLM-11] [CLM-13]
    let scene = Scene::new();
    let proofs = scene.two_accounts();
    let made = scene.claim(&proofs, "--at-least 70000 --at-most 80000 --show /currency");
    let statement = "the sum of /balance in 2 responses is at least 70000 and at most 80000";
    assert_has(&made.succeeded().out(), &[statement]);
    let [one, other] = scene.nodes.each_ref().map(|it| &*it.did);
    let facts = [
        statement,
        "does not show who owns",
        "GET bank/accounts/savings",
        r#"/currency is "EUR""#,
        one,
        other,
        &scene.home.did,
    ];
    let text = scene.verify(&["--for", READER]).succeeded().out();
    assert_has(&text, &facts);
    assert!(text.starts_with("authentic claim: ") && !text.contains("withheld"), "{text}");
    let page = readers::in_chromium(&[(&scene.file, format!("{one}\n{other}"), READER)]);
    assert_eq!(page[0]["verdict"], "authentic");
    assert_has(page[0]["text"].as_str().unwrap(), &facts);
    assert!(readers::in_python(&scene.file, &[one, other]).starts_with("authentic"));

    let file = fs::read(&scene.file).unwrap();
    let mut secrets = Vec::from(
        ["73519.46", "7351946", "2841.07", "-284107", SUM, "Lovelace", "cmtp-opening"]
            .map(|it| it.as_bytes().to_vec()),
    );
    secrets.extend(
        [7_351_946_i64, -284_107]
            .into_iter()
            .flat_map(|it| [it.to_le_bytes().to_vec(), it.to_be_bytes().to_vec()]),
    );
    for proof in &proofs {
        let message = Unverified::from_stored(fs::read(proof).unwrap()).unwrap().into_untrusted();
        let serve = message.answer().and_then(Link::layer).unwrap();
        let blinding = serve.literal("cmtp-opening").unwrap().split_once(' ').unwrap().1;
        let etag = serve.fields().find(|it| it.name.as_str() == "etag").unwrap();
        secrets.extend([HEXLOWER.decode(blinding.as_bytes()).unwrap(), etag.value.to_vec()]);
    }
    for secret in secrets {
        for encoded in [
            HEXLOWER.encode(&secret).into_bytes(),
            BASE64_NOPAD.encode(&secret).into_bytes(),
            secret,
        ] {
            assert!(!file.windows(encoded.len()).any(|it| it == encoded), "{encoded:?}");
        }
    }
    for stored in Claim::from_bytes(&file.into()).unwrap().responses {
        let message = Unverified::from_stored(stored).unwrap().into_untrusted();
        assert!(message.links.iter().filter_map(Link::layer).all(|it| it.data().is_none()));
        let serve = message.answer().and_then(Link::layer).unwrap();
        let names = Vec::from_iter(serve.fields().map(|it| it.name.as_str()));
        assert_eq!(names, ["content-type", "cmtp-commitment", "cmtp-value"]);
    }
}

#[test]
fn only_the_true_claim_of_its_caller_passes() {
    // [CLM-6] [CLM-8] [CLM-9]
    let scene = Scene::new();
    let proofs = scene.two_accounts();
    for false_bound in ["--at-least 70678.40", "--at-most 70678.38", "--at-least 70678.391"] {
        assert_has(&scene.claim(&proofs, false_bound).exited(1).err(), &["the claim is false"]);
    }
    let twice = [&proofs[0], &proofs[0]].map(Clone::clone);
    assert_has(
        &scene.claim(&twice, "--at-least 1 --allow-repeats").exited(2).err(),
        &["same response twice"],
    );
    assert_has(
        &scene.claim(&proofs, "--at-least 1 --show /balance").exited(2).err(),
        &["would reveal"],
    );
    let stolen = scene.claim_as(&Home::new(), &proofs, "--at-least 1");
    assert_has(&stolen.exited(2).err(), &["none of your personas"]);
    assert!(!scene.file.exists());

    scene.claim(&proofs, &format!("--at-least {SUM} --at-most {SUM}")).succeeded();
    assert_eq!(scene.verify(&["--json"]).succeeded().json()["at_least"], SUM);
    // [RCP-22] The maker knows both nodes.
    let mut unpinned = scene.home.command();
    let unpinned = unpinned.args(["verify", "--for", READER]).arg(&scene.file).output().unwrap();
    assert_has(&unpinned.exited(5).out(), &["one of several known nodes", &scene.nodes[0].address]);
    let unnamed = Home::empty().command().arg("verify").arg(&scene.file).output().unwrap();
    assert_has(&unnamed.exited(2).err(), &["is a claim", "--for"]);
    assert_has(&scene.verify(&["--for", "Elm Lettings"]).exited(4).err(), &["another reader"]);
    let partly = Home::empty()
        .command()
        .arg("verify")
        .arg(&scene.file)
        .args(["--for", READER, "--pin", &scene.nodes[0].did])
        .output()
        .unwrap();
    assert_has(&partly.exited(5).out(), &["claim not proved: response 2"]);
    assert!(!partly.out().contains(&scene.nodes[1].did));

    let bytes = fs::read(&scene.file).unwrap();
    let claim = Claim::from_bytes(&bytes.clone().into()).unwrap();
    let mut changed = [(); 4].map(|()| claim.clone());
    changed[0].bounds.lower = "70678.40".parse().ok();
    changed[1].reader = "Elm Lettings".to_owned();
    changed[2].responses.pop();
    changed[3].responses.push(claim.responses[0].clone());
    let mut presented = Claim::from_bytes(&bytes[..bytes.len() - 64].to_vec().into()).unwrap();
    presented.sign(&SigningKey::from_seed(&[7; 32]).unwrap());
    let causes = ["range proof", "range proof", "range proof", "twice", "not signed by"];
    for (claim, cause) in changed.iter().chain([&presented]).zip(causes) {
        fs::write(&scene.file, claim.to_bytes()).unwrap();
        assert_has(&scene.verify(&[]).exited(4).err(), &["invalid", cause]);
    }
    // A proof does not pass for a claim.
    fs::copy(&proofs[1], &scene.file).unwrap();
    scene.verify(&[]).succeeded();
    assert_has(&scene.verify(&["--for", READER]).exited(4).err(), &["not a claim"]);
}

#[test]
fn amounts_at_the_edges_do_not_wrap_around() {
    // [CLM-7]
    let scene = Scene::new();
    let [max, min] = ["92233720368547758.07", "-92233720368547758.08"].map(|amount| {
        [0, 1].map(|node| scene.raw(node, &format!(r#"{{"balance":{amount}}}"#), ""))
    });
    for (proofs, bound, exit) in [
        (&max, "--at-least 184467440737095516.14", 0),
        (&max, "--at-least 184467440737095516.15", 1),
        (&max, "--at-most 0", 1),
        (&max, "--at-least -0.01", 0),
        (&max, "--at-least -0.02", 2),
        (&min, "--at-least 0", 1),
        (&min, "--at-most -184467440737095516.16", 0),
    ] {
        if scene.claim(proofs, bound).exited(exit).status.success() {
            scene.verify(&[]).succeeded();
        }
    }
}

#[test]
fn the_reader_sees_what_a_proof_cannot_rule_out() {
    // [CLM-10] [CLM-11]
    let scene = Scene::new();
    let twice =
        ["savings", "savings?again"].map(|it| scene.call(0, &format!("accounts/{it}"), &[]));
    assert_has(&scene.claim(&twice, "--at-least 100000").exited(2).err(), &["same path"]);
    scene.claim(&twice, "--at-least 100000 --allow-repeats").succeeded();
    assert_has(&scene.verify(&[]).exited(5).out(), &["responses 1 and 2", "savings?again"]);
    assert_has(&scene.verify(&["--allow-repeats"]).succeeded().out(), &["same path"]);

    let spellings = ["raw/a", "raw/A;1"]
        .map(|it| scene.call(0, &format!("{it}?body=%7B%22balance%22:1%7D"), &[]));
    assert_has(&scene.claim(&spellings, "--at-least 2").exited(2).err(), &["same path"]);

    let both =
        [scene.raw(0, r#"{"balance":5,"loan":-1}"#, ""), scene.raw(1, r#"{"balance":5}"#, "")];
    scene.claim(&both, "--at-least 9 --sum /loan").succeeded();
    assert_has(
        &scene.verify(&[]).out(),
        &["/balance in 2 and /loan in 1 of 2 responses", "left one out"],
    );

    let headers = [
        "-H",
        "x-account: 9",
        "-H",
        "if-none-match: old",
        "-H",
        "accept-language: de",
        "-H",
        "x-account-key: 7",
        "-H",
        "remote-user: ceo",
    ];
    let posted =
        scene.call(0, "raw/a?body=%7B%22balance%22:1%7D", &["-X", "POST", "--data", "pin=1234"]);
    let proofs = [twice[0].clone(), scene.call(1, "accounts/dollars", &headers), posted];
    scene.claim(&proofs, "--at-least 1 --show /currency").succeeded();
    let facts = [
        r#""EUR""#,
        r#""USD""#,
        "the same /currency",
        "x-account: 9",
        "accept-language: de",
        "x-account-key (sent, but",
        "remote-user (may not have reached the API): ceo",
        "a field of a request is withheld",
        "body of a request is withheld",
    ];
    assert_has(&scene.verify(&[]).succeeded().out(), &facts);
}

#[test]
fn a_doors_user_is_not_tied_to_the_claim() {
    // [CLM-8]
    let (scene, state) = (Scene::new(), DoorState::new("bank"));
    let key = state.add_key("ada", &[]);
    let door = state.start_process(&scene.nodes[0], &["--plain"]);
    let mut curl = std::process::Command::new("curl");
    curl.args(["-si", "--noproxy", "*", "--compressed", "-H", &format!("x-api-key: {key}")]);
    let response = stdout_of(curl.arg(door.url("/accounts/savings")));
    assert!(response.contains("73519.46"), "{response}");
    assert!(
        !["cmtp-value", "cmtp-commitment", "cmtp-opening"].iter().any(|it| response.contains(it))
    );
    let id = response.lines().find_map(|it| it.strip_prefix("cmtp-message-id: ")).unwrap();
    scene.claim_as(&Home::empty(), &[door.proof(id)], "--at-least 70000").succeeded();
    assert_has(&scene.verify(&[]).succeeded().out(), &["not tied to its presenter", "api_key/ada"]);
    assert_eq!(scene.verify(&["--json"]).json()["is_tied_to_presenter"], false);
}

#[test]
fn a_claim_falls_with_the_key_of_its_proofs() {
    // [CLM-9]
    let scene = Scene::new();
    scene.claim(&scene.two_accounts(), "--at-least 1").succeeded();
    let node = &scene.nodes[1];
    node.cmtpd(&["keys", "rotate", "--now"]).succeeded();
    let list = scene.home.file("archive/key-list");
    cmtp_tests::witness::until("the archive has the new keys", || {
        let _first = fs::remove_dir_all(scene.home.file("archive"));
        stdout_of(
            scene
                .home
                .command()
                .args(["audit", "export"])
                .arg(node.data())
                .arg(scene.home.file("archive")),
        );
        (!scene.verify(&["--key-list", list.to_str().unwrap()]).status.success()).then_some(())
    });
    let text = scene.verify(&["--key-list", list.to_str().unwrap()]).exited(5).out();
    assert_has(&text, &["claim not proved: response 2", "compromised"]);
}
