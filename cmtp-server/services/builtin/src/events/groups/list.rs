//! The list of a channel's groups.

use cmtp_codec::Fqmn;
use cmtp_server_core::access::recheck::CallerRights;
use cmtp_server_core::service::fields::{AFTER, text};
use cmtp_server_core::service::order::{View, key};
use cmtp_server_core::service::{Call, Reply};
use cmtp_server_store::refusal::Refusal;
use cmtp_spec::Opcode;
use serde_json::json;

use crate::events::groups::Groups;
use crate::events::groups::expiry::ExpiredRuns;
use crate::events::groups::progress::GroupId;
use crate::events::store;

impl Groups {
    /// [GRP-6] Returns a page of the channel's groups and their progress.
    pub(in crate::events) fn list(
        &self,
        call: &Call<'_>,
        caller_rights: &CallerRights,
    ) -> Result<Reply, Refusal> {
        let (channel, index) = (key(call.target), self.store.rows().index());
        let view = View::durable(index);
        let (last, expired) =
            (self.store.last(&view, &channel)?, self.store.expired(&view, &channel)?);
        let gaps = store::gaps(self.store.rows(), &channel)?;
        let groups = self.groups_after(&channel, text(call.origin, AFTER)?)?;
        let (mut listed, mut scanned, mut next) = (Vec::new(), 0, None);
        for (number, group) in groups.iter().enumerate() {
            let target = Fqmn::parse_target(&format!("{}:{channel}:{}", Opcode::E, group.name));
            if !target.is_ok_and(|target| caller_rights.is_forbidden(&target)) {
                let progress = group.progress(&view, expired)?;
                let counts = match progress.counts {
                    Some(counts) => counts,
                    None => group.count(&view).inspect(|it| scanned += it.waiting + it.dead)?,
                };
                let expired_runs = ExpiredRuns::find(group, &view, &progress, expired, &gaps)?;
                scanned += expired_runs.rows();
                let counts = expired_runs.counts(counts);
                let mut json = json!({
                    "group": group.name,
                    "left": gaps.count(progress.position + 1..=last) + counts.waiting,
                    "dead": counts.dead,
                    "expired": counts.expired,
                    "members": self.registry.members(group),
                });
                if let Some(pause) = self.registry.pause(group) {
                    json["paused"] = json!(pause.as_secs() + 1);
                }
                self.registry.claims(group, |claims| {
                    json["out"] = json!(claims.in_flight());
                    if let Some(event) = claims.blocked_by {
                        json["blocked_by"] = json!(event);
                    }
                });
                listed.push((&group.name, json));
            }
            if number + 1 == PAGE_GROUPS || scanned >= MAX_SCANNED {
                next = Some(group.cursor());
                break;
            }
        }
        listed.sort_by_key(|(name, _)| *name);
        let listed: Vec<_> = listed.into_iter().map(|(_, json)| json).collect();
        let mut page = json!({ "last": last, "groups": listed });
        if let Some(next) = next {
            page["next"] = json!(next);
        }
        Ok(Reply::ok("application/json", page.to_string()))
    }

    /// Returns at least a page of the groups that have stored progress or members, in cursor order.
    fn groups_after(&self, channel: &str, after: Option<&str>) -> Result<Vec<GroupId>, Refusal> {
        let mut groups = GroupId::page(self.store.rows(), channel, after, PAGE_GROUPS)?;
        let active = self.registry.active(&GroupId::new(self.store.rows(), channel, ""));
        groups.extend(active.into_iter().filter(|it| after.is_none_or(|at| *it.cursor() > *at)));
        groups.sort_by_key(|group| group.hash);
        groups.dedup();
        Ok(groups)
    }
}

/// Maximum number of groups in a page.
const PAGE_GROUPS: usize = 1000;
/// Number of scanned rows after which a page ends. Rows are read only if the group's last write has
/// no counts, or if events have expired since.
const MAX_SCANNED: u64 = 10_000;
