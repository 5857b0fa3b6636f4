//! The access log and the OpenTelemetry spans of all listeners.
//!
//! Each call has one [`AccessRecord`], which becomes its line in the log and its server span. A call to an
//! upstream adds a [`ClientSpan`]. Neither holds a query, a body or the text of an error. If the access log and
//! spans are off, both are empty and cost nothing.

mod client_span;
mod record;
mod server_span;
#[cfg_attr(not(feature = "otel"), path = "telemetry/spans_disabled.rs")]
mod spans;
mod variables;
mod words;

pub use crate::telemetry::client_span::ClientSpan;
pub use crate::telemetry::record::AccessRecord;
pub use crate::telemetry::record::Facts;
pub use crate::telemetry::record::Subject;
pub use crate::telemetry::spans::Spans;
pub use crate::telemetry::words::shown;
pub(crate) use crate::telemetry::words::word_of;
