//! Services on a real nats-server, reached through a real node, including service and server
//! failures.

mod broker;
mod cluster;
mod demo;
mod endings;
mod events;
mod fake;
mod faults;
mod forgery;
mod headers;
mod instances;
mod keys;
mod layered;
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
