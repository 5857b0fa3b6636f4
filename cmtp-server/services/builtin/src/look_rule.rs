//! The rule for who may look at calls in the console: `cmtp-spec/spec/39-console.md`.

use cmtp_codec::Fqmn;
use cmtp_policy::{Decision, Policies};
use cmtp_server_core::access::policies::denied_to_user;
use cmtp_server_core::config::{Config, ConsoleSettings};
use cmtp_server_store::refusal::Refusal;

/// The rule for one configuration.
pub struct LookRule {
    general_tabs: Vec<String>,
}

impl LookRule {
    pub fn of(config: &Config) -> Self {
        Self { general_tabs: config.general_tabs() }
    }

    /// Accepts the `decision` of `policies` on a look by `viewer` only if a permit is specific enough. A broad
    /// one may be older than the console or the tab, and must not reveal calls that its author never meant.
    pub fn check(
        &self,
        policies: &Policies,
        decision: &Decision,
        viewer: &str,
        target: &Fqmn,
    ) -> Result<(), Refusal> {
        if !decision.is_allowed {
            return Err(denied_to_user(target, decision));
        }
        let tab = target.target().split(':').nth(2).unwrap_or_default();
        let unnamed = |place: &str| {
            Refusal::forbidden(format!(
                "no policy that permits you names {place}; its operator can add one with `cmtpd policy allow console/{tab}`"
            ))
        };
        // [LOK-3] A permit must name the console.
        if !policies.allows_by_name(decision, target) {
            return Err(unnamed("the console"));
        }
        // [LOK-14] Any other tab needs the owner, or a permit that names it.
        let is_covered =
            viewer == ConsoleSettings::OWNER || self.general_tabs.iter().any(|it| it == tab);
        if !is_covered && !policies.allows_by_path(decision, target) {
            return Err(unnamed("this tab of the console"));
        }
        Ok(())
    }
}
