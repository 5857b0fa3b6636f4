//! The console on its loopback port, which is a listener with only that site.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use cmtp_client::door::Problem;
use cmtp_server_console::{Console, OwnerLogin};
use cmtp_server_gateway::listener::frontend::{Host, Sites};
use cmtp_server_gateway::site::Site;
use cmtp_server_gateway::users::forwarded::Balancers;
use cmtp_server_gateway::users::limits::UserLimits;
use futures::future::BoxFuture;

use crate::https::hosts::{Hosts, host_name};

#[derive(Debug)]
pub(super) struct LocalConsole {
    pub(super) hosts: Arc<Hosts>,
    pub(super) owner: Arc<OwnerLogin>,
    /// Whether the node has no HTTPS listener.
    pub(super) is_alone: bool,
}

impl Sites for LocalConsole {
    fn find(&self, host: Option<&str>) -> Result<Host, Problem> {
        // [LOK-6] Any web site can point a name of its own at this machine.
        let is_local = |name: &str| {
            name == "localhost" || name.parse().is_ok_and(|it: IpAddr| it.is_loopback())
        };
        if !host.is_some_and(|host| is_local(&host_name(host))) {
            return Err(Problem::misdirected(
                "this port serves the console only as 127.0.0.1 or localhost",
            ));
        }
        // Only a restart closes this port.
        if self.hosts.node.latest()?.live.config.console_address().is_none() {
            return Err(Problem::unavailable(
                "the configuration that is in force has no console on this port",
            ));
        }
        let console = self.hosts.console()?;
        let owner = Some(Arc::clone(&self.owner));
        Ok(Host::Console(Arc::new(Console { owner, ..Console::clone(&console) })))
    }

    /// If there is an HTTPS listener, it maintains and closes the sites.
    fn all(&self) -> Vec<Arc<Site>> {
        if self.is_alone { self.hosts.all() } else { Vec::new() }
    }

    fn has_key(&self, hash: &str) -> bool {
        self.hosts.has_key(hash)
    }

    fn balancers(&self) -> Arc<Balancers> {
        Arc::default()
    }

    fn stop_delay(&self) -> BoxFuture<'static, Duration> {
        self.hosts.stop_delay()
    }

    fn limits(&self) -> UserLimits {
        self.hosts.limits()
    }

    fn trouble(&self) -> Option<String> {
        self.hosts.trouble()
    }
}
