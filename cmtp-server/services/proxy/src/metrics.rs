//! Metrics by route and upstream.

use std::sync::Arc;

use cmtp_server_core::upstream::api::SkippedValues;
use cmtp_server_core::upstream::meters::CallMeters;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Registry, Unit};

use crate::connections::Group;

/// The operator configures routes and upstreams, so the cardinality is low.
type Labels = Vec<(&'static str, String)>;
type LabelledGroup = (Labels, Arc<Group>);

/// The metrics of all upstreams of one route table. Clones share their counters.
#[derive(Clone)]
pub struct UpstreamMetrics {
    requests: Family<Labels, Counter>,
    seconds: Family<Labels, Histogram, fn() -> Histogram>,
    unshared: Family<Labels, Counter>,
    groups: Arc<Mutex<Vec<LabelledGroup>>>,
    pub skipped_values: SkippedValues,
}

/// The metrics of one URL in a route.
#[derive(Clone)]
pub(super) struct Meters {
    pub(super) calls: CallMeters,
    pub(super) unshared: Counter,
}

impl Default for UpstreamMetrics {
    fn default() -> Self {
        // From 1 ms to 33 s, just above the default timeout.
        let histogram: fn() -> Histogram = || Histogram::new(exponential_buckets(1e-3, 2.0, 16));
        let seconds = Family::new_with_constructor(histogram);
        Self {
            requests: Family::default(),
            seconds,
            unshared: Family::default(),
            groups: Arc::default(),
            skipped_values: Family::default(),
        }
    }
}

impl UpstreamMetrics {
    /// Adds the series of the group that `open` creates. `api` is the API's name, or the pattern of a
    /// target route.
    pub(super) fn add(
        &self,
        api: &str,
        upstream: &str,
        open: impl FnOnce(Meters) -> Group,
    ) -> Arc<Group> {
        let labels = labels(api, upstream);
        let group = Arc::new(open(Meters {
            calls: self.calls(api, upstream),
            unshared: self.unshared.get_or_create_owned(&labels),
        }));
        self.groups.lock().push((labels, Arc::clone(&group)));
        group
    }

    /// Adds the series for the calls to an upstream, which may be on NATS.
    pub fn calls(&self, api: &str, upstream: &str) -> CallMeters {
        let labels = labels(api, upstream);
        let with_status = |status: &str| [&labels[..], &[("status", status.to_owned())]].concat();
        CallMeters::new(
            |status| self.requests.get_or_create_owned(&with_status(status)),
            self.seconds.get_or_create_owned(&labels),
        )
    }

    /// Takes the addresses and failures of the same upstreams in the table that a reload replaces. The
    /// counters start from zero.
    pub fn inherit(&self, old: &Self) {
        let old = old.groups.lock().clone();
        for (labels, group) in &*self.groups.lock() {
            if let Some((_, same)) = old.iter().find(|(other, _)| other == labels) {
                group.inherit(same);
            }
        }
    }

    pub fn register(&self, registry: &mut Registry) {
        let Self { requests, seconds, unshared, groups, skipped_values } = self.clone();
        let up = Family::<Labels, Gauge>::default();
        for (labels, group) in &*groups.lock() {
            up.get_or_create(labels).set((!group.is_failing()).into());
        }
        let help = "Listed values and amounts that a successful response got no field for";
        registry.register("values_skipped", help, skipped_values);
        let help = "Attempts to call an HTTP upstream or the service of a NATS API";
        registry.register("upstream_requests", help, requests);
        let help = "Time from sending a request to the head of the HTTP response, or to the first NATS reply";
        registry.register_with_unit("upstream_response", help, Unit::Seconds, seconds);
        let help = "Attempts that needed a new connection because the idle ones had carried another caller's body";
        registry.register("upstream_unshared", help, unshared);
        registry.register("upstream_up", "Whether an HTTP upstream works, as far as is known", up);
    }
}

fn labels(api: &str, upstream: &str) -> Labels {
    // The encoder does not escape values.
    let escape = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"");
    vec![("api", escape(api)), ("upstream", escape(upstream))]
}
