//! The TLS sessions that connections to one upstream can resume.

use std::collections::VecDeque;

use cmtp_spec::limits;
use parking_lot::Mutex;
use rustls::NamedGroup;
use rustls::client::{
    ClientSessionMemoryCache, ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue,
};
use rustls::pki_types::ServerName;

/// Has a ticket for each connection that may open at once. A TLS 1.3 ticket works only once, and the store of rustls
/// keeps eight.
#[derive(Debug)]
pub(super) struct Tickets {
    /// Oldest first.
    tls13: Mutex<VecDeque<(ServerName<'static>, Tls13ClientSessionValue)>>,
    others: ClientSessionMemoryCache,
}

impl Default for Tickets {
    fn default() -> Self {
        Self { tls13: Mutex::default(), others: ClientSessionMemoryCache::new(CAPACITY) }
    }
}

impl ClientSessionStore for Tickets {
    fn set_kx_hint(&self, name: ServerName<'static>, group: NamedGroup) {
        self.others.set_kx_hint(name, group);
    }

    fn kx_hint(&self, name: &ServerName<'_>) -> Option<NamedGroup> {
        self.others.kx_hint(name)
    }

    fn set_tls12_session(&self, name: ServerName<'static>, session: Tls12ClientSessionValue) {
        self.others.set_tls12_session(name, session);
    }

    fn tls12_session(&self, name: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        self.others.tls12_session(name)
    }

    fn remove_tls12_session(&self, name: &ServerName<'static>) {
        self.others.remove_tls12_session(name);
    }

    fn insert_tls13_ticket(&self, name: ServerName<'static>, ticket: Tls13ClientSessionValue) {
        let mut tickets = self.tls13.lock();
        if tickets.len() == CAPACITY {
            tickets.pop_front();
        }
        tickets.push_back((name, ticket));
    }

    fn take_tls13_ticket(&self, name: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        let mut tickets = self.tls13.lock();
        let newest = tickets.iter().rposition(|(server, _)| server == name)?;
        tickets.remove(newest).map(|(_, ticket)| ticket)
    }
}

const CAPACITY: usize = limits::ROUTE_CONNECTIONS as usize;
