//! The record of a request to the console (`cmtp-spec/spec/39-console.md`).

use cmtp_spec::{FieldIndex, binding};

use crate::http::user::{DoorUser, unescape};
use crate::layer::Layer;

/// A request to the node's console, as the journal has it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ConsoleRequest {
    /// The user who looked.
    pub viewer: String,
    /// The API whose key they used, unless they used a token.
    pub key_api: Option<String>,
    /// The API whose calls they asked for, or `_other` for the targets of no API.
    pub api: String,
    /// The user whose calls they asked for, if they named one.
    pub user: Option<String>,
}

impl ConsoleRequest {
    /// [LOK-4] Returns the user that the origin of a look by `viewer` names. `key_api` is the API whose key
    /// they used.
    pub fn marked(viewer: &DoorUser, key_api: Option<&str>) -> DoorUser {
        let mark = key_api.map_or_else(|| TOKEN.to_owned(), |api| format!("{KEY}{api}"));
        let mut user = viewer.clone();
        user.attributes.insert(binding::LOOK_ATTRIBUTE.to_owned(), mark);
        user
    }

    /// Reads the origin of a look. Returns `None` for any other origin.
    pub fn of(origin: &Layer) -> Option<Self> {
        let mut elements = origin.text(FieldIndex::TARGET)?.split(':');
        elements.nth(1).filter(|api| *api == binding::CONSOLE_API)?;
        let api = elements.next()?.to_owned();
        let viewer = DoorUser::read(origin).ok()??;
        // Without the console, an ordinary API may have that name.
        let key_api = match viewer.attributes.get(binding::LOOK_ATTRIBUTE)?.as_str() {
            TOKEN => None,
            mark => Some(mark.strip_prefix(KEY)?.to_owned()),
        };
        let query = origin.literal(binding::HTTP_QUERY).unwrap_or_default();
        let user = query.split('&').find_map(|it| it.strip_prefix("user=")).and_then(unescape);
        Some(Self { viewer: viewer.id, key_api, api, user })
    }

    /// [LOK-9] Returns whether an erasure without a user counts it as a call to `api`.
    pub fn is_call_to(&self, api: &str) -> bool {
        self.api == api || api == binding::CONSOLE_API
    }

    /// [LOK-9] Returns whether an erasure at `api`, or at all APIs, counts it as a call of a user for whom
    /// `is_erased` holds. The keys of two APIs may have the same name.
    pub fn is_call_of(&self, is_erased: impl Fn(&str) -> bool, api: Option<&str>) -> bool {
        let is_viewers = |api| self.key_api.as_ref().map_or(self.is_call_to(api), |it| it == api);
        let is_named_users = |api| self.api == api || self.has_users_of_all_apis();
        is_erased(&self.viewer) && api.is_none_or(is_viewers)
            || self.user.as_deref().is_some_and(is_erased) && api.is_none_or(is_named_users)
    }

    /// Returns the APIs that it shows to have a user with the id `user`.
    pub fn apis_of(&self, user: &str) -> impl Iterator<Item = &str> {
        let is_named = self.user.as_deref() == Some(user) && !self.has_users_of_all_apis();
        let own = self.key_api.as_deref().filter(|_| self.viewer == user);
        own.into_iter().chain(is_named.then_some(self.api.as_str()))
    }

    /// The list of looks has the viewers of all APIs, and that of other targets has the calls to removed ones.
    fn has_users_of_all_apis(&self) -> bool {
        [binding::CONSOLE_API, binding::CONSOLE_OTHER].contains(&self.api.as_str())
    }
}

const KEY: &str = "key:";
const TOKEN: &str = "token";
