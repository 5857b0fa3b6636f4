//! Streams: frames, parts and errors do not depend on how the bytes are split in transit.

use std::iter;

use bytes::Bytes;

use cmtp_codec::{
    Assembler, Body, Chain, DecodeError, DecodeErrorKind, Frame, FrameReader, Link, Part, Source,
};
use cmtp_spec::Step;

/// Reads a stream whole, in chunks and, if it is short, byte by byte. The first four bytes are the
/// chunk sizes minus one, used in rotation.
///
/// - `[CNV-4]` The frames, the error and its position do not depend on the splits. The result *need
///   more* persists until more bytes arrive.
/// - Parts that an assembler accepts are within its limits, correctly positioned, and hashable.
pub fn message(data: &[u8]) {
    let Some((sizes, bytes)) = data.split_first_chunk::<4>() else { return };
    let whole = Reading::of(iter::once(bytes), Push::Owned);
    let pieces = cut(bytes, sizes);
    for push in [Push::Copied, Push::Owned] {
        assert_eq!(Reading::of(pieces.iter().copied(), push), whole);
    }
    if bytes.len() <= SHORT {
        assert_eq!(Reading::of(bytes.chunks(1), Push::Copied), whole);
    }
    assert!(whole.offset <= bytes.len() as u64);
    for source in [Source::Request, Source::Answer, Source::Stored] {
        assemble(source, &whole);
    }
}

fn cut<'a>(mut bytes: &'a [u8], sizes: &[u8]) -> Vec<&'a [u8]> {
    let mut sizes = sizes.iter().cycle();
    let mut pieces = Vec::new();
    while let (false, Some(&size)) = (bytes.is_empty(), sizes.next()) {
        let (piece, rest) = bytes.split_at(bytes.len().min(usize::from(size) + 1));
        pieces.push(piece);
        bytes = rest;
    }
    pieces
}

/// Method of feeding bytes to a reader.
#[derive(Clone, Copy)]
enum Push {
    Copied,
    Owned,
}

/// A reader's complete output for a stream.
#[derive(Debug, PartialEq)]
struct Reading {
    frames: Vec<Frame>,
    error: Option<DecodeError>,
    offset: u64,
    skipped: u64,
}

impl Reading {
    fn of<'a>(pieces: impl Iterator<Item = &'a [u8]>, push: Push) -> Self {
        let mut reader = FrameReader::new(0).with_input();
        let (mut frames, mut error, mut pushed) = (Vec::new(), None, 0);
        for piece in pieces {
            match push {
                Push::Copied => reader.push(piece),
                Push::Owned => reader.push_bytes(Bytes::copy_from_slice(piece)),
            }
            pushed += piece.len() as u64;
            loop {
                match reader.next_frame() {
                    Ok(Some(frame)) => frames.push(frame),
                    Ok(None) => break,
                    Err(found) => {
                        error = Some(found);
                        break;
                    }
                }
            }
            if let Some(error) = error {
                assert!(error.offset <= pushed, "{error} is beyond the bytes that came");
                break;
            }
            assert_eq!(reader.next_frame(), Ok(None));
            assert_eq!(reader.is_within_frame(), reader.offset() < pushed);
        }
        Self { frames, error, offset: reader.offset(), skipped: reader.skipped() }
    }
}

fn assemble(source: Source, reading: &Reading) {
    let mut assembler = Assembler::new(source, BODY_MAX);
    let mut chain = Chain::default();
    let (mut links, mut sealed, mut has_secrets) = (0, false, false);
    let (mut is_after_input, mut has_last_piece) = (false, false);
    for frame in reading.frames.iter().cloned() {
        let was_open = assembler.open_layer().is_some();
        let is_first = matches!(frame, Frame::First);
        let part = match assembler.take(frame) {
            Ok(part) => part,
            Err(DecodeErrorKind::AfterSeal) => {
                assert!(sealed);
                break;
            }
            Err(_broken) => break,
        };
        assert!(!sealed, "{part:?} after SEAL");
        match part {
            Some(Part::Auth(_)) => assert!(source == Source::Request && links == 0),
            Some(Part::Link(link)) => {
                links += 1;
                is_after_input = link.step() == Step::INPUT;
                assert!(source != Source::Request || links == 1);
                check_link(&link, source);
                // A core names its position and a signature its signer, so not every link continues
                // the chain.
                if chain.push(&link).is_err() {
                    chain = Chain::default();
                }
            }
            Some(Part::Interim(_)) => assert!(source != Source::Request),
            Some(Part::Seal(seal)) => {
                assert!(source != Source::Request && (seal.receipt.is_some() != seal.unlogged));
                sealed = true;
            }
            Some(Part::Secrets(secrets)) => {
                // [FRM-21] [FRM-22] A response does not repeat the origin.
                assert!(source != Source::Stored && !secrets.is_empty() && !has_secrets);
                // [DUP-3] Or it follows an input layer.
                assert!(
                    !was_open && (links == i32::from(source == Source::Request) || is_after_input)
                );
                has_secrets = true;
            }
            Some(Part::Input(piece)) => {
                // [DUP-2] [DUP-4]
                assert!(source == Source::Request && links == 1 && !was_open && !has_last_piece);
                has_last_piece = piece.total.is_some();
                assert!(has_last_piece || !piece.data.is_empty());
            }
            Some(Part::Credit(size)) => assert!(source == Source::Answer && !was_open && size > 0),
            Some(other) => panic!("an unknown part: {other:?}"),
            // [FRM-23]
            None if is_first => assert!(source == Source::Request && links == 0 && !was_open),
            None => assert!(was_open || assembler.open_layer().is_some()),
        }
    }
    if assembler.finish().is_ok() {
        assert!(assembler.open_layer().is_none());
        assert_eq!(sealed, source != Source::Request);
    }
}

fn check_link(link: &Link, source: Source) {
    let Link::Layer(layer) = link else {
        assert_eq!(source, Source::Stored);
        return;
    };
    match &layer.body {
        Body::Present { data, .. } => assert!(data.len() as u64 <= BODY_MAX),
        // [DUP-11]
        Body::Withheld(_) if layer.step == Step::INPUT => assert_ne!(source, Source::Request),
        Body::Withheld(_) => assert_eq!(source, Source::Stored),
        Body::Absent => {}
    }
    if source != Source::Stored {
        assert!(layer.private.iter().all(|private| private.field().is_some()));
    }
}

/// Maximum length for byte-by-byte reading, which would be slow on longer streams.
const SHORT: usize = 1_024;

/// Small, so that inputs reach it.
const BODY_MAX: u64 = 300;
