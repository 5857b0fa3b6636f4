//! The page's view of a cluster. See `cmtp-spec/spec/31-cluster.md`.
//!
//! Only the operator may read the roles of the members (CLU-26). A caller can see the voters, and
//! their signatures on the newest checkpoint.

use axum::http::StatusCode;
use cmtp_client::Request;
use cmtp_codec::Fqmn;
use cmtp_codec::log::{Policy, SignedCheckpoint, VerifierKey};
use cmtp_spec::binding;
use serde_json::{Value, json};

use crate::commands::door::page::log::{NO_CHECKPOINT, cosigners};
use crate::commands::door::page::{Page, PageError, bad_gateway};
use crate::rejection::Rejection;

impl Page {
    /// Lists the members, with the state of each one's cosignature. A single node has none.
    pub(super) async fn cluster(&self) -> Result<Value, PageError> {
        let connection = self.channel.connect().await.map_err(bad_gateway)?;
        let growth = self.growth(&connection, 0).await?;
        let growth = growth.ok_or_else(|| (StatusCode::NOT_FOUND, NO_CHECKPOINT.to_owned()))?;
        let checkpoint = &growth.checkpoint;
        // [CLU-27] The name under which a member cosigns.
        let prefix = format!("cmtp/{}/member/", connection.node().multibase());
        let mut view = json!({
            "size": checkpoint.untrusted().size,
            "connected": connection.remote_address().to_string(),
        });
        let target = Fqmn::parse(binding::CLUSTER_WITNESSES).map_err(bad_gateway)?;
        let response = self.request(Request::new(target.clone())).await?;
        if let Some(rejection) = Rejection::of(&response) {
            let ids = cosigners(checkpoint).into_iter().filter_map(|it| it.strip_prefix(&prefix));
            view["members"] = ids.map(|id| json!({ "id": id, "state": "unchecked" })).collect();
            view["refused"] = json!(rejection.page_text(&self.caller, &target));
            return Ok(view);
        }
        let body = response.body().unwrap_or_default();
        let policy = String::from_utf8_lossy(&body).parse::<Policy>().map_err(bad_gateway)?;
        view["members"] = policy.witnesses().map(|(_, key, _)| member(checkpoint, key)).collect();
        view["has_majority"] =
            json!(policy.judge(checkpoint).is_ok_and(|it| it.is_log && it.is_quorum));
        Ok(view)
    }
}

fn member(checkpoint: &SignedCheckpoint, key: &VerifierKey) -> Value {
    let (state, time) = match checkpoint.signed_by(key) {
        Ok(Some(time)) => ("signed", Some(time)),
        Ok(None) => ("missing", None),
        Err(_invalid) => ("invalid", None),
    };
    let id = key.name().rsplit('/').next();
    json!({ "id": id, "key": key.key().to_string(), "state": state, "time": time })
}
