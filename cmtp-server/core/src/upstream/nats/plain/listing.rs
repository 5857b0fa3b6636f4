//! [NAT-75] The targets of the endpoints below an API's prefixes.

use cmtp_codec::http::ApiPath;
use cmtp_codec::{Pattern, check_subject};

use crate::config::{NatsPrefix, NatsRoute};
use crate::upstream::nats::plain::Plain;
use crate::upstream::nats::plain::api::NatsApi;

impl Plain {
    /// Returns the pattern that reaches an endpoint's `subject` through `prefix`, and whether it is a write.
    pub(super) fn target_of(
        &self,
        api: &NatsApi,
        prefix: &NatsPrefix,
        subject: &str,
    ) -> Option<(Pattern, bool)> {
        let rest = subject.strip_prefix(&prefix.subject)?;
        let mut tokens = rest.split('.');
        let is_valid = |token: &str| NatsRoute::is_token(token) || matches!(token, "*" | ">");
        if tokens.next() != Some("") || !tokens.all(is_valid) {
            return None;
        }
        let settings = &api.api.settings;
        let path = format!("{}{}", prefix.path, rest.replace('.', "/"));
        let elements = path.replace('/', ":").replace('>', "**");
        let pattern = Pattern::parse(&format!("{}{elements}", settings.name.root())).ok()?;

        // A request for one of its paths must reach the endpoint. Another prefix or route may take it.
        let example = if path.is_empty() { "/".to_owned() } else { path.replace(['*', '>'], "_") };
        let reached = api.prefixes.iter().find_map(|it| it.subject_of(&example))?;
        let example = ApiPath::parse(&example).ok()?;
        let is_reached = reached == subject.replace(['*', '>'], "_")
            && check_subject(&reached).is_ok()
            && !self.of_others.iter().any(|it| it.has(&reached))
            && pattern.covers(&example.target(&settings.name, false));
        is_reached.then(|| (pattern, !example.is_listed_read(&settings.reads)))
    }
}
