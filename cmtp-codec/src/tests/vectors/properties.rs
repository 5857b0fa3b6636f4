//! Property tests over arbitrary bytes and messages.

use bytes::BytesMut;
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::{Index, select};

use cmtp_spec::{FrameType, binding, limits};

use super::frames::encoded;
use super::samples::{parts, samples, small};
use crate::assemble::{Assembler, Source};
use crate::chain::{Chain, Link, LinkError};
use crate::error::DecodeError;
use crate::frame::{Frame, FrameReader};
use crate::framing;
use crate::hash::Digest;
use crate::key::PublicKey;
use crate::message::{Message, ProcessVerdict, Verdict};
use crate::redact::Withheld;
use crate::trust::Unverified;

proptest! {
    #[test]
    fn bytes_never_panic(bytes in frame_like()) {
        for source in [Source::Request, Source::Answer, Source::Stored] {
            let mut reader = FrameReader::new(0);
            reader.push(&bytes);
            let mut assembler = Assembler::new(source, limits::BODY_MAX);
            while let Ok(Some(frame)) = reader.next_frame() {
                if assembler.take(frame).is_err() {
                    break;
                }
            }
            let _complete = assembler.finish();
        }
        let file = [&binding::STORED_MAGIC[..], &[0], &bytes].concat();
        for file in [bytes, file] {
            if let Ok(message) = Unverified::from_stored(file.clone()) {
                // [CNV-5]
                prop_assert_eq!(&message.untrusted().to_stored()[..], &file);
                let _verdict = message.verify(None);
            }
        }
    }

    #[test]
    fn frames_in_any_order_never_panic(
        sample in samples(),
        order in vec(any::<Index>(), 0..24),
    ) {
        let frames = frames_of(&sample.message);
        for source in [Source::Request, Source::Answer, Source::Stored] {
            let mut assembler = Assembler::new(source, limits::BODY_MAX);
            for at in &order {
                let _part_or_error = assembler.take(at.get(&frames).clone());
            }
            let _complete = assembler.finish();
        }
    }

    #[test]
    fn chunk_boundaries_do_not_matter(
        bytes in frame_like(),
        sample in samples(),
        cuts in vec(1..200_usize, 1..40),
    ) {
        for bytes in [bytes, sample.message.to_stored()[9..].to_vec()] {
            let whole = frames_read([&bytes[..]]);
            let (mut rest, mut pieces) = (&bytes[..], Vec::new());
            for cut in cuts.iter().cycle().take(4096) {
                let (piece, after) = rest.split_at(*cut.min(&rest.len()));
                pieces.push(piece);
                rest = after;
            }
            prop_assert_eq!(frames_read(pieces.into_iter().chain([rest])), whole);
        }
    }

    #[test]
    fn decoded_files_encode_to_the_same_bytes(sample in samples(), edits in vec(edits(), 0..3)) {
        // [CNV-5]
        let mut file = sample.message.to_stored().to_vec();
        for edit in &edits {
            edit.apply(&mut file);
        }
        if let Ok(message) = Unverified::from_stored(file.clone()) {
            prop_assert_eq!(&message.untrusted().to_stored()[..], &file);
        } else {
            prop_assert!(!edits.is_empty());
        }
    }

    #[test]
    fn generated_messages_are_authentic(sample in samples()) {
        let file = sample.message.to_stored();
        let read = Unverified::from_stored(file).unwrap();
        prop_assert_eq!(read.untrusted(), &sample.message);
        let replay = read.clone().verify(None).unwrap();
        prop_assert_eq!(replay.verdict, Verdict::Consistent);
        let replay = read.verify(Some(&sample.root)).unwrap();
        prop_assert_eq!(&replay.heads, &sample.heads);
        prop_assert_eq!(replay.verdict, Verdict::Authentic);
        prop_assert_eq!(&replay.process, &ProcessVerdict::Follows);
        let saved = Unverified::from_stored(replay.to_saved().to_stored()).unwrap();
        prop_assert_eq!(saved.verify(Some(&sample.root)).unwrap().verdict, Verdict::Authentic);
    }

    #[test]
    fn flipped_byte_is_detected(
        sample in samples(),
        parts in vec(parts(), 0..4),
        flips in vec((any::<Index>(), 1..=u8::MAX), 16),
    ) {
        // [RCP-4] [RCP-5] [HSH-5]
        let replay = Unverified::new(sample.message).verify(Some(&sample.root)).unwrap();
        let message = replay.withhold(&parts).into_untrusted();
        let file = message.to_stored();
        for (at, mask) in flips {
            let at = at.index(file.len());
            let seen = !is_authentic_once_flipped(&file, at, mask, &sample.root);
            prop_assert!(seen, "byte {at} ^ {mask:#x}");
        }
    }

    #[test]
    fn withholding_changes_no_hash(sample in samples(), parts in vec(parts(), 0..8)) {
        // [STO-8]
        let replay = Unverified::new(sample.message).verify(Some(&sample.root)).unwrap();
        let redacted = replay.withhold(&parts);
        let file = redacted.untrusted().to_stored();
        prop_assert_eq!(&Unverified::from_stored(file).unwrap(), &redacted);
        let again = redacted.verify(Some(&sample.root)).unwrap();
        prop_assert_eq!(&again.heads, &replay.heads);
        prop_assert_eq!(again.verdict, replay.verdict);
        prop_assert_eq!(&again.process, &replay.process);
    }

    #[test]
    fn core_is_valid_only_at_its_position(sample in samples(), at in any::<Index>(), prev: [u8; 32]) {
        // [FRM-11]
        let replay = Unverified::new(sample.message).verify(None).unwrap();
        let place = at.index(replay.heads.len());
        let redacted = replay.withhold(&[Withheld::Layer(place)]).into_untrusted();
        let mut chain = Chain::default();
        for link in &redacted.links[..place] {
            chain.push(link).unwrap();
        }
        let Link::Core(core) = redacted.links[place] else { panic!("the layer is withheld") };
        let (mut moved, mut after_another) = (core, core);
        moved.core.number += 1;
        after_another.core.prev = Digest(prev);
        for wrong in [moved, after_another] {
            prop_assert_eq!(chain.push(&Link::Core(wrong)), Err(LinkError::ForeignCore));
        }
        prop_assert_eq!(chain.push(&Link::Core(core)), Ok(replay.heads[place]));
    }
}

