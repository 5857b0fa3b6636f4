//! Consumer groups, and positions in a channel.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use cmtp_sdk::Beginning;
use pyo3::prelude::*;

use crate::operation::Operation;
use crate::runtime::Local;
use crate::stream::{Source, Stream};

/// A consumer group.
#[pyclass(frozen, module = "cmtp._native")]
pub(crate) struct Group(pub(crate) Local<cmtp_sdk::Group>);

#[pymethods]
impl Group {
    fn subscribe(&self, concurrency: u16) -> PyResult<Stream> {
        let events = self.0.with(|group| Ok(group.subscribe(concurrency)))?;
        Ok(Stream(Local::new(Source::Events(events), self.0.runtime())))
    }

    fn dead_letters(&self) -> PyResult<Stream> {
        let events = self.0.with(|group| Ok(group.dead_letters()))?;
        Ok(Stream(Local::new(Source::Events(events), self.0.runtime())))
    }

    fn ack(&self, events: Vec<u64>) -> PyResult<Operation> {
        self.0.start(|group| async move { group.ack(&events).await })
    }

    fn nack(&self, events: Vec<u64>, delay: u64) -> PyResult<Operation> {
        self.0.start(|group| async move { group.nack(&events, Duration::from_secs(delay)).await })
    }

    fn bury(&self, events: Vec<u64>, reason: String) -> PyResult<Operation> {
        self.0.start(|group| async move { group.bury(&events, &reason).await })
    }

    fn seek(&self, sequence: Option<u64>, time: Option<u64>) -> PyResult<Operation> {
        self.0.start(|group| async move { group.seek(beginning(sequence, time)).await })
    }

    fn remove(&self) -> PyResult<Operation> {
        self.0.start(|group| async move { group.remove().await })
    }
}

/// Returns the position at an event's number, or else at a time, or else now.
pub(crate) fn beginning(sequence: Option<u64>, time: Option<u64>) -> Beginning {
    let since = time.map(system_time).map(Beginning::Since);
    sequence.map(Beginning::Event).or(since).unwrap_or(Beginning::Now)
}

/// Converts microseconds since 1970.
pub(crate) fn system_time(micros: u64) -> SystemTime {
    UNIX_EPOCH + Duration::from_micros(micros)
}
