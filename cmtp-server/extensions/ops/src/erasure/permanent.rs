//! [ERA-10] The search for a person in the node's own entries.

use cmtp_client_audit::search::Filter;
use cmtp_codec::http::{ApiName, DoorUser};
use cmtp_server_core::config::split_api_keys;
use cmtp_server_node::epoch::key_names::KeyName;
use cmtp_view::Extent;

/// The words with which a configuration, a policy or the list of peers would name a person.
pub(crate) struct PersonName<'a> {
    text: String,
    extent: Extent,
    ignores_case: bool,
    /// The only API whose key of this name is the person's.
    api: Option<&'a ApiName>,
}

impl<'a> PersonName<'a> {
    pub(super) const fn new(text: String, api: Option<&'a ApiName>) -> Self {
        Self { text, extent: Extent::DelimitedWord, ignores_case: false, api }
    }

    /// Returns `None` for the user `anonymous`, who is no person.
    pub(super) fn of_user(id: &str, api: Option<&'a ApiName>) -> Option<Self> {
        (id != DoorUser::ANONYMOUS).then(|| Self::new(id.to_owned(), api))
    }

    /// Returns `None` unless the filters ask for all calls with a text, of a user or of a caller.
    pub(crate) fn of_filter(filter: &Filter, api: Option<&'a ApiName>) -> Option<Self> {
        let mut others = filter.clone();
        let extent = others.extent.take().unwrap_or(Extent::DelimitedWord);
        let ignores_case = std::mem::take(&mut others.ignore_case);
        let name = match (others.text.take(), others.user.take(), others.caller.take()) {
            (Some(text), None, None) => Self { text, extent, ignores_case, api },
            (None, Some(user), None) => Self::of_user(&user, api)?,
            (None, None, Some(did)) => {
                Self::new(did.trim_start_matches("did:key:").to_owned(), api)
            }
            _ => return None,
        };
        (others == Filter::default()).then_some(name)
    }

    /// Returns whether the content of one of those entries has the name.
    pub(crate) fn is_in(&self, settings: &[u8]) -> bool {
        let settings = String::from_utf8_lossy(settings);
        self.is_in_text(&settings) || self.is_key_in(&settings)
    }

    /// Returns whether the content of a `key-name` entry has the name.
    pub(super) fn is_key_name(&self, content: &[u8]) -> bool {
        KeyName::parse(content).is_some_and(|key| {
            self.api.is_none_or(|own| own.as_str() == key.api)
                && self.is_in_text(&DoorUser::of(DoorUser::API_KEY, &key.name).id)
        })
    }

    fn is_in_text(&self, text: &str) -> bool {
        match self.ignores_case {
            true => self.extent.is_in(&self.text.to_lowercase(), &text.to_lowercase()),
            false => self.extent.is_in(&self.text, text),
        }
    }

    /// [CLU-51] Returns whether the configuration of a cluster below level 6 has the user's API key.
    fn is_key_in(&self, config: &str) -> bool {
        let Some((DoorUser::API_KEY, name)) = self.text.split_once('/') else { return false };
        let apis = config.contains(name).then(|| split_api_keys(config).ok()?.1).flatten();
        apis.into_iter().flatten().any(|(api, keys)| {
            self.api.is_none_or(|own| own.as_str() == api)
                && keys.iter().any(|key| key.name == name)
        })
    }
}

/// Describes the entries that keep a person's name. It lists at most `max`.
pub(super) fn describe_permanent(entries: &[u64], max: usize) -> String {
    let shown = Vec::from_iter(entries.iter().take(max).map(u64::to_string)).join(", ");
    let noun = if entries.len() == 1 { "entry" } else { "entries" };
    let more = if entries.len() > max { ", …" } else { "" };
    format!(
        "the name stays forever in the node's settings, policies or API keys: {noun} {shown}{more}"
    )
}
