//! A dishonest forwarder changes a message from `mesh.json`, and seals it again with its own key.

use std::cell::Cell;

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::Index;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};
use serde_json::Value;

use cmtp_spec::{LayerFlags, Status, Step};

use super::{to_bytes, vectors_dir};
use crate::chain::{Chain, Link};
use crate::hash::{Digest, Salt};
use crate::key::SigningKey;
use crate::layer::Layer;
use crate::message::{Message, Replay, Verdict};
use crate::trust::Unverified;

#[test]
fn forwarder_cannot_change_what_the_peer_vouches_for() {
    // [MSH-27]
    let originals = vouched_messages();
    let config = Config { cases: CASES, failure_persistence: None, ..Config::default() };
    let mut runner =
        TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let (rejected, still_vouched) = (Cell::new(0), Cell::new(0));
    let outcome = runner.run(&(any::<Index>(), vec(mutations(), 1..3)), |(which, mutations)| {
        let original = which.get(&originals);
        let mut message = original.message.clone();
        for mutation in &mutations {
            mutation.apply(&mut message, &originals);
        }
        let Some(replay) = resealed(message) else {
            rejected.set(rejected.get() + 1);
            return Ok(());
        };
        prop_assert_eq!(replay.verdict, Verdict::Authentic);
        // Some originals share their first layers, so a graft can turn one into another.
        let found = vouched(&replay);
        prop_assert!(found.is_empty() || originals.iter().any(|it| vouched(it) == found));
        if !mutations.iter().any(|it| matches!(it, Mutation::Graft { .. })) {
            prop_assert!(found.is_empty() || found == vouched(original));
        }
        still_vouched.set(still_vouched.get() + u32::from(!found.is_empty()));
        Ok(())
    });
    outcome.unwrap();
    // Both outcomes are common, so the property is not vacuous.
    assert!(rejected.get().min(still_vouched.get()) > CASES / 50, "{rejected:?} {still_vouched:?}");
}

/// A change to a message's layers.
#[derive(Clone, Debug)]
enum Mutation {
    /// Flips bits in the stored form, if the result can be decoded.
    Flip(Index, u8),
    Status(Index, u16),
    Body(Index),
    Remove(Index),
    Swap(Index, Index),
    /// Inserts a segment with these flags.
    Segment(Index, u16),
    /// Inserts a layer of another message.
    Graft {
        at: Index,
        donor: Index,
        layer: Index,
    },
}

impl Mutation {
    fn apply(&self, message: &mut Message, donors: &[Replay]) {
        let (links, length) = (&mut message.links.clone(), message.links.len());
        let mut edit = |at: &Index, change: &dyn Fn(Layer) -> Layer| {
            if let Link::Layer(layer) = at.get_mut(links) {
                *layer = change(layer.clone());
            }
        };
        match self {
            Self::Flip(at, mask) => {
                let mut file = message.to_stored().to_vec();
                *at.get_mut(&mut file) ^= mask;
                if let Ok(read) = Unverified::from_stored(file) {
                    *links = read.into_untrusted().links;
                }
            }
            Self::Status(at, status) => edit(at, &|layer| layer.with_status(Status(*status))),
            Self::Body(at) => edit(at, &|layer| layer.with_body(Salt([0; 16]), "1.93")),
            Self::Remove(at) => drop(links.remove(at.index(length))),
            Self::Swap(at, with) => links.swap(at.index(length), with.index(length)),
            Self::Segment(at, flags) => {
                let segment = Layer::new(Step::SEGMENT, message.seal.key, 0, Salt([0; 16]));
                links.insert(at.index(length + 1), segment.with_flag(LayerFlags(*flags)).into());
            }
            Self::Graft { at, donor, layer } => {
                let graft = layer.get(&donor.get(donors).message.links).clone();
                links.insert(at.index(length + 1), graft);
            }
        }
        message.links = links.clone();
    }
}

fn mutations() -> impl Strategy<Value = Mutation> {
    let at = any::<Index>;
    let statuses = prop::sample::select(&[0, 200, 399, 400, 502][..]);
    let flags = prop::sample::select(&[0, LayerFlags::CUT.0, LayerFlags::COMPLETE.0][..]);
    prop_oneof![
        4 => (at(), 1..=u8::MAX).prop_map(|(at, mask)| Mutation::Flip(at, mask)),
        1 => (at(), statuses).prop_map(|(at, status)| Mutation::Status(at, status)),
        1 => at().prop_map(Mutation::Body),
        1 => at().prop_map(Mutation::Remove),
        1 => (at(), at()).prop_map(|(at, with)| Mutation::Swap(at, with)),
        1 => (at(), flags).prop_map(|(at, flags)| Mutation::Segment(at, flags)),
        1 => (at(), at(), at()).prop_map(|(at, donor, layer)| Mutation::Graft { at, donor, layer }),
    ]
}

/// Returns the vectors' messages that have layers with the grade *vouched by peer*.
fn vouched_messages() -> Vec<Replay> {
    let file = std::fs::read(vectors_dir().join("mesh.json")).unwrap();
    let file: Value = serde_json::from_slice(&file).unwrap();
    let groups = file["testGroups"].as_array().unwrap().iter();
    let cases = groups.flat_map(|group| group["tests"].as_array().unwrap());
    let cases = cases.filter(|case| case["grades"].to_string().contains(VOUCHED));
    let read = |case: &Value| Unverified::from_stored(to_bytes(&case["input"])).unwrap();
    cases.map(|case| resealed(read(case).into_untrusted()).unwrap()).collect()
}

/// Seals the layers with the forwarder's key, and returns the message if it is valid.
fn resealed(mut message: Message) -> Option<Replay> {
    let key = SigningKey::from_seed(&Digest::of(b"seed shop layer").0).unwrap();
    let mut chain = Chain::default();
    for link in &message.links {
        chain.push(link).ok()?;
    }
    let (status, root) = (message.status(), message.seal.keys.as_ref().unwrap().root);
    message.interims.clear();
    message.seal.hash = chain.seal(&key.public());
    let receipt = message.seal.receipt.as_mut().unwrap();
    receipt.statement.root = receipt.entry(status, chain.length(), message.seal.hash).leaf();
    receipt.signature = receipt.statement.sign(&key);
    let read = Unverified::from_stored(message.to_stored()).ok()?;
    Some(read.verify(Some(&root)).ok()?.into_inner())
}

/// Returns the hashes of the layers that a verifier shows as vouched by the peer.
fn vouched(replay: &Replay) -> Vec<Digest> {
    let numbers = (0..replay.heads.len()).filter(|&number| replay.grade_label(number) == VOUCHED);
    numbers.map(|number| replay.heads[number]).collect()
}

const VOUCHED: &str = "vouched by peer";
const CASES: u32 = 2_000;
