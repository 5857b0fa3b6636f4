//! The tokens that a connection has presented with proof of possession.

use std::collections::BTreeMap;
use std::sync::Arc;

use cmtp_codec::{Digest, PublicKey};
use cmtp_spec::limits;
use parking_lot::Mutex;

use crate::access::token::Token;

/// Verified tokens by digest. Clones share the map, so a stream sees renewed tokens that its
/// connection presents later.
#[derive(Clone, Default)]
pub struct PresentedTokens(Arc<Mutex<BTreeMap<Digest, Arc<Token>>>>);

impl PresentedTokens {
    pub(crate) fn get(&self, digest: &Digest) -> Option<Arc<Token>> {
        self.0.lock().get(digest).cloned()
    }

    pub(crate) fn insert(&self, digest: Digest, token: Arc<Token>) {
        let mut tokens = self.0.lock();
        if tokens.len() as u64 >= limits::KNOWN_TOKENS_MAX {
            // A client that still uses an older token is told to resend it.
            tokens.clear();
        }
        tokens.insert(digest, token);
    }

    /// Returns all tokens of `holder`, valid or not.
    pub(crate) fn of(&self, holder: &PublicKey) -> Vec<Arc<Token>> {
        self.0.lock().values().filter(|token| token.holder == *holder).cloned().collect()
    }
}
