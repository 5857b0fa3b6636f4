//! Contracts on a real node, over QUIC. `cmtp-spec/spec/30-contracts.md`.

mod engines;
mod evidence;
mod host;
mod hostile;
mod lifecycle;
mod load;
mod published;
mod scene;
mod tools;
