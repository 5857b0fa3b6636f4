//! `cmtp sub`: events. `cmtp-spec/spec/29-events.md`.

mod worker;

use std::ops::RangeInclusive;

use clap::Args;
use cmtp_client::{Beginning, Events};

use crate::caller::CallerArgs;
use crate::channels::{channel_target, open_group, parse_start, print_event};
use crate::commands::subscribe::worker::{Worker, WorkerArgs, WorkerConfig};
use crate::endpoint::Endpoint;
use crate::exit::{Failure, Outcome};
use crate::output::until_closed;
use crate::remote::{Remote, Stopped};
use crate::terminal::say;

/// Follow a channel of a node, or the changes of what a node keeps.
///
/// Each event is a line. A pipe or file gets the text unchanged, except that line ends become \n and \r; --json is exact.
/// After a lost connection the command resumes after its last event. It names expired events on standard error, exits 1 if a restore
/// from a backup took its position away, and exits 0 when its output is closed.
///
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen --from 1 --count 10 --json
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen --from 2h
///   cmtp sub cmtp://127.0.0.1/0xS:0x001             what changes below an address of State
///   cmtp sub cmtp://127.0.0.1/0xR:helloworld.mcom   what becomes of a name
///   cmtp sub cmtp://127.0.0.1/orders --group billing --run ./bill.sh
///
/// In a group, each event goes to one member. Without --run it is done once it is printed, so lines that are still in a pipe are
/// lost if the reader crashes. The member then exits 2 at its next event, which stays in the group.
///
/// --run is the safe way: an event is done once the command exits 0. Otherwise it is retried with growing delays, and finally becomes
/// a dead letter (cmtp group dead). Each job has its own process group and can't read from the terminal. The process group is killed
/// if the job fails, or if the member dies or loses its connection or token. On SIGINT, SIGTERM or SIGHUP the member finishes its
/// running jobs and exits; a second signal kills them.
///
/// Exit codes: 0; 1 where the node refuses; 2 for usage; 3 where there is no node; 130 for Ctrl-C.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Sub {
    /// The channel at its node: cmtp://host:port/CHANNEL
    url: Endpoint,
    /// The number of the first event, or since when: 2h (ago), 2026-12-24T20:00Z; without it those that come from now on.
    #[arg(long, value_name = "NUMBER|TIME", value_parser = parse_start)]
    from: Option<Beginning>,
    /// End after so many events.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print each event as JSON, with number, time and who published it.
    #[arg(long)]
    json: bool,
    /// Share the events with the other members of this group: each goes to one of them, until one is done with it.
    #[arg(long, value_name = "NAME", conflicts_with = "from")]
    group: Option<String>,
    #[command(flatten)]
    worker: WorkerArgs,
    #[command(flatten)]
    caller: CallerArgs,
}

impl Sub {
    pub(crate) fn run(self) -> Outcome {
        let target = channel_target(&self.url, "0xE").map_err(Failure::usage)?;
        let remote = Remote::new(&self.caller, &self.url);
        if let Some(name) = &self.group {
            let config = WorkerConfig { args: &self.worker, count: self.count, json: self.json };
            return remote.run_with_shutdown(&target, async |channel, shutdown| {
                Worker::join(open_group(channel, &target, name)?, config).run(shutdown).await
            });
        }
        remote.run(&target, async |channel| {
            let from = self.from.unwrap_or(Beginning::Now);
            until_closed(self.follow(Events::new(channel.clone(), target.clone(), from))).await
        })
    }

    /// Prints events until enough came. Returns whether standard output is still open.
    async fn follow(&self, mut events: Events) -> Result<bool, Stopped> {
        events.subscribe().await?;
        if let (Some(Beginning::Event(from)), Some(newest)) = (self.from, events.previous())
            && from.saturating_sub(1) > newest
        {
            say!(
                "cmtp: --from {from} is in the future: the newest number is {newest}; events before {from} will be skipped"
            );
        }
        let mut left = self.count;
        while left != Some(0)
            && let Some(event) = events.next().await?
        {
            match event.expired_before().map(RangeInclusive::into_inner) {
                Some((first, last)) if first == last => say!("cmtp: event {first} expired"),
                Some((first, last)) => say!("cmtp: events {first} to {last} expired"),
                None => {}
            }
            if !print_event(&event, self.json)? {
                return Ok(false);
            }
            left = left.map(|left| left - 1);
        }
        Ok(true)
    }
}
