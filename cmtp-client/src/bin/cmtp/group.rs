//! `cmtp group`: groups that share the events of a channel. `cmtp-spec/spec/29-events.md`, section Groups.

use std::time::Duration;

use anyhow::Context;
use clap::{Args, Subcommand};
use cmtp_client::{Answer, Beginning, ChannelError, Events, Group as Members, NodeUrl, Request};
use cmtp_codec::Field;
use serde_json::Value;

use crate::ask::{act, ask_pages, heard};
use crate::caller::CallerArgs;
use crate::duration::beginning;
use crate::events::{channel, shown};
use crate::exit::{Failure, Outcome};
use crate::terminal;

/// See how far the groups of a channel are, and what they could not do.
///
/// Whoever runs `cmtp sub CHANNEL --group NAME` is a member. A group begins with the first event of its channel.
///
///   cmtp group list cmtp://127.0.0.1/orders
///   cmtp group dead cmtp://127.0.0.1/orders billing
///   cmtp group retry cmtp://127.0.0.1/orders billing 17 18
///
/// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node.
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Group {
    /// List the groups of a channel: events that are left, that members have just now, and dead letters.
    ///
    ///   cmtp group list cmtp://127.0.0.1/orders --json | jq '.groups[].left'
    ///
    /// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node.
    #[command(verbatim_doc_comment)]
    List {
        #[command(flatten)]
        channel: ChannelArgs,
        /// Print the answer as JSON.
        #[arg(long)]
        json: bool,
    },
    /// List the events that a group could not do, with the reasons.
    ///
    ///   cmtp group dead cmtp://127.0.0.1/orders billing
    ///
    /// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node.
    #[command(verbatim_doc_comment)]
    Dead {
        #[command(flatten)]
        group: GroupArgs,
        /// Print each event as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Give dead letters to the group again.
    ///
    ///   cmtp group retry cmtp://127.0.0.1/orders billing 17 18
    ///
    /// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node.
    #[command(verbatim_doc_comment)]
    Retry {
        #[command(flatten)]
        group: GroupArgs,
        /// Numbers of the events.
        #[arg(required = true)]
        events: Vec<u64>,
    },
    /// Take dead letters for done: nobody needs them any more.
    ///
    ///   cmtp group drop cmtp://127.0.0.1/orders billing 17
    ///
    /// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node.
    #[command(verbatim_doc_comment)]
    Drop {
        #[command(flatten)]
        group: GroupArgs,
        /// Numbers of the events.
        #[arg(required = true)]
        events: Vec<u64>,
    },
    /// Have a group go on elsewhere in its channel.
    ///
    ///   cmtp group seek cmtp://127.0.0.1/orders billing 1   all once more
    ///
    /// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node.
    #[command(verbatim_doc_comment)]
    Seek {
        #[command(flatten)]
        group: GroupArgs,
        /// The event that comes next: its number, or since when: 2h (ago), 2026-12-24T20:00Z
        #[arg(value_name = "NUMBER|TIME", value_parser = beginning)]
        to: Beginning,
    },
}

#[derive(Args)]
pub(crate) struct ChannelArgs {
    /// The channel at its node: cmtp://host:port/CHANNEL
    url: NodeUrl,
    #[command(flatten)]
    caller: CallerArgs,
}

#[derive(Args)]
pub(crate) struct GroupArgs {
    #[command(flatten)]
    channel: ChannelArgs,
    /// The group's name.
    name: String,
}

impl Group {
    pub(crate) fn run(self) -> Outcome {
        match self {
            Self::List { channel, json } => channel.list(json),
            Self::Dead { group, json } => group.dead(json),
            Self::Retry { group, events } => {
                group.say(async |it| it.nack(&events, Duration::ZERO).await)
            }
            Self::Drop { group, events } => group.say(async |it| it.ack(&events).await),
            Self::Seek { group, to } => group.say(async |it| it.seek(to).await),
        }
    }
}

impl ChannelArgs {
    fn list(self, json: bool) -> Outcome {
        let target = channel(&self.url, "0xE").map_err(Failure::usage)?;
        let verb = Field::new("verb", "groups").map_err(anyhow::Error::from)?;
        let first = Request::new(target.clone()).field(verb);
        ask_pages((&self.caller, &self.url), &target, first, "groups", |mut list| {
            if let Some(Value::Array(groups)) = list.get_mut("groups") {
                groups.sort_by(|one, other| one["group"].as_str().cmp(&other["group"].as_str()));
            }
            if json {
                terminal::write_line(&format!("{:#}", terminal::Json(&list)))?;
                return Ok(());
            }
            for group in list["groups"].as_array().into_iter().flatten() {
                let name = terminal::printable(group["group"].as_str().unwrap_or_default());
                let (left, out, dead) = (&group["left"], &group["out"], &group["dead"]);
                let text = format!(
                    "{name}: {left} events left, {out} of them with members, {dead} dead letters"
                );
                terminal::write_line(&text)?;
            }
            Ok(())
        })
    }
}

impl GroupArgs {
    /// Prints the dead letters.
    fn dead(self, json: bool) -> Outcome {
        let ChannelArgs { url, caller } = self.channel;
        let target = channel(&url, "0xE").map_err(Failure::usage)?;
        act((&caller, &url), &target, async |channel| {
            let mut letters = Events::dead_letters(channel.clone(), target.clone(), &self.name);
            while let Some(letter) = letters.next().await? {
                let letter = letter.json();
                let reason = terminal::printable(letter["reason"].as_str().unwrap_or("no reason"));
                terminal::write_line(&match json {
                    true => terminal::Json(letter).to_string(),
                    false => format!("{} {} ({reason})", letter["sequence"], shown(letter)),
                })?;
            }
            Ok(())
        })
    }

    /// Says something of the group's events.
    fn say(self, say: impl AsyncFnOnce(&Members) -> Result<Answer, ChannelError>) -> Outcome {
        let ChannelArgs { url, caller } = self.channel;
        let target = channel(&url, "0xE").map_err(Failure::usage)?;
        act((&caller, &url), &target, async |channel| {
            let members = Members::new(channel.clone(), &target, &self.name);
            let members =
                members.with_context(|| format!("{:?} is no name of a group", self.name))?;
            heard(&members, say(&members).await)
        })
    }
}
