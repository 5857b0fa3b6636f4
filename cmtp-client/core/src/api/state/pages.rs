//! Pagination of lists and histories.

use bytes::Bytes;
use cmtp_spec::Opcode;
use data_encoding::BASE64;
use futures::{Stream, TryStreamExt, stream};
use serde::Deserialize;

use crate::api::state::{KeptRow, State, StateError, read, target};
use crate::message::request::Request;

#[derive(Deserialize)]
struct ListPage {
    keys: Vec<ListRow>,
    next: Option<String>,
}

/// A row, with its value if the node included that.
#[derive(Deserialize)]
pub(super) struct ListRow {
    #[serde(flatten)]
    pub(super) kept: KeptRow,
    data: Option<String>,
    base64: Option<String>,
}

impl State {
    /// Like [`State::list`], but yields each page of up to 10,000 keys as it arrives. A page may be
    /// empty.
    pub fn list_pages(&self, above: &str) -> impl Stream<Item = Result<Vec<KeptRow>, StateError>> {
        let pages = self.pages(above, listing("list"));
        pages.map_ok(|rows| rows.into_iter().map(|row| row.kept).collect())
    }

    /// Collects the rows of all pages.
    pub(super) async fn rows(&self, key: &str, verb: &str) -> Result<Vec<KeptRow>, StateError> {
        let rows: Vec<ListRow> = self.pages(key, listing(verb)).try_concat().await?;
        Ok(rows.into_iter().map(|row| row.kept).collect())
    }

    /// Streams the pages of a read with these fields.
    pub(super) fn pages(
        &self,
        key: &str,
        fields: Vec<(&'static str, String)>,
    ) -> impl Stream<Item = Result<Vec<ListRow>, StateError>> {
        stream::try_unfold(Some(fields), move |fields| async move {
            let Some(mut fields) = fields else { return Ok(None) };
            let request = Request::new(target(Opcode::S, key)?).text_fields(fields.clone());
            let ListPage { keys, next } = read(&self.call(request).await?)?;
            fields.retain(|(name, _)| *name != AFTER);
            let next = next.map(|next| [fields, vec![(AFTER, next)]].concat());
            Ok(Some((keys, next)))
        })
    }
}

impl ListRow {
    pub(super) fn take_value(&mut self) -> Option<Bytes> {
        let bytes = || BASE64.decode(self.base64.take()?.as_bytes()).ok();
        self.data.take().map(String::into_bytes).or_else(bytes).map(Bytes::from)
    }
}

/// Returns the fields of a read with `verb` that asks for the largest pages.
pub(super) fn listing(verb: &str) -> Vec<(&'static str, String)> {
    vec![("verb", verb.to_owned()), ("limit", "10000".to_owned())]
}

const AFTER: &str = "after";
