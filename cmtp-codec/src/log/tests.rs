//! Tests of notes and proofs over locally built trees.

use cmtp_spec::binding;

use super::*;
use crate::key::{SignatureError, SigningKey};
use crate::merkle::{Tree, leaf};

fn signer(name: &str, kind: NoteKind, seed: u8) -> NoteSigner {
    NoteSigner::new(name, kind, SigningKey::from_seed(&[seed; 32]).unwrap()).unwrap()
}

fn leaves(count: usize) -> Vec<Digest> {
    (0..count).map(|number| leaf(&number.to_be_bytes())).collect()
}

fn checkpoint(origin: &str, count: usize) -> Checkpoint {
    let root = Tree::new(leaves(count)).root();
    Checkpoint { origin: origin.to_owned(), size: count as u64, root }
}

/// The example from Go's `golang.org/x/mod/sumdb/note`.
#[test]
fn third_party_note_verifies() {
    let key: VerifierKey =
        "PeterNeumann+c74f20a3+ARpc2QcUPDhMQegwxbzhKqiBfsVkmqq/LDE4izWy10TW".parse().unwrap();
    let text = "If you think cryptography is the answer to your problem,\n\
                then you don't know what your problem is.\n";
    let line = "\u{2014} PeterNeumann x08go/ZJkuBS9UG/SffcvIAQxVBtiFupLLr8pAcElZInNIuGUgYN1FFYC2pZSNXgKvqfqdngotpRZb6KE6RyyBwJnAM=";
    let signature = signed_note::Signature::from_bytes(line.as_bytes()).unwrap();
    assert_eq!(signature.id(), key.id());
    assert_eq!(key.check(text, signature.signature()), Ok(0));
    let other = text.replace("you", "we");
    assert_eq!(key.check(&other, signature.signature()), Err(SignatureError::Mismatch));
}

#[test]
fn checkpoint_is_bound_to_its_log_and_canonical() {
    // [LOG-3] [LOG-4]
    let log = signer("cmtp/x/0", NoteKind::Ed25519, 1);
    let signed = checkpoint("cmtp/x/0", 5).sign(&log);
    let read = SignedCheckpoint::parse(signed.note()).unwrap();
    assert_eq!(read.verify(log.public()).unwrap().size, 5);
    let foreign = signer("cmtp/x/0", NoteKind::Ed25519, 2);
    assert_eq!(read.verify(foreign.public()), Err(CheckpointError::NotSigned));
    let other = signer("cmtp/y/0", NoteKind::Ed25519, 1);
    assert_eq!(read.verify(other.public()), Err(CheckpointError::OtherOrigin));
    let forged = signed.note().replacen("\n5\n", "\n6\n", 1);
    let forged = SignedCheckpoint::parse(&forged).unwrap();
    let bad = CheckpointError::Signature(SignatureError::Mismatch);
    assert_eq!(forged.verify(log.public()), Err(bad));
    for (from, to) in
        [("\n5\n", "\n05\n"), ("\n5\n", "\n+5\n"), ("=\n", "\n"), ("\n5\n", "\n5\nx\n")]
    {
        let text = signed.note().replacen(from, to, 1);
        assert_eq!(SignedCheckpoint::parse(&text), Err(CheckpointError::Malformed), "{to:?}");
    }
    assert!(SignedCheckpoint::parse(&(signed.note().to_owned() + "\n")).is_err());
}

#[test]
fn proof_verifies_only_for_its_entry() {
    // [LOG-9] [LOG-11]
    let log = signer("cmtp/x/0", NoteKind::Ed25519, 1);
    for count in 1..20 {
        let tree = Tree::new(leaves(count));
        for index in 0..count {
            let proof = LogProof {
                index: index as u64,
                path: tree.path(index),
                checkpoint: checkpoint("cmtp/x/0", count).sign(&log),
            };
            let read = LogProof::parse(&proof.to_string()).unwrap();
            assert_eq!(read, proof);
            let leaf = leaves(count)[index];
            assert_eq!(read.verify(leaf, log.public()).unwrap().size, count as u64);
            let wrong = LogProofError::OtherEntry { index: index as u64 };
            assert_eq!(read.verify(Digest::ZERO, log.public()), Err(wrong));
            let moved = LogProof { index: proof.index + 1, ..proof.clone() };
            assert!(moved.verify(leaf, log.public()).is_err(), "{index} of {count}");
        }
    }
    let text = format!("{}\nextra AA==\nindex 0\n\n", binding::TLOG_PROOF_HEADER);
    assert_eq!(LogProof::parse(&text), Err(LogProofError::Malformed));
}

