//! The sessions at the nodes of a fleet. Each node has its own.

use std::time::Duration;

use anyhow::anyhow;
use cmtp_client::session::Session;
use cmtp_client::{Caller, Channel};
use cmtp_codec::PublicKey;
use cmtp_codec::fleet::Pin;
use cmtp_spec::Status;
use futures::future::join_all;
use serde_json::json;

use super::{Logout, note_untold};
use crate::exit::{Exit, Failure, Outcome};

impl Logout {
    /// Closes the stored sessions at the fleet with the key `id`, and with them the approval of further logins.
    pub(super) async fn leave_fleet(
        &self,
        caller: &Caller,
        channel: &Channel,
        id: PublicKey,
    ) -> Outcome {
        let fleet = Pin::Fleet(id);
        if caller.sessions().in_fleet(id).map_err(Failure::usage)?.is_empty() {
            return Err(Failure::usage(anyhow!("there is no session at {fleet}")));
        }
        if !close_sessions(caller, channel, None, self.all).await? {
            return Ok(Exit::NoNode);
        }
        eprintln!("cmtp: this machine's sessions at {fleet} ended");
        if self.all {
            return Err(reached_only_part_of_fleet(caller.identity().did()));
        }
        self.format.print_if_json(&json!({ "fleet": fleet.to_string(), "all": false }))?;
        Ok(Exit::Success)
    }
}

/// Says which nodes the new `session` covers.
pub(super) fn note_login(id: PublicKey, session: &Session) {
    let fleet = Pin::Fleet(id);
    match session.fleet.as_ref().is_some_and(|it| it.covers_other_nodes()) {
        true => eprintln!("cmtp: later calls log in at the other nodes of {fleet} by themselves"),
        false => eprintln!(
            "cmtp: a login with an identity provider covers only this node of {fleet}; calls that \
             reach another node need a new login"
        ),
    }
}

/// Closes and removes the stored sessions at the channel's fleet, but not that at the node `except`. With `all`, each
/// node also closes the identity's other sessions. Returns whether every node was told.
pub(super) async fn close_sessions(
    caller: &Caller,
    channel: &Channel,
    except: Option<PublicKey>,
    all: bool,
) -> Outcome<bool> {
    let Some(id) = channel.fleet() else { return Ok(true) };
    let close = async |(node, session): &(PublicKey, Session)| {
        let what =
            if all { caller.identity().did().to_string() } else { session.grant.to_string() };
        session.is_over() || hang_up(&channel.at_node(*node), &what).await
    };
    let mut is_all_told = true;
    // A running door may finish a login during the first pass, and that session has the approval too.
    for _ in 0..PASSES {
        let mut sessions = caller.sessions().in_fleet(id).map_err(Failure::usage)?;
        sessions.retain(|(node, _)| Some(*node) != except);
        for (node, session) in &sessions {
            // A read-only home must not prevent the hangups. `forget` reports it afterwards.
            let _read_only = caller.sessions().keep(node, session.clone().without_approval());
        }
        let told = join_all(sessions.iter().map(close)).await;
        for ((node, session), is_told) in sessions.iter().zip(told) {
            caller.sessions().forget(node).map_err(Failure::usage)?;
            if !is_told {
                note_untold(*node, session);
                is_all_told = false;
            }
        }
    }
    Ok(is_all_told)
}

/// Returns whether the session is over at the channel's node.
async fn hang_up(channel: &Channel, what: &str) -> bool {
    let Ok(connection) = channel.connect_within(SEARCH_TIMEOUT).await else { return false };
    // 401 means that it has ended before.
    let ended = connection.hang_up(Some(what)).await;
    ended.is_ok_and(|it| it.is_success() || it.status() == Status::TOKEN_INVALID)
}

/// [FLT-30] Returns the error of a revocation of `persona` that other nodes of the fleet may lack.
pub(crate) fn reached_only_part_of_fleet(persona: PublicKey) -> Failure {
    let error = anyhow!(
        "other nodes of the fleet may still accept this identity; to revoke it on all, ask the \
         operator to run: cmtpd fleet block {persona}"
    );
    Failure::new(Exit::Rejected, error)
}

/// Time to reach one node through the load balancer.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(10);
const PASSES: usize = 2;
