//! The `[[route.limit]]` tables, which give some users of an API other limits than those of `[https]`.

use std::collections::BTreeSet;
use std::num::{NonZeroU32, NonZeroU64};

use cmtp_base::text;
use cmtp_codec::http::{Attribution, DoorUser};
use serde::{Deserialize, Serialize};

use super::RequestRate;

/// The limits of one user, or of each user in a group. An absent limit is that of `[https]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct LimitRule {
    group: Option<String>,
    user: Option<String>,
    pub rate: Option<RequestRate>,
    pub concurrency: Option<NonZeroU32>,
    pub daily_bytes: Option<NonZeroU64>,
}

impl LimitRule {
    /// Returns whether the rule is for `user`, who is in `groups`.
    pub fn matches(&self, user: &str, groups: &BTreeSet<String>) -> bool {
        self.user.as_deref() == Some(user)
            || self.group.as_ref().is_some_and(|group| groups.contains(group))
    }

    /// Returns the rule with its user spelled as the listener does. An invalid user stays as it is.
    pub(super) fn normalized(&self) -> Self {
        let user = self.user.as_ref().map(|typed| text::user(typed).unwrap_or(typed.clone()));
        Self { user, ..self.clone() }
    }

    /// Returns the reason that one of `rules` can never apply. `is_issuer` knows the names of the identity
    /// providers, and `checks_credentials` is whether the API checks its own.
    pub(super) fn find_unused(
        rules: &[Self],
        checks_credentials: bool,
        is_issuer: impl Fn(&str) -> bool,
    ) -> Option<String> {
        let mut seen = BTreeSet::new();
        for (number, rule) in (1_usize..).zip(rules) {
            let checked = match seen.insert((&rule.group, &rule.user)) {
                true => rule.check(checks_credentials, &is_issuer),
                false => Err("an earlier table has the same group or user; remove one".to_owned()),
            };
            if let Err(cause) = checked {
                return Some(format!("[[route.limit]] number {number}: {cause}"));
            }
        }
        None
    }

    fn check(
        &self,
        checks_credentials: bool,
        is_issuer: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let name = match (&self.group, &self.user) {
            (Some(group), None) => group,
            (None, Some(user)) if user == DoorUser::ANONYMOUS => return Ok(()),
            (None, Some(user)) => {
                text::user(user).map_err(|error| error.to_string())?;
                user
            }
            _ => {
                return Err("set either group or user, such as group = \"api_key/gold\"".to_owned());
            }
        };
        let source = name.split_once('/').filter(|(_, rest)| !rest.is_empty()).map(|it| it.0);
        if checks_credentials {
            return match self.user.is_some() && source == Some(Attribution::API) {
                true => Ok(()),
                false => Err(format!(
                    "with auth = \"api\", no caller is {name:?}; set user to \"api/NAME\" or \"anonymous\""
                )),
            };
        }
        match source.is_some_and(|it| it == DoorUser::API_KEY || is_issuer(it)) {
            true => Ok(()),
            false => Err(format!(
                "no caller is {name:?}; expected \"api_key/NAME\", or the name of an [[issuer]] table before the /"
            )),
        }
    }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use crate::config::Config;
    use crate::config::api::api_of;

    const SHOP: &str = "[[issuer]]\nname = \"corp\"\niss = \"https://a\"\naudience = \"b\"\n\
                        algorithms = [\"RS256\"]\njwks = \"https://a/keys\"\n\
                        [[route]]\napi = \"shop\"\nto = \"http://127.0.0.1:1\"\n";

    #[test]
    fn rules_survive_serialization_in_their_order() {
        let text = format!(
            "{SHOP}[[route.limit]]\nuser = \"corp/jos\u{e9}\"\n\
             [[route.limit]]\ngroup = \"api_key/gold\"\nrate = 1\nconcurrency = 2\ndaily-bytes = 3\n\
             [[route.limit]]\nuser = \"anonymous\"\nrate = \"4/hour\"\n"
        );
        let config = Config::from_toml(&text).unwrap();
        let again = Config::from_toml(&config.to_toml()).unwrap();
        again.check().unwrap();
        assert_eq!(again.routes[0].to, config.routes[0].to);
        let rules = &api_of(&again.routes[0]).unwrap().limits;
        assert_eq!(rules.len(), 3);
        assert_eq!(rules[0].user.as_deref(), Some("corp/jos%C3%A9"));
        // The digest of a configuration without rules must not change.
        assert!(!Config::from_toml(SHOP).unwrap().to_toml().contains("route.limit"));
    }

    #[test]
    fn a_rule_that_can_never_apply_is_rejected() {
        for (keys, expected) in [
            ("limit = [{ rate = 5 }]", "either group or user"),
            ("limit = [{ group = 'corp/a', user = 'corp/b' }]", "either group or user"),
            ("limit = [{ group = 'gold' }]", "no caller is \"gold\""),
            ("limit = [{ group = 'api_key/' }]", "no caller is"),
            ("limit = [{ group = 'api-key/gold' }]", "no caller is"),
            ("limit = [{ group = 'anonymous' }]", "no caller is"),
            ("limit = [{ user = 'api/acme' }]", "no caller is"),
            ("limit = [{ user = 'acme' }]", "number 1"),
            ("limit = [{ user = 'corp/a' }, { user = ' corp/a' }]", "number 2: an earlier table"),
            ("limit = [{ user = 'corp/a', rate = 0 }]", "100/minute"),
            ("limit = [{ user = 'corp/a', rate = '0/minute' }]", "100/minute"),
            ("limit = [{ user = 'corp/a', rate = '5/week' }]", "100/minute"),
            ("limit = [{ user = 'corp/a', rate = '5' }]", "100/minute"),
            ("limit = [{ user = 'corp/a', burst = 1 }]", "unknown field"),
            ("auth = 'api'\nlimit = [{ user = 'api_key/acme' }]", "with auth"),
            ("auth = 'api'\nlimit = [{ user = 'credential/00' }]", "with auth"),
            ("auth = 'api'\nlimit = [{ group = 'api/gold' }]", "with auth"),
            (
                "[[route]]\ntarget = '0xS:a'\nto = 'http://127.0.0.1:1'\nlimit = [{ user = 'corp/a' }]",
                "only a route with `api`",
            ),
        ] {
            let checked = Config::from_toml(&format!("{SHOP}{keys}")).and_then(|it| it.check());
            let message = checked.unwrap_err().to_string();
            assert!(message.contains(expected), "{keys}: {message}");
        }
    }
}
