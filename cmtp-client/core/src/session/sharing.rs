//! One session for all machines of a service account.
//!
//! A job in a fresh container knows no session, and listing sessions takes a token. It therefore
//! logs in, and then trades its new session for an older one with the same rights. The sessions of
//! jobs that are killed do not pile up either.

use std::collections::BTreeMap;
use std::sync::Arc;

use cmtp_codec::session::{GrantName, ScopeTexts};
use serde::Deserialize;

use crate::message::error::CallError;
use crate::message::request::Request;
use crate::message::response::Answer;
use crate::quic::authentication::Authentication;
use crate::quic::response_reader::ResponseReader;
use crate::session::{Handshake, Session, hangup_request, list_request};

/// Returns an older session with the rights of `new`, and closes `new`. Returns `None` if there is
/// none, or if any step fails. `authentication` has the token of `new`.
pub(super) async fn trade(
    handshake: &Handshake,
    new: &Session,
    authentication: &Arc<Authentication>,
) -> Option<Session> {
    let call = async |request: Result<Request, CallError>| -> Option<Answer> {
        let request = handshake.prepare(request.ok()?).await.ok()?;
        ResponseReader::call(&handshake.wire, &request, authentication).await.ok()
    };
    let list: List = serde_json::from_slice(&call(list_request()).await?.body()?).ok()?;
    let grant = list.replacement_for(new.grant)?;
    let older = handshake.renew(&Session { grant, ..new.clone() }).await.ok()?;
    // If this fails, the new session stays open until it expires.
    call(hangup_request(None)).await;
    Some(older)
}

/// The response of `0xI:session:list`.
#[derive(Deserialize)]
struct List {
    grants: Vec<Listed>,
}

#[derive(Deserialize)]
struct Listed {
    grant: GrantName,
    begun: u64,
    ends: u64,
    scope: ScopeTexts,
    groups: Vec<String>,
    attributes: BTreeMap<String, String>,
}

impl List {
    /// Returns the oldest grant that has the rights of `new` and at least half of its lifetime.
    fn replacement_for(&self, new: GrantName) -> Option<GrantName> {
        let new = self.grants.iter().find(|it| it.grant == new)?;
        let can_replace = |old: &&Listed| {
            // Jobs that log in within one second may list each other's grants in part. Neither
            // takes the other's, which its owner may be about to close.
            old.begun < new.begun
                && (new.begun.midpoint(new.ends)..=new.ends).contains(&old.ends)
                && (&old.scope, &old.groups, &old.attributes)
                    == (&new.scope, &new.groups, &new.attributes)
        };
        let oldest = self.grants.iter().filter(can_replace).min_by_key(|it| (it.begun, it.grant));
        oldest.map(|it| it.grant)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(name: u8, begun: u64, ends: u64) -> Listed {
        let scope = ScopeTexts { read: vec!["0xS:**".to_owned()], write: Vec::new() };
        let (groups, attributes) = Default::default();
        Listed { grant: GrantName([name; 16]), begun, ends, scope, groups, attributes }
    }

    #[test]
    fn only_an_older_grant_with_equal_rights_replaces_a_new_one() {
        let narrow = ScopeTexts { read: Vec::new(), write: Vec::new() };
        let table = [
            (vec![], None),
            (vec![listed(2, 90, 190), listed(3, 50, 150)], Some(3)),
            (vec![listed(2, 49, 149)], None),
            (vec![listed(2, 100, 200)], None),
            // The operator has shortened sessions since.
            (vec![listed(2, 90, 900)], None),
            (vec![Listed { scope: narrow, ..listed(2, 90, 190) }], None),
            (vec![Listed { groups: vec!["corp/admins".to_owned()], ..listed(2, 90, 190) }], None),
        ];
        for (row, (mut grants, expected)) in table.into_iter().enumerate() {
            grants.push(listed(1, 100, 200));
            let found = List { grants }.replacement_for(GrantName([1; 16]));
            assert_eq!(found, expected.map(|name| GrantName([name; 16])), "row {row}");
        }
    }
}
