//! The last exchanges that went through this door, in memory, for who looks at them.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use uuid::Uuid;

use crate::message::answer::Answer;
use crate::message::request::PreparedRequest;

/// The last exchanges; the oldest make room.
#[derive(Debug)]
pub struct Recent {
    /// Whether anybody looks at them: to be kept, each is encoded as a file.
    is_shown: bool,
    kept: Mutex<VecDeque<Arc<Exchange>>>,
}

/// A request and its answer.
#[derive(Debug)]
pub struct Exchange {
    /// The message id.
    pub id: Uuid,
    /// When it was asked, by this machine's clock, in microseconds since 1970.
    pub time: u64,
    /// The HTTP method.
    pub method: String,
    /// Without arguments.
    pub target: String,
    /// The HTTP status of the response.
    pub status: u16,
    /// As `cmtp call --save` writes it; `None` of what was too long to be kept.
    pub stored: Option<Bytes>,
}

impl Exchange {
    pub(super) fn new(request: &PreparedRequest, method: &str, status: u16) -> Self {
        Self {
            id: Uuid::from_bytes(request.message_id()),
            time: request.origin().time,
            method: method.to_owned(),
            target: request.target().to_owned(),
            status,
            stored: None,
        }
    }

    pub(super) fn with(self, answer: &Answer) -> Self {
        let stored = answer.to_saved().to_stored();
        Self { stored: (stored.len() <= ONE_MAX).then_some(stored), ..self }
    }
}

impl Recent {
    pub(super) fn new(is_shown: bool) -> Self {
        Self { is_shown, kept: Mutex::default() }
    }

    pub(super) const fn is_shown(&self) -> bool {
        self.is_shown
    }

    /// Keeps an exchange, which is only made where somebody looks.
    pub(super) fn add(&self, exchange: impl FnOnce() -> Exchange) {
        if !self.is_shown {
            return;
        }
        let exchange = Arc::new(exchange());
        let mut kept = self.kept();
        kept.push_back(exchange);
        let mut bytes: usize = kept.iter().map(|it| size(it)).sum();
        while kept.len() > COUNT_MAX || bytes > BYTES_MAX {
            bytes -= kept.pop_front().map_or(bytes, |oldest| size(&oldest));
        }
    }

    /// All that are kept, the newest first.
    pub fn list(&self) -> Vec<Arc<Exchange>> {
        self.kept().iter().rev().cloned().collect()
    }

    /// The newest with this message id.
    pub fn find(&self, id: Uuid) -> Option<Arc<Exchange>> {
        self.kept().iter().rev().find(|it| it.id == id).cloned()
    }

    fn kept(&self) -> MutexGuard<'_, VecDeque<Arc<Exchange>>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn size(exchange: &Exchange) -> usize {
    exchange.stored.as_ref().map_or(0, Bytes::len)
}

/// More than a person looks through.
const COUNT_MAX: usize = 256;
/// With their targets, of up to 4 KiB each, at most 17 MiB are in memory.
const BYTES_MAX: usize = 16 << 20;
/// So that one answer does not drive all others out.
pub(super) const ONE_MAX: usize = 4 << 20;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    fn exchange(number: u128, bytes: usize) -> Exchange {
        let stored = Some(Bytes::from(vec![0; bytes]));
        let (method, target) = ("GET".to_owned(), "0xS:echo".to_owned());
        Exchange { id: Uuid::from_u128(number), time: 0, method, target, status: 200, stored }
    }

    #[test]
    fn the_oldest_make_room() {
        let recent = Recent::new(true);
        (0..300).for_each(|number| recent.add(|| exchange(number, 1)));
        assert_eq!(recent.list().len(), COUNT_MAX);
        assert_eq!(recent.list()[0].id, Uuid::from_u128(299));
        assert!(recent.find(Uuid::from_u128(43)).is_none());
        assert_eq!(recent.find(Uuid::from_u128(44)).unwrap().stored.as_ref().unwrap().len(), 1);
        (300..310).for_each(|number| recent.add(|| exchange(number, ONE_MAX)));
        assert_eq!(recent.list().len(), BYTES_MAX / ONE_MAX);
    }
}
