//! Keeps the credentials among the `-H` options out of the journal (`[HTP-12]`).

use anyhow::{Context, anyhow, bail, ensure};
use cmtp_client::{Answer, Identity, Pending, Request};
use cmtp_codec::http::{RouteDescription, Secrets, header_name, is_always_secret, is_secret};
use cmtp_codec::{Field, Fqmn};
use cmtp_spec::{Opcode, binding};
use serde::Deserialize;

/// The routes that a node lists (`[SES-22]`).
#[derive(Default, Deserialize)]
pub(super) struct Routes {
    routes: Vec<RouteDescription>,
}

impl Routes {
    /// Returns whether the route of `target` could treat one of `fields` as secret.
    pub(super) fn are_needed(target: &Fqmn, fields: &[Field]) -> bool {
        // A route may list any name, but these are never credentials.
        let is_candidate = |name: &str| !["accept", "content-type"].contains(&name);
        [Opcode::S, Opcode::SW, Opcode::R].contains(&target.opcode())
            && fields.iter().filter_map(header_name).any(is_candidate)
    }

    /// [SES-24] Returns the request for the routes of the service that `target` belongs to.
    pub(super) fn request(target: &Fqmn) -> anyhow::Result<Request> {
        let service = target.target().split(':').nth(1).unwrap_or_default().to_owned();
        let service = Field::new(binding::LISTED_SERVICE, service).map_err(|it| anyhow!("{it}"))?;
        let list = Fqmn::parse(binding::SESSION_TARGETS)?.with_words(["http"])?;
        Ok(Request::new(list).field(service))
    }

    /// Reads the response to [`Routes::request`]. Returns `None` if the node has rejected it.
    pub(super) fn read(response: &Answer) -> Option<Self> {
        response.is_success().then(|| {
            serde_json::from_slice(&response.body().unwrap_or_default()).unwrap_or_default()
        })
    }

    /// Adds `fields` to a request for `target`. Credentials become secrets if its route takes those.
    pub(super) fn add_fields(
        &self,
        mut request: Request,
        target: &Fqmn,
        fields: &[Field],
    ) -> anyhow::Result<Request> {
        let route = self.routes.iter().find(|route| covers(route, target));
        // [NAT-3]
        let route = route.filter(|it| it.takes_secrets());
        if let Some(name) = first_secret(fields).filter(|_| route.is_none()) {
            bail!(
                "the secret header {name} was not sent: the journal would store its value, because \
                 the node lists no HTTP or plain NATS service for this call; check the target and \
                 your access, or remove the header"
            );
        }
        let mut secrets = Secrets::default();
        for field in fields {
            match header_name(field).filter(|name| route.is_some_and(|it| it.is_secret(name))) {
                Some(name) => push(&mut secrets, name, field)?,
                None => request = request.field(field.clone()),
            }
        }
        Ok(if secrets.is_empty() { request } else { request.secrets(secrets) })
    }
}

fn covers(route: &RouteDescription, target: &Fqmn) -> bool {
    let Some((pattern, is_write)) = route.pattern() else { return false };
    // An API route serves both forms, even if the caller may use only one.
    (route.api.is_some() || is_write == target.is_write()) && pattern.covers(target)
}

/// Returns the first name in `fields` that is always a credential.
pub(super) fn first_secret(fields: &[Field]) -> Option<&str> {
    fields.iter().filter_map(header_name).find(|name| is_always_secret(name))
}

/// [MSH-6] Rejects credentials for a peer. A node forwards no secret headers, and as fields they
/// would be journalled.
pub(super) fn check_forwardable(fields: &[Field]) -> anyhow::Result<()> {
    match fields.iter().filter_map(header_name).find(|name| is_secret(name, &[])) {
        Some(name) => Err(anyhow!(
            "the secret header {name} can't be sent to a peer, because both nodes would store its \
             value; remove it, or call the peer directly"
        )),
        None => Ok(()),
    }
}

/// Gives a stored request its secret headers again, because its file has only their names.
pub(super) fn restore(
    pending: Pending,
    fields: &[Field],
    identity: &Identity,
) -> anyhow::Result<Pending> {
    let mut secrets = Secrets::default();
    for name in Secrets::named_by(pending.request().origin()) {
        let mut given = fields.iter().filter(|field| header_name(field) == Some(name)).peekable();
        ensure!(
            given.peek().is_some(),
            "the request has the secret header {name}, whose value is not stored; pass it again \
             with -H"
        );
        given.try_for_each(|field| push(&mut secrets, name, field))?;
    }
    ensure!(
        !pending.has_other_secrets(&secrets, identity),
        "the request has another value in a secret header; pass the same one, or another file"
    );
    Ok(pending.with_secrets(secrets))
}

fn push(secrets: &mut Secrets, name: &str, field: &Field) -> anyhow::Result<()> {
    let pushed = secrets.push(name, field.value.clone());
    pushed.map_err(|error| anyhow!("{error}")).with_context(|| format!("the header {name}"))
}
