//! [WHD-6] The search through a body in UTF-16, as some programs on Windows send.

use std::ops::Range;

use crate::secret_fields::{Scanner, Source};

/// A search through the code units of a body, with one byte for each.
#[derive(Clone, Debug)]
pub(super) struct Utf16 {
    scanner: Scanner,
    is_big_endian: bool,
    /// The first byte of a unit that the last piece has cut.
    half: Option<u8>,
}

impl Utf16 {
    /// Starts a search if a body begins with a byte order mark, or with two characters of ASCII.
    pub(super) fn of(start: &[u8], source: Source) -> Option<Self> {
        let is_big_endian = match start {
            [0xff, 0xfe, ..] | [b'\t'..=b'~', 0, b'\t'..=b'~', 0, ..] => false,
            [0xfe, 0xff, ..] | [0, b'\t'..=b'~', 0, b'\t'..=b'~', ..] => true,
            _ => return None,
        };
        Some(Self { scanner: Scanner::new(source), is_big_endian, half: None })
    }

    /// Adds the places of the secrets in the next piece to `found`.
    pub(super) fn push(
        &mut self,
        piece: &[u8],
        echoes: &[Vec<u8>],
        may_be_cut: bool,
        found: &mut Vec<Range<usize>>,
    ) {
        let shift = usize::from(self.half.is_some());
        let mut text = Vec::with_capacity(piece.len().div_ceil(2));
        for byte in piece {
            let Some(first) = self.half.take() else {
                self.half = Some(*byte);
                continue;
            };
            let unit = if self.is_big_endian { [first, *byte] } else { [*byte, first] };
            text.push(match u16::from_be_bytes(unit) {
                BYTE_ORDER_MARK => b'\n',
                // Only ASCII has a meaning in a notation.
                unit => u8::try_from(unit).unwrap_or(u8::MAX),
            });
        }
        for place in self.scanner.push(&text, echoes, may_be_cut) {
            let bytes = (2 * place.start).saturating_sub(shift)..2 * place.end - shift;
            // A zero stays, so that a character of ASCII becomes a star in UTF-16 too.
            let mut start = bytes.start;
            for run in piece[bytes].split(|it| *it == 0) {
                found.extend((!run.is_empty()).then_some(start..start + run.len()));
                start += run.len() + 1;
            }
        }
        if self.half.is_some_and(|it| it != 0) && self.scanner.open.is_some() && !piece.is_empty() {
            found.push(piece.len() - 1..piece.len());
        }
    }
}

const BYTE_ORDER_MARK: u16 = 0xfeff;
