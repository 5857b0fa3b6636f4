//! `cmtp door`: responses to HTTP clients, HTTP services, verification, and rejected requests.

mod attacks;
mod calls;
mod languages;
mod scene;
mod scope;
mod services;
mod verified;
