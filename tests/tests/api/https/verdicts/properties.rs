//! Seeded properties of verdicts, over reads, writes, streams and WebSockets.

use cmtp_codec::log::{NoteKind, NoteSigner};
use cmtp_codec::{Digest, KeyList, Link, ListedKey, Mark, Replay, SigningKey, Verified, Withheld};
use cmtp_spec::KeyUse;
use cmtp_tests::OutputExt;
use cmtp_tests::random::Random;
use cmtp_tests::wire::root_seed;
use cmtp_view::{Expectations, evaluate};
use data_encoding::BASE64;
use serde_json::Value;

use super::super::Public;
use super::{ORDER, masked};

/// Returns a proof of each kind of call.
fn proofs(public: &Public) -> Vec<Verified<Replay>> {
    let post =
        || public.call("POST /orders").header("content-type", "application/json").body(ORDER);
    let words = ["order 7 is ", "not ", "paid"];
    let frames =
        [masked(0x01, b"do "), masked(0x00, b"not "), masked(0x80, b"pay"), masked(0x88, b"")];
    let links = [
        public.read_order(),
        public.link_of(post(), |it| it.respond(201, &[("location", "/orders/8")], b"made")),
        // The API's 422 and the node's 502 have other names than CMTP's and HTTP's.
        public.link_of(post(), |it| it.respond(422, &[], b"no tea")),
        public.link_of(post(), drop),
        public.stream_of("GET /events", &words, false),
        public.stream_of("POST /events", &words, true),
        public.chat(&frames.each_ref().map(|it| &it[..])),
    ];
    links.iter().map(|link| public.logged(link)).collect()
}

fn save_all(public: &Public, files: impl IntoIterator<Item = bytes::Bytes>) -> Vec<String> {
    files.into_iter().enumerate().map(|(at, it)| public.save(&format!("{at}.cmtp"), it)).collect()
}

fn key(seed: usize) -> SigningKey {
    SigningKey::from_seed(&[u8::try_from(seed).unwrap(); 32]).unwrap()
}

/// Returns a list that differs at random from that of `proof`.
fn other_list(random: &mut Random, root: &SigningKey, proof: &Replay) -> KeyList {
    let own = proof.message.seal.keys.as_ref().unwrap();
    let time = proof.message.entry().unwrap().time;
    let mut keys = Vec::new();
    for row in own.keys.iter().copied() {
        keys.extend(match random.below(8) {
            0 => None,
            1 | 2 => Some(ListedKey { key: key(random.below(200)).public(), ..row }),
            3 => Some(ListedKey { not_after: time + random.below(3) as u64 * 1_000_000, ..row }),
            _ => Some(row),
        });
    }
    let tree = proof.message.inclusion_proof().unwrap().checkpoint.untrusted().clone();
    let hash = if random.below(2) == 0 { tree.root } else { Digest::ZERO };
    let mark = KeyList::mark(Mark { size: tree.size, root: hash }, time + 5_000_000);
    keys.extend((random.below(3) == 0).then_some(mark));
    keys.push(ListedKey { key_use: KeyUse::WITNESS, ..own.keys[0] });
    KeyList::sign(root, (own.number + random.below(4) as u64).saturating_sub(1), keys)
}

/// Returns a policy that needs the witness `w`, and the signers that it names.
fn policy(proof: &Replay) -> (String, [NoteSigner; 2]) {
    let origin = proof.message.inclusion_proof().unwrap().checkpoint.untrusted().origin.clone();
    let witness = NoteSigner::new("w", NoteKind::Cosignature, key(1)).unwrap();
    let log = NoteSigner::new(&origin, NoteKind::Ed25519, key(2)).unwrap();
    (format!("witness w {}\nquorum w\n", witness.public()), [witness, log])
}

