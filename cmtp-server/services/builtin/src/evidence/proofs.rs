//! `0xI:log:proof` in all its forms: inclusion proofs, timestamps and exports. See
//! `cmtp-spec/spec/36-timestamps.md`.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_client_core::evidence::{ExportFormat, TsaQueue};
use cmtp_codec::Digest;
use cmtp_codec::stamp::StampFile;
use cmtp_server_core::config::{Config, TimestampSettings};
use cmtp_server_core::service::fields::check_plain;
use cmtp_server_core::service::plan::{Bodies, Handling, Plan, PlanRequest, Planner};
use cmtp_server_core::service::{Call, Reply, Service, arguments};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Status;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::evidence::export::Exporter;
use crate::evidence::log::{LogService, read_args};

/// The evidence that a node gives under one configuration.
pub struct Proofs {
    log: Arc<LogService>,
    timestamp: Option<TimestampSettings>,
    pub exporter: Exporter,
}

/// A request for something other than an inclusion proof.
enum Wanted {
    Stamp { seal: Digest, index: u64 },
    Export(ExportFormat),
}

impl Proofs {
    pub fn new(log: &Arc<LogService>, config: &Config) -> Self {
        Self {
            log: Arc::clone(log),
            timestamp: config.timestamp.clone(),
            exporter: Exporter::new(log, config),
        }
    }

    /// Returns the node's queue for the authority of `settings`.
    pub fn queue(&self, settings: &TimestampSettings) -> Arc<TsaQueue> {
        self.log.authority.under(settings)
    }

    /// [INL-10] Serves a user of the HTTPS listener, who has sent `args` and the message `stored`. It waits up to
    /// `patience` for a checkpoint.
    pub async fn for_listener(
        &self,
        args: &str,
        stored: Bytes,
        caller: &str,
        patience: Duration,
    ) -> Result<Vec<u8>, Refusal> {
        match Wanted::in_args(Some(args)) {
            Some(Wanted::Stamp { seal, index }) => self.stamp_file(seal, index).await,
            Some(Wanted::Export(format)) => {
                Ok(self.exporter.sign(format, stored, caller).await?.1.to_bytes())
            }
            None => Ok(self.log.proof(Some(args), patience).await?.into_bytes()),
        }
    }

    /// [TSP-9] Returns the stamp file for entry `index`, whose F is `seal`.
    pub async fn stamp_file(&self, seal: Digest, index: u64) -> Result<Vec<u8>, Refusal> {
        match (self.log.stamp(seal, index).await?, &self.timestamp) {
            (Some(stamp), _) => Ok(StampFile(vec![stamp]).to_bytes()),
            (None, Some(settings)) => {
                let wait = settings.interval.as_secs().min(RETRY_MAX);
                Err(Refusal::not_found("no timestamp covers this entry yet; retry").after(wait))
            }
            (None, None) => Err(Refusal::new(Status::NOT_IMPLEMENTED, NO_AUTHORITY)),
        }
    }
}

impl Planner for Proofs {
    fn plan(&self, request: &PlanRequest<'_>) -> Result<Plan<'_>, Refusal> {
        if Wanted::of(request.call).is_none() {
            return self.log.plan(request);
        }
        // [EXP-3] The body is a copy of another message, which an erasure of that one would miss.
        let handling = Handling { bodies: Bodies::AllHashes, ..Handling::default() };
        let plan = Plan::new(self as &dyn Service, handling);
        Ok(Plan { work: check_plain(request.call).and(plan.work), ..plan })
    }
}

impl Service for Proofs {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async move {
            let body = match Wanted::of(call) {
                None => return self.log.call(call).await,
                Some(Wanted::Stamp { seal, index }) => self.stamp_file(seal, index).await?,
                Some(Wanted::Export(format)) => {
                    let stored = call.origin.data().cloned().unwrap_or_default();
                    let caller = call.caller.to_string();
                    self.exporter.sign(format, stored, &caller).await?.1.to_bytes()
                }
            };
            Ok(Reply::ok("application/json", body))
        }
        .boxed()
    }
}

impl Wanted {
    fn of(call: &Call<'_>) -> Option<Self> {
        Self::in_args(call.args())
    }

    fn in_args(args: Option<&str>) -> Option<Self> {
        match arguments(args).ok()?.as_slice() {
            [Value::String(format)] => ExportFormat::named(format).map(Self::Export),
            [entry @ .., Value::String(last)] if last == "stamp" && entry.len() == 2 => {
                let (seal, index, _) = read_args(Some(&Value::from(entry).to_string()))?;
                Some(Self::Stamp { seal, index: index? })
            }
            _ => None,
        }
    }
}

const NO_AUTHORITY: &str =
    "this node has no timestamp authority; get your own timestamp with `cmtp stamp`";
/// The longest delay that a caller is told, in seconds.
const RETRY_MAX: u64 = 5;
