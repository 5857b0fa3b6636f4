//! The environment variables that turn spans on.

use std::env;

use cmtp_base::text;

/// Returns the URL that spans are sent to, unless they are off.
pub(super) fn endpoint() -> Option<String> {
    let is = |name, value: &str| variable(name).is_some_and(|it| it.eq_ignore_ascii_case(value));
    if is("OTEL_SDK_DISABLED", "true") || is("OTEL_TRACES_EXPORTER", "none") {
        return None;
    }
    variable("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT").or_else(|| {
        let base = variable("OTEL_EXPORTER_OTLP_ENDPOINT")?;
        Some(format!("{}/v1/traces", base.trim_end_matches('/')))
    })
}

/// Returns the value of a variable, unless it is empty.
pub(super) fn variable(name: &str) -> Option<String> {
    let raw = env::var_os(name)?;
    let value = text::value(&raw.to_string_lossy()).to_owned();
    (!value.is_empty()).then_some(value)
}
