//! Authentication of a viewer. Only a bearer token counts, because a browser sends none by itself.

use std::future::pending;
use std::sync::Arc;

use axum::http::{HeaderMap, StatusCode, header};
use axum::response::Response;
use cmtp_client_door::{Invalidation, Problem};
use cmtp_codec::http::{ApiName, ConsoleRequest, DoorUser};
use cmtp_server_core::config::{Config, ConsoleSettings};
use cmtp_server_gateway::site::{AuthState, Visit};
use cmtp_server_gateway::users::credentials::{only_bearer, unauthorized};
use cmtp_server_gateway::users::limits::Party;
use cmtp_server_store::api_keys::ApiKey;
use cmtp_spec::binding;
use futures::FutureExt;
use futures::future::{BoxFuture, Shared};
use serde_json::json;

use crate::{Console, json_response};

/// An authenticated user of the console.
#[derive(Clone)]
pub(super) struct Viewer {
    pub(super) user: Arc<DoorUser>,
    pub(super) reach: Reach,
    /// Ends with the credential, and gives the reason.
    pub(super) invalidated: Shared<BoxFuture<'static, Invalidation>>,
}

/// [LOK-5] The calls that a credential can show at most. The policies decide within that.
#[derive(Clone)]
pub(super) enum Reach {
    /// A key of the console, for the calls of all users. A caller with the same name is another user.
    StaffKey,
    /// The owner's token, for the calls of all users.
    Owner,
    /// A token that no API accepts, for the calls of all users. Its user may have calls too.
    StaffToken,
    /// An API's key, for the calls since its name was added, in microseconds since 1970.
    OwnOfKey { api: ApiName, since: u64 },
    /// A token that APIs get, for its user's calls.
    Own,
}

impl Viewer {
    pub(super) const fn is_staff(&self) -> bool {
        matches!(self.reach, Reach::StaffKey | Reach::Owner | Reach::StaffToken)
    }

    /// Returns the user as a look has it.
    pub(super) fn marked(&self) -> DoorUser {
        let key_api = match &self.reach {
            Reach::StaffKey => Some(binding::CONSOLE_API),
            Reach::OwnOfKey { api, .. } => Some(api.as_str()),
            Reach::Owner | Reach::StaffToken | Reach::Own => None,
        };
        ConsoleRequest::marked(&self.user, key_api)
    }

    /// Returns the time from which the viewer's own calls in `tab` are theirs, if they can have any.
    pub(super) fn own_calls_since(&self, tab: &str) -> Option<u64> {
        // These tabs have the users of several APIs, so their names are ambiguous.
        if [binding::CONSOLE_API, binding::CONSOLE_OTHER].contains(&tab) {
            return None;
        }
        match &self.reach {
            Reach::StaffKey | Reach::Owner => None,
            Reach::OwnOfKey { api, since } => (api.as_str() == tab).then_some(*since),
            Reach::StaffToken | Reach::Own => Some(0),
        }
    }

    /// Returns whether an API of `config` would take the credential, unless it is one for the console.
    pub(super) fn is_accepted_by(&self, config: &Config) -> bool {
        let issuer = self.user.id.split('/').next().unwrap_or_default();
        match &self.reach {
            Reach::StaffKey | Reach::Owner | Reach::StaffToken => true,
            Reach::OwnOfKey { api, .. } => config.public_apis().any(|it| it.name == *api),
            Reach::Own => config.https.iter().flat_map(|it| &it.issuers).any(|it| it == issuer),
        }
    }

    /// Returns the account for the viewer's limits. The keys of two APIs may have the same name.
    pub(super) fn party(&self) -> Party {
        Party::User(match &self.reach {
            Reach::OwnOfKey { api, .. } => format!("{} of {api}", self.user.id),
            _ => self.user.id.clone(),
        })
    }
}

impl Console {
    pub(super) async fn authenticate(
        &self,
        headers: &HeaderMap,
        visit: &mut Visit<'_>,
    ) -> Result<Viewer, Problem> {
        let token = only_bearer(headers, &header::AUTHORIZATION)?;
        let token = token.ok_or_else(|| unauthorized(NO_CREDENTIALS))?;
        let viewer = if self.owner.as_ref().is_some_and(|owner| owner.admits(token)) {
            visit.line.set_user(ConsoleSettings::OWNER, None);
            let user = Arc::new(DoorUser::with_id(ConsoleSettings::OWNER.to_owned()));
            Viewer { user, reach: Reach::Owner, invalidated: pending().boxed().shared() }
        } else if token.starts_with(ApiKey::PREFIX) {
            self.with_key(token, visit)?
        } else {
            self.with_token(token, visit).await?
        };
        if !viewer.is_accepted_by(&self.node.latest()?.live.config) {
            return Err(unauthorized(UNKNOWN_TOKEN));
        }
        visit.auth_state = AuthState::User;
        Ok(viewer)
    }

    fn with_key(&self, key: &str, visit: &mut Visit<'_>) -> Result<Viewer, Problem> {
        let hash = ApiKey::hash(key.as_bytes());
        // A key that is in both files is one that an API's host accepts.
        let api = self.apis.iter().find(|api| api.site.authenticator.has_key(&hash));
        let authenticator = &api.map_or(&self.site, |api| &api.site).authenticator;
        authenticator.reload_keys();
        let identity = authenticator.key(key.as_bytes())?;
        visit.line.set_user(&identity.user.id, identity.key_id());
        let reach = match api {
            Some(api) => Reach::OwnOfKey { api: api.name.clone(), since: identity.since() },
            None => Reach::StaffKey,
        };
        let user = Arc::clone(&identity.user);
        Ok(Viewer {
            user,
            reach,
            invalidated: authenticator.invalidated(identity).boxed().shared(),
        })
    }

    async fn with_token(&self, token: &str, visit: &mut Visit<'_>) -> Result<Viewer, Problem> {
        let authenticator = &self.site.authenticator;
        if !authenticator.issuers().is_claimed_by(token) {
            return Err(unauthorized(UNKNOWN_TOKEN));
        }
        let identity = authenticator.token(token, visit.stranger).await?;
        let reach = if identity.is_for_console() { Reach::StaffToken } else { Reach::Own };
        visit.line.set_user(&identity.user.id, None);
        let user = Arc::clone(&identity.user);
        Ok(Viewer {
            user,
            reach,
            invalidated: authenticator.invalidated(identity).boxed().shared(),
        })
    }

    /// Exchanges the code from `cmtpd console`, sent as a bearer token, for the owner's token.
    pub(super) fn log_in_owner(&self, headers: &HeaderMap) -> Result<Response, Problem> {
        let code = only_bearer(headers, &header::AUTHORIZATION)?;
        match self.owner.as_ref().zip(code).and_then(|(owner, code)| owner.redeem(code)) {
            Some(token) => Ok(json_response(&json!({ "token": token }))),
            None => Err(Problem::new(StatusCode::FORBIDDEN, USED_LINK)),
        }
    }

    /// Lists the ways to log in.
    pub(super) fn describe_login(&self) -> Result<Response, Problem> {
        let providers = self.node.latest()?.live.issuers.console_providers();
        Ok(json_response(&json!({ "local": self.owner.is_some(), "providers": providers })))
    }
}

const NO_CREDENTIALS: &str =
    "no credentials; send an API key or a token as `Authorization: Bearer …`";
const UNKNOWN_TOKEN: &str = "the console does not accept this token; log in again, or send an API key, which starts with cmtp_";
const USED_LINK: &str =
    "this link was already used, or the node has restarted; run `cmtpd console` again";
