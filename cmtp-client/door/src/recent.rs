//! An in-memory history of the door's latest exchanges.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{fs, io};

use bytes::Bytes;
use cmtp_codec::fleet::{Certificate, Pin};
use cmtp_codec::{Layer, Part};
use cmtp_spec::{FieldIndex, Status};
use cmtp_view::HttpRequest;
use uuid::Uuid;

use crate::proofs::ProofFile;
use crate::proofs::reader::{PartReader, read_origin, read_seal};

/// The latest exchanges of a [`Gateway`](crate::Gateway), in memory.
///
/// It stores at most 256 exchanges and 16 MiB, and evicts the oldest first.
#[derive(Debug)]
pub struct Recent {
    /// Whether exchanges are stored. Each costs an encoding to the saved-file format.
    is_enabled: bool,
    exchanges: Arc<Mutex<VecDeque<Arc<Exchange>>>>,
}

/// A request that the door forwarded, and the node's response.
#[derive(Clone, Debug)]
pub struct Exchange {
    /// The message id.
    pub id: Uuid,
    /// The time of the request by this machine's clock, in microseconds since 1970.
    pub time: u64,
    /// The HTTP method.
    pub method: String,
    /// The target, without arguments.
    pub target: String,
    /// The HTTP status of the response.
    pub status: u16,
    /// The exchange in the format of `cmtp call --save`, or `None` if it exceeds 4 MiB.
    pub stored: Option<Bytes>,
}

impl Exchange {
    pub(super) fn new(origin: &Layer, method: &str, status: u16) -> Self {
        Self {
            id: Uuid::from_bytes(origin.fixed(FieldIndex::MESSAGE_ID).unwrap_or_default()),
            time: origin.time,
            method: method.to_owned(),
            target: origin.text(FieldIndex::TARGET).unwrap_or_default().to_owned(),
            status,
            stored: None,
        }
    }

    /// Reads a proof, unless it is incomplete, damaged or of another node than `node`.
    fn read(directory: &Path, file: &ProofFile, pin: Pin) -> Option<Self> {
        let (seal, _) = read_seal(directory, file).ok().filter(|_| file.is_complete)?;
        seal.keys.filter(|keys| match pin {
            Pin::Node(node) => keys.root == node,
            Pin::Fleet(fleet) => Certificate::of(keys).is_some_and(|it| it.fleet == fleet),
        })?;
        let path = file.path(directory);
        let origin = read_origin(&path).ok()??;
        let mut parts = PartReader::open(&path).ok()?;
        let status = loop {
            match parts.next().ok()? {
                Part::Link(link) if link.status() != Status::NONE => break link.status(),
                _ => {}
            }
        };
        let is_small = file.size <= EXCHANGE_MAX as u64;
        let stored = if is_small { Some(fs::read(&path).ok()?.into()) } else { None };
        let method = HttpRequest::of_origin(&origin)?.method;
        Some(Self::new(&origin, method, status.0).with(stored))
    }

    pub(super) fn with(self, stored: Option<Bytes>) -> Self {
        Self { stored: stored.filter(|stored| stored.len() <= EXCHANGE_MAX), ..self }
    }
}

impl Recent {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled, exchanges: Arc::default() }
    }

    /// Returns another handle to the same exchanges.
    pub(super) fn handle(&self) -> Self {
        Self { is_enabled: self.is_enabled, exchanges: Arc::clone(&self.exchanges) }
    }

    pub(super) const fn is_enabled(&self) -> bool {
        self.is_enabled
    }

    /// Stores an exchange. The closure is called only if the history is enabled.
    pub(super) fn add(&self, exchange: impl FnOnce() -> Exchange) {
        if !self.is_enabled {
            return;
        }
        let exchange = Arc::new(exchange());
        let mut exchanges = self.exchanges();
        exchanges.push_back(exchange);
        let mut bytes: usize = exchanges.iter().map(|it| size(it)).sum();
        while exchanges.len() > COUNT_MAX || bytes > BYTES_MAX {
            bytes -= exchanges.pop_front().map_or(bytes, |oldest| size(&oldest));
        }
    }

    /// Returns all stored exchanges, newest first.
    pub fn list(&self) -> Vec<Arc<Exchange>> {
        self.exchanges().iter().rev().cloned().collect()
    }

    /// Returns the newest exchange with this message id.
    pub fn find(&self, id: Uuid) -> Option<Arc<Exchange>> {
        self.exchanges().iter().rev().find(|it| it.id == id).cloned()
    }

    fn exchanges(&self) -> MutexGuard<'_, VecDeque<Arc<Exchange>>> {
        self.exchanges.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Adds the latest proofs of `node` in `directory` to `recent`, as the oldest exchanges.
///
/// Returns the number of other proofs there. Blocks.
///
/// # Errors
/// The directory can't be read.
pub fn load_recent(recent: &Recent, directory: &Path, pin: Pin) -> io::Result<usize> {
    let files = ProofFile::list(directory)?;
    let mut unlisted = files.len();
    let mut exchanges = recent.exchanges();
    let mut bytes: usize = exchanges.iter().map(|it| size(it)).sum();
    let latest = files.iter().rev().take(COUNT_MAX - exchanges.len());
    for exchange in latest.filter_map(|file| Exchange::read(directory, file, pin)) {
        bytes += size(&exchange);
        if bytes > BYTES_MAX {
            break;
        }
        exchanges.push_front(Arc::new(exchange));
        unlisted -= 1;
    }
    // File times are coarse.
    exchanges.make_contiguous().sort_by_key(|it| it.time);
    Ok(unlisted)
}

fn size(exchange: &Exchange) -> usize {
    exchange.stored.as_ref().map_or(0, Bytes::len)
}

/// Maximum number of exchanges: more than a user would scroll through.
const COUNT_MAX: usize = 256;
/// Maximum total size. With targets of up to 4 KiB each, memory use stays within 17 MiB.
const BYTES_MAX: usize = 16 << 20;
/// Maximum size of one exchange, so that a single response can't evict all the others.
pub(super) const EXCHANGE_MAX: usize = 4 << 20;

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
    fn the_oldest_exchanges_are_evicted() {
        let recent = Recent::new(true);
        (0..300).for_each(|number| recent.add(|| exchange(number, 1)));
        assert_eq!(recent.list().len(), COUNT_MAX);
        assert_eq!(recent.list()[0].id, Uuid::from_u128(299));
        assert!(recent.find(Uuid::from_u128(43)).is_none());
        assert_eq!(recent.find(Uuid::from_u128(44)).unwrap().stored.as_ref().unwrap().len(), 1);
        (300..310).for_each(|number| recent.add(|| exchange(number, EXCHANGE_MAX)));
        assert_eq!(recent.list().len(), BYTES_MAX / EXCHANGE_MAX);
    }
}
