//! The fields for the values and amounts that a route lists. See `cmtp-spec/spec/38-claims.md`.

use cmtp_base::entropy;
use cmtp_codec::Field;
use cmtp_codec::http::Headers;
use cmtp_codec::values::{Found, Opening, Pointer, Value, amount_units, find, may_have_values};
use cmtp_spec::{Status, limits};
use hyper::header::{CONTENT_ENCODING, HeaderMap};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;

use crate::config::ListedValues;

/// The counters of values that got no field, by API and reason.
pub type SkippedValues = Family<Vec<(&'static str, String)>, Counter>;

/// Copies the values of one route into its responses.
pub(super) struct ValueFields {
    listed: ListedValues,
    api: String,
    /// One for each [`Skip`].
    skipped: [Counter; 3],
}

/// The reason why a listed pointer gets no field.
#[derive(Clone, Copy)]
enum Skip {
    /// The body is streamed, compressed or not JSON.
    Body,
    Missing,
    /// The value is ambiguous or too large, or is not a number that fits.
    Invalid,
}

impl ValueFields {
    /// Returns `None` if the route lists nothing.
    pub(super) fn new(listed: &ListedValues, api: &str, skipped: &SkippedValues) -> Option<Self> {
        (!listed.is_empty()).then(|| Self {
            listed: listed.clone(),
            api: api.to_owned(),
            skipped: ["body", "missing", "invalid"].map(|reason| {
                skipped.get_or_create_owned(&vec![
                    ("api", api.to_owned()),
                    ("reason", reason.to_owned()),
                ])
            }),
        })
    }

    /// [CLM-1] Adds the fields of a response to `headers`. The response passes without those that it can't have.
    pub(super) fn add(
        &self,
        status: Status,
        head: &HeaderMap,
        body: Option<&[u8]>,
        headers: &mut Headers,
    ) {
        let ListedValues { values, amounts, .. } = &self.listed;
        let pointers = Vec::from_iter(amounts.iter().chain(values));
        let is_plain = head.get_all(CONTENT_ENCODING).iter().all(|it| it == "identity");
        let found = match body {
            _ if !may_have_values(status) => return,
            Some([]) => return,
            Some(data) if is_plain => find(data, &pointers),
            _ => None,
        };
        for (position, pointer) in pointers.into_iter().enumerate() {
            let fields = match found.as_ref().map(|it| it[position]) {
                None => Err(Skip::Body),
                Some(Found::Missing) => Err(Skip::Missing),
                Some(Found::Ambiguous) => Err(Skip::Invalid),
                Some(Found::Value(json)) if position < amounts.len() => {
                    self.amount(pointer, json).ok_or(Skip::Invalid)
                }
                Some(Found::Value(json)) if json.len() as u64 > limits::VALUE_MAX => {
                    Err(Skip::Invalid)
                }
                Some(Found::Value(json)) => {
                    Ok(vec![Value { pointer: pointer.clone(), json: json.to_owned() }.field()])
                }
            };
            if let Err(skip) =
                fields.and_then(|it| headers.push_all(&it).then_some(()).ok_or(Skip::Invalid))
            {
                self.count(pointer, skip);
            }
        }
    }

    /// Counts a skipped pointer, and logs the first one of each reason.
    fn count(&self, pointer: &Pointer, skip: Skip) {
        let cause = match (self.skipped[skip as usize].inc(), skip) {
            (0, Skip::Body) => "the body is slow, large, compressed or not JSON",
            (0, Skip::Invalid) => {
                "its name is repeated, it is too large, or it is not a plain number within `decimals`"
            }
            _ => return,
        };
        tracing::warn!(api = self.api, %pointer, "a response gets no field for a listed value: {cause}; cmtpd_values_skipped_total counts further ones");
    }

    /// [CLM-2] Returns a new commitment, and its opening.
    fn amount(&self, pointer: &Pointer, json: &str) -> Option<Vec<Field>> {
        let units = amount_units(json, self.listed.decimals)?;
        let mut random = [0; 64];
        entropy::fill(&mut random).ok()?;
        let opening = Opening::new(pointer.clone(), units, &random);
        Some(vec![opening.commit(self.listed.decimals).field(), opening.field()])
    }
}