#[test]
fn every_flipped_bit_of_a_small_message_is_detected() {
    // [FRM-15] No hash covers item types. One flipped bit turns `heads` into `proof`, and only the
    // check of its content catches that.
    let sample = small();
    let file = sample.message.to_stored();
    for at in 0..file.len() {
        for mask in (0..8).map(|bit| 1 << bit) {
            let seen = !is_authentic_once_flipped(&file, at, mask, &sample.root);
            assert!(seen, "byte {at} ^ {mask:#x}");
        }
    }
}

fn is_authentic_once_flipped(file: &[u8], at: usize, mask: u8, root: &PublicKey) -> bool {
    let mut file = file.to_vec();
    file[at] ^= mask;
    let Ok(message) = Unverified::from_stored(file) else { return false };
    message.verify(Some(root)).is_ok_and(|replay| replay.verdict == Verdict::Authentic)
}

/// Reads frames until the first error or the end of the input.
fn frames_read<'a>(
    pieces: impl IntoIterator<Item = &'a [u8]>,
) -> (Vec<Frame>, u64, Option<DecodeError>) {
    let (mut reader, mut frames) = (FrameReader::new(0), Vec::new());
    for piece in pieces {
        reader.push(piece);
        loop {
            match reader.next_frame() {
                Ok(Some(frame)) => frames.push(frame),
                Ok(None) => break,
                Err(error) => return (frames, reader.skipped(), Some(error)),
            }
        }
    }
    (frames, reader.skipped(), None)
}

fn frames_of(message: &Message) -> Vec<Frame> {
    let file = message.to_stored();
    frames_read([&file[9..]]).0
}

/// Generates frame-like bytes, which reach the payload parsers more often than random noise.
fn frame_like() -> impl Strategy<Value = Vec<u8>> {
    let noise = vec(any::<u8>(), 0..80);
    let known = (select(FrameType::ALL), noise.clone()).prop_map(|(frame, payload)| {
        let mut out = BytesMut::new();
        framing::write(frame, &mut out, |out| out.extend_from_slice(&payload));
        out.to_vec()
    });
    let edited = (samples(), any::<Index>(), edits()).prop_map(|(sample, at, edit)| {
        let mut bytes = encoded(at.get(&frames_of(&sample.message))).to_vec();
        edit.apply(&mut bytes);
        bytes
    });
    let whole = samples().prop_map(|sample| sample.message.to_stored()[9..].to_vec());
    let piece = prop_oneof![1 => noise, 2 => known, 3 => edited, 1 => whole];
    vec(piece, 0..4).prop_map(|pieces| pieces.concat())
}

/// A mutation of a byte string.
#[derive(Clone, Debug)]
enum Edit {
    Flip(Index, u8),
    Insert(Index, u8),
    Remove(Index),
    Cut(Index),
}

impl Edit {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::Insert(at, byte) => bytes.insert(at.index(bytes.len() + 1), *byte),
            _ if bytes.is_empty() => {}
            Self::Flip(at, mask) => {
                let at = at.index(bytes.len());
                bytes[at] ^= mask;
            }
            Self::Remove(at) => {
                bytes.remove(at.index(bytes.len()));
            }
            Self::Cut(at) => bytes.truncate(at.index(bytes.len())),
        }
    }
}

fn edits() -> impl Strategy<Value = Edit> {
    prop_oneof![
        6 => (any::<Index>(), 1..=u8::MAX).prop_map(|(at, mask)| Edit::Flip(at, mask)),
        1 => any::<(Index, u8)>().prop_map(|(at, byte)| Edit::Insert(at, byte)),
        1 => any::<Index>().prop_map(Edit::Remove),
        1 => any::<Index>().prop_map(Edit::Cut),
    ]
}
