//! The node's links to NATS: a main one, and up to four for routes that have broken a connection.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use crate::upstream::nats::BusMetrics;
use crate::upstream::nats::endpoint::NatsEndpoint;
use crate::upstream::nats::isolation::{Lane, Subjects, isolate};
use crate::upstream::nats::keys::KeyIssuer;
use crate::upstream::nats::link::{LinkSettings, NatsLink};

/// All links, and the routes that use them.
pub(super) struct Links {
    pub(super) main: Arc<NatsLink>,
    pub(super) endpoint: NatsEndpoint,
    pub(super) metrics: BusMetrics,
    /// The links of the other lanes that have routes.
    isolated: Mutex<BTreeMap<Lane, Arc<NatsLink>>>,
    /// The link for inner calls, if the node takes any.
    pub(super) inner_calls: Mutex<Weak<NatsLink>>,
    routes: Mutex<HashMap<String, Weak<Subjects>>>,
}

impl Links {
    /// Starts connecting the main link.
    pub(super) fn open(
        endpoint: NatsEndpoint,
        keys: Arc<KeyIssuer>,
        metrics: BusMetrics,
    ) -> Arc<Self> {
        Arc::new_cyclic(|links| Self {
            main: NatsLink::open(LinkSettings {
                lane: Lane::MAIN,
                links: Weak::clone(links),
                endpoint: endpoint.clone(),
                keys: Some(keys),
                inner_calls: None,
                metrics: metrics.clone(),
            }),
            endpoint,
            metrics,
            isolated: Mutex::default(),
            inner_calls: Mutex::default(),
            routes: Mutex::default(),
        })
    }

    /// Returns the subjects of this name. They keep their link across a reload.
    pub(super) fn subjects(&self, name: String) -> Arc<Subjects> {
        let mut routes = self.routes.lock();
        if let Some(known) = routes.get(&name).and_then(Weak::upgrade) {
            return known;
        }
        if routes.len() == routes.capacity() {
            routes.retain(|_, route| route.strong_count() > 0);
        }
        let subjects = Arc::new(Subjects::new(name.clone()));
        routes.insert(name, Arc::downgrade(&subjects));
        subjects
    }

    /// Returns the link for the next request of a route. The main link replaces one that is down.
    pub(super) fn link_of(&self, route: &Subjects) -> Arc<NatsLink> {
        if route.lane() != Lane::MAIN
            && let Some(link) = self.isolated.lock().get(&route.lane())
            && !link.is_down()
        {
            return Arc::clone(link);
        }
        Arc::clone(&self.main)
    }

    /// [NAT-41] Moves the `suspects` of a break away from the other routes.
    pub(super) fn isolate(self: &Arc<Self>, broken: Lane, suspects: &[Arc<Subjects>]) {
        let mut isolated = self.isolated.lock();
        let all = self.all_routes();
        isolate(broken, suspects, &all);
        let mut used = BTreeSet::from_iter(all.iter().map(|route| route.lane()));
        used.remove(&Lane::MAIN);
        // The requests of a removed link keep it open until they end.
        isolated.retain(|lane, _| used.contains(lane));
        for lane in used {
            isolated.entry(lane).or_insert_with(|| {
                NatsLink::open(LinkSettings {
                    lane,
                    links: Arc::downgrade(self),
                    endpoint: self.endpoint.clone(),
                    keys: None,
                    inner_calls: None,
                    metrics: self.metrics.clone(),
                })
            });
        }
    }

    /// Closes all links but the main one, so that services can have their connections.
    pub(super) fn release(&self) {
        let mut isolated = self.isolated.lock();
        self.all_routes().iter().for_each(|route| route.release());
        isolated.clear();
    }

    fn all_routes(&self) -> Vec<Arc<Subjects>> {
        self.routes.lock().values().filter_map(Weak::upgrade).collect()
    }
}