#[test]
fn no_key_list_and_no_cosignature_makes_a_proof_invalid() {
    // [RCP-17] [LOG-31]
    let public = Public::with_fast_log();
    let (proofs, mut random) = (proofs(&public), Random(82));
    let root = SigningKey::from_seed(&root_seed(&public.scene.node)).unwrap();
    let files = save_all(&public, proofs.iter().map(|it| it.message.to_stored()));
    let mut verdicts = std::collections::BTreeSet::new();
    for _ in 0..30 {
        let proof = &proofs[random.below(proofs.len())];
        let list = other_list(&mut random, &root, proof);
        let path = public.save("key-list", list.to_bytes());
        for view in public.verify_json(&files, &["--key-list", &path]) {
            assert_ne!(view["verdict"], "invalid", "{}: {list:?}", view["fault"]);
            verdicts.insert(view["verdict"].to_string());
        }
    }
    assert_eq!(verdicts.len(), 2, "the lists leave some authentic, and make some consistent");

    let (witness_only, signers) = policy(&proofs[0]);
    let with_log = format!("log {}\n{witness_only}", signers[1].public());
    for (round, policy) in [&witness_only, &with_log].into_iter().cycle().take(8).enumerate() {
        let mut false_lines = Vec::new();
        let copies = proofs.iter().map(|proof| {
            let (mut message, checkpoint) =
                (proof.message.clone(), proof.message.inclusion_proof().unwrap().checkpoint);
            let signer = &signers[random.below(2)];
            let junk =
                [&signer.public().id().to_be_bytes()[..], &vec![7; [64, 72, 9][random.below(3)]]]
                    .concat();
            let is_false = random.below(3) > 0;
            let line = match is_false {
                true => format!("\u{2014} {} {}\n", signer.public().name(), BASE64.encode(&junk)),
                false => signer.cosign(&checkpoint, 1),
            };
            false_lines.push(is_false && (signer.public().name() == "w" || round % 2 == 1));
            message.seal.proof =
                Some([&message.seal.proof.unwrap()[..], line.as_bytes()].concat().into());
            message.to_stored()
        });
        let files = save_all(&public, Vec::from_iter(copies));
        let views = public.verify_json(&files, &["--witnesses", &public.save("policy", policy)]);
        for (view, is_false) in views.iter().zip(false_lines) {
            assert!(
                view["verdict"].as_str().unwrap().starts_with("authentic"),
                "{}",
                view["fault"]
            );
            assert_eq!(view["false_signers"].as_array().unwrap().len(), usize::from(is_false));
            assert!(!is_false || view["verdict"] == "authentic, not witnessed");
        }
    }
}

/// Returns each part that a holder can withhold.
fn parts(proof: &Replay) -> Vec<Withheld> {
    let of_layer = |(layer, link): (usize, &Link)| {
        let content = link.layer().unwrap();
        let fields = (0..content.private.len()).map(move |field| Withheld::Field { layer, field });
        fields.chain(content.data().map(|_| Withheld::Body(layer))).chain([Withheld::Layer(layer)])
    };
    proof.message.links.iter().enumerate().flat_map(of_layer).collect()
}

/// The seal attests this of every layer. Input is left with it if its signature is withheld.
const VOUCHED: &str = "vouched by node";
const CUT: &str = "the call was cut";

fn is_about_withholding(text: &str) -> bool {
    ["withh", "only hashed", "does not name", "unknown length"].iter().any(|it| text.contains(it))
}

/// Returns whether a status such as `502 cut after 200 OK` has the numbers of `original`, and no other names.
fn is_same_status(copy: &str, original: &str) -> bool {
    let numbers = |text: &str| text.matches(char::is_numeric).collect::<String>();
    numbers(copy) == numbers(original) && copy.split([' ', ',']).all(|word| original.contains(word))
}

