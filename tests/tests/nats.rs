//! Services on a real nats-server, reached through a real node, including service and server
//! failures.

mod broker;
pub(crate) mod by_hand;
mod cluster;
mod demo;
mod discovery;
mod endings;
mod events;
mod fake;
mod faults;
mod forgery;
mod headers;
mod inner;
mod instances;
mod keys;
mod layered;
mod metrics;
mod permissions;
mod plain;
mod planned;
mod raw;
mod reach;
mod replies;
mod scene;
mod scripted;
mod site;
mod stalls;
mod streams;
mod traffic;
mod trees;
