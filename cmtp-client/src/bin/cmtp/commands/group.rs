//! `cmtp group`. See `cmtp-spec/spec/29-events.md`, section Groups.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use anyhow::{Context, anyhow};
use clap::{Args, Subcommand};
use cmtp_client::{Beginning, Channel, Events, Request};
use cmtp_codec::{Field, Fqmn};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use crate::caller::CallerArgs;
use crate::channels::{
    channel_target, check_group_write, json_of, open_group, parse_start, printable_event,
};
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::rejection::failed;
use crate::remote::{Remote, Stopped};
use crate::terminal::{self, say};

/// Inspect and manage a channel's consumer groups and their dead letters.
///
/// To join a group, run `cmtp sub CHANNEL --group NAME`. A new group starts at the channel's first
/// event.
///
///   cmtp group list cmtp://127.0.0.1/orders
///   cmtp group dead cmtp://127.0.0.1/orders billing
///   cmtp group retry cmtp://127.0.0.1/orders billing 17 18
///
/// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
/// 7 local error after the write.
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Group {
    /// List the groups of a channel, with their unfinished events and dead letters.
    ///
    /// "expired" counts the events that retention removed before the group had finished them. A
    /// seek resets it.
    ///
    ///   cmtp group list cmtp://127.0.0.1/orders --json | jq '.groups[].left'
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    List {
        #[command(flatten)]
        channel: ChannelArgs,
        /// Print the response as JSON.
        #[arg(long)]
        json: bool,
    },
    /// List a group's dead letters and the reasons that they failed.
    ///
    ///   cmtp group dead cmtp://127.0.0.1/orders billing
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    Dead {
        #[command(flatten)]
        group: GroupArgs,
        /// Print each event as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Redeliver dead letters to the group.
    ///
    ///   cmtp group retry cmtp://127.0.0.1/orders billing 17 18
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
    #[command(verbatim_doc_comment)]
    Retry {
        #[command(flatten)]
        group: GroupArgs,
        /// Numbers of the events.
        #[arg(required = true)]
        events: Vec<u64>,
        #[command(flatten)]
        format: Format,
    },
    /// Discard dead letters.
    ///
    ///   cmtp group drop cmtp://127.0.0.1/orders billing 17
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
    #[command(verbatim_doc_comment)]
    Drop {
        #[command(flatten)]
        group: GroupArgs,
        /// Numbers of the events.
        #[arg(required = true)]
        events: Vec<u64>,
        #[command(flatten)]
        format: Format,
    },
    /// Move a group to another event of its channel.
    ///
    /// Creates the group if it does not exist. On a terminal, asks for confirmation first.
    ///
    ///   cmtp group seek cmtp://127.0.0.1/orders billing 1   redeliver every event
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
    #[command(verbatim_doc_comment)]
    Seek {
        #[command(flatten)]
        group: GroupArgs,
        /// Next event, as a number or a time such as 2h (ago) or 2026-12-24T20:00Z
        #[arg(value_name = "NUMBER|TIME", value_parser = parse_start)]
        to: Beginning,
        #[command(flatten)]
        format: Format,
    },
    /// Remove a group, with its position and its dead letters.
    ///
    /// Stop its members first. The channel keeps its events, and a member that joins later starts
    /// from the first of them.
    ///
    ///   cmtp group remove cmtp://127.0.0.1/orders billing
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
    #[command(verbatim_doc_comment)]
    Remove {
        #[command(flatten)]
        group: GroupArgs,
        #[command(flatten)]
        format: Format,
    },
}

#[derive(Args)]
pub(crate) struct ChannelArgs {
    /// Channel: cmtp://HOST:PORT/CHANNEL, or CHANNEL with CMTP_URL
    url: Endpoint,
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
            Self::Dead { group, json } => group.act(async |it| it.dead(json).await),
            Self::Retry { group, events, format } => group.act(async |it| {
                let others = it.not_dead(&events).await?;
                check_group_write(&it.group, it.group.nack(&events, Duration::ZERO).await)?;
                for event in &others {
                    say!("cmtp: event {event} was not a dead letter. If it was done, it stays done; {REPEAT}");
                }
                let result = json!({ "group": it.name, "events": events, "not_dead": others });
                Ok(format.print_if_json(&result)?)
            }),
            Self::Drop { group, events, format } => group.act(async |it| {
                let others = it.not_dead(&events).await?;
                check_group_write(&it.group, it.group.ack(&events).await)?;
                for event in &others {
                    say!("cmtp: event {event} was not a dead letter, and counts as done now; {REPEAT}");
                }
                let result = json!({ "group": it.name, "events": events, "not_dead": others });
                Ok(format.print_if_json(&result)?)
            }),
            Self::Seek { group, to, format } => group.act(async |it| {
                let is_new = it.seek(to).await?;
                Ok(format.print_if_json(&json!({ "group": it.name, "created": is_new }))?)
            }),
            Self::Remove { group, format } => group.act(async |it| {
                check_group_write(&it.group, it.group.remove().await)?;
                Ok(format.print_if_json(&json!({ "group": it.name, "removed": true }))?)
            }),
        }
    }
}

impl ChannelArgs {
    fn list(self, json: bool) -> Outcome {
        let target = channel_target(&self.url, "0xE").map_err(Failure::usage)?;
        self.url.check_direct("consumer groups")?;
        let first = list_request(&target)?;
        Remote::new(&self.caller, &self.url).request_pages(&target, first, "groups", |mut list| {
            if let Some(Value::Array(groups)) = list.get_mut("groups") {
                groups.sort_by(|one, other| one["group"].as_str().cmp(&other["group"].as_str()));
            }
            if json {
                return terminal::write_json(&list);
            }
            for group in list["groups"].as_array().into_iter().flatten() {
                terminal::write_line(&summary(group))?;
            }
            Ok(())
        })
    }
}

