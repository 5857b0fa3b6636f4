//! Subscriptions and consumer groups.

use cmtp_sdk::{Beginning, Bytes, Event};
use napi::bindgen_prelude::BigInt;
use napi_derive::napi;

use crate::bridge::Bound;
use crate::value::{Js, duration, time, unsigned};

/// A position in a channel. With neither property, it is the present.
#[napi(object, object_to_js = false)]
pub struct Start {
    pub sequence: Option<BigInt>,
    pub time: Option<BigInt>,
}

impl Start {
    pub(crate) fn beginning(&self) -> Beginning {
        match (&self.sequence, &self.time) {
            (Some(sequence), _) => Beginning::Event(unsigned(sequence)),
            (None, Some(since)) => Beginning::Since(time(since)),
            (None, None) => Beginning::Now,
        }
    }
}

/// See [`cmtp_sdk::Subscription`].
#[napi]
pub struct Subscription {
    pub(crate) bound: Bound<cmtp_sdk::Subscription>,
}

#[napi]
impl Subscription {
    #[napi]
    pub fn ready(&self) -> u32 {
        self.bound.start(|events| async move { events.ready().await })
    }

    #[napi]
    pub fn next(&self) -> u32 {
        self.bound.start(|events| async move { events.next().await })
    }

    #[napi]
    pub fn close(&self) {
        self.bound.handle.close();
    }
}

/// See [`cmtp_sdk::Group`].
#[napi]
pub struct Group {
    pub(crate) bound: Bound<cmtp_sdk::Group>,
}

#[napi]
impl Group {
    #[napi]
    pub fn subscribe(&self, concurrency: u16) -> Subscription {
        Subscription { bound: self.bound.with(self.bound.handle.subscribe(concurrency)) }
    }

    #[napi]
    pub fn dead_letters(&self) -> Subscription {
        Subscription { bound: self.bound.with(self.bound.handle.dead_letters()) }
    }

    #[napi]
    pub fn ack(&self, events: Vec<BigInt>) -> u32 {
        let events = sequences(&events);
        self.bound.start(|group| async move { group.ack(&events).await })
    }

    #[napi]
    pub fn nack(&self, events: Vec<BigInt>, delay: BigInt) -> u32 {
        let (events, delay) = (sequences(&events), duration(&delay));
        self.bound.start(|group| async move { group.nack(&events, delay).await })
    }

    #[napi]
    pub fn bury(&self, events: Vec<BigInt>, reason: String) -> u32 {
        let events = sequences(&events);
        self.bound.start(|group| async move { group.bury(&events, &reason).await })
    }

    #[napi]
    pub fn seek(&self, to: Start) -> u32 {
        let to = to.beginning();
        self.bound.start(|group| async move { group.seek(to).await })
    }

    #[napi]
    pub fn remove(&self) -> u32 {
        self.bound.start(|group| async move { group.remove().await })
    }
}

impl From<Event> for Js {
    fn from(event: Event) -> Self {
        let missed = event.expired_before().map_or(0, |gap| gap.end() - gap.start() + 1);
        Self::object([
            ("missed", missed.into()),
            ("sequence", event.sequence().into()),
            ("time", event.time().into()),
            ("data", Bytes::from(event.data()).into()),
            ("tries", event.tries().into()),
            ("isErased", event.is_erased().into()),
            ("json", event.json().to_string().into()),
        ])
    }
}

fn sequences(events: &[BigInt]) -> Vec<u64> {
    events.iter().map(unsigned).collect()
}
