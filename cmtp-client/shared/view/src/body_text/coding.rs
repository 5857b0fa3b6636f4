//! Removes content codings (RFC 9110 section 8.4), in bounded memory and time.

#[cfg(not(target_arch = "wasm32"))]
pub(super) mod pieces;

use std::io::Read;

use brotli_decompressor::{BrotliDecompressStream, BrotliResult, BrotliState, StandardAlloc};
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

use crate::body_text::{BodyText, TextGap, shortened};

/// The result of [`decode`].
pub(super) struct Decoded {
    pub(super) bytes: Vec<u8>,
    /// The codings that were removed, in the order of the header.
    pub(super) removed: Vec<String>,
    /// Whether no coding is left.
    pub(super) is_plain: bool,
    pub(super) gap: Option<TextGap>,
}

/// The reason why a decoder stopped before the end of its data.
enum Stop {
    TooLarge,
    LargeWindow,
    Damaged,
}

/// Appends what it can decode to the output, and stops soon after [`BodyText::MAX`] bytes.
type Decompress = fn(&[u8], &mut Vec<u8>) -> Result<(), Stop>;

type Brotli = BrotliState<StandardAlloc, StandardAlloc, StandardAlloc>;

/// Removes the codings of a `content-encoding` header, from the last to the first.
pub(super) fn decode(body: &[u8], header: &str) -> Decoded {
    let mut decoded = Decoded {
        bytes: body[..body.len().min(BodyText::MAX)].to_vec(),
        removed: Vec::new(),
        is_plain: true,
        gap: (body.len() > BodyText::MAX).then_some(TextGap::TooLarge),
    };
    for name in names(header) {
        // The response to HEAD names a coding, but has no body.
        if decoded.bytes.is_empty() {
            break;
        }
        // A decoder's time depends on its input, which may produce no output at all.
        if decoded.removed.len() == CODINGS_MAX
            || decoded.bytes.len() / INNER_RATIO_MAX > body.len()
        {
            decoded.gap = Some(TextGap::Nested);
            decoded.is_plain = false;
            break;
        }
        let Some(decompress) = decompressor(&name) else {
            decoded.gap = Some(TextGap::UnknownCoding(shortened(&name)));
            decoded.is_plain = false;
            break;
        };
        let mut output = Vec::new();
        let result = decompress(&decoded.bytes, &mut output);
        let is_failure = result.is_err() && output.is_empty();
        let gap = match result {
            _ if output.len() > BodyText::MAX => Some(TextGap::TooLarge),
            Err(Stop::TooLarge) => Some(TextGap::TooLarge),
            Err(Stop::LargeWindow) => Some(TextGap::LargeWindow),
            Err(Stop::Damaged) => Some(TextGap::Damaged(name.clone())),
            Ok(()) => None,
        };
        // An earlier gap is the cause of this one.
        decoded.gap = decoded.gap.or(gap);
        if is_failure {
            decoded.is_plain = false;
            break;
        }
        output.truncate(BodyText::MAX);
        output.shrink_to_fit();
        decoded.bytes = output;
        decoded.removed.insert(0, name);
    }
    decoded
}

/// Returns the codings in a `content-encoding` header, from the last to the first.
fn names(header: &str) -> impl Iterator<Item = String> {
    let names = header.rsplit(',').map(|name| name.trim().to_ascii_lowercase());
    names.filter(|name| !name.is_empty() && name != "identity")
}

fn decompressor(name: &str) -> Option<Decompress> {
    match name {
        "gzip" | "x-gzip" => Some(|input, output| read(MultiGzDecoder::new(input), output)),
        "deflate" => Some(deflate),
        "br" => Some(brotli),
        "zstd" => Some(zstd),
        _ => None,
    }
}

fn read(decoder: impl Read, output: &mut Vec<u8>) -> Result<(), Stop> {
    match decoder.take(BodyText::MAX as u64 + 1).read_to_end(output) {
        Ok(_) => Ok(()),
        Err(_) => Err(Stop::Damaged),
    }
}

