//! Event streams: channels, consumer groups, change feeds and the audit stream.

pub(crate) mod audit;
mod beginning;
mod changes;
pub(crate) mod channels;
pub(crate) mod groups;
pub(crate) mod implied;
pub(crate) mod jetstream;
mod line;
mod lines;
mod options;
mod position;
mod publication;
mod recent;
pub(crate) mod store;
