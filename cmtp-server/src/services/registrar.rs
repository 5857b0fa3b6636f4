//! Names: those of the configuration, and those that callers registered. `cmtp-spec/spec/28-names.md`.

mod names;
mod record;
mod spelling;
mod write;

use std::sync::Arc;

use cmtp_spec::{BusAuth, Status};
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::json;

use crate::clock;
use crate::refusal::Refusal;
use crate::services::order::{Command, View, behind};
pub(crate) use crate::services::registrar::names::Names;
use crate::services::registrar::record::names_of;
pub(crate) use crate::services::registrar::record::{Record, erase, name_write};
use crate::services::registrar::write::Change;
use crate::services::service::{Call, Reply, Service};
use crate::storage::index::Index;

/// The names that callers registered.
#[derive(Clone)]
pub(crate) struct Registrar(Arc<Index>);

impl Registrar {
    pub(crate) const fn new(index: Arc<Index>) -> Self {
        Self(index)
    }

    /// What is registered under `name`, and in force.
    pub(crate) fn find(&self, name: &str) -> Result<Option<Record>, Refusal> {
        let record = Record::read(&View::durable(&self.0), name)?;
        Ok(record.filter(|record| record.is_in_force(clock::now())))
    }

    /// What a write is to the order of all.
    pub(crate) fn command(call: &Call<'_>) -> Result<Box<dyn Command>, Refusal> {
        Ok(Box::new(Change::read(call)?))
    }

    /// Answers `0xR:list` with the caller's own names, and `0xR:whois:NAME` with who has one.
    fn read(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let target = call.target.target();
        let mut elements = target.split(':').skip(1);
        match (elements.next(), elements.next(), elements.next()) {
            (Some("list"), None, _) => self.list(call),
            (Some("whois"), Some(name), None) => {
                let missing =
                    || Refusal::new(Status::NOT_FOUND, format!("nobody has the name {name}"));
                Ok(self.find(name)?.ok_or_else(missing)?.reply(Status::OK))
            }
            _ => Err(Refusal::new(Status::NOT_FOUND, format!("the Registrar has no {target}"))),
        }
    }

    fn list(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let (view, now) = (View::durable(&self.0), clock::now());
        let of = names_of(&call.caller);
        let (mut from, end) = (of.clone(), behind(of.clone()));
        let mut own = Vec::new();
        while own.len() < LISTED
            && let Some((key, ..)) = view.first(&from..&end)?
        {
            let name = String::from_utf8_lossy(&key[of.len()..]);
            let record = Record::read(&view, &name)?;
            own.extend(record.filter(|it| it.owner == call.caller && it.is_in_force(now)));
            from = key;
            from.push(0);
        }
        let names: Vec<_> = own.iter().map(Record::json).collect();
        Ok(Reply::ok("application/json", json!({ "names": names }).to_string()))
    }
}

impl Service for Registrar {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        let reply = self.read(call);
        async { reply }.boxed()
    }

    fn bus_auth(&self) -> BusAuth {
        BusAuth::LOCAL
    }

    fn about(&self) -> &str {
        "names that callers registered"
    }
}

/// Names in a list at most: about as many as an answer has room for.
const LISTED: usize = 10_000;
