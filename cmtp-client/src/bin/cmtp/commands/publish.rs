//! `cmtp pub`. See `cmtp-spec/spec/29-events.md`.

use std::io::{self, Stdin};
use std::mem;

use anyhow::Context;
use clap::Args;
use cmtp_client::Request;
use cmtp_client::text::LineReader;
use cmtp_codec::Field;
use cmtp_spec::{FieldIndex, limits};
use futures::{Stream, StreamExt, stream};
use serde_json::json;

use crate::caller::CallerArgs;
use crate::channels::channel_target;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome};
use crate::input::Text;
use crate::remote::{Remote, check_write};
use crate::terminal::{self, say};

/// Publish an event to a channel, and print its number.
///
///   cmtp pub cmtp://127.0.0.1/alarms:kitchen fire
///   cmtp pub cmtp://127.0.0.1/readings --lines < readings.txt
///   cmtp pub cmtp://127.0.0.1/photos @- < photo.jpg
///   cmtp pub cmtp://127.0.0.1/chat --data-raw "$text"
///
/// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
/// 7 local error after the write.
#[derive(Args)]
#[command(verbatim_doc_comment, mut_arg("text", |it| it.required_unless_present("lines")))]
pub(crate) struct Pub {
    /// Channel: cmtp://HOST:PORT/CHANNEL, or CHANNEL with CMTP_URL
    url: Endpoint,
    #[command(flatten)]
    event: Text,
    /// Publish each line of standard input (UTF-8, or UTF-16 with a BOM), without its line ending. Blank lines
    /// are skipped.
    #[arg(long, conflicts_with = "Text")]
    lines: bool,
    /// Number of lines in flight, 1 to 256. More than one is faster, but may reorder events.
    #[arg(long, value_name = "NUMBER", default_value_t = 1, conflicts_with = "key", value_parser = clap::value_parser!(u16).range(1..=256))]
    concurrency: u16,
    /// Ordering key, such as a customer number; a group processes events with the same key one at a
    /// time.
    #[arg(long)]
    key: Option<String>,
    /// Print one JSON object per event.
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    caller: CallerArgs,
}

impl Pub {
    pub(crate) fn run(self) -> Outcome {
        let target = channel_target(&self.url, "0xEW").map_err(Failure::usage)?;
        let key = self.key.map(|key| Field::new("key", key).context("--key")).transpose();
        let key = key.map_err(Failure::usage)?;
        let publish = |event: Vec<u8>| {
            let request = Request::new(target.clone()).body(event);
            match &key {
                Some(key) => request.field(key.clone()),
                None => request,
            }
        };
        let mut input = InputLines::new();
        let first = if self.lines { input.next_event()? } else { Some(self.event.read()?) };
        let Some(first) = first else { return Ok(Exit::Success) };
        Remote::new(&self.caller, &self.url).run(&target, async |channel| {
            let rest = stream::iter(self.lines.then(|| input.into_stream())).flatten();
            let events = stream::iter([Ok(first)]).chain(rest);
            let responses =
                events.map(async |event| check_write(&target, channel.call(publish(event?)).await));
            let mut responses = responses.buffered(self.concurrency.into());
            let mut has_warned = false;
            while let Some(response) = responses.next().await {
                let sequence = response?.number(FieldIndex::SEQUENCE);
                // This is not an error: the write succeeded, so a retry would duplicate it.
                if sequence.is_none() && !mem::replace(&mut has_warned, true) {
                    say!(
                        "cmtp: warning: the request was delivered, but a service responded \
                         instead of the event store, so there is no event number"
                    );
                }
                if self.json {
                    terminal::write_line(&json!({ "sequence": sequence }).to_string())?;
                } else if let Some(sequence) = sequence {
                    terminal::write_line(&sequence.to_string())?;
                }
            }
            Ok(())
        })
    }
}

/// The lines of standard input, as events.
struct InputLines(LineReader<Stdin>);

impl InputLines {
    fn new() -> Self {
        Self(LineReader::new(io::stdin(), limits::BODY_CEILING as usize))
    }

    fn next_event(&mut self) -> anyhow::Result<Option<Vec<u8>>> {
        while let Some(line) = self.0.read_line().context("standard input")? {
            let text =
                line.text().with_context(|| format!("standard input, line {}", line.number))?;
            if !text.trim_ascii().is_empty() {
                return Ok(Some(text.into()));
            }
        }
        Ok(None)
    }

    /// Reads on a detached thread, so that the connection stays alive meanwhile.
    fn into_stream(mut self) -> impl Stream<Item = anyhow::Result<Vec<u8>>> {
        let (sender, mut events) = tokio::sync::mpsc::channel(64);
        std::thread::spawn(move || {
            std::iter::from_fn(|| self.next_event().transpose())
                .try_for_each(|event| sender.blocking_send(event))
        });
        stream::poll_fn(move |context| events.poll_recv(context))
    }
}
