//! Subscriptions, watches and response bodies, behind one interface.

use std::time::UNIX_EPOCH;

use cmtp_sdk::{Error, Event, HttpBody, RemovalCause, Subscription, Update, Watch, Watched};
use pyo3::prelude::*;

use crate::operation::Operation;
use crate::runtime::Local;

/// A source of items. `next` yields `None` at its end.
#[pyclass(frozen, module = "cmtp._native")]
pub(crate) struct Stream(pub(crate) Local<Source>);

#[derive(Clone)]
pub(crate) enum Source {
    Events(Subscription),
    Watch(Watch),
    Body(HttpBody),
}

#[derive(IntoPyObject)]
enum Item {
    Event(EventItem),
    Update(UpdateItem),
    Chunk(Vec<u8>),
}

/// The arguments of `cmtp.Event`, as a dictionary.
#[derive(IntoPyObject)]
struct EventItem {
    sequence: u64,
    /// In microseconds since 1970.
    time: Option<u64>,
    data: Vec<u8>,
    publisher: Option<String>,
    key: Option<String>,
    content_type: Option<String>,
    tries: u64,
    is_erased: bool,
    missed: Option<(u64, u64)>,
    reason: Option<String>,
}

/// The arguments of `cmtp.Update`, as a dictionary.
#[derive(IntoPyObject)]
struct UpdateItem {
    kind: &'static str,
    key: String,
    version: u64,
    data: Option<Vec<u8>>,
    cause: Option<&'static str>,
}

#[pymethods]
impl Stream {
    fn ready(&self) -> PyResult<Operation> {
        self.0.start(|source| async move {
            match source {
                Source::Events(events) => events.ready().await,
                Source::Watch(watch) => watch.ready().await,
                Source::Body(_) => Ok(()),
            }
        })
    }

    fn next(&self) -> PyResult<Operation> {
        let buffered = self.0.with(|source| Ok(source.next_buffered()))?;
        if !matches!(buffered, Ok(None)) {
            return Ok(Operation::finished(self.0.runtime(), buffered));
        }
        self.0.start(|source| async move {
            Ok(match source {
                Source::Events(events) => events.next().await?.map(|it| Item::Event(event(&it))),
                Source::Watch(watch) => watch.next().await?.map(|it| Item::Update(update(it))),
                Source::Body(body) => body.next().await?.map(|it| Item::Chunk(it.into())),
            })
        })
    }

    /// Ends the stream. In a forked child this does nothing, because the stream is the parent's.
    fn close(&self) -> PyResult<()> {
        if self.0.is_inherited() {
            return Ok(());
        }
        self.0.with(|source| {
            match source {
                Source::Events(events) => events.close(),
                Source::Watch(watch) => watch.close(),
                Source::Body(body) => body.close(),
            }
            Ok(())
        })
    }
}

impl Source {
    fn next_buffered(&self) -> Result<Option<Item>, Error> {
        Ok(match self {
            Self::Events(events) => events.next_buffered()?.map(|it| Item::Event(event(&it))),
            Self::Watch(watch) => watch.next_buffered()?.map(|it| Item::Update(update(it))),
            Self::Body(_) => None,
        })
    }
}

fn event(event: &Event) -> EventItem {
    let since_epoch = event.time().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    let text = |name: &str| event.json()[name].as_str().map(str::to_owned);
    EventItem {
        sequence: event.sequence(),
        time: since_epoch.and_then(|time| time.as_micros().try_into().ok()),
        data: event.data(),
        publisher: text("from"),
        key: text("key"),
        content_type: text("content_type"),
        tries: event.tries(),
        is_erased: event.is_erased(),
        missed: event.expired_before().map(|range| range.into_inner()),
        reason: text("reason"),
    }
}

fn update(update: Update) -> UpdateItem {
    let (kind, key, version) = match update.watched {
        Watched::Put { key, version } => ("put", key, version),
        Watched::Delete { key, version } => ("delete", key, version),
        Watched::CaughtUp => ("caught-up", String::new(), 0),
    };
    let cause = |cause| if cause == RemovalCause::Expired { "expired" } else { "erased" };
    UpdateItem {
        kind,
        key,
        version,
        data: update.value.map(Vec::from),
        cause: update.cause.map(cause),
    }
}