/// Asserts that `copy` states nothing that `original` does not, apart from what is withheld.
fn assert_states_less(copy: &Value, original: &Value, path: &str) {
    let name = path.rsplit('/').next().unwrap();
    match (copy, original) {
        _ if copy.is_null() || copy == original => {}
        // These describe the file, and not the call.
        _ if name.contains("withheld")
            || ["file", "may_hide_query", "stored", "notes"].contains(&name) => {}
        (Value::Object(_), _) if name == "conversation" => {
            assert_eq!(copy["is_partial"], true, "{path}");
            let whole =
                copy["first"].as_array().unwrap().iter().filter(|it| it["is_complete"] == true);
            whole
                .for_each(|it| assert!(original["first"].as_array().unwrap().contains(it), "{it}"));
        }
        (Value::Object(members), _) => {
            members.iter().for_each(|(name, it)| {
                assert_states_less(it, &original[name], &format!("{path}/{name}"))
            });
        }
        (Value::Array(layers), _) if name == "layers" => {
            layers.iter().enumerate().for_each(|(at, it)| {
                assert_states_less(it, &original[at], &format!("{path}/{at}"))
            });
        }
        (Value::Array(items), Value::Array(all)) => {
            // The cause of a cut is in a layer that can be withheld.
            let is_cut = all.iter().filter_map(Value::as_str).any(|it| it.starts_with(CUT));
            let is_stated = |it: &Value| all.contains(it) || is_cut && it == CUT;
            let added =
                items.iter().filter(|it| !is_stated(it) && !is_about_withholding(&it.to_string()));
            assert_eq!(Vec::from_iter(added), [&Value::Null; 0], "{path}");
        }
        (Value::String(text), _) if is_about_withholding(text) => {}
        _ if name == "grade" && copy == VOUCHED => {}
        (Value::String(copy), _) if name == "status_name" => {
            assert!(copy.parse::<u16>().is_ok(), "{copy}")
        }
        (Value::String(copy), Value::String(original)) if name == "status_text" => {
            assert!(is_same_status(copy, original), "{copy} in place of {original}");
        }
        _ => panic!("{path} is {copy} in place of {original}"),
    }
}

/// Returns the text of each element with code on a page, which are the bodies and the messages.
fn code_of(page: &str) -> Vec<&str> {
    let blocks = page.split("<pre tabindex=\"0\"><code>").skip(1);
    blocks.map(|it| it.split("</code>").next().unwrap()).collect()
}

#[test]
fn withholding_only_removes_statements_and_says_so() {
    // [STO-13] [RCP-19] [RCP-20] [DOR-30]
    let public = Public::with_fast_log();
    let node = public.scene.node.did.parse().unwrap();
    let mut random = Random(82);
    for proof in proofs(&public) {
        let parts = parts(&proof);
        let mut sets: Vec<Vec<Withheld>> = parts.iter().map(|part| vec![*part]).collect();
        for rarity in (2..6).cycle().take(20) {
            sets.push(parts.iter().copied().filter(|_| random.below(rarity) == 0).collect());
        }
        sets.retain(|set| !set.is_empty());
        sets.insert(0, Vec::new());
        let copies: Vec<_> =
            sets.iter().map(|set| proof.withhold(set).untrusted().to_stored()).collect();
        let files = save_all(&public, copies.clone());
        let views = public.verify_json(&files, &[]);
        let text = public.verify(&files, &[]).succeeded().out();
        let texts: Vec<_> = text.split(".cmtp:\n").skip(1).collect();
        let reports = copies.into_iter().map(|copy| evaluate(copy, &Expectations::of_node(node)));
        let exchanges: Vec<_> = reports.map(|report| report.exchange.unwrap()).collect();
        let original = exchanges[0].summary(node, None);
        let whole_page = cmtp_view::page(&proof, None);
        assert!(!is_about_withholding(texts[0]), "{}", texts[0]);

        for (at, set) in sets.iter().enumerate().skip(1) {
            assert_states_less(&views[at], &views[0], &format!("{set:?}"));
            assert!(is_about_withholding(&views[at]["caveats"].to_string()), "{set:?}");

            let mut lines = texts[at].lines().filter(|line| !line.starts_with('/'));
            assert!(
                is_same_status(lines.next().unwrap(), texts[0].lines().next().unwrap()),
                "{}",
                texts[at]
            );
            for line in lines.filter(|line| !is_about_withholding(line) && !line.ends_with(VOUCHED))
            {
                let fact = line.strip_suffix(" stored").and_then(|it| it.split("; ").next());
                let is_known = |known: &str| {
                    let start = known.split("; ").next();
                    known == line || start == Some(line) || Some(known) == fact
                };
                assert!(texts[0].lines().any(is_known), "{set:?} adds: {line}");
            }
            assert!(is_about_withholding(texts[at]), "{set:?}");

            // The packages return this, and an export's statement has it.
            let summary = exchanges[at].summary(node, None);
            assert_states_less(&summary.json, &original.json, &format!("{set:?}"));
            assert!(summary.body.is_none() || summary.body == original.body, "{set:?}");
            assert!(summary.request.is_none() || summary.request == original.request, "{set:?}");

            let page = cmtp_view::page(&exchanges[at].replay, None);
            for code in code_of(&page) {
                assert!(code_of(&whole_page).iter().any(|it| it.contains(code)), "{set:?}: {code}");
            }
            assert!(
                !page.contains("order 7 is paid") && page.contains("note open caveat"),
                "{set:?}"
            );
        }
    }
}

