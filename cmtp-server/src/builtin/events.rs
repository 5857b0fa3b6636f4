//! Event streams: channels, consumer groups, change feeds and the audit stream.

pub(crate) mod audit;
mod changes;
pub(crate) mod channels;
mod gaps;
pub(crate) mod groups;
mod implied;
pub(crate) mod jetstream;
mod line;
mod lines;
mod options;
mod position;
mod publication;
mod recent;
mod start_point;
pub(crate) mod store;
