//! The Registrar: configured names and names registered by callers. See
//! `cmtp-spec/spec/28-names.md`.

mod erasure;
mod lookalikes;
mod record;
mod resolve;
mod skeleton;
mod spelling;
mod write;

use std::sync::Arc;

use cmtp_server_core::service::fields::{AFTER, check_plain, text};
use cmtp_server_core::service::order::{View, prefix_end, unreadable};
use cmtp_server_core::service::plan::{Context, Handling, Plan, PlanRequest, Planner, Reader};
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::clock;
use cmtp_server_store::index::Index;
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;
use serde_json::json;

pub(crate) use crate::names::erasure::NameWrites;
pub use crate::names::erasure::drop_hints;
pub use crate::names::erasure::erase;
pub use crate::names::erasure::hint;
pub use crate::names::lookalikes::index_lookalikes;
pub(crate) use crate::names::record::Record;
pub use crate::names::record::name_write;
use crate::names::record::owner_prefix;
pub use crate::names::resolve::Names;
pub(crate) use crate::names::spelling::followed;
pub use crate::names::spelling::registered_form;

/// The names that callers registered.
#[derive(Clone)]
pub struct Registrar(Arc<Index>);

impl Registrar {
    pub const fn new(index: Arc<Index>) -> Self {
        Self(index)
    }

    /// Returns the active record of `name`, which may be given in any spelling.
    pub(crate) fn find(&self, name: &str) -> Result<Option<Record>, Refusal> {
        let record = Record::read(&View::durable(&self.0), &registered_form(name))?;
        Ok(record.filter(|record| record.is_active(clock::now())))
    }

    /// Returns a page of the caller's names. Formerly owned names also count toward the page size.
    fn list(&self, call: &Call<'_>) -> Result<Reply, Refusal> {
        let (view, now) = (View::durable(&self.0), clock::now());
        let prefix = owner_prefix(&call.caller);
        let after = text(call.origin, AFTER)?.unwrap_or_default();
        let from = [&prefix[..], after.as_bytes(), &[0]].concat();
        let rows = self.0.range(&from..&prefix_end(prefix.clone()), MAX_SCANNED);
        let rows = rows.map_err(|error| unreadable(&error))?;
        let (mut names, mut last) = (Vec::new(), None);
        for (key, _) in &rows {
            let name = last.insert(String::from_utf8_lossy(&key[prefix.len()..]));
            let record = Record::read(&view, name)?;
            let record = record.filter(|it| it.owner == call.caller && it.is_active(now));
            names.extend(record.as_ref().map(Record::json));
        }
        let mut page = json!({ "names": names });
        if rows.len() == MAX_SCANNED {
            page["next"] = json!(last);
        }
        Ok(Reply::ok("application/json", page.to_string()))
    }
}

impl Planner for Registrar {
    fn plan(
        &self,
        &PlanRequest { call, names, .. }: &PlanRequest<'_>,
    ) -> Result<Plan<'_>, Refusal> {
        check_plain(call)?;
        Ok(if call.target.is_write() {
            Plan::sequenced(write::command(call, names))
        } else {
            Plan::new(self, Handling::default())
        })
    }
}

impl Reader for Registrar {
    /// Serves `0xR:list`, which lists the caller's names, and `0xR:whois:NAME`, which returns a
    /// name's record.
    async fn read(
        &self,
        &mut Context { call, .. }: &mut Context<'_, '_>,
    ) -> Result<Reply, Refusal> {
        let target = call.target.target();
        let mut elements = target.split(':').skip(1);
        match (elements.next(), elements.next(), elements.next()) {
            (Some("list"), None, _) => self.list(call),
            (Some("whois"), Some(name), None) => {
                let missing = || Refusal::not_found(format!("the name {name} is not registered"));
                Ok(self.find(name)?.ok_or_else(missing)?.reply(Status::OK))
            }
            _ => Err(Refusal::not_found(format!("unknown Registrar target {target}"))),
        }
    }
}

/// Maximum number of names examined for one page: about as many as fit in a response.
const MAX_SCANNED: usize = 10_000;
