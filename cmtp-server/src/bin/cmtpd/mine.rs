//! `cmtpd mine`.

mod events;
mod lines;
mod outcome;
mod place;
mod progress;
mod send;
mod source;

use std::collections::VecDeque;
use std::process::ExitCode;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::Args;
use cmtp_codec::Scope;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc;

use crate::data::Data;
use crate::grant::patterns;
use crate::mine::outcome::{Miner, Outcome, Outcomes};
use crate::mine::place::Place;
use crate::mine::progress::Progress;
use crate::mine::send::Sender;
use crate::mine::source::{Batch, Source};
use crate::operator::{self, Access, NO_NODE};

/// Drain a queue of requests: send each, and publish what became of it.
///
/// A request is a line ID;TARGET, such as 17;0xS:hello:["Ada"], or ID;TARGET;BODY. ID is any text of yours. Each line
/// gets exactly one outcome, an event on a channel: {"id":"17","status":200,…}. Lines that are no requests get one, too,
/// with the reason.
/// Where it is stopped, or the machine fails, the next start goes on behind what has its outcome; no write is done twice.
///
///   cmtpd mine requests.txt
///   cmtpd mine requests.txt --write '0xS:orders:**'   and what writes there
///   producer | cmtpd mine -
///   cmtpd mine /var/spool/requests --follow           as the file grows, is rotated or emptied
///   cmtpd mine 0xE:requests                           each event of a channel is a request
///   cmtp sub cmtp://127.0.0.1/mined --from 1 --json   the outcomes
///
/// It runs beside the node, on its data directory, and asks in the node's own name. Lines have only the rights that --scope
/// and --write give them, and can never publish an outcome. A streamed response is closed after its first sealed part.
///
/// Exit codes: 0 where each line has its outcome, whatever that is; 1 where it had to stop, the message says why; 2 for
/// usage; 3 where no node runs on the directory; 130 for Ctrl-C.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Mine {
    /// The queue: a file, - for standard input, or a channel.
    #[arg(value_name = "QUEUE")]
    queue: String,
    /// Pattern of targets that the requests may read; may be repeated [default: 0xS:** and 0xR:**]
    #[arg(long, value_name = "PATTERN")]
    scope: Vec<String>,
    /// Pattern of targets that they may write; may be repeated. Without it they only read.
    #[arg(long, value_name = "PATTERN")]
    write: Vec<String>,
    /// The channel that gets the outcomes.
    #[arg(long, value_name = "CHANNEL", default_value = "mined")]
    outcomes: String,
    /// How many requests are under way at once.
    #[arg(long, value_name = "NUMBER", default_value_t = 64, value_parser = clap::value_parser!(u16).range(1..=1024))]
    at_once: u16,
    /// Seconds to wait for the response to a read, 1 to 3000. After that the line's outcome is a timeout.
    #[arg(long, value_name = "SECONDS", default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..=3000))]
    timeout: u64,
    /// Wait for more at the end of the file.
    #[arg(long)]
    follow: bool,
    #[command(flatten)]
    data: Data,
}

impl Mine {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let outcomes = Outcomes::on(&self.outcomes)?;
        let usual = ["0xS:**", "0xR:**"].map(str::to_owned);
        let read = if self.scope.is_empty() { &usual[..] } else { &self.scope };
        let source = Source::find(&self.queue, self.follow)?;
        let mut channels = vec![outcomes.followed.target().to_owned()];
        if let Source::Events(channel) = &source {
            ensure!(
                *channel != outcomes.followed,
                "the outcomes would be requests again; give them another channel: --outcomes"
            );
            channels.push(channel.target().to_owned());
        }
        let lines_scope =
            Scope::new(patterns("--scope", read)?, patterns("--write", &self.write)?)?;
        let published = [outcomes.published.target().to_owned()];
        let own_scope =
            Scope::new(patterns("--scope", &channels)?, patterns("--write", &published)?)?;
        let data = self.data.folder()?;
        if !operator::is_running(&data)? {
            return Ok(ExitCode::from(NO_NODE));
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(async {
            let place = Place::open(&data, &source)?;
            let access = Arc::new(Access::new(&data, own_scope)?);
            let timeout = Duration::from_secs(self.timeout);
            let lines = Rc::new(Sender::new(Access::new(&data, lines_scope)?, timeout));
            let miner =
                Miner::begin(Arc::clone(&access), Rc::clone(&lines), outcomes, &source, &place)
                    .await?;
            let (sender, batches) = mpsc::channel(1);
            let progress = Progress::new(source.size());
            source.read(&place, Arc::clone(&access), sender);
            let ended = drain(batches, (place, progress), miner, usize::from(self.at_once)).await?;
            tokio::join!(lines.close(), async { access.channel().close().await });
            Ok(ended)
        })
    }
}

/// Gives each line its outcome, so many at once, until there are no more.
async fn drain(
    mut batches: mpsc::Receiver<anyhow::Result<Batch>>,
    (mut place, mut progress): (Place, Progress),
    miner: Miner,
    at_once: usize,
) -> anyhow::Result<ExitCode> {
    let (mut waiting, mut under_way) = (VecDeque::new(), FuturesUnordered::new());
    let mut is_over = false;
    let mut shown = tokio::time::interval(SHOWN);
    let interrupted = tokio::signal::ctrl_c();
    tokio::pin!(interrupted);
    while !(is_over && waiting.is_empty() && under_way.is_empty()) {
        tokio::select! {
            Some((from, outcome)) = under_way.next(), if !under_way.is_empty() => {
                let outcome: anyhow::Result<Outcome> = outcome;
                let behind = || format!("stopped: {progress}; the next start goes on there");
                progress.counts(outcome.with_context(behind)?);
                place.ended(from);
            }
            batch = batches.recv(), if !is_over && waiting.is_empty() => match batch.transpose()? {
                None => is_over = true,
                Some(Batch { lines, span }) => {
                    progress.reads(span.from.at, span.to.at);
                    let span = place.begin(span, miner.last_event())?;
                    waiting.extend(lines.into_iter().map(|line| (span.from, span.time, line)));
                }
            },
            _ = &mut interrupted => {
                progress.end();
                return Ok(ExitCode::from(INTERRUPTED));
            }
            _ = shown.tick() => progress.show(),
        }
        while under_way.len() < at_once
            && let Some((from, time, line)) = waiting.pop_front()
        {
            let mined = miner.clone().mine(line, time);
            under_way.push(async move { (from, mined.await) });
        }
    }
    place.keep()?;
    progress.end();
    Ok(ExitCode::SUCCESS)
}

const INTERRUPTED: u8 = 130;
const SHOWN: Duration = Duration::from_millis(500);
