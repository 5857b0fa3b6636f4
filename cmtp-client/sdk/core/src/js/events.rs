//! Subscriptions and consumer groups.

use bytes::Bytes;
use cmtp_client::{Beginning, Event};

use crate::error::Error;
use crate::events::{Group, Subscription};
use crate::js::arguments::Argument;
use crate::js::{Arguments, Handle, Invoked, Js, Methods, unknown};

impl Methods for Subscription {
    fn invoke(&self, method: &str, _: &mut Arguments) -> Result<Invoked, Error> {
        let events = self.clone();
        Ok(match method {
            "ready" => Invoked::operation(async move { events.ready().await }),
            "next" => Invoked::operation(async move { events.next().await }),
            "nextBuffered" => Invoked::value(events.next_buffered()?),
            "close" => {
                events.close();
                Invoked::Value(Js::Undefined)
            }
            _ => return Err(unknown(method)),
        })
    }
}

impl Methods for Group {
    fn invoke(&self, method: &str, arguments: &mut Arguments) -> Result<Invoked, Error> {
        let group = self.clone();
        Ok(match method {
            "subscribe" => Invoked::value(Handle::new(group.subscribe(arguments.take()?))),
            "deadLetters" => Invoked::value(Handle::new(group.dead_letters())),
            "ack" => {
                let events: Vec<u64> = arguments.take()?;
                Invoked::operation(async move { group.ack(&events).await })
            }
            "nack" => {
                let events: Vec<u64> = arguments.take()?;
                let delay = arguments.take()?;
                Invoked::operation(async move { group.nack(&events, delay).await })
            }
            "bury" => {
                let events: Vec<u64> = arguments.take()?;
                let reason: String = arguments.take()?;
                Invoked::operation(async move { group.bury(&events, &reason).await })
            }
            "seek" => {
                let to = arguments.take()?;
                Invoked::operation(async move { group.seek(to).await })
            }
            "remove" => Invoked::operation(async move { group.remove().await }),
            _ => return Err(unknown(method)),
        })
    }
}

/// A sequence number and a time. With neither, it is the present.
impl Argument for Beginning {
    fn of(value: Js) -> Option<Self> {
        let mut start = Arguments::of(value)?;
        Some(match (start.take().ok()?, start.take().ok()?) {
            (Some(sequence), _) => Self::Event(sequence),
            (None, Some(time)) => Self::Since(time),
            (None, None) => Self::Now,
        })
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
