//! The interface between the node and a service, without any service of its own.
//!
//! A program that embeds the node implements [`Service`], which gets a [`Call`] and returns a [`Reply`],
//! and registers it in [`Services`].

pub use cmtp_server_core::service::{
    BoxFuture, BusAuth, Call, Dispatched, Refusal, Reply, Segments, Served, Service, Services,
};