#[test]
fn truncated_or_rewritten_log_is_detected() {
    // [LOG-7]
    let log = signer("cmtp/x/0", NoteKind::Ed25519, 1);
    let known = checkpoint("cmtp/x/0", 4);
    // The tree of 4 is the left half of the tree of 8, so the proof is the right half.
    let right = Tree::new(leaves(8)[4..].to_vec()).root();
    let growth =
        Growth { old: 4, path: vec![right], checkpoint: checkpoint("cmtp/x/0", 8).sign(&log) };
    let growth = Growth::parse(&growth.to_string()).unwrap();
    assert_eq!(growth.verify(Some(&known), log.public()).unwrap().size, 8);
    assert_eq!(growth.verify(None, log.public()).unwrap().size, 8);
    let rewritten = Checkpoint { root: Digest([9; 32]), ..known.clone() };
    let forked = Err(GrowthError::Forked { known: 4, size: 8 });
    assert_eq!(growth.verify(Some(&rewritten), log.public()), forked);
    let more = checkpoint("cmtp/x/0", 9);
    let smaller = Err(GrowthError::Smaller { known: 9, size: 8 });
    assert_eq!(growth.verify(Some(&more), log.public()), smaller);
    let same = Growth { old: 8, path: Vec::new(), ..growth.clone() };
    assert!(same.verify(Some(&checkpoint("cmtp/x/0", 8)), log.public()).is_ok());
    let fork = Checkpoint { root: Digest([9; 32]), ..checkpoint("cmtp/x/0", 8) };
    let forked = Err(GrowthError::Forked { known: 8, size: 8 });
    assert_eq!(same.verify(Some(&fork), log.public()), forked);
    let from = Err(GrowthError::OtherSize { known: 4, old: 8 });
    assert_eq!(same.verify(Some(&known), log.public()), from);
}

#[test]
fn empty_tree_has_one_root() {
    // [LOG-24]
    let log = signer("cmtp/x/0", NoteKind::Ed25519, 1);
    let nothing = Checkpoint { origin: "cmtp/x/0".into(), size: 0, root: Digest::of(&[]) };
    let empty = |root| {
        let checkpoint = Checkpoint { root, ..nothing.clone() }.sign(&log);
        let growth = Growth { old: 0, path: Vec::new(), checkpoint };
        growth.verify(Some(&nothing), log.public()).map(|it| it.into_inner())
    };
    assert_eq!(empty(nothing.root), Ok(nothing.clone()));
    assert_eq!(empty(Digest([1; 32])), Err(GrowthError::Forked { known: 0, size: 0 }));
}

#[test]
fn a_policy_counts_witnesses_once_each() {
    // [LOG-12] [LOG-13]
    let log = signer("cmtp/x/0", NoteKind::Ed25519, 1);
    let witnesses: Vec<_> =
        (2..5).map(|seed| signer(&format!("w{seed}"), NoteKind::Cosignature, seed)).collect();
    let lines: Vec<_> = witnesses
        .iter()
        .map(|it| format!("witness {} {}\n", it.public().name(), it.public()))
        .collect();
    let text = format!("# who counts\n{}group g 2 w2 w3 w4\nquorum g\n", lines.concat());
    let policy: Policy = text.parse().unwrap();
    let mut signed = checkpoint("cmtp/x/0", 5).sign(&log);
    let checkpoint = signed.untrusted().clone();
    assert!(!policy.judge(&signed).unwrap().is_quorum);
    let line = witnesses[0].sign(&checkpoint, 1_700_000_000);
    signed = signed.with_signatures(&line).unwrap().with_signatures(&line).unwrap();
    assert!(!policy.judge(&signed).unwrap().is_quorum, "the same one twice is one");
    signed = signed.with_signatures(&witnesses[2].sign(&checkpoint, 1_700_000_001)).unwrap();
    let cosigned = policy.judge(&signed).unwrap();
    let expected = vec![("w2".to_owned(), 1_700_000_000), ("w4".to_owned(), 1_700_000_001)];
    assert_eq!((cosigned.witnesses, cosigned.is_quorum), (expected, true));
    let bad = format!("{}group g 2 w2 w3\nquorum g\nquorum none\n", lines.concat());
    for text in ["", "quorum x", "witness", "group g 1 x\nquorum g", &bad] {
        assert!(text.parse::<Policy>().is_err(), "{text:?}");
    }
    assert!(!"quorum none".parse::<Policy>().unwrap().asks_for_witnesses());
}

