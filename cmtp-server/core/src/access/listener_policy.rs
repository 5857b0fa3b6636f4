//! [DOR-21] The policy with which the node enrols its own HTTPS listener as a door. Inner calls have the
//! same key.
//!
//! It is journalled with the operator's policies, so auditors reach the same decisions. It is never
//! written to their directory, where it would outlast the listener's key.

use std::io;

use cmtp_codec::PolicyFiles;
use cmtp_policy::{Decision, Policies, PolicyError, derived};
use cmtp_server_store::node_keys::{NodeKeys, NodeKeysError, listener_identity};

use crate::config::Config;

/// The text of the policy file. It is empty if no API is public or takes inner calls.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListenerPolicy(String);

impl ListenerPolicy {
    pub const FILE: &'static str = derived::LISTENER_FILE;

    pub fn new(config: &Config, keys: &NodeKeys) -> Result<Self, NodeKeysError> {
        let mut apis = Vec::from_iter(config.listener_apis());
        for (_, called) in config.called_paths() {
            if !apis.contains(&&called.api) {
                apis.push(&called.api);
            }
        }
        if apis.is_empty() {
            return Ok(Self::default());
        }
        let did = listener_identity(keys)?.did();
        let permits = apis.into_iter().map(|api| derived::listener(api, did));
        Ok(Self(permits.fold(Self::of_users(config).0, |all, permit| all + &permit)))
    }

    /// [DOR-32] Returns the first part of the policy, which permits the APIs that check their own credentials,
    /// the owner of a local console, the end of an MCP session, and inner calls.
    pub fn of_users(config: &Config) -> Self {
        let permits = config.apis_with_own_credentials().into_iter().map(derived::own_credentials);
        let local = config.console.as_ref().filter(|it| it.address().is_some());
        let owner = local.map(|console| derived::console_owner(&console.api));
        // [MCP-22] The route checks that the session is the user's.
        let sessions = config.public_apis().filter_map(|api| {
            Some(derived::session_end(api.mcp.as_ref()?.session_target(&api.name)?.target()))
        });
        // [INR-15]
        let calls = config.called_paths();
        let calls = calls.filter_map(|(api, it)| Some(derived::inner_calls(api, &it.target()?)));
        Self(permits.chain(owner).chain(sessions).chain(calls).collect())
    }

    /// Returns whether `decision` rests on none of the operator's policies.
    pub fn decided_alone(decision: &Decision) -> bool {
        let own = Self::FILE.strip_suffix(".cedar");
        decision.policies.iter().all(|id| id.split_once('#').map(|(file, _)| file) == own)
    }

    /// Returns the policy that is in the content of a `policy` entry.
    pub(crate) fn in_note(note: &[u8]) -> Self {
        let files = PolicyFiles::from_listing(note).unwrap_or_default();
        let own = files.iter().find(|(name, _)| *name == Self::FILE);
        Self(own.map(|(_, text)| String::from_utf8_lossy(text).into_owned()).unwrap_or_default())
    }

    /// Returns the content of a `policy` entry with this policy in place of any earlier one.
    pub fn add_to_note(&self, note: &[u8]) -> Result<Vec<u8>, PolicyError> {
        // An empty entry means that no policies are evaluated.
        if note.is_empty() || Self::in_note(note) == *self {
            return Ok(note.to_vec());
        }
        let mut files = PolicyFiles::default();
        for (name, text) in
            PolicyFiles::from_listing(note)?.iter().filter(|(name, _)| *name != Self::FILE)
        {
            files.insert(name, text.clone())?;
        }
        if !self.0.is_empty() {
            files.insert(Self::FILE, self.0.clone())?;
        }
        Ok(files.listing())
    }

    /// Fails if the operator's own `policies` have a file that this policy would replace.
    pub(crate) fn check_name_is_free(policies: &Policies) -> Result<(), PolicyError> {
        if Self::in_note(policies.note()) == Self::default() {
            return Ok(());
        }
        let source = io::Error::other("the node reserves this name; rename the file");
        Err(PolicyError::Io { name: Self::FILE.to_owned(), source })
    }

    /// Like [`Self::add_to_note`], for the operator's own set.
    pub(crate) fn add_to(
        &self,
        policies: Policies,
        active: &Policies,
    ) -> Result<Policies, PolicyError> {
        Self::check_name_is_free(&policies)?;
        let note = self.add_to_note(policies.note())?;
        if note == policies.note() {
            Ok(policies)
        } else {
            Policies::from_note_reusing(&note, &[&policies, active])
        }
    }
}
