//! Inline values in listings and change feeds, which save the caller one request per key.

use std::time::Duration;

use bytes::Bytes;
use cmtp_server_core::service::Call;
use cmtp_server_core::service::fields::text;
use cmtp_server_core::service::order::View;
use cmtp_server_store::clock;
use cmtp_server_store::refusal::Refusal;
use cmtp_server_store::share::pool::Portion;
use data_encoding::BASE64;
use tokio::time::Instant;

use crate::state::list::{Inline, ListRow, bytes_of};
use crate::state::rows::{Rows, Version};
use crate::state::values::Values;
use crate::state::version::VersionInfo;
use crate::state::written::Written;

/// A value that a change feed may send with its change.
pub(crate) struct FeedValue {
    data: Bytes,
    version: u64,
    info: VersionInfo,
}

impl FeedValue {
    /// Returns the value of `written`, unless it is large or exceeds `room` bytes.
    pub(crate) fn new(written: &Written, room: usize) -> Option<Self> {
        let data = &written.value.as_ref()?.data;
        let fits = data.len() <= room && data.len() as u64 <= VALUE_BYTES;
        fits.then(|| Self { data: data.clone(), version: written.version, info: written.info })
    }

    /// Returns its size in bytes.
    pub(crate) fn size(&self) -> usize {
        self.data.len()
    }

    /// [STT-4] Adds it to the JSON object of the change that `entry` made, unless it has expired.
    pub(crate) fn add_to(&self, change: &mut serde_json::Value, rows: &Rows, entry: u64) {
        let version = Version { version: self.version, entry, info: self.info };
        if rows.is_live(&View::durable(rows.index()), &version, clock::now()) {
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
        Some("values") => Ok(true),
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