/// RFC 9110 demands the zlib format, but some servers omit its header.
fn deflate(mut input: &[u8], output: &mut Vec<u8>) -> Result<(), Stop> {
    // RFC 1950 section 2.2: the method is 8, and the header is a multiple of 31.
    let header = input.first_chunk().copied().map(u16::from_be_bytes);
    if header.is_some_and(|header| header & 0x0f00 == 0x0800 && header % 31 == 0) {
        read(ZlibDecoder::new(&mut input), output)?;
    } else {
        read(DeflateDecoder::new(&mut input), output)?;
    }
    if input.is_empty() { Ok(()) } else { Err(Stop::Damaged) }
}

fn brotli(input: &[u8], output: &mut Vec<u8>) -> Result<(), Stop> {
    continue_brotli(&mut brotli_state(), input, output, BodyText::MAX)
}

fn brotli_state() -> Brotli {
    // The strict decoder allows the windows of RFC 7932, up to 16 MiB. The other allows 1 GiB.
    let alloc = StandardAlloc::default;
    BrotliState::new_strict(alloc(), alloc(), alloc())
}

/// Appends what `input` adds to the output, and stops soon after `max` bytes. A cut stream counts as damaged, but
/// can be continued.
fn continue_brotli(
    state: &mut Brotli,
    input: &[u8],
    output: &mut Vec<u8>,
    max: usize,
) -> Result<(), Stop> {
    let mut unread = input.len();
    let mut offset = 0;
    let mut total = 0;
    let mut chunk = vec![0; 1 << 16];
    while output.len() <= max {
        let mut room = chunk.len();
        let mut written = 0;
        let result = BrotliDecompressStream(
            &mut unread,
            &mut offset,
            input,
            &mut room,
            &mut written,
            &mut chunk,
            &mut total,
            state,
        );
        output.extend_from_slice(&chunk[..written]);
        match result {
            BrotliResult::NeedsMoreOutput => {}
            // The decoder of a cut stream still has output.
            BrotliResult::NeedsMoreInput if written > 0 => {}
            BrotliResult::ResultSuccess if unread == 0 => return Ok(()),
            _ => return Err(Stop::Damaged),
        }
    }
    Err(Stop::TooLarge)
}

fn zstd(mut input: &[u8], output: &mut Vec<u8>) -> Result<(), Stop> {
    let mut decoder = FrameDecoder::new();
    decoder.set_max_window_size(BodyText::MAX as u64);
    while !input.is_empty() {
        match decoder.reset(&mut input) {
            Ok(()) => zstd_frame(&mut decoder, &mut input, output)?,
            Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
                length,
                ..
            })) => input = input.get(length as usize..).ok_or(Stop::Damaged)?,
            Err(FrameDecoderError::WindowSizeTooBig { .. }) => return Err(Stop::LargeWindow),
            Err(_) => return Err(Stop::Damaged),
        }
    }
    Ok(())
}

fn zstd_frame(
    decoder: &mut FrameDecoder,
    input: &mut &[u8],
    output: &mut Vec<u8>,
) -> Result<(), Stop> {
    let one_block = || BlockDecodingStrategy::UptoBlocks(1);
    while !decoder.is_finished() {
        let is_damaged = decoder.decode_blocks(&mut *input, one_block()).is_err();
        // The decoder holds a window of output back until its frame ends.
        if is_damaged && decoder.decode_blocks(&ZSTD_END[..], one_block()).is_err() {
            return Err(Stop::Damaged);
        }
        if decoder.collect_to_writer(&mut *output).is_err() || is_damaged {
            return Err(Stop::Damaged);
        }
        if output.len() > BodyText::MAX {
            return Err(Stop::TooLarge);
        }
    }
    match decoder.get_checksum_from_data() {
        Some(stated) if Some(stated) != decoder.get_calculated_checksum() => Err(Stop::Damaged),
        _ => Ok(()),
    }
}

/// A proxy may compress a compressed response again.
const CODINGS_MAX: usize = 2;
/// The most input of the inner decoder, as a multiple of the body. Compressed data hardly shrinks again.
const INNER_RATIO_MAX: usize = 4;
/// An empty last block, and room for a checksum (RFC 8878 section 3.1.1).
const ZSTD_END: [u8; 7] = [1, 0, 0, 0, 0, 0, 0];
