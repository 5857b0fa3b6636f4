//! The resume position of an audit stream that was cut. See `cmtp-spec/spec/19-audit-stream.md`.

use std::mem;
use std::str;

/// Reads the lines of `0xE:audit` as they are printed.
#[derive(Default)]
pub(super) struct Entries {
    line: Vec<u8>,
    next: Option<u64>,
}

impl Entries {
    pub(super) fn take(&mut self, data: &[u8]) {
        for part in data.split_inclusive(|&byte| byte == b'\n') {
            // Only the index at the start of the line is needed.
            let capacity = INDEX_MAX.saturating_sub(self.line.len());
            self.line.extend_from_slice(&part[..part.len().min(capacity)]);
            if part.ends_with(b"\n") {
                let line = mem::take(&mut self.line);
                let index = line.split(|&byte| byte == b' ').next();
                let index = index.and_then(|index| str::from_utf8(index).ok()?.parse::<u64>().ok());
                self.next = index.map(|index| index.saturating_add(1)).or(self.next);
            }
        }
    }

    /// Returns the index after that of the last complete line.
    pub(super) const fn next(&self) -> Option<u64> {
        self.next
    }
}

/// Digits of the largest index, plus a space.
const INDEX_MAX: usize = 21;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resumes_after_the_last_complete_line() {
        let table = [
            (&["7 AAAA\n8 BB"][..], Some(8)),
            (&["7 AA", "AA\n1", "0 BB\n", "11"], Some(11)),
            (&["7 AAAA"], None),
            (&[], None),
        ];
        for (pieces, next) in table {
            let mut entries = Entries::default();
            pieces.iter().for_each(|piece| entries.take(piece.as_bytes()));
            assert_eq!(entries.next(), next, "{pieces:?}");
        }
    }
}
