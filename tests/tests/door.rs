//! `cmtp door`: responses to HTTP clients, HTTP services, verification, and rejected requests.

mod attacks;
mod calls;
mod connections;
mod errors;
mod exchanges;
mod headers;
mod languages;
mod locations;
mod mock;
pub(crate) mod scene;
mod scope;
mod services;
mod streams;
mod verified;
