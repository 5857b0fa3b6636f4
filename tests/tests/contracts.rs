//! Contracts on a real node, over QUIC. `cmtp-spec/spec/30-contracts.md`.

mod accepted;
mod chain;
mod cosmwasm;
mod editions;
mod engines;
mod evidence;
mod execute;
mod floats;
mod host;
mod hostile;
mod lifecycle;
mod load;
mod messages;
mod published;
mod reads;
mod scene;
mod tools;
