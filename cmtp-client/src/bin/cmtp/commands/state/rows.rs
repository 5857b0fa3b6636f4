//! The output of `cmtp list` and `cmtp history`.

use std::io;
use std::pin::pin;

use cmtp_client::{KeptRow, StateError};
use futures::{Stream, TryStreamExt};
use serde_json::json;

use crate::remote::Stopped;
use crate::terminal;

/// Prints each page as it arrives, as a table or as part of one JSON array. Stops early if standard
/// output is closed.
pub(super) async fn print(
    pages: impl Stream<Item = Result<Vec<KeptRow>, StateError>>,
    json: bool,
    name: impl Fn(&KeptRow) -> String,
) -> Result<(), Stopped> {
    let (mut pages, mut width, mut is_empty) = (pin!(pages), 0, true);
    while let Some(rows) = pages.try_next().await? {
        if rows.is_empty() {
            continue;
        }
        let text = if json {
            let array = format!("{:#}", terminal::Json(&json!(rows)));
            let elements = array.trim_start_matches('[').trim_end_matches("\n]");
            format!("{}{elements}", if is_empty { '[' } else { ',' })
        } else {
            width = rows.iter().map(|row| name(row).chars().count()).fold(width, usize::max);
            let table = rows.iter().map(|row| line(row, &name(row), width)).collect();
            terminal::fitted(&io::stdout(), table)
        };
        is_empty = false;
        if !terminal::write_on(text.as_bytes())? {
            return Ok(());
        }
    }
    if json {
        terminal::write_line(if is_empty { "[]" } else { "\n]" })?;
    }
    Ok(())
}

fn line(row: &KeptRow, name: &str, width: usize) -> String {
    let size = row.size.map_or_else(|| "removed".to_owned(), |size| format!("{size} bytes"));
    let time = terminal::printable(row.time.as_deref().unwrap_or_default());
    let ends = row.expires.as_deref().map(|it| format!("  until {}", terminal::printable(it)));
    let (version, ends) = (row.version, ends.unwrap_or_default());
    let line = format!("{name:width$}  version {version:<6}  {size:>12}  {time}{ends}");
    line.trim_start().to_owned() + "\n"
}
