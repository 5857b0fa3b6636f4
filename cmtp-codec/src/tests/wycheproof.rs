//! Runs all of Project Wycheproof's Ed25519 cases through the codec's signature check.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;

use wycheproof::TestResult;
use wycheproof::eddsa::{TestFlag, TestName, TestSet};

use crate::crypto::portable;
use crate::key::{PrecomputedKey, PublicKey, Signature};

#[test]
fn ed25519_cases_give_the_expected_result() {
    // [SIG-1] [SIG-4] Chapter 5 is not stricter on any of these cases. None is merely `acceptable`,
    // and none has a small-order (SIG-3) or non-canonical (SIG-2) key, on which implementations
    // differ. signature.json covers those.
    let set = TestSet::load(TestName::Ed25519).unwrap();
    let mut flags: BTreeMap<String, (usize, usize)> = BTreeMap::new();
    let (mut count, mut wrong) = (0, Vec::new());
    for group in &set.test_groups {
        let key = PublicKey(group.key.pk.as_slice().try_into().unwrap());
        assert_eq!(key.check(), Ok(()), "each key of the set is one that chapter 5 takes");
        let precomputed = PrecomputedKey::new(key).unwrap();
        for test in &group.tests {
            // A signature of the wrong length is rejected before any key is used.
            let signature = <[u8; 64]>::try_from(test.sig.as_slice()).map(Signature);
            let is_accepted =
                signature.is_ok_and(|signature| key.verify_bytes(&test.msg, &signature).is_ok());
            // WebAssembly uses the portable backend.
            let elsewhere =
                signature.is_ok_and(|signature| portable::verify(&key.0, &test.msg, &signature.0));
            assert_eq!(elsewhere, is_accepted, "{}", test.tc_id);
            let with_table = signature
                .is_ok_and(|signature| precomputed.verify_bytes(&test.msg, &signature).is_ok());
            assert_eq!(with_table, is_accepted, "{}", test.tc_id);
            let expected = match test.result {
                TestResult::Valid => true,
                TestResult::Invalid => false,
                TestResult::Acceptable => unreachable!("{} is neither valid nor not", test.tc_id),
            };
            if is_accepted != expected {
                wrong.push(format!("{} ({}): {expected} expected", test.tc_id, test.comment));
            }
            for flag in &test.flags {
                let (accepted, rejected) = flags.entry(format!("{flag:?}")).or_default();
                *if is_accepted { accepted } else { rejected } += 1;
            }
            count += 1;
        }
    }
    println!("wycheproof: {count} Ed25519 cases, by flag (accepted, rejected): {flags:?}");
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    assert_eq!(count, set.number_of_tests);
    // Fail if the set changes, so that new cases get reviewed.
    let known = [
        TestFlag::CompressedSignature,
        TestFlag::InvalidEncoding,
        TestFlag::InvalidKnownTestVector,
        TestFlag::InvalidSignature,
        TestFlag::KnownTestVector,
        TestFlag::SignatureMalleability,
        TestFlag::SignatureWithGarbage,
        TestFlag::TinkOverflow,
        TestFlag::TruncatedSignature,
        TestFlag::Valid,
    ];
    let known: Vec<_> = known.iter().map(|flag| format!("{flag:?}")).collect();
    assert!(flags.keys().eq(known.iter()), "{flags:?}");
}