#[test]
fn exit_code_text_and_json_give_the_same_verdict() {
    let public = Public::with_fast_log();
    let (proofs, mut random) = (proofs(&public), Random(82));
    let root = SigningKey::from_seed(&root_seed(&public.scene.node)).unwrap();
    let (other, witnesses) =
        (public.save("other", "other"), public.save("policy", policy(&proofs[0]).0));
    let certificate = rcgen::generate_simple_self_signed([]).unwrap().cert.pem();
    let (roots, peer) = (public.save("roots.pem", certificate), key(3).public().to_string());
    let mut seen = std::collections::BTreeSet::new();
    for _ in 0..70 {
        let proof = &proofs[random.below(proofs.len())];
        let list = public.save("key-list", other_list(&mut random, &root, proof).to_bytes());
        let all = [
            ["--asked", "shop/other"],
            ["--body", &other],
            ["--response", &other],
            ["--for", "Oak Lettings"],
            ["--witnesses", &witnesses],
            ["--tsa-roots", &roots],
            ["--peer", &peer],
            ["--key-list", &list],
        ];
        let chosen = all
            .iter()
            .enumerate()
            .filter(|(at, _)| random.below(if *at < 4 { 12 } else { 3 }) == 0);
        let options: Vec<_> = chosen.flat_map(|(_, option)| *option).collect();
        let mut stored = proof.message.to_stored().to_vec();
        // A proof's length differs between runs, so it must not decide which rounds damage the file.
        let draw = random.below(usize::MAX);
        let at = draw / 8 % stored.len();
        stored[at] ^= u8::from(draw.is_multiple_of(8));
        let file = [public.save("it.cmtp", stored)];
        let (text, json) = (
            public.verify(&file, &options),
            public.verify(&file, &[&options[..], &["--json"]].concat()),
        );
        let verdict = json.json()["verdict"].as_str().unwrap().to_owned();
        let exit = match verdict.as_str() {
            "authentic" => 0,
            "invalid"
            | "not the response to this request"
            | "not compared with this request"
            | "not a claim" => 4,
            _ => 5,
        };
        let said = text.exited(exit).both().replace(&format!("cmtp: {}: ", file[0]), "");
        let said =
            said.split(':').next().unwrap().replace("consistent, not authentic", "consistent");
        assert_eq!((said, json.status.code()), (verdict.clone(), Some(exit)), "{options:?}");
        seen.insert(verdict);
    }
    assert!(seen.len() >= 6, "{seen:?}");
}
