//! Removes the content coding of a stream, one piece at a time.

use std::fmt;

use flate2::{Decompress, FlushDecompress, Status};

use crate::body_text::TextGap;
use crate::body_text::coding::{Brotli, Stop, brotli_state, continue_brotli, decode, names};

/// The decoder of one stream. Invalid data has no output.
pub(crate) struct PieceDecoder(Method);

enum Method {
    Gzip(Decompress),
    Deflate(Decompress),
    Brotli(Box<Brotli>),
    /// Decodes all pieces again. The decoder for zstd holds a window of output back until it is ended.
    Again {
        codings: String,
        body: Vec<u8>,
        returned: usize,
    },
    /// There is no supported coding.
    Nothing,
}

impl PieceDecoder {
    /// Creates the decoder for a `content-encoding` header, and a stream that begins with `start`.
    pub(crate) fn new(codings: &str, start: &[u8]) -> Self {
        let names = Vec::from_iter(names(codings));
        Self(match Vec::from_iter(names.iter().map(String::as_str))[..] {
            ["gzip" | "x-gzip"] => Method::Gzip(Decompress::new_gzip(WINDOW_BITS)),
            // Some servers omit the zlib header, which begins with the method 8.
            ["deflate"] => {
                Method::Deflate(Decompress::new(start.first().is_some_and(|it| it & 0x0f == 8)))
            }
            ["br"] => Method::Brotli(Box::new(brotli_state())),
            ["zstd"] | [_, _, ..] => {
                Method::Again { codings: codings.to_owned(), body: Vec::new(), returned: 0 }
            }
            _ => Method::Nothing,
        })
    }

    /// Returns the bytes that `piece` adds, and subtracts its work from `allowance`, in bytes. Returns `None` if
    /// that is too small, after which the decoder is useless.
    pub(crate) fn push(&mut self, piece: &[u8], allowance: &mut usize) -> Option<Vec<u8>> {
        let mut output = Vec::new();
        let result = match &mut self.0 {
            Method::Gzip(state) => inflate(state, true, piece, &mut output, *allowance),
            Method::Deflate(state) => inflate(state, false, piece, &mut output, *allowance),
            Method::Brotli(state) => continue_brotli(state, piece, &mut output, *allowance),
            Method::Again { codings, body, returned } => {
                body.extend_from_slice(piece);
                let decoded = decode(body, codings);
                *allowance = allowance.checked_sub(body.len() + decoded.bytes.len())?;
                return match decoded.gap {
                    Some(TextGap::TooLarge | TextGap::LargeWindow | TextGap::Nested) => None,
                    _ if !decoded.is_plain => Some(output),
                    _ => {
                        output
                            .extend_from_slice(decoded.bytes.get(*returned..).unwrap_or_default());
                        *returned += output.len();
                        Some(output)
                    }
                };
            }
            Method::Nothing => Ok(()),
        };
        *allowance = allowance.checked_sub(output.len())?;
        matches!(result, Ok(()) | Err(Stop::Damaged)).then_some(output)
    }
}

impl fmt::Debug for PieceDecoder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PieceDecoder").finish_non_exhaustive()
    }
}

/// Appends what `input` adds to the output, and stops soon after `max` bytes.
fn inflate(
    state: &mut Decompress,
    is_gzip: bool,
    mut input: &[u8],
    output: &mut Vec<u8>,
    max: usize,
) -> Result<(), Stop> {
    while output.len() <= max {
        output.reserve(CHUNK);
        let read_before = state.total_in();
        let length_before = output.len();
        let Ok(status) = state.decompress_vec(input, output, FlushDecompress::None) else {
            return Err(Stop::Damaged);
        };
        let read = (state.total_in() - read_before) as usize;
        input = &input[read..];
        if status == Status::StreamEnd && is_gzip {
            // Another member may follow.
            *state = Decompress::new_gzip(WINDOW_BITS);
        } else if read == 0 && output.len() == length_before {
            return Ok(());
        }
    }
    Err(Stop::TooLarge)
}

const WINDOW_BITS: u8 = 15;
/// The least room for the output of one step, in bytes.
const CHUNK: usize = 4096;
