//! Inline values in listings and change feeds, which save the caller one request per key.

use std::time::Duration;

use bytes::Bytes;
use cmtp_server_core::service::Call;
use cmtp_server_core::service::fields::text;
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Portion;
use data_encoding::BASE64;
use tokio::time::Instant;

use crate::state::list::{Inline, ListRow, bytes_of};
use crate::state::rows::Rows;
use crate::state::values::Values;
use crate::state::written::Written;

/// A value that a change feed may send with its change.
pub(crate) struct FeedValue {
    data: Bytes,
    version: u64,
}

impl FeedValue {
    /// Returns the value of `written`, unless it is large or exceeds `room` bytes.
    pub(crate) fn new(written: &Written, room: usize) -> Option<Self> {
        let data = &written.value.as_ref()?.data;
        let fits = data.len() <= room && data.len() as u64 <= VALUE_BYTES;
        fits.then(|| Self { data: data.clone(), version: written.version })
    }

    /// Returns its size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.data.len()
    }

    /// Adds it to the JSON object of a change of `key`, if a read of its version would return it.
    pub(crate) fn add_to(&self, change: &mut serde_json::Value, rows: &Rows, key: &str) {
        // [ERA-2] The journal can still decrypt an erased value until its keys are destroyed.
        if matches!(rows.live_version(key, self.version, clock::now()), Ok(Some(_))) {
            match Inline::new(&self.data) {
                Inline::Data(text) => change["data"] = text.into(),
                Inline::Base64(text) => change["base64"] = text.into(),
            }
        }
    }
}

impl Inline {
    fn new(value: &[u8]) -> Self {
        // JSON takes six bytes for each of the other control characters.
        let is_short = |text: &&str| text.bytes().all(|it| it >= b' ' || b"\t\n\r".contains(&it));
        match str::from_utf8(value).ok().filter(is_short) {
            Some(text) => Self::Data(text.to_owned()),
            None => Self::Base64(BASE64.encode(value)),
        }
    }
}

/// [EVT-10] Returns whether a list or a change feed is to include values.
pub(crate) fn includes_values(call: &Call<'_>) -> Result<bool, Refusal> {
    match text(call.origin, INCLUDE)? {
        None => Ok(false),
        // [EVT-10] A server cannot tell whether the forwarder has authorized every key.
        Some("values") => Ok(call.peer().is_none()),
        Some(other) => {
            let detail = format!("the field {INCLUDE} is {other:?}; expected values");
            Err(Refusal::bad_request(detail))
        }
    }
}

/// [EVT-10] Adds values to the rows if the request includes them, within the size, memory and time
/// limits.
pub(super) async fn add_values(
    rows: &mut [ListRow],
    values: &Values,
    call: &Call<'_>,
    budget: &mut Portion<'_>,
) -> Result<(), Refusal> {
    // [LIM-10] The rows stay in memory while values are read. If the budget is exhausted, the
    // caller has to fetch the values separately.
    if !includes_values(call)? || budget.take(bytes_of(rows)).is_err() {
        return Ok(());
    }
    let (mut left, deadline) = (PAGE_BYTES, Instant::now() + PAGE_TIME);
    for row in rows {
        let Some(size) = row.size.filter(|size| *size <= left.min(VALUE_BYTES)) else { continue };
        if Instant::now() > deadline || budget.take(2 * size).is_err() {
            break;
        }
        left -= size;
        let key = row.target.split_once(':').map_or("", |(_, key)| key).to_owned();
        let value = values.read(row.entry, key, Some(budget.account())).await?;
        row.value = value.map(|value| Inline::new(&value.data));
    }
    Ok(())
}

const INCLUDE: &str = "include";
/// Maximum size of an inline value. For a larger one, a separate request adds little cost.
const VALUE_BYTES: u64 = 16 << 10;
/// Maximum total size of the values in a page: 1 KiB for each of 1,000 keys.
const PAGE_BYTES: u64 = 1 << 20;
/// Time limit for reading the values of a page, well below the request deadline.
const PAGE_TIME: Duration = Duration::from_secs(5);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;
    use crate::state::version::Value;

    #[test]
    fn a_feed_sends_no_erased_value_that_it_can_still_decrypt() {
        // [EVT-10] [ERA-6]
        let rows = Rows::new(Arc::default(), &[7; 32]);
        let value = Value { data: Bytes::from_static(b"secret"), content_type: None };
        let written = Written::new("a".to_owned(), 1, Some(value), None, 0);
        let cached = FeedValue::new(&written, usize::MAX).unwrap();
        let sent = || {
            let mut change = json!({});
            cached.add_to(&mut change, &rows, "a");
            change
        };
        rows.index().merge([(1, Rows::written(&written))], 2);
        assert_eq!(sent(), json!({ "data": "secret" }));
        rows.index().merge([(2, Rows::erase(&written))], 3);
        assert_eq!(sent(), json!({}));
    }
}
