//! The rows of the table: each pairs a server with a load.

use crate::cmtp::{Caller, Journal, Service};
use crate::peer::Peer;

/// A row of the table.
pub(crate) struct Row {
    /// Identifier for `--only` and `--json`. Rows that are compared share a prefix.
    pub(crate) key: &'static str,
    pub(crate) name: &'static str,
    pub(crate) in_flight: u32,
    pub(crate) setup: Setup,
    /// The rows that this one is divided by.
    pub(crate) peers: &'static [Reference],
}

#[derive(Clone, Copy)]
pub(crate) enum Setup {
    Peer(Peer),
    /// Repeated `curl` calls to the gateway.
    Curl,
    Cmtp(Service, Journal, Caller),
}

/// Another row, as a ratio names it.
#[derive(Clone, Copy)]
pub(crate) struct Reference {
    pub(crate) key: &'static str,
    pub(crate) name: &'static str,
}

/// Returns all rows, in the order of the table.
pub(crate) fn rows() -> Vec<Row> {
    use Caller::{BesideBusy, Door, Get, Light, Put, Shell, Signed, Unsigned, Write};
    use Journal::{Async, Wal};
    use Service::{Api, Echo, Events, Nats, State};
    let row = |key, name, setup| Row { key, name, in_flight: 64, setup, peers: &[] };
    let peer = |key, name, peer| row(key, name, Setup::Peer(peer));
    let cmtp = |key, name, setup, peers| Row { peers, ..row(key, name, setup) };
    let on = Setup::Cmtp;
    let single = |row| Row { in_flight: 1, ..row };
    let ten = |row| Row { in_flight: 10, ..row };
    let signed = "**CMTP** echo, `async`, every request signed, every response verified";
    let light = "**CMTP** echo, `async`, 10 connections with 1 in flight each";
    let beside = "**CMTP** echo, `async`, the same 10 beside a connection with 256 in flight";
    vec![
        peer(H3.key, "HTTP/3 echo (h3 over quinn)", Peer::H3),
        peer(GRPC.key, "gRPC echo (tonic)", Peer::Grpc),
        cmtp("echo-async", "**CMTP** echo, `async`", on(Echo, Async, Unsigned), &[H3, GRPC]),
        cmtp("echo-wal", "**CMTP** echo", on(Echo, Wal, Unsigned), &[H3, GRPC]),
        cmtp("echo-signed", signed, on(Echo, Async, Signed), &[H3, GRPC]),
        ten(cmtp("ten-alone", light, on(Echo, Async, Light), &[])),
        ten(cmtp("ten-beside", beside, on(Echo, Async, BesideBusy), &[])),
        peer(GATEWAY.key, "NATS service behind an HTTP/2 gateway that checks a JWT", Peer::Gateway),
        cmtp("nats-read", "NATS service behind **CMTP**", on(Nats, Wal, Unsigned), &[GATEWAY]),
        cmtp("nats-write", "The same, signed writes", on(Nats, Wal, Write), &[GATEWAY]),
        peer(ETCD_GET.key, "etcd linearizable get", Peer::EtcdGet),
        cmtp("get", "**CMTP** get", on(State, Wal, Get), &[ETCD_GET]),
        peer(ETCD_PUT.key, "etcd put", Peer::EtcdPut),
        cmtp("put", "**CMTP** put", on(State, Wal, Put), &[ETCD_PUT]),
        single(peer(ETCD_SINGLE.key, "etcd put, 1 in flight", Peer::EtcdPut)),
        single(cmtp("single", "**CMTP** put, 1 in flight", on(State, Wal, Put), &[ETCD_SINGLE])),
        peer(JETSTREAM.key, "JetStream publish, `sync_interval: always`", Peer::Jetstream),
        cmtp("publish", "**CMTP** publish", on(Events, Wal, Unsigned), &[JETSTREAM]),
        peer(NGINX.key, "HTTP API behind nginx", Peer::Http),
        cmtp(
            "api-async",
            "HTTP API behind **CMTP** (door and node), `async`",
            on(Api, Async, Door),
            &[NGINX],
        ),
        cmtp("api-wal", "HTTP API behind **CMTP** (door and node)", on(Api, Wal, Door), &[NGINX]),
        single(row(CURL.key, "Sequential runs of `curl` against the HTTP/2 gateway", Setup::Curl)),
        single(cmtp("call", "Sequential runs of `cmtp call`", on(Echo, Wal, Shell), &[CURL])),
    ]
}

const H3: Reference = Reference { key: "echo-h3", name: "HTTP/3" };
const GRPC: Reference = Reference { key: "echo-grpc", name: "gRPC" };
const GATEWAY: Reference = Reference { key: "nats-gateway", name: "the gateway" };
const CURL: Reference = Reference { key: "call-curl", name: "curl" };
pub(crate) const ETCD_GET: Reference = Reference { key: "get-etcd", name: "etcd" };
pub(crate) const ETCD_PUT: Reference = Reference { key: "put-etcd", name: "etcd" };
pub(crate) const ETCD_SINGLE: Reference = Reference { key: "single-etcd", name: "etcd" };
pub(crate) const JETSTREAM: Reference = Reference { key: "publish-jetstream", name: "JetStream" };
pub(crate) const NGINX: Reference = Reference { key: "api-nginx", name: "nginx" };
