//! The filter of a server's log: `RUST_LOG` and the access log.

use std::env;

use anyhow::Context;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// Returns the filter. `has_access_log` is whether a flag or the configuration asks for that log.
pub(crate) fn from_env(has_access_log: bool) -> anyhow::Result<EnvFilter> {
    let filter = env::var(EnvFilter::DEFAULT_ENV).ok().filter(|filter| !filter.is_empty());
    let filter = filter.unwrap_or_else(|| "info".to_owned());
    // The NATS client logs every reconnect attempt, and traces subjects, which have the secrets of
    // inner calls. The node logs the loss of a connection, its cause and the recovery itself.
    let nats = if filter.contains("async_nats") { "" } else { "async_nats=off," };
    // openraft reports every heartbeat to an absent member as an error.
    let raft = if filter.contains("openraft") { "" } else { "openraft=off," };
    // rustls warns of each invalid handshake, which the listener logs within its rate limit.
    let tls = if filter.contains("rustls") { "" } else { "rustls=error," };
    // The library writes the access log only for a filter that asks for `debug`.
    let access = if has_access_log || names_access_log(&filter) { "debug" } else { "off" };
    EnvFilter::try_new(format!("{nats}{raft}{tls}{filter},access={access}"))
        .with_context(|| format!("invalid filter RUST_LOG={filter} (example: cmtp_server=debug)"))
}

/// Returns whether `filter` asks for the access log by its name. A level for all targets does not.
fn names_access_log(filter: &str) -> bool {
    let mut directives = filter.split(',').map(split_target);
    let Some((_, rest)) = directives.rfind(|(target, _)| *target == "access") else { return false };
    match rest.strip_prefix('=') {
        None | Some("") => true,
        Some(level) => level.parse::<LevelFilter>().is_ok_and(|it| it >= LevelFilter::INFO),
    }
}

/// Splits a directive after its target.
fn split_target(directive: &str) -> (&str, &str) {
    directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_its_own_directive_turns_the_access_log_on() {
        for filter in ["access", "access=info", "warn,access=debug", "access=off,access=TRACE"] {
            assert!(names_access_log(filter), "{filter}");
        }
        for filter in
            ["info", "trace", "cmtp_server_core::access=debug", "access=warn", "access,access=off"]
        {
            assert!(!names_access_log(filter), "{filter}");
        }
    }
}
