//! Limits on peers, set in the `[limits]` table: `cmtp-spec/spec/15-limits.md`.

use std::time::Duration;

use cmtp_spec::limits;
use serde::{Deserialize, Serialize};

/// Defines [`Limits`], its defaults and its TOML form.
///
/// Each row gives the field, the conversion from the number in the file, the key, the range from
/// minimum to default, and an optional ceiling.
macro_rules! limits {
    ($($(#[$doc:meta])+ $field:ident: $type:ty = $make:path, $key:literal, $least:literal..=$usual:expr $(=> $ceiling:expr)?;)+) => {
        /// Limits on the resources that peers may use.
        ///
        /// The defaults come from the registry. A limit can only be lowered, unless it has a
        /// ceiling.
        ///
        /// ```
        /// # mod cmtp_server { pub use cmtp_server_core::config::*; }
        /// let config = cmtp_server::Config::from_toml("[limits]\nheader-timeout-ms = 2000")?;
        /// assert_eq!(config.limits.header_timeout.as_secs(), 2);
        /// assert!(cmtp_server::Config::from_toml("[limits]\nconnections-max = 1000000").is_err());
        /// # Ok::<(), cmtp_server::ConfigError>(())
        /// ```
        #[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
        #[serde(try_from = "LimitsTable", into = "LimitsTable")]
        #[non_exhaustive]
        pub struct Limits {
            $($(#[$doc])+ pub $field: $type,)+
        }

        impl Default for Limits {
            fn default() -> Self {
                Self { $($field: $make($usual),)+ }
            }
        }

        #[derive(Deserialize, Serialize)]
        #[serde(deny_unknown_fields)]
        struct LimitsTable {
            $(#[serde(rename = $key)] $field: Option<u64>,)+
        }

        impl From<Limits> for LimitsTable {
            fn from(limits: Limits) -> Self {
                Self { $($field: Some(limits.$field.number()),)+ }
            }
        }

        impl TryFrom<LimitsTable> for Limits {
            type Error = LimitError;

            fn try_from(file: LimitsTable) -> Result<Self, LimitError> {
                let mut limits = Self::default();
                $(if let Some(value) = file.$field {
                    // [LIM-11] Any of these may be set lower, and those with a ceiling higher.
                    let most = [$usual $(, $ceiling)?].into_iter().fold(0, u64::max);
                    if !($least..=most).contains(&value) {
                        return Err(LimitError { key: $key, value, least: $least, most });
                    }
                    limits.$field = $make(value);
                })+
                Ok(limits)
            }
        }
    };
}

limits! {
    /// Time from the opening of a request stream to its origin's LAYER frame. Also limits a
    /// handshake.
    header_timeout: Duration = Duration::from_millis, "header-timeout-ms", 1..=limits::HEADER_TIMEOUT * 1000;
    /// Time for each 64 KiB of a request's body, and for its END and FIN.
    body_timeout: Duration = Duration::from_millis, "body-timeout-ms", 1..=limits::BODY_TIMEOUT * 1000;
    /// Time after the origin's LAYER frame before `body_rate_min` is enforced.
    body_rate_grace: Duration = Duration::from_millis, "body-rate-grace-ms", 1..=limits::BODY_RATE_GRACE * 1000;
    /// Minimum average rate of a body after the grace period, in bytes per second. 0 disables it.
    body_rate_min: u64 = u64::from, "body-rate-min", 0..=limits::BODY_RATE_MIN;
    /// Time for a client to read each 64 KiB of a response.
    answer_timeout: Duration = Duration::from_millis, "answer-timeout-ms", 1..=limits::ANSWER_TIMEOUT * 1000;
    /// Time after which a connection without packets is closed.
    idle_timeout: Duration = Duration::from_millis, "idle-timeout-ms", 1..=limits::IDLE_TIMEOUT * 1000;
    /// Maximum number of request streams that a client may have open.
    request_streams: u64 = u64::from, "request-streams", 1..=limits::REQUEST_STREAMS;
    /// Maximum number of open request streams before a token is accepted.
    stranger_streams: u64 = u64::from, "stranger-streams", 1..=limits::STRANGER_STREAMS;
    /// Maximum excess of a connection's failed streams over those that delivered a response.
    stream_resets_max: u64 = u64::from, "stream-resets-max", 0..=limits::STREAM_RESETS_MAX;
    /// Maximum number of connections to the node.
    connections_max: u64 = u64::from, "connections-max", 1..=limits::CONNECTIONS_MAX;
    /// Maximum number of connections from one IPv4 address or IPv6 /64.
    connections_per_address_max: u64 = u64::from, "connections-per-address-max", 1..=limits::CONNECTIONS_PER_ADDRESS_MAX => limits::CONNECTIONS_PER_ADDRESS_CEILING;
    /// Number of unvalidated handshakes in progress at which the node sends Retry. 0 means always.
    handshakes_retry: u64 = u64::from, "handshakes-retry", 0..=limits::HANDSHAKES_RETRY;
    /// Maximum number of handshakes in progress.
    handshakes_max: u64 = u64::from, "handshakes-max", 1..=limits::HANDSHAKES_MAX;
    /// Maximum number of dispatched requests whose response has not been read yet.
    in_flight_max: u64 = u64::from, "in-flight-max", 1..=limits::IN_FLIGHT_MAX;
    /// Maximum number of requests that wait for a service's next bytes or the next checkpoint.
    waiting_max: u64 = u64::from, "waiting-max", 1..=limits::WAITING_MAX;
    /// Maximum bytes of request bodies in memory.
    body_memory_max: u64 = u64::from, "body-memory-max", 1..=limits::BODY_MEMORY_MAX;
    /// Maximum bytes of response bodies that are being prepared or sent.
    answer_memory_max: u64 = u64::from, "answer-memory-max", 1..=limits::ANSWER_MEMORY_MAX => limits::ANSWER_MEMORY_CEILING;
    /// Maximum bytes of incomplete request heads per connection. The largest AUTH and LAYER frames
    /// must fit.
    head_memory_max: u64 = u64::from, "head-memory-max", 131_072..=limits::HEAD_MEMORY_MAX;
    /// Maximum number of writes in flight.
    writes_max: u64 = u64::from, "writes-max", 1..=limits::WRITES_MAX => limits::WRITES_CEILING;
    /// Maximum number of active sessions.
    grants_max: u64 = u64::from, "grants-max", 1..=limits::GRANTS_MAX;
    /// Maximum number of personas whose commitment to a recovery key is remembered.
    personas_max: u64 = u64::from, "personas-max", 1..=limits::PERSONAS_MAX;
    /// Maximum bytes that callers from one address may add to the journal per day.
    address_journal_max: u64 = u64::from, "address-journal-max", 1..=limits::ADDRESS_JOURNAL_MAX;
    /// Maximum size of a body from a caller or a service, in bytes.
    body_max: u64 = u64::from, "body-max", 0..=limits::BODY_MAX => limits::BODY_CEILING;
    /// Maximum number of bad tokens or proofs on one connection.
    bad_tokens_max: u64 = u64::from, "bad-tokens-max", 0..=limits::BAD_TOKENS_MAX;
    /// QUIC receive window of a stream, in bytes.
    stream_window: u64 = u64::from, "stream-window", 16_384..=limits::STREAM_WINDOW;
    /// Initial QUIC receive and send window of a connection with an accepted token, in bytes.
    connection_window: u64 = u64::from, "connection-window", 16_384..=limits::CONNECTION_WINDOW;
    /// QUIC receive and send window of a connection before a token is accepted, in bytes.
    stranger_window: u64 = u64::from, "stranger-window", 16_384..=limits::STRANGER_WINDOW;
    /// Maximum bytes by which the windows of all connections together exceed their initial size.
    window_memory_max: u64 = u64::from, "window-memory-max", 0..=limits::WINDOW_MEMORY_MAX;
}

/// Conversion of a limit to its number in the configuration file.
trait FileValue {
    fn number(self) -> u64;
}

impl FileValue for u64 {
    fn number(self) -> u64 {
        self
    }
}

impl FileValue for Duration {
    fn number(self) -> u64 {
        u64::try_from(self.as_millis()).unwrap_or(u64::MAX)
    }
}

/// A limit outside its allowed range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("limits.{key} is {value}, which is out of range: choose {least} to {most}")]
#[non_exhaustive]
pub struct LimitError {
    /// The key in the file.
    pub key: &'static str,
    /// The configured value.
    pub value: u64,
    /// The minimum.
    pub least: u64,
    /// The maximum that the registry allows, in the key's unit.
    pub most: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_can_be_raised_only_up_to_its_ceiling() {
        // [LIM-11]
        let table = [
            ("header-timeout-ms = 9999", None),
            ("header-timeout-ms = 10000", None),
            ("header-timeout-ms = 10001", Some("limits.header-timeout-ms is 10001")),
            ("header-timeout-ms = 0", Some("choose 1 to 10000")),
            ("connections-max = 16385", Some("limits.connections-max is 16385")),
            ("head-memory-max = 1", Some("choose 131072 to 262144")),
            ("in-flight-max = -1", Some("in-flight-max")),
            ("connections-per-address-max = 8192", None),
            ("connections-per-address-max = 8193", Some("choose 1 to 8192")),
            ("writes-max = 16777216", None),
            ("writes-max = 16777217", Some("choose 1 to 16777216")),
            ("body-max = 134217728", None),
            ("body-max = 134217729", Some("choose 0 to 134217728")),
            ("stream-window = 1048576", None),
            ("stream-window = 4194305", Some("choose 16384 to 4194304")),
            ("hopes-max = 1", Some("hopes-max")),
        ];
        for (text, culprit) in table {
            let read = toml::from_str::<Limits>(text).map_err(|error| error.to_string());
            match culprit {
                None => assert!(read.is_ok(), "{text}: {read:?}"),
                Some(culprit) => {
                    assert!(read.as_ref().is_err_and(|text| text.contains(culprit)), "{read:?}");
                }
            }
        }
        assert_eq!(toml::from_str::<Limits>(""), Ok(Limits::default()));
    }
}