impl GroupArgs {
    fn act(self, action: impl AsyncFnOnce(&SelectedGroup<'_>) -> Result<(), Stopped>) -> Outcome {
        let ChannelArgs { url, caller } = self.channel;
        url.check_direct("consumer groups")?;
        let (events, name) = (&channel_target(&url, "0xE").map_err(Failure::usage)?, &self.name);
        Remote::new(&caller, &url).run(events, async |channel| {
            action(&SelectedGroup {
                channel,
                events,
                name,
                group: open_group(channel, events, name)?,
            })
            .await
        })
    }
}

/// The group that the command line names.
struct SelectedGroup<'a> {
    channel: &'a Channel,
    events: &'a Fqmn,
    name: &'a str,
    group: cmtp_client::Group,
}

impl SelectedGroup<'_> {
    /// Prints the dead letters.
    async fn dead(&self, json: bool) -> Result<(), Stopped> {
        let (mut letters, mut is_empty) = (self.dead_letters(), true);
        while let Some(letter) = letters.next().await? {
            let letter = letter.json();
            let reason = terminal::printable(letter["reason"].as_str().unwrap_or("no reason"));
            let text = format!("{} {} ({reason})", letter["sequence"], printable_event(letter));
            Format { json }.print_item(&text, letter)?;
            is_empty = false;
        }
        if is_empty && !self.is_listed().await? {
            say!("cmtp: {}; {LIST}", self.unknown());
        }
        Ok(())
    }

    /// Moves the group, and returns whether that created it.
    ///
    /// A seek is the only way to start a group after the first event, so scripts may create one.
    async fn seek(&self, to: Beginning) -> Result<bool, Stopped> {
        let is_new = !self.is_listed().await?;
        if is_new && confirm(format!("{}. Create it?", self.unknown())).await == Some(false) {
            return Err(self.not_found());
        }
        check_group_write(&self.group, self.group.seek(to).await)?;
        if is_new {
            say!(
                "cmtp: created the group {}; if the name is misspelled, undo this with `cmtp group remove`",
                self.name
            );
        }
        Ok(is_new)
    }

    /// Returns the `events` that are not dead letters. Fails for an unknown group, which a write
    /// would create.
    async fn not_dead(&self, events: &[u64]) -> Result<BTreeSet<u64>, Stopped> {
        let (mut letters, mut has_letters) = (self.dead_letters(), false);
        let mut missing = BTreeSet::from_iter(events.iter().copied());
        while !missing.is_empty()
            && let Some(letter) = letters.next().await?
        {
            missing.remove(&letter.sequence());
            has_letters = true;
        }
        // A group whose last write was erased is not listed, but has its dead letters.
        if !has_letters && !self.is_listed().await? {
            return Err(self.not_found());
        }
        Ok(missing)
    }

    async fn is_listed(&self) -> Result<bool, Stopped> {
        let first = list_request(self.events)?;
        let mut request = first.clone();
        loop {
            let response =
                self.channel.call(request).await.map_err(|it| Stopped::Failed(failed(it)))?;
            // The caller may have the right to the group, but not to the list. The command's own
            // request decides.
            let Some(page) = json_of(&response) else { return Ok(true) };
            if page["groups"].as_array().into_iter().flatten().any(|it| it["group"] == self.name) {
                return Ok(true);
            }
            let Some(next) = page["next"].as_str() else { return Ok(false) };
            request = first.clone().field(Field::new("after", next.to_owned()).context("next")?);
        }
    }

    fn dead_letters(&self) -> Events {
        Events::dead_letters(self.channel.clone(), self.events.clone(), self.name)
    }

    fn unknown(&self) -> String {
        format!("{} has no group {}", self.events.target(), self.name)
    }

    fn not_found(&self) -> Stopped {
        Stopped::Failed(Failure::new(Exit::Rejected, anyhow!("{}; {LIST}", self.unknown())))
    }
}

/// Formats a line of `cmtp group list`.
fn summary(group: &Value) -> String {
    let name = terminal::printable(group["group"].as_str().unwrap_or_default());
    let (left, out, dead) = (&group["left"], &group["out"], &group["dead"]);
    let mut text =
        format!("{name}: {left} events left, {out} of them with members, {dead} dead letters");
    if let Some(expired @ 1..) = group["expired"].as_u64() {
        text += &format!(", {expired} expired");
    }
    if let Some(seconds) = group["paused"].as_u64() {
        text += &format!("; paused until its members rejoin, for at most {seconds} seconds");
    }
    if let Some(event) = group["blocked_by"].as_u64() {
        text +=
            &format!("; the backlog from event {event} on is too long, and holds up other keys");
    }
    text
}

fn list_request(events: &Fqmn) -> anyhow::Result<Request> {
    Ok(Request::new(events.clone()).field(Field::new("verb", "groups")?))
}

/// Prompts on a detached thread, so that the connection stays alive and Ctrl-C works.
async fn confirm(prompt: String) -> Option<bool> {
    let (sender, response) = oneshot::channel();
    thread::spawn(move || sender.send(terminal::confirm(&prompt)));
    response.await.ok()?
}

const LIST: &str = "`cmtp group list` shows its groups";
const REPEAT: &str = "`cmtp group seek` repeats events";
