//! `cmtp door`: what programs get that speak HTTP, also of services that do, whether it is proved, and what is not let through.

mod attacks;
mod calls;
mod languages;
mod scene;
mod scope;
mod services;
mod verified;
