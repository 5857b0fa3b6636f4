//! The services of a program that embeds the node.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::service::Service;

/// Custom services of a program that embeds a node, by their names in routes: `to = "local:NAME"`.
///
/// ```
/// # mod cmtp_server { pub use cmtp_server_core::service::{self, Services}; }
/// use cmtp_server::Services;
/// use cmtp_server::service::{BoxFuture, Call, Refusal, Reply, Service};
///
/// struct Length;
///
/// impl Service for Length {
///     fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
///         let length = call.origin.data().map_or(0, |body| body.len());
///         Box::pin(async move { Ok(Reply::ok("text/plain", length.to_string())) })
///     }
/// }
///
/// let services = Services::default().with("length", Length);
/// assert!(services.has("length") && services.has("echo") && !services.has("width"));
/// ```
#[derive(Clone, Default)]
pub struct Services(BTreeMap<String, Arc<dyn Service>>);

impl Services {
    /// Adds a service. If it has the name of a built-in service, such as `echo`, it replaces that
    /// service in configured routes.
    #[must_use]
    pub fn with(mut self, name: impl Into<String>, service: impl Service + 'static) -> Self {
        self.0.insert(name.into(), Arc::new(service));
        self
    }

    /// Whether `local:NAME` is a valid route destination: a custom or built-in service.
    pub fn has(&self, name: &str) -> bool {
        self.0.contains_key(name) || BUILT_IN_SERVICES.contains(&name)
    }
}

/// Returns the service that the program has added as `name`.
pub fn custom_service(services: &Services, name: &str) -> Option<Arc<dyn Service>> {
    services.0.get(name).cloned()
}

/// Returns all names as a comma-separated list, for error messages.
pub fn service_names(services: &Services) -> String {
    let own = services.0.keys().map(String::as_str);
    let names: Vec<_> = BUILT_IN_SERVICES.into_iter().chain(own).collect();
    names.join(", ")
}

/// The names that every node has a service for.
pub const BUILT_IN_SERVICES: [&str; 11] = [
    "echo",
    "time",
    "ticks",
    "hello",
    "whoami",
    "state",
    "registrar",
    "log",
    "audit",
    "channels",
    "assembly",
];
