//! The values and amounts that an API route lists.

use std::collections::BTreeSet;

use cmtp_codec::values::Pointer;
use cmtp_spec::limits;

use super::HttpRouteError;
use super::route::RouteEntry;

/// The parts of a JSON response that a holder can disclose or compare without the body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedValues {
    pub(crate) values: BTreeSet<Pointer>,
    pub(crate) amounts: BTreeSet<Pointer>,
    /// The most digits that an amount has after its point.
    pub(crate) decimals: u8,
}

impl ListedValues {
    pub(super) fn from_entry(entry: &RouteEntry) -> Result<Self, HttpRouteError> {
        let invalid = |key, expected| HttpRouteError::ApiKey { key, expected };
        let parse = |key, list: &Option<Vec<String>>| {
            let pointers =
                list.iter().flatten().map(|it| it.parse().ok()).collect::<Option<BTreeSet<_>>>();
            pointers.ok_or(invalid(key, "expected JSON Pointers such as \"/balance\" or \"/accounts/0/iban\", without = and of at most 256 bytes"))
        };
        let values = parse("values", &entry.values)?;
        let amounts = parse("amounts", &entry.amounts)?;
        if (values.len() + amounts.len()) as u64 > limits::POINTERS_MAX {
            return Err(invalid("values", "a route has at most 32 values and amounts together"));
        }
        if entry
            .decimals
            .is_some_and(|it| amounts.is_empty() || u64::from(it) > limits::DECIMALS_MAX)
        {
            return Err(invalid("decimals", "expected 0 to 18, on a route with `amounts`"));
        }
        Ok(Self { values, amounts, decimals: entry.decimals.unwrap_or(0) })
    }

    pub(super) fn fill(&self, entry: &mut RouteEntry) {
        let list = |it: &BTreeSet<Pointer>| {
            (!it.is_empty()).then(|| it.iter().map(Pointer::to_string).collect())
        };
        entry.values = list(&self.values);
        entry.amounts = list(&self.amounts);
        entry.decimals = Some(self.decimals).filter(|it| *it > 0);
    }

    pub fn is_empty(&self) -> bool {
        self.values.is_empty() && self.amounts.is_empty()
    }
}
