//! The entrance for the node's own HTTPS listener, and for inner calls: `cmtp-spec/spec/33-shared-door.md`.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cmtp_client_core::Identity;
use cmtp_client_core::in_process::{LocalHead, LocalRequest, Sender};
use cmtp_codec::http::{ApiName, DoorUser, Secrets};
use cmtp_codec::session::ScopeTexts;
use cmtp_codec::{Auth, Digest, Layer, Salt};
use cmtp_policy::User;
use cmtp_server_store::clock::{self, Micros};
use cmtp_server_store::node_keys::listener_identity;
use cmtp_server_store::quota::Payer;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::networks::address_key;
use cmtp_spec::{FieldClass, Step, limits};
use quick_cache::sync::Cache;

use crate::access::presented::PresentedTokens;
use crate::access::rule::Access;
use crate::access::token::{Grant, Token};
use crate::pipeline::admit::RequestHead;
use crate::pipeline::credentials::Credentials;
use crate::pipeline::fault::Fault;
use crate::pipeline::live::LiveConfig;
use crate::pipeline::outlet::{Outlet, Recipient};
use crate::pipeline::parents::Child;
use crate::pipeline::screen::SMALL_BODY_MAX;
use crate::pipeline::user_authorizer::UserAuthorizer;
use crate::pipeline::{HeadVerdict, Pipeline, ReceivedRequest};

/// The listener's key and its token, for one configuration.
pub struct Session {
    pub identity: Arc<Identity>,
    token: Arc<Token>,
    auth: Auth,
    /// The time from which the token should be replaced, in microseconds since 1970.
    due: u64,
}

/// The state that a QUIC caller has in its connection, for each user of the listener.
pub struct Users {
    /// The listener's tokens. A stream whose token expires continues with a newer one from this set.
    tokens: PresentedTokens,
    credentials: Cache<Party, Arc<Credentials>>,
}

/// [DOR-23]
#[derive(Clone, PartialEq, Eq, Hash)]
enum Party {
    User(String),
    Anonymous(IpAddr),
}

/// The reason that a request has no sealed response.
pub enum Unsealed {
    /// Nothing was executed or journalled.
    Rejected(Refusal),
    Failed(Fault),
}

impl Session {
    /// Issues a token for the listener, and presents it for all `users`.
    pub fn open(pipeline: &Pipeline, users: &Users) -> Result<Self, String> {
        let keys = &*pipeline.iam.keys.get();
        let text = |error: &dyn ToString| error.to_string();
        let identity = listener_identity(keys).map_err(|it| text(&it))?;
        // The scope can be wide: the listener sends only requests for an API, and the policies authorize each.
        let scope =
            ScopeTexts { read: vec![SERVICES.to_owned()], write: vec![SERVICES.to_owned()] };
        let scope = scope.parse().map_err(|it| text(&it))?;
        let now = clock::now();
        let lifetime = Duration::from_secs(limits::TOKEN_LIFETIME_MAX);
        let minted =
            Grant { to: identity.did(), scope, lifetime }.mint(keys, Micros(now).seconds());
        let minted = minted.map_err(|it| text(&it))?;
        let token = Arc::new(pipeline.iam.verify(minted.as_bytes(), now).map_err(|it| text(&it))?);
        let digest = Digest::of(minted.as_bytes());
        users.tokens.insert(digest, Arc::clone(&token));
        let due = now + clock::micros(lifetime / 2);
        Ok(Self { identity: Arc::new(identity), token, auth: Auth::Known(digest), due })
    }

    /// Whether the token needs no replacement yet.
    pub fn is_fresh(&self, pipeline: &Pipeline) -> bool {
        let now = clock::now();
        now < self.due && pipeline.iam.check_token(&self.token, now).is_ok()
    }

    /// Whether the active policies admit the listener as a door of `api`.
    pub fn is_enrolled(&self, pipeline: &Pipeline, api: &ApiName) -> bool {
        let policies = pipeline.iam.policies.get();
        policies.policies().doors().iter().any(|it| it.door == self.token.holder && it.api == *api)
    }

    /// [DOR-16] [HTP-44] Makes all checks that need no body, unless the body is known to be small.
    pub fn screen(
        &self,
        pipeline: &Pipeline,
        LocalHead { user, target, fields, length, .. }: LocalHead<'_>,
    ) -> Result<(), Refusal> {
        // [QUI-31] A write that begins now might not finish in time.
        if target.is_write() && !pipeline.traffic.has_time_for_write() {
            return Err(stopping());
        }
        if length.is_some_and(|bytes| bytes <= SMALL_BODY_MAX) {
            return Ok(());
        }
        let iam = &pipeline.iam;
        let policy_caller = &iam.policy_caller(&self.token, &iam.policies.get());
        let access = Access { token: &self.token, policy_caller };
        let user = User::new(user.clone()).map_err(|it| Refusal::bad_request(it.to_string()))?;
        let authorizer = UserAuthorizer {
            iam,
            live: &pipeline.live(),
            access,
            user: Some(&user),
            target,
            decision: None,
        };
        authorizer.check_user()?;
        access.check_policies(target)?;
        // This layer is never hashed, so it needs no salts.
        let mut origin = Layer::new(Step::ORIGIN, self.token.holder, 0, NO_SALT);
        for field in fields.iter().cloned() {
            origin = match field.name.default_class() {
                FieldClass::Public => origin.with_public(field),
                FieldClass::Private => origin.with_private(NO_SALT, field),
            };
        }
        // A body of unknown length is rarely empty, so assume that it has at least one byte.
        authorizer.check_head(&origin, length.unwrap_or(1)).map(drop)
    }

