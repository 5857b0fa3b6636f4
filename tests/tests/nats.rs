//! Services on a real nats-server, reached through a real node: plain ones, and what becomes of requests when a service or
//! the server fails.

mod broker;
mod events;
mod fake;
mod forgery;
mod headers;
mod instances;
mod keys;
mod layered;
mod permissions;
mod plain;
mod raw;
mod reach;
mod replies;
mod scene;
mod site;
mod streams;
mod traffic;
