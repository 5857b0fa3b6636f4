//! Hand-over from a leader that cannot reach an HTTP service which another voter can reach.

use std::collections::BTreeSet;
use std::time::Duration;
use std::{io, iter};

use cmtp_server_core::config::{Destination, HttpServer, RouteConfig};
use cmtp_server_node::Node;
use cmtp_server_store::cluster::{BetterLeader, Epoch};
use futures::future::join_all;
use tokio::net::{TcpStream, UnixStream};
use tokio::time::{sleep, timeout};

use crate::cluster::control::Control;
use crate::cluster::leadership::CHECK_INTERVAL;
use crate::cluster::member::MemberState;

impl MemberState {
    /// [CLU-37] Waits until another voter reaches every service that this member does, and more.
    pub(super) async fn find_better_connected(&self, epoch: &Epoch, node: &Node) -> BetterLeader {
        loop {
            sleep(CHECK_INTERVAL).await;
            // Nothing is probed until requests fail.
            if !node.route_services().has_unusable_service() {
                continue;
            }
            if let Some(better) = self.better_connected(epoch).await {
                return better;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn better_connected(&self, epoch: &Epoch) -> Option<BetterLeader> {
        self.unreachable_routes().await.ok().filter(|routes| !routes.is_empty())?;
        let ask = async |peer| {
            let routes =
                Control::UnreachableRoutes.send::<BTreeSet<String>>(&self.port, &peer).await;
            Some((peer, routes.ok()?))
        };
        let others = join_all(epoch.lasting_successors().into_iter().map(ask)).await;
        // Again, because the service may just have restarted.
        let own = self.unreachable_routes().await.ok()?;
        // A strict subset, so that two members do not take turns.
        others.into_iter().flatten().find_map(|(peer, theirs)| {
            let route = own.difference(&theirs).next().filter(|_| theirs.is_subset(&own))?;
            let reason = format!("cannot reach the service of {route}, and member {} can", peer.id);
            Some(BetterLeader { peer, reason })
        })
    }

    /// Returns the HTTP routes and prefixes of which no server accepts a connection from this machine.
    pub(super) async fn unreachable_routes(&self) -> io::Result<BTreeSet<String>> {
        let config = self.shared_config()?;
        let services = Vec::from_iter(config.routes.iter().flat_map(named_services));
        let unreachable = async |(name, servers): (String, &[HttpServer])| {
            let accepted = join_all(servers.iter().map(accepts_connection)).await;
            (!accepted.contains(&true)).then_some(name)
        };
        Ok(join_all(services.into_iter().map(&unreachable)).await.into_iter().flatten().collect())
    }
}

fn named_services(route: &RouteConfig) -> Vec<(String, &[HttpServer])> {
    let Destination::Http(http) = route.service() else { return Vec::new() };
    let target = &route.target;
    let prefixes = http.api_settings().into_iter().flat_map(|it| &it.prefixes);
    let names = prefixes.map(|it| format!("{target} at {}", it.path));
    iter::once(target.to_string())
        .chain(names)
        .zip(http.services().iter().map(Vec::as_slice))
        .collect()
}

async fn accepts_connection(server: &HttpServer) -> bool {
    let connecting = async {
        match server {
            HttpServer::Tcp { host, port, .. } => {
                TcpStream::connect((&**host, *port)).await.is_ok()
            }
            HttpServer::Unix(path) => UnixStream::connect(path).await.is_ok(),
        }
    };
    timeout(CONNECT_TIMEOUT, connecting).await.unwrap_or(false)
}

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay between two rounds of probes while no member does better.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(5);
