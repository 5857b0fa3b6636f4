//! `GET /API/proofs`: a ZIP file with the proofs of all selected calls, and their list.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use cmtp_client_door::Problem;
use cmtp_server_store::clock::{self, on_calendar};
use futures::TryStreamExt;
use parking_lot::Mutex;
use zip::write::{SimpleFileOptions, StreamWriter};
use zip::{CompressionMethod, DateTime, ZipWriter};

use crate::lookup::CallLookup;
use crate::proof::Proofs;
use crate::row::{csv_header, csv_notes};
use crate::search::Search;
use crate::selection::{Listed, Skipped};
use crate::stream::{self, Sink};
use crate::worker;

/// A file that is being sent.
struct Bundle {
    lookup: CallLookup,
    sink: Sink,
    zip: Arc<Mutex<ZipWriter<StreamWriter<Output>>>>,
    output: Output,
    /// The content of `calls.csv`.
    list: String,
    skipped: Skipped,
    proofs: Proofs,
}

/// The bytes of the file that have not been sent.
#[derive(Clone, Default)]
struct Output(Arc<Mutex<Vec<u8>>>);

pub(super) async fn download(lookup: &CallLookup) -> Result<Response, Problem> {
    // The list and the file's directory stay in memory, which for the largest file takes about 60 MB.
    let only = lookup.entry.account().take_exclusive().ok_or_else(|| {
        Problem::new(StatusCode::TOO_MANY_REQUESTS, "you are already downloading a ZIP file")
            .after(1)
    })?;
    let (search, _) = Search::start(lookup, None).await?;
    let again = search.again();
    check_size(lookup, search).await?;
    lookup.entry.check()?;
    let body = stream::body(lookup, async move |lookup, sink| {
        let _only = only;
        let output = Output::default();
        let zip = Arc::new(Mutex::new(ZipWriter::new_stream(output.clone())));
        Bundle {
            lookup,
            sink,
            zip,
            output,
            list: csv_header(),
            skipped: Skipped::default(),
            proofs: Proofs::default(),
        }
        .send(again)
        .await
    });
    let headers = [
        (header::CONTENT_TYPE, "application/zip".to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{}-proofs.zip\"", lookup.selection.tab),
        ),
    ];
    Ok((headers, body).into_response())
}

async fn check_size(lookup: &CallLookup, mut search: Search) -> Result<(), Problem> {
    let mut count = 0;
    while !search.is_done() {
        let found;
        (search, found) = search.next(lookup, 4096).await?;
        count += found.calls.len();
        if count > CALLS_MAX {
            let detail = format!(
                "more than {CALLS_MAX} calls are selected; download shorter periods with since and until"
            );
            return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail));
        }
    }
    Ok(())
}

impl Bundle {
    async fn send(mut self, mut search: Search) -> Result<(), Problem> {
        let erasures = |lookup: &CallLookup| lookup.summaries.journal.erasures();
        while !search.is_done() {
            let found;
            (search, found) = search.next(&self.lookup, CHUNK_CALLS).await?;
            self.skipped.add(found.skipped);
            let before = erasures(&self.lookup);
            let found_at = Instant::now();
            for call in &found.calls {
                let is_old = call.node.is_some() && found_at.elapsed() > ROWS_LIFETIME;
                self.add(call, is_old || before != erasures(&self.lookup)).await?;
                self.lookup.charge_downloads()?;
            }
        }
        let list = std::mem::take(&mut self.list)
            + &csv_notes(self.skipped, &search.missing, &self.lookup);
        self.write(|zip| Ok(zip.start_file("calls.csv", options(clock::now(), false))?)).await?;
        for chunk in list.as_bytes().chunks(CHUNK_BYTES).map(<[u8]>::to_vec) {
            self.write(move |zip| zip.write_all(&chunk)).await?;
        }
        let empty = ZipWriter::new_stream(Output::default());
        self.write(|zip| Ok(std::mem::replace(zip, empty).finish().map(drop)?)).await
    }

    /// Adds a call's proof, or else the reason that there is none.
    async fn add(&mut self, call: &Listed, may_be_erased: bool) -> Result<(), Problem> {
        let row = &call.row;
        if !row.has_ended() && !may_be_erased {
            self.list += &call.csv(Some("no proof: the call has not ended".to_owned()));
            return Ok(());
        }
        let mut proof = match self.proofs.of(&self.lookup, call).read(!row.has_ended()).await {
            Ok(_) if !row.has_ended() => return Box::pin(self.add(call, false)).await,
            Ok(proof) => proof,
            Err(problem) if problem.status() == StatusCode::GONE => {
                self.skipped.erased += u64::from(self.lookup.selection.own.is_none());
                return Ok(());
            }
            // [LOK-8] A download that fails MUST NOT end like a complete one.
            Err(problem) if problem.status().is_server_error() => return Err(problem),
            Err(problem) => {
                self.list += &call.csv(Some(format!("no proof: {problem}")));
                return Ok(());
            }
        };
        let name = format!("{}.cmtp", call.name());
        let options = options(row.time, row.progress.stored_bytes > ZIP64_FROM);
        let start = std::mem::take(&mut proof.start);
        self.write(move |zip| {
            zip.start_file(name, options)?;
            zip.write_all(&start)
        })
        .await?;
        while let Some(part) = proof.rest.try_next().await.map_err(failed)? {
            self.write(move |zip| zip.write_all(&part)).await?;
        }
        self.list += &call.csv(None);
        Ok(())
    }

    /// Compresses on the thread for searches, and sends the result.
    async fn write(
        &mut self,
        write: impl FnOnce(&mut ZipWriter<StreamWriter<Output>>) -> io::Result<()> + Send + 'static,
    ) -> Result<(), Problem> {
        let zip = Arc::clone(&self.zip);
        worker::run_locally(&self.lookup.entry, move || write(&mut zip.lock()))
            .await?
            .map_err(failed)?;
        let written = std::mem::take(&mut *self.output.0.lock());
        self.sink.send(written).await
    }
}

impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Java and macOS read a file of unknown length only if it is compressed. Java's `ZipInputStream` rejects a small
/// file that is marked as large.
fn options(time: u64, may_be_large: bool) -> SimpleFileOptions {
    let dated = on_calendar(time).and_then(|time| {
        let at = jiff::tz::Offset::UTC.to_datetime(time);
        let [month, day, hour, minute, second] =
            [at.month(), at.day(), at.hour(), at.minute(), at.second()].map(i8::unsigned_abs);
        DateTime::from_date_and_time(at.year().unsigned_abs(), month, day, hour, minute, second)
            .ok()
    });
    SimpleFileOptions::default()
        .compression_method(CompressionMethod::Deflated)
        .compression_level(Some(1))
        .last_modified_time(dated.unwrap_or_default())
        .large_file(may_be_large)
}

fn failed(error: io::Error) -> Problem {
    Problem::unavailable(format!("can't write the ZIP file: {error}"))
}

const CALLS_MAX: usize = 100_000;
/// A proof is less than twice as large as its records, and without ZIP64 it must be below 4 GiB.
const ZIP64_FROM: u64 = 2 << 30;
const CHUNK_CALLS: usize = 64;
const CHUNK_BYTES: usize = 256 << 10;
/// [LOK-11] An erasure in another node's archive gives no sign.
const ROWS_LIFETIME: Duration = Duration::from_secs(5);
