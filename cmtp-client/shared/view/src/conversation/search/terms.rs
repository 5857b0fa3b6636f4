//! The terms of a text, by which an index rules out that a search would find it.

use std::mem;
use std::sync::{Arc, Mutex, PoisonError};

/// A collection of terms. Clones share it.
///
/// A term is six consecutive ASCII letters, digits or characters of `-._@+`, in lower case. So each term of a
/// text is also one of any longer text that contains it.
#[derive(Clone, Debug, Default)]
pub struct Terms(Arc<Mutex<Collected>>);

#[derive(Debug, Default)]
struct Collected {
    terms: Vec<u64>,
    has_overflowed: bool,
}

impl Terms {
    /// The number of bytes in a term.
    pub const LENGTH: usize = 6;
    /// The longest text whose search reads a large body in the same slices as the collection of its terms.
    pub const TEXT_MAX: usize = 256;

    /// Returns the terms of `text`, each with its bytes in the lowest 48 bits.
    pub fn of(text: &[u8]) -> impl Iterator<Item = u64> {
        let mut last = 0_u64;
        let mut run = 0;
        text.iter().filter_map(move |byte| {
            let is_part = byte.is_ascii_alphanumeric() || b"-._@+".contains(byte);
            run = if is_part { run + 1 } else { 0 };
            last = last << 8 | u64::from(byte.to_ascii_lowercase());
            (run >= Self::LENGTH).then_some(last & MASK)
        })
    }

    /// Removes and returns the terms that were collected, unless they were too many. A term may occur more than once.
    pub fn take(&self) -> Option<Vec<u64>> {
        let all = mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner));
        (!all.has_overflowed).then_some(all.terms)
    }

    pub(super) fn add(&self, text: &[u8]) {
        if text.len() < Self::LENGTH {
            return;
        }
        let all = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut terms = Self::of(text);
        while !all.has_overflowed {
            all.terms.extend(terms.by_ref().take(2 * DIFFERENT_MAX - all.terms.len()));
            if all.terms.len() < 2 * DIFFERENT_MAX {
                break;
            }
            all.terms.sort_unstable();
            all.terms.dedup();
            all.has_overflowed = all.terms.len() > DIFFERENT_MAX;
        }
    }
}

const MASK: u64 = (1 << (8 * Terms::LENGTH)) - 1;
/// A long book has fewer. Base64 has nearly one for each byte.
const DIFFERENT_MAX: usize = 200_000;
