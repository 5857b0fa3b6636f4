//! Contracts on a real node, over QUIC. `cmtp-spec/spec/30-contracts.md`.

mod engines;
mod evidence;
mod host;
mod hostile;
mod lifecycle;
mod load;
mod messages;
mod published;
mod reads;
mod scene;
mod tools;
