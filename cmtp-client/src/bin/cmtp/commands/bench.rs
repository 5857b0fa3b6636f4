//! `cmtp bench`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Context;
use clap::Args;
use clap::builder::RangedU64ValueParser;
use cmtp_client::load::{Load, LoadError, Running};
use cmtp_client::program::{Progress, Shutdown, StopSignal};
use cmtp_client::{Caller, Channel, text};
use cmtp_codec::Fqmn;
use cmtp_codec::http::ApiUrl;
use cmtp_spec::limits;
use futures::future::join_all;
use futures::{StreamExt, stream};

use crate::caller::{CallerArgs, RETRY_IDLE_TIMEOUT};
use crate::connect::Patience;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome, catch_signals};
use crate::receipts::Receipts;
use crate::terminal;
use crate::{connect, peer};

/// Load-test a node, verify its responses and print the results.
///
/// Keeps --in-flight requests in flight over all connections; each slot sends one request at a
/// time. If the node dies or drains, it reconnects and resends the same bytes, for up to 30 seconds
/// after the end of the run. Callers without a permit have a small quota, so get a token from
/// `cmtpd grant`.
///
///   cmtp bench cmtp://127.0.0.1:4433/0xS:echo
///   cmtp bench cmtp://127.0.0.1:4433/0xS:0x001:counter --write --seconds 30 --receipts receipts.jsonl
///
/// Exits 0 only if every request got a response with a status below 400.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Bench {
    /// Target to call: cmtp://HOST:PORT/TARGET, or TARGET with CMTP_URL
    #[arg(value_parser = Endpoint::of_call)]
    url: Endpoint,
    #[command(flatten)]
    caller: CallerArgs,
    /// Call the write form of the target; slot k writes to TARGET:k, so that slots do not contend.
    #[arg(long)]
    write: bool,
    /// Cycle through N targets below it: TARGET:0, TARGET:1 and so on.
    #[arg(long, value_name = "N", value_parser = RangedU64ValueParser::<u32>::new().range(1..=1_000_000))]
    keys: Option<u32>,
    /// Number of requests in flight.
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = RangedU64ValueParser::<u32>::new().range(1..=100_000))]
    in_flight: u32,
    /// Number of connections, each with its own socket; requests are spread over them.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = RangedU64ValueParser::<u32>::new().range(1..=10_000))]
    connections: u32,
    /// Sign reads as well as writes; signatures are the largest cost on both sides.
    #[arg(long)]
    signed: bool,
    /// Fully verify one response in N, and check only the status of the rest; --receipts verifies
    /// all.
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = RangedU64ValueParser::<u64>::new().range(1..))]
    verify: u64,
    /// Duration of the run, in seconds.
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = |it: &str| text::seconds(it, Load::SECONDS_MAX))]
    seconds: u64,
    /// Size of each request body.
    #[arg(long, value_name = "BYTES", default_value_t = 256, value_parser = RangedU64ValueParser::<u64>::new().range(0..=limits::BODY_MAX))]
    size: u64,
    /// Append one JSON line per response to this file.
    #[arg(long, value_name = "FILE")]
    receipts: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl Bench {
    pub(crate) fn run(self) -> Outcome {
        let targets: Vec<_> = (0..self.keys.unwrap_or(self.in_flight))
            .map(|slot| self.target(slot))
            .collect::<anyhow::Result<_>>()
            .map_err(Failure::usage)?;
        let caller = self.caller.caller().map_err(Failure::usage)?;
        let receipts = self.receipts.as_deref().map(Receipts::append).transpose()?.map(Arc::new);
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .context("can't start the runtime")?;
        runtime.block_on(async {
            let channels = self.connect(&caller).await?;
            let peer = match channels.first() {
                Some(channel) => peer::resolve(&caller, channel, self.url.peer()).await?,
                None => None,
            };
            let targets = targets.iter().map(|target| peer::target_at(peer, target));
            let targets = targets.collect::<anyhow::Result<_>>()?;
            let mut shutdown = catch_signals()?;
            let mut running =
                self.load(targets, receipts.clone())?.start(channels).context("a load")?;
            let watched = watch(&mut running, self.seconds, &mut shutdown).await;
            let report = running.finish().await;
            let interrupted = match (watched, &receipts) {
                (Err(error @ LoadError::Keep(_)), Some(receipts)) => {
                    let path = receipts.path().display().to_string();
                    return Err(anyhow::Error::from(error).context(path).into());
                }
                (watched, _) => watched.context("the load")?,
            };
            if let Some(receipts) = receipts {
                receipts.finish()?;
            }
            let text = if self.json { report.to_json().to_string() } else { report.to_string() };
            terminal::write_line(&text)?;
            Ok(match (interrupted, report.is_clean()) {
                (Some(signal), _) => Exit::stopped_by(signal),
                (None, true) => Exit::Success,
                (None, false) => Exit::Rejected,
            })
        })
    }

    async fn connect(&self, caller: &Caller) -> Outcome<Vec<Channel>> {
        // The first connection establishes trust in the node.
        let mut channels = vec![self.connect_one(caller).await?];
        let others = stream::iter(1..self.connections).map(|_| self.connect_one(caller));
        let mut others = Box::pin(others.buffer_unordered(CONCURRENT_HANDSHAKES));
        let failure = loop {
            match others.next().await {
                None => return Ok(channels),
                Some(Ok(channel)) => channels.push(channel),
                Some(Err(failure)) => break failure,
            }
        };
        // Close all connections, including pending ones, or the node counts them until they time
        // out.
        drop(others);
        join_all(channels.iter().map(Channel::close)).await;
        let made = format!("{} of {} connections", channels.len(), self.connections);
        Err(failure.about(format!("only {made} could be made")))
    }

    /// Opens a connection with its own socket.
    async fn connect_one(&self, caller: &Caller) -> Outcome<Channel> {
        let patience = Patience { retry_for: None, idle_timeout: Some(RETRY_IDLE_TIMEOUT) };
        connect::connect(caller, &self.url, self.caller.pin(), patience).await
    }

    fn load(&self, targets: Vec<Fqmn>, receipts: Option<Arc<Receipts>>) -> anyhow::Result<Load> {
        let size = usize::try_from(self.size).context("the size")?;
        let mut load = Load::new(targets)
            .slots(self.in_flight as usize)
            .size(size)
            .lasts(Duration::from_secs(self.seconds));
        load = load.verify(self.verify);
        if self.signed {
            load = load.signed();
        }
        Ok(match receipts {
            Some(receipts) => {
                load.keep(move |response, target| receipts.add(response, target.target()))
            }
            None => load,
        })
    }

    /// Returns the target of a slot.
    fn target(&self, slot: u32) -> anyhow::Result<Fqmn> {
        let target = match ApiUrl::parse(&self.url.path).with_context(|| self.url.path.clone())? {
            Some(url) => {
                anyhow::ensure!(url.query().is_none(), "a path here can't have a query; remove it");
                url.target(false).clone()
            }
            None => Fqmn::from_sugar(&self.url.path).with_context(|| self.url.path.clone())?,
        };
        if !self.write && self.keys.is_none() {
            return Ok(target);
        }
        let (opcode, rest) = target.target().split_once(':').context("a target has an element")?;
        // Chapter 6: W is the write form.
        let form = if target.is_write() || !self.write { "" } else { "W" };
        let slot = Fqmn::parse_target(&format!("{opcode}{form}:{rest}:{slot}"))?;
        Ok(match target.args() {
            Some(args) => slot.with_args(args)?,
            None => slot,
        })
    }
}

/// Shows the load's progress until it ends or a stop signal comes. Returns that signal.
async fn watch(
    running: &mut Running,
    seconds: u64,
    shutdown: &mut Shutdown,
) -> Result<Option<StopSignal>, LoadError> {
    let mut ticks = tokio::time::interval(PROGRESS);
    let (progress, started) = (Progress::new(Some(seconds)), Instant::now());
    loop {
        tokio::select! {
            ended = running.ended() => return ended.map(|()| None),
            // The partial results are still worth printing.
            signal = shutdown.recv() => return Ok(Some(signal)),
            _ = ticks.tick(), if progress.is_visible() => {
                progress.update(started.elapsed().as_secs(), || running.report().progress());
            }
        }
    }
}

/// Stays below the number of handshakes at which a node demands address validation.
const CONCURRENT_HANDSHAKES: usize = 16;
const PROGRESS: Duration = Duration::from_millis(500);
