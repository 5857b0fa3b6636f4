//! Lookup of a token's holder by the token's digest, from the sessions in the journal.

use std::collections::HashMap;
use std::sync::Arc;

use cmtp_codec::session::{GrantName, Issued, Message, SessionTarget, granted_of};
use cmtp_codec::{Digest, Layer, Link};
use cmtp_policy::{GrantedBy, Subject};
use cmtp_spec::{FieldIndex, Step};

/// The subjects of tokens.
///
/// A session's tokens appear in the responses to its consent and renewals, with the groups and
/// attributes of its grant. Any other token is from the operator, and has an empty subject.
#[derive(Clone, Debug, Default)]
pub(crate) struct Subjects {
    empty: Arc<Subject>,
    grants: HashMap<GrantName, Arc<Subject>>,
    /// Subjects by token digest.
    tokens: HashMap<Digest, Arc<Subject>>,
}

impl Subjects {
    /// Records the token that a message issued, if any.
    pub(crate) fn learn(&mut self, message: &[Link]) {
        let layers = || message.iter().filter_map(Link::layer);
        let target = layers().next().and_then(|origin| origin.text(FieldIndex::TARGET));
        let issues_token = matches!(
            target.and_then(SessionTarget::of),
            Some(SessionTarget::Consent | SessionTarget::Renew)
        );
        let serve = layers().find(|layer| layer.step == Step::SERVE);
        if let Some(serve) = serve.filter(|_| issues_token) {
            self.add_token(serve);
        }
    }

    fn add_token(&mut self, serve: &Layer) {
        let issued = serve.data().map(|body| Issued::from_bytes(body));
        let Some(Ok(issued)) = issued else { return };
        if let Some(granted) = granted_of(serve) {
            let groups = granted.groups.into_iter().collect();
            let subject = Subject { groups, attributes: granted.attributes };
            self.grants.insert(issued.grant, Arc::new(subject));
        }
        if let Some(subject) = self.grants.get(&issued.grant) {
            self.tokens.insert(Digest::of(issued.token.as_bytes()), Arc::clone(subject));
        }
    }

    /// Returns the source of a token and the subject of its holder.
    pub(crate) fn of(&self, token: &Digest) -> (GrantedBy, Arc<Subject>) {
        match self.tokens.get(token) {
            Some(subject) => (GrantedBy::Session, Arc::clone(subject)),
            None => (GrantedBy::Operator, Arc::clone(&self.empty)),
        }
    }
}
