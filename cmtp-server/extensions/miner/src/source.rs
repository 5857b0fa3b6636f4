//! Request sources: files, pipes and channels.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cmtp_codec::{Digest, Fqmn};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc;
use uuid::{Builder, Uuid};

use crate::access::Access;
use crate::events;
use crate::records::{End, Next, Record, Records};
use crate::saved_position::Span;
use crate::tail;

/// A queue.
pub(super) enum Source {
    /// A regular file, by its absolute path.
    File(PathBuf),
    /// A named pipe or a device.
    Pipe(PathBuf),
    Stdin,
    /// A channel.
    Events(Fqmn),
}

/// The start and stop conditions for reading a source.
pub(super) struct Plan {
    /// Spans that earlier miners did not finish.
    pub(super) unfinished: Vec<Span>,
    /// The span after which reading continues.
    pub(super) last: Option<Span>,
    /// The line or event to start with instead.
    pub(super) from: Option<u64>,
    /// Whether to wait for more at the end.
    pub(super) follow: bool,
    /// Whether a last line without a line ending is known to be whole.
    pub(super) is_complete: bool,
}

/// An item that a source delivers.
pub(super) enum Input {
    /// Records that were never read before. Without any, it only moves the position.
    Fresh(Vec<Record>, Box<Span>),
    /// The records of the unfinished span that starts at this position, as far as they still exist.
    Resumed(Vec<Record>, QueuePosition),
    /// Lines that are or may be lost.
    Gap(String),
    /// A last line that was left for the next run.
    Unfinished(String),
}

/// A position in a queue.
#[derive(Clone, Copy, Debug, Default, Deserialize, PartialEq, Eq, Serialize)]
pub(super) struct QueuePosition {
    /// Number of files of this name that were read earlier.
    pub(super) file: u64,
    /// The byte offset, or the number of an event.
    pub(super) at: u64,
    /// Number of preceding lines.
    pub(super) line: u64,
}

/// The sender of a source's items. An error is the last item.
pub(super) type Inputs = mpsc::Sender<anyhow::Result<Input>>;

impl QueuePosition {
    /// Derives the message ID of the request at this position.
    ///
    /// The ID is the same in every run with the same `time`, in milliseconds since 1970.
    pub(super) fn id(&self, queue: &str, time: u64) -> Uuid {
        let key = format!("{queue}\n{} {}", self.file, self.at);
        let digest = Digest::of(key.as_bytes()).0;
        let random = digest.first_chunk().copied().unwrap_or_default();
        Builder::from_unix_timestamp_millis(time, &random).into_uuid()
    }
}

impl Source {
    /// Resolves the queue argument: `-`, a channel or a path.
    pub(super) fn find(queue: &str) -> anyhow::Result<Self> {
        if queue == "-" {
            return Ok(Self::Stdin);
        }
        if queue.starts_with("0xE:") {
            let channel = Fqmn::parse_target(queue);
            return Ok(Self::Events(channel.with_context(|| format!("invalid channel {queue}"))?));
        }
        let path = std::path::absolute(queue)?;
        let metadata = fs::metadata(&path).with_context(|| queue.to_owned())?;
        ensure!(!metadata.is_dir(), "{queue} is a directory; pass a file");
        // Don't probe a pipe: opening and closing it would terminate its writer.
        if !metadata.is_file() {
            return Ok(Self::Pipe(path));
        }
        File::open(&path).with_context(|| queue.to_owned())?;
        Ok(Self::File(path))
    }

    pub(super) fn name(&self) -> String {
        match self {
            Self::File(path) | Self::Pipe(path) => path.display().to_string(),
            Self::Stdin => "-".to_owned(),
            Self::Events(channel) => channel.target().to_owned(),
        }
    }

    /// The names under which the position is saved.
    ///
    /// The canonical path is the same for every spelling. The given path stays the same if a link
    /// in it is redirected.
    pub(super) fn saved_names(&self) -> Vec<String> {
        let mut names = match self {
            Self::File(path) => {
                let canonical = fs::canonicalize(path).map(|path| path.display().to_string());
                [self.name()].into_iter().chain(canonical).collect()
            }
            Self::Events(_) => vec![self.name()],
            Self::Pipe(_) | Self::Stdin => Vec::new(),
        };
        names.dedup();
        names
    }

    /// The length of a file, in bytes.
    pub(super) fn size(&self) -> Option<u64> {
        let Self::File(path) = self else { return None };
        path.metadata().ok().map(|file| file.len())
    }

    /// Starts reading in the background.
    pub(super) fn read(self, plan: Plan, access: Arc<Access>, inputs: Inputs) {
        let name = self.name();
        match self {
            Self::Events(target) => {
                tokio::spawn(async move {
                    if let Err(error) = events::read(&target, plan, &access, &inputs).await {
                        let _stopped = inputs.send(Err(error)).await;
                    }
                });
            }
            Self::File(path) => in_thread(name, inputs, move |it| tail::read(&path, &plan, it)),
            Self::Pipe(path) => in_thread(name, inputs, move |inputs| {
                let pipe = File::open(&path)?;
                // Holding a writer keeps a named pipe open between producers. The pipe of
                // `<(producer)` has no real path.
                let stays_open = plan.follow
                    && pipe.metadata()?.file_type().is_fifo()
                    && fs::canonicalize(&path).is_ok();
                let _writer =
                    stays_open.then(|| File::options().write(true).open(&path)).transpose()?;
                read_pipe(pipe, &plan, inputs)
            }),
            Self::Stdin => in_thread("standard input".to_owned(), inputs, move |inputs| {
                let file = File::from(io::stdin().as_fd().try_clone_to_owned()?);
                read_pipe(file, &plan, inputs)
            }),
        }
    }
}

/// Runs a blocking read of a file or pipe on a thread that may live until the process exits.
fn in_thread(
    name: String,
    inputs: Inputs,
    read: impl FnOnce(&Inputs) -> io::Result<()> + Send + 'static,
) {
    std::thread::spawn(move || {
        if let Err(error) = read(&inputs).context(name) {
            let _stopped = inputs.blocking_send(Err(error));
        }
    });
}

fn read_pipe(pipe: impl Read, plan: &Plan, inputs: &Inputs) -> io::Result<()> {
    let mut records = Records::new(pipe, if plan.is_complete { End::Complete } else { End::Cut });
    let (mut batch, mut from) = (Vec::new(), QueuePosition::default());
    loop {
        let next = records.next()?;
        let is_end = matches!(next, Next::End);
        if let Next::Record(record) = next
            && plan.from.is_none_or(|line| record.position.line + 1 >= line)
        {
            batch.push(record);
        }
        if !batch.is_empty() && (batch.len() == BATCH_MAX || !records.has_line()) {
            let span = Span { from, to: records.position(), ..Span::default() };
            from = span.to;
            deliver(inputs, Input::Fresh(std::mem::take(&mut batch), Box::new(span)))?;
        }
        if is_end {
            return Ok(());
        }
    }
}

/// Blocks until the miner accepts `input`. Fails if the miner has stopped.
pub(super) fn deliver(inputs: &Inputs, input: Input) -> io::Result<()> {
    inputs.blocking_send(Ok(input)).or(Err(io::ErrorKind::BrokenPipe.into()))
}

/// Maximum number of records in a span. The position is saved once for each span.
pub(super) const BATCH_MAX: usize = 1024;
