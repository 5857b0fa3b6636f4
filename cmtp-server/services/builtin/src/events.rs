//! Event streams: channels, consumer groups, change feeds and the audit stream.

pub mod audit;
mod changes;
pub mod channels;
mod gaps;
pub mod groups;
mod implied;
pub mod jetstream;
mod line;
mod lines;
mod options;
mod position;
mod publication;
mod publish;
mod recent;
mod start_point;
pub mod store;
