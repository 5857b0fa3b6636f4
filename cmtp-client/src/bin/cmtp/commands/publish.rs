//! `cmtp pub`. See `cmtp-spec/spec/29-events.md`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::io::{self, Stdin};
use std::mem;
use std::pin::pin;

use anyhow::Context;
use clap::Args;
use cmtp_client::text::LineReader;
use cmtp_client::{Answer, Channel, PublishError, Request};
use cmtp_codec::Field;
use cmtp_spec::{FieldIndex, limits};
use futures::{Stream, StreamExt, future, stream};
use serde_json::json;

use crate::caller::CallerArgs;
use crate::channels::channel_target;
use crate::endpoint::Endpoint;
use crate::exit::{Exit, Failure, Outcome};
use crate::input::Text;
use crate::rejection::{Rejection, failed_write};
use crate::remote::{Remote, Stopped, check_write};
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
    /// are skipped. Many lines are in flight at once, in order. After an error, a message says which were published.
    #[arg(long, conflicts_with = "Text")]
    lines: bool,
    /// Give up the order, and send this many lines at once, 2 to 256. This is only faster through a peer or to a
    /// service. With 1, the order is kept.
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
        let publish = |event: Event| {
            let request = Request::new(target.clone()).body(event.data);
            match &key {
                Some(key) => request.field(key.clone()),
                None => request,
            }
        };
        let mut input = InputLines::new();
        let first = match self.lines {
            true => input.next_event()?,
            false => Some(Event { line: 1, data: self.event.read()? }),
        };
        let Some(first) = first else { return Ok(Exit::Success) };
        Remote::new(&self.caller, &self.url).run(&target, async |channel| {
            let rest = stream::iter(self.lines.then(|| input.into_stream())).flatten();
            let events = stream::iter([Ok(first)]).chain(rest);
            let mut printer = Printer { json: self.json, has_warned: false };
            if !self.lines || self.concurrency > 1 {
                let responses = events
                    .map(async |event| check_write(&target, channel.call(publish(event?)).await));
                let mut responses = responses.buffered(self.concurrency.into());
                while let Some(response) = responses.next().await {
                    printer.print(&response?)?;
                }
                return Ok(());
            }
            publish_lines(channel, events, publish, printer).await
        })
    }
}

/// The data of an event, and its line number in the input.
struct Event {
    line: u64,
    data: Vec<u8>,
}

/// The output of events' numbers.
struct Printer {
    json: bool,
    has_warned: bool,
}

impl Printer {
    fn print(&mut self, response: &Answer) -> Result<(), Stopped> {
        let sequence = response.number(FieldIndex::SEQUENCE);
        // This is not an error: the write succeeded, so a retry would duplicate it.
        if sequence.is_none() && !mem::replace(&mut self.has_warned, true) {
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
        Ok(())
    }
}

/// Publishes events in order, up to the first that is invalid or fails.
async fn publish_lines(
    channel: &Channel,
    events: impl Stream<Item = anyhow::Result<Event>>,
    request: impl Fn(Event) -> Request,
    mut printer: Printer,
) -> Result<(), Stopped> {
    // The numbers of the lines that were read and have no response yet.
    let open = RefCell::new(VecDeque::new());
    let invalid = RefCell::new(None);
    let requests = events.scan((), |(), event| {
        future::ready(match event {
            Ok(event) => {
                open.borrow_mut().push_back(event.line);
                Some(request(event))
            }
            Err(error) => {
                invalid.replace(Some(error));
                None
            }
        })
    });
    let mut responses = pin!(channel.publish_all(requests));
    while let Some(response) = responses.next().await {
        let error = match response {
            Ok(response) => {
                open.borrow_mut().pop_front();
                printer.print(&response)?;
                continue;
            }
            Err(error) => error,
        };
        say!("cmtp: {}", progress(&open.borrow(), error.unknown()));
        return Err(match error {
            PublishError::Channel { error, .. } => Stopped::Failed(failed_write(error)),
            PublishError::Refused { ref response, .. } => {
                Stopped::new(Rejection::of(response), error)
            }
        });
    }
    match invalid.take() {
        Some(error) => Err(error.into()),
        None => Ok(()),
    }
}

/// Says which lines were published, given those without a response. The first `unknown` of them may have been.
fn progress(open: &VecDeque<u64>, unknown: usize) -> String {
    let first = open.front().copied().unwrap_or(1);
    let before = match first {
        1 => String::new(),
        _ => format!("the lines before line {first} were published; "),
    };
    match open.iter().take(unknown).next_back() {
        None => format!("{before}line {first} and later lines were not published"),
        Some(&last) if last == first => {
            format!("{before}line {first} may have been published; later lines were not")
        }
        Some(last) => {
            format!("{before}lines {first} to {last} may have been published; later lines were not")
        }
    }
}

/// The lines of standard input, as events.
struct InputLines(LineReader<Stdin>);

impl InputLines {
    fn new() -> Self {
        Self(LineReader::new(io::stdin(), limits::BODY_CEILING as usize))
    }

    fn next_event(&mut self) -> anyhow::Result<Option<Event>> {
        while let Some(line) = self.0.read_line().context("standard input")? {
            let text =
                line.text().with_context(|| format!("standard input, line {}", line.number))?;
            if !text.trim_ascii().is_empty() {
                return Ok(Some(Event { line: line.number, data: text.into() }));
            }
        }
        Ok(None)
    }

    /// Reads on a detached thread, so that the connection stays alive meanwhile.
    fn into_stream(mut self) -> impl Stream<Item = anyhow::Result<Event>> {
        let (sender, mut events) = tokio::sync::mpsc::channel(64);
        std::thread::spawn(move || {
            std::iter::from_fn(|| self.next_event().transpose())
                .try_for_each(|event| sender.blocking_send(event))
        });
        stream::poll_fn(move |context| events.poll_recv(context))
    }
}
