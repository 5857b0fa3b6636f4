//! The decision of a waiting machine: to found the cluster, to join it, or to wait.

use std::collections::BTreeSet;

use crate::cluster::join_secret::{MachineState, SecretResponse};
use crate::cluster::joining::directory::Content;

/// The states of all other listed machines, at about one time.
pub(super) struct Survey<'a> {
    pub(super) own: &'a str,
    pub(super) members: &'a [String],
    pub(super) content: Content,
    /// Each address, with its verified response or the reason why there is none.
    pub(super) responses: Vec<(&'a str, Result<SecretResponse, String>)>,
}

/// The next step of a waiting machine.
pub(super) enum Step {
    Found,
    /// Join the node with this DID through the member at `leader`.
    Join {
        node: String,
        leader: String,
    },
    /// Try again later, for these reasons.
    Wait(Vec<String>),
}

impl Survey<'_> {
    /// [CLU-41] Decides the next step.
    pub(super) fn step(&self) -> Step {
        let mut reasons = Vec::new();
        let mut nodes = BTreeSet::new();
        let mut leaders = Vec::new();
        for (address, response) in &self.responses {
            match response.as_ref().map_err(String::clone).and_then(|it| self.check(address, it)) {
                Ok(MachineState::Member { node, leader }) => {
                    nodes.insert(node.as_str());
                    leaders.extend(leader);
                }
                Ok(_waiting) => {}
                Err(reason) => reasons.push(reason),
            }
        }
        let first = self.members.first().map_or(self.own, String::as_str);
        reasons.push(match (&Vec::from_iter(nodes)[..], leaders.first()) {
            ([], _) if first == self.own && reasons.is_empty() => return Step::Found,
            ([], _) => format!(
                "found no member; {first} creates a new cluster only if all listed machines are waiting"
            ),
            ([node], _) if self.content == Content::SingleNode => format!(
                "this data directory has a single node, but other listed machines are members of \
                 {node}; a cluster cannot merge two journals, so move one side's data away"
            ),
            ([node], Some(leader)) => {
                return Step::Join { node: (*node).to_owned(), leader: (*leader).clone() };
            }
            ([node], None) => format!(
                "{node} has no leader; start a majority of its voters, or if their data is lost, \
                 see `cmtpd cluster recover --help`"
            ),
            (nodes, _) => format!(
                "the listed machines are members of different nodes ({}); correct --members",
                nodes.join(", ")
            ),
        });
        Step::Wait(reasons)
    }

    /// Returns the state of the machine at `address`, unless its settings contradict this one's.
    fn check<'r>(
        &self,
        address: &str,
        response: &'r SecretResponse,
    ) -> Result<&'r MachineState, String> {
        let SecretResponse { members, state, .. } = response;
        let shared = members.iter().filter(|it| self.members.contains(it)).count();
        let list = members.join(",");
        match state {
            // The lists may differ while an operator adds or replaces machines.
            MachineState::Member { .. } if 2 * shared > members.len() => Ok(state),
            MachineState::Member { .. } => Err(format!(
                "{address} belongs to another cluster, of {list}; correct --members, and give each \
                 cluster its own join secret"
            )),
            // Otherwise one empty machine could respond in place of a member.
            _ if response.address != address => Err(format!(
                "{address} leads to the machine with the address {}; correct --members or the name's DNS record",
                response.address
            )),
            // Otherwise two machines could each be the first.
            _ if members != self.members => Err(format!(
                "{address} has the list {list}; give every machine the same --members, in the same order"
            )),
            _ => Ok(state),
        }
    }
}