    /// Takes a request of the listener through the same steps as any other. `child` is set for an inner call.
    pub async fn respond(
        &self,
        pipeline: &Pipeline,
        live: &LiveConfig,
        users: &Users,
        request: &LocalRequest,
        child: Option<Child>,
    ) -> Result<(), Unsealed> {
        let _exchange = pipeline.traffic.exchanges.token();
        let credentials = match child {
            Some(child) => users.of_child(pipeline, request, child),
            None => users.credentials(pipeline, request),
        };
        let origin = &*request.origin;
        let verdict =
            pipeline.evaluate(live, &credentials, RequestHead { auth: Some(&self.auth), origin });
        // [INR-20] A stop waits for the parent, which needs its inner calls.
        if verdict.is_write()
            && !pipeline.traffic.has_time_after_upload()
            && credentials.child.is_none()
        {
            return Err(Unsealed::Rejected(stopping()));
        }
        // [DOR-23] The body is already hashed, so it can't be left out of an entry.
        if origin.data().map_or(0, Bytes::len) as u64 > SMALL_BODY_MAX
            && let HeadVerdict::Request { admission, screened } = &verdict
            && let Some(refusal) = admission
                .outcome
                .as_ref()
                .err()
                .or(screened.body_limit.as_ref().map(|it| &it.refusal))
        {
            return Err(Unsealed::Rejected(refusal.clone()));
        }
        let no_secrets = Secrets::default();
        let received = ReceivedRequest {
            verdict,
            origin,
            secrets: request.secrets.as_deref().unwrap_or(&no_secrets),
            late_refusal: None,
            has_waited: false,
            // [IDM-12] The listener never sends an id twice.
            is_first_attempt: true,
            own_chain: Some(&request.chain),
            input: request.input.as_deref(),
        };
        let caller = Recipient::InNode(request);
        let outlet =
            Outlet { caller, answer_timeout: pipeline.limits.answer_timeout, on_wait: &|| () };
        let mut share = pipeline.budget.share(&credentials.account);
        pipeline
            .respond(live, &credentials, &mut share, received, outlet)
            .await
            .map_err(Unsealed::Failed)
    }
}

impl Default for Users {
    fn default() -> Self {
        Self { tokens: PresentedTokens::default(), credentials: Cache::new(USERS_CACHED) }
    }
}

impl Users {
    /// An inner call takes its slot and memory from its service's share, and is charged to the outer caller.
    fn of_child(
        &self,
        pipeline: &Pipeline,
        request: &LocalRequest,
        child: Child,
    ) -> Arc<Credentials> {
        let service = self.credentials(pipeline, request);
        let account = Arc::clone(&service.account);
        let mut credentials = Credentials::in_node(service.address, account, self.tokens.clone());
        credentials.payer = child.payer();
        credentials.child = Some(child);
        Arc::new(credentials)
    }

    fn credentials(
        &self,
        pipeline: &Pipeline,
        LocalRequest { sender, origin, .. }: &LocalRequest,
    ) -> Arc<Credentials> {
        let Sender { user, address, unchecked, .. } = sender;
        // [DOR-37] Two APIs may give one name to different users.
        let party = match &unchecked.last_user {
            Some(id) => {
                let api = ApiName::in_origin(origin);
                Party::User(format!("{id} of {}", api.unwrap_or_default()))
            }
            None if user.id == DoorUser::ANONYMOUS => Party::Anonymous(address_key(*address)),
            None => Party::User(user.id.clone()),
        };
        self.credentials.get(&party).unwrap_or_else(|| {
            let payer = match &party {
                Party::Anonymous(address) => Payer::new(*address),
                Party::User(id) => Payer::of_user(&Digest::of(id.as_bytes()), id),
            };
            let account = pipeline.budget.account(payer.address());
            let mut credentials =
                Credentials::in_node(payer.address(), account, self.tokens.clone());
            credentials.payer = payer;
            let credentials = Arc::new(credentials);
            self.credentials.insert(party, Arc::clone(&credentials));
            credentials
        })
    }
}

fn stopping() -> Refusal {
    Refusal::unavailable("the node is stopping; the request was not sent").after(1)
}

const NO_SALT: Salt = Salt([0; 16]);
const SERVICES: &str = "0xS:**";
const USERS_CACHED: usize = 16_384;