#[test]
fn origins_are_canonical() {
    // [LOG-1]
    let node = SigningKey::from_seed(&[7; 32]).unwrap().public();
    assert_eq!(parse_log_origin(&log_origin(&node, 3)), Some((node, 3)));
    let origin = log_origin(&node, 3);
    for bad in [origin.replace("/3", "/03"), origin.replace("/3", ""), origin.replace("cmtp", "x")]
    {
        assert_eq!(parse_log_origin(&bad), None, "{bad}");
    }
}

/// Builds a post-quantum cosignature line: key ID, time and 2,420 bytes of signature.
fn long_line(name: &str) -> String {
    format!("\u{2014} {name} {}\n", data_encoding::BASE64.encode(&[6; 4 + 8 + 2420]))
}

#[test]
fn unknown_signature_types_are_skipped() {
    // [LOG-15] [LOG-26]
    let log = signer("cmtp/x/0", NoteKind::Ed25519, 1);
    let witness = signer("w1.example", NoteKind::Cosignature, 2);
    let tree = checkpoint("cmtp/x/0", 5);
    let mut note = tree.clone().sign(&log).note().to_owned();
    for number in 0..16 {
        note += &long_line(&format!("pq{number}.example"));
    }
    note += &witness.sign(&tree, 7);
    assert_eq!(SignedCheckpoint::parse(&note), Err(CheckpointError::Malformed), "as nodes have it");
    let read = SignedCheckpoint::parse_foreign(&note).unwrap();
    assert_eq!(read.verify(log.public()).unwrap().size, 5);
    assert_eq!(read.signed_by(witness.public()), Ok(Some(7)));
    let key = format!("+{}", data_encoding::BASE64.encode(&[&[6][..], &[9; 1312]].concat()));
    let policy = |quorum: &str| {
        format!("witness a {}\nwitness b pq.example+01020304{key}\n{quorum}", witness.public())
    };
    let judge = |text: &str| text.parse::<Policy>().unwrap().judge(&read).unwrap();
    assert!(judge(&policy("group g any a b\nquorum g\n")).is_quorum);
    assert!(!judge(&policy("group g all a b\nquorum g\n")).is_quorum, "it counts as no signature");
    assert!(!judge(&format!("log cmtp/x/0+01020304{key}\nquorum none\n")).is_log);
    let twice = format!("{}witness c other.example+05060708{key}\nquorum none\n", policy(""));
    assert_eq!(twice.parse::<Policy>().unwrap_err().kind, PolicyErrorKind::Twice);
}

#[test]
fn foreign_checkpoint_may_have_extension_lines() {
    let key = SigningKey::from_seed(&[1; 32]).unwrap();
    let log = signer("b\u{fc}cher.example/log", NoteKind::Ed25519, 1);
    let tree = checkpoint(log.public().name(), 5);
    let text = format!("{}opaque to everybody\nand more\n", tree.text());
    let mut signature = log.public().id().to_be_bytes().to_vec();
    signature.extend(key.sign_bytes(text.as_bytes()).0);
    let line = data_encoding::BASE64.encode(&signature);
    let note = format!("{text}\n\u{2014} {} {line}\n", log.public().name());
    assert!(SignedCheckpoint::parse(&note).is_err());
    let read = SignedCheckpoint::parse_foreign(&note).unwrap();
    assert!(!read.is_bare());
    assert_eq!(*read.verify(log.public()).unwrap(), tree);
    // A witness signs the extension lines too, and its stored note parses again.
    let witness = signer("w.example", NoteKind::Cosignature, 2);
    let kept = read.signed_only_by(log.public()).unwrap();
    let kept = kept.with_signatures(&witness.cosign(&read, 9)).unwrap();
    let kept = SignedCheckpoint::parse_foreign(kept.note()).unwrap();
    assert_eq!(kept.signed_by(witness.public()), Ok(Some(9)));
    for (from, to) in
        [("opaque to everybody\n", "\n"), ("\n5\n", "\n05\n"), ("example/log", "example log")]
    {
        assert!(SignedCheckpoint::parse_foreign(&note.replace(from, to)).is_err(), "{to:?}");
    }
}
