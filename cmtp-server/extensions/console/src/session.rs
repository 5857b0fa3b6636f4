//! `GET /session`: the viewer, and the views that the page may offer them. It reveals no call, and so is no look.
//!
//! An open page repeats this request to notice an erasure, or the end of a permit.

use std::sync::atomic::Ordering;

use axum::http::request;
use axum::response::Response;
use cmtp_client_door::{CredentialWatch, Problem};
use cmtp_codec::Digest;
use cmtp_codec::http::{Attribution, DoorUser};
use cmtp_server_gateway::in_process::Current;
use cmtp_server_gateway::site::Visit;
use cmtp_server_gateway::users::credentials::invalid_credential;
use cmtp_view::value;
use serde_json::{Value, json};

use crate::login::Viewer;
use crate::lookup::{check_permit, target_of};
use crate::tab::Tab;
use crate::{Console, json_response};

impl Console {
    pub(super) async fn describe_session(
        &self,
        head: &request::Parts,
        visit: &mut Visit<'_>,
    ) -> Result<Response, Problem> {
        let viewer = self.authenticate(&head.headers, visit).await?;
        let watch = CredentialWatch::new(viewer.invalidated.clone(), invalid_credential);
        let entry = self.site.enter(viewer.party(), &viewer.user, 0, watch, visit).await?;
        let current = self.node.latest()?;
        let config = &current.live.config;
        let apis = Vec::from_iter(Tab::all(&current).iter().filter_map(|tab| {
            let public = self.apis.iter().find(|it| Some(&it.name) == tab.api());
            describe(&current, &viewer, tab, public.and_then(|it| it.url.as_deref()))
        }));
        let can_sign = config.export.is_some();
        let can_stamp = config.timestamp.is_some();
        let formats = [
            ("asice", can_sign),
            ("sigstore", can_sign),
            ("stamp", can_stamp),
            ("tlog-proof", true),
        ];
        Ok(entry.meter(json_response(&json!({
            "user": viewer.user.id,
            "node": current.node.did().to_string(),
            "apis": apis,
            "erasure_mark": erasure_mark(&current).to_string(),
            "exports": Vec::from_iter(formats.into_iter().filter_map(|(name, is_on)| is_on.then_some(name))),
        }))))
    }
}

/// Returns a value that is new whenever calls may have been erased. It does not reveal how many.
fn erasure_mark(current: &Current) -> Digest {
    // All nodes of a fleet must agree. Their roster's list changes when an erasure begins, and when it is done.
    if let Some(roster) = current.node.fleet().and_then(|it| it.roster()) {
        return Digest::of(&Vec::from_iter(roster.erasures.iter().flat_map(|it| it.0)));
    }
    let mark = current.node.pipeline().ledger.journal.erasure_mark.load(Ordering::Acquire);
    Digest::of(&mark.to_be_bytes())
}

/// Returns the widest view of `tab` that `viewer` has, if they have any.
fn describe(current: &Current, viewer: &Viewer, tab: &Tab, url: Option<&str>) -> Option<Value> {
    let views_at = |base: &str| {
        let is_permitted = |view: &&str| {
            let target = target_of(current, &format!("{base}/{view}"));
            target.and_then(|it| check_permit(current, viewer, &it)).is_ok()
        };
        Vec::from_iter(["calls", "usage", "proofs"].into_iter().filter(is_permitted))
    };
    let all = viewer.is_staff().then(|| format!("/{tab}")).map(|base| (base, None));
    let own = viewer.own_calls_since(tab.name());
    let own = own.map(|since| (format!("/{tab}/my"), Some(since)));
    let names_users =
        current.live.config.apis_with_own_credentials().iter().any(|it| it.as_str() == tab.name());
    let bases = Vec::from_iter(
        all.into_iter().chain(own).map(|(base, since)| (views_at(&base), base, since)),
    );
    let with = |view: &str| bases.iter().find(|(views, ..)| views.contains(&view));
    with("calls").or_else(|| with("usage")).map(|(views, base, since)| {
        json!({
            "removed": matches!(tab, Tab::Removed(_)),
            "name": tab.name(),
            "general": current.live.config.general_tabs().iter().any(|it| it == tab.name()),
            "url": url,
            "source": if names_users { Attribution::API } else { DoorUser::API_KEY },
            "views": views,
            "base": base,
            "own": since.is_some(),
            "since": since.filter(|it| *it > 0).map(value::time),
        })
    })
}
