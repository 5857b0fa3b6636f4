//! The filters in the query of a request to the console, and the form in which the journal records them.

use std::collections::BTreeMap;
use std::fmt::Display;

use cmtp_base::text;
use cmtp_codec::http::{ApiName, link_secrets};
use cmtp_spec::Opcode;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};

use crate::search::{Filter, TargetPattern, micros};

/// The parameters of a URL that have not been read, and those that have. Each method fails with a [`BadQuery`].
#[derive(Debug)]
pub struct Parameters {
    unread: BTreeMap<String, String>,
    read: Vec<(&'static str, String)>,
}

impl Parameters {
    /// Splits and decodes a query, without its `?`.
    pub fn parse(query: &str) -> Result<Self, BadQuery> {
        if query.len() > QUERY_MAX {
            return Err(BadQuery::TooLong);
        }
        let decode = |text: &str| match percent_decode_str(&text.replace('+', " ")).decode_utf8() {
            Ok(text) => Ok(text.into_owned()),
            Err(_not_utf8) => Err(BadQuery::NotUtf8),
        };
        let mut unread = BTreeMap::new();
        for pair in query.split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = decode(name)?;
            if unread.insert(name.clone(), decode(value)?).is_some() {
                return Err(BadQuery::Repeated(name));
            }
        }
        Ok(Self { unread, read: Vec::new() })
    }

    /// Reads `user`.
    pub fn read_user(&mut self, filter: &mut Filter) -> Result<(), BadQuery> {
        filter.user = self.normalized("user", text::user)?;
        Ok(())
    }

    /// Reads `since` and `until`.
    pub fn read_period(&mut self, filter: &mut Filter) -> Result<(), BadQuery> {
        filter.since = self.take("since", micros)?;
        filter.until = self.take("until", micros)?;
        match filter.since.zip(filter.until) {
            Some((since, until)) if since >= until => Err(BadQuery::EmptyPeriod),
            _ => Ok(()),
        }
    }

    /// Reads all filters except `user`. Without `api`, or with an opcode, `path` is a pattern of targets.
    pub fn read_filters(
        &mut self,
        api: Option<&ApiName>,
        filter: &mut Filter,
    ) -> Result<(), BadQuery> {
        self.read_period(filter)?;
        let methods = |text: &str| text.split(',').map(text::method).collect();
        filter.method = self.take("method", methods)?.unwrap_or_default();
        let has_opcode =
            |text: &str| text.split_once(':').is_some_and(|it| Opcode::from_name(it.0).is_some());
        let path = |text: &str| match api.filter(|_| !has_opcode(text)) {
            Some(api) => TargetPattern::parse(&format!("{api}/{}", text.trim().trim_matches('/'))),
            None => TargetPattern::parse(text),
        };
        filter.target.extend(self.take("path", path)?);
        // A path also stands for those below it, as in a policy.
        filter.target.extend(filter.below().into_iter().flat_map(|it| it.target));
        filter.status = self.take("status", text::status_range)?;
        if filter.status.is_some_and(|(low, high)| low > high) {
            return Err(BadQuery::EmptyStatuses);
        }
        filter.id = self.normalized("id", text::id_digits)?;
        filter.text = self.take("text", |text| Ok::<_, &str>(text.to_owned()))?;
        filter.ignore_case = self.flag("ignore-case")?;
        Ok(())
    }

    /// Reads `true` or `false`, which is the default.
    pub fn flag(&mut self, name: &'static str) -> Result<bool, BadQuery> {
        Ok(self.take(name, |text| text.parse().or(Err("expected true or false")))?.unwrap_or(false))
    }

    /// Like [`Self::take`], but the look gets the parsed value.
    pub fn normalized<T: Display, E: Display>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, BadQuery> {
        let Some(value) = self.take(name, parse)? else { return Ok(None) };
        self.read.pop();
        self.read.push((name, value.to_string()));
        Ok(Some(value))
    }

    /// Reads a parameter. An empty one is an error, because a script with an unset variable would get all calls.
    pub fn take<T, E: Display>(
        &mut self,
        name: &'static str,
        parse: impl FnOnce(&str) -> Result<T, E>,
    ) -> Result<Option<T>, BadQuery> {
        let Some(text) = self.unread.remove(name) else { return Ok(None) };
        if text.is_empty() {
            return Err(BadQuery::Empty(name));
        }
        let value =
            parse(&text).map_err(|error| BadQuery::Value { name, cause: error.to_string() })?;
        self.read.push((name, text));
        Ok(Some(value))
    }

    /// Returns the query of the look. A parameter that was ignored would make a list mean something else.
    pub fn finish(self) -> Result<String, BadQuery> {
        if let Some(name) = self.unread.keys().next() {
            return Err(BadQuery::Unknown(name.clone()));
        }
        // [DOR-26] The secret in a link must not reach the journal.
        if self.read.iter().any(|(_, value)| link_secrets(value.as_bytes()).next().is_some()) {
            return Err(BadQuery::Link);
        }
        let pair =
            |(name, value): &(_, String)| format!("{name}={}", utf8_percent_encode(value, ESCAPED));
        Ok(Vec::from_iter(self.read.iter().map(pair)).join("&"))
    }
}

/// An invalid query.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BadQuery {
    /// It exceeds the limit.
    #[error("the query is longer than {QUERY_MAX} bytes")]
    TooLong,
    /// A name or a value is not UTF-8.
    #[error("the query is not UTF-8")]
    NotUtf8,
    /// This parameter occurs twice.
    #[error("the parameter {0:?} is repeated; send it once")]
    Repeated(String),
    /// This parameter has no value.
    #[error("{0} is empty; give it a value, or leave it out")]
    Empty(&'static str),
    /// A value is invalid.
    #[error("{name}: {cause}")]
    Value {
        /// The parameter.
        name: &'static str,
        /// The error of its parser.
        cause: String,
    },
    /// The period does not end after its start.
    #[error("until is not after since; it is exclusive, so for one day pass the next day")]
    EmptyPeriod,
    /// The lowest status is above the highest.
    #[error("status: the range is empty; put the lower status first")]
    EmptyStatuses,
    /// Nothing has read this parameter.
    #[error("this request takes no parameter {0:?}")]
    Unknown(String),
    /// A value has the secret of a link to a proof.
    #[error("the query has a link to a proof; pass that as id")]
    Link,
}

const ESCAPED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'/').remove(b':').remove(b'@').remove(b'_');
/// Even if each byte is then escaped, it fits in a field.
const QUERY_MAX: usize = 4096;
