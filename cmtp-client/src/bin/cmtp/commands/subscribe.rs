//! `cmtp sub`. See `cmtp-spec/spec/29-events.md`.

mod worker;

use std::ops::RangeInclusive;

use anyhow::anyhow;
use clap::Args;
use cmtp_client::{Beginning, Events, EventsError};

use crate::caller::CallerArgs;
use crate::channels::{channel_target, open_group, parse_start, print_event};
use crate::commands::subscribe::worker::{Worker, WorkerArgs, WorkerConfig};
use crate::endpoint::Endpoint;
use crate::exit::{Failure, Outcome};
use crate::output::until_closed;
use crate::remote::{Remote, Stopped};
use crate::terminal::say;

/// Subscribe to a channel, or to changes of keys or names.
///
/// Prints one line per event. A pipe or file gets the text unchanged, except that line ends become
/// \n and \r; --json is exact. After a lost connection, the command resumes after its last event.
/// It reports expired events on standard error. It exits 1 if a restore from a backup invalidated
/// its position, 3 after an outage of 30 seconds, and 0 when its output is closed.
///
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen --from 1 --count 10 --json
///   cmtp sub cmtp://127.0.0.1/alarms:kitchen --from 2h
///   cmtp sub cmtp://127.0.0.1/0xS:0x001             changes below an address in State
///   cmtp sub cmtp://127.0.0.1/0xR:helloworld.mcom   changes of a name
///   cmtp sub cmtp://127.0.0.1/@bank/rates           a channel of a peer; not with --group
///   cmtp sub cmtp://127.0.0.1/orders --group billing --run ./bill.sh
///
/// In a group, each event goes to one member. Without --run, an event is done once it is printed,
/// so lines that are still in a pipe are lost if the reader crashes. The member then exits 2 at its
/// next event, which stays in the group.
///
/// --run is safer: an event is done once the command exits 0. Otherwise it is retried with growing
/// delays, and finally becomes a dead letter (cmtp group dead). Each job has its own process group
/// and can't read from the terminal. The process group is killed if the job fails, or if the member
/// dies or loses its connection or token. On SIGINT, SIGTERM or SIGHUP the member finishes its
/// running jobs and exits; a second signal kills them.
///
/// Exit codes: 0 success, 1 rejected, 2 usage error, 3 connection or trust error, 130 Ctrl-C.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Sub {
    /// Channel: cmtp://HOST:PORT/CHANNEL, or CHANNEL with CMTP_URL
    url: Endpoint,
    /// Start at this event number or time, such as 2h (ago) or 2026-12-24T20:00Z [default: new
    /// events only]
    #[arg(long, value_name = "NUMBER|TIME", value_parser = parse_start)]
    from: Option<Beginning>,
    /// Exit after this many events.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u64).range(1..))]
    count: Option<u64>,
    /// Print each event as JSON, with its number, time and publisher.
    #[arg(long)]
    json: bool,
    /// Join this group; each event goes to one member at a time, and is redelivered until a member has
    /// processed it successfully.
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
            self.url.check_direct("consumer groups")?;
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

    /// Prints events until `--count` is reached. Returns whether standard output is still open.
    async fn follow(&self, mut events: Events) -> Result<bool, Stopped> {
        events.subscribe().await?;
        if let (Some(Beginning::Event(from)), Some(newest)) = (self.from, events.previous())
            && from.saturating_sub(1) > newest
        {
            say!(
                "cmtp: --from {from} is in the future: the newest number is {newest}; events before {from} will be skipped"
            );
        }
        let (mut left, mut is_first) = (self.count, true);
        while left != Some(0) {
            let event = match events.next().await {
                Ok(None) | Err(EventsError::Malformed(_))
                    if is_first && events.is_from_service() =>
                {
                    return Err(anyhow!(NO_EVENTS).into());
                }
                Ok(None) => break,
                Ok(Some(event)) => event,
                Err(error) => return Err(error.into()),
            };
            is_first = false;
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

const NO_EVENTS: &str = "a service responded instead of the event store, and sent no events; the \
                         node routes this channel to that service. To see its response, use: \
                         cmtp call";
