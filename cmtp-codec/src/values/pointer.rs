//! JSON Pointers (RFC 6901), and the search for them in a body.

use std::fmt;
use std::str::FromStr;

use cmtp_spec::limits;
use serde::Deserializer as _;
use serde::de::{MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

/// The place of a value in a JSON text, such as `/accounts/0/balance`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Pointer {
    text: String,
    names: Vec<String>,
}

impl Pointer {
    /// Returns the pointer as it is written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns whether `other` is this place, or is inside it.
    pub fn contains(&self, other: &Self) -> bool {
        other.names.starts_with(&self.names)
    }
}

impl FromStr for Pointer {
    type Err = BadPointer;

    fn from_str(text: &str) -> Result<Self, BadPointer> {
        let is_valid = text.len() as u64 <= limits::POINTER_MAX
            && !text.contains(|it: char| it == '=' || it.is_ascii_control())
            && text.split('~').skip(1).all(|it| it.starts_with(['0', '1']));
        let names = text.strip_prefix('/').filter(|_| is_valid).ok_or(BadPointer)?.split('/');
        let names = names.map(|it| it.replace("~1", "/").replace("~0", "~")).collect();
        Ok(Self { text: text.to_owned(), names })
    }
}

impl fmt::Display for Pointer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The error for text that is not a [`Pointer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "expected a JSON Pointer such as /balance or /accounts/0/iban, without = and of at most {} bytes",
    limits::POINTER_MAX
)]
pub struct BadPointer;

/// The result of [`find`] for one pointer. The enum is exhaustive, because a search has no other result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found<'a> {
    /// The value's text.
    Value(&'a str),
    /// The pointer leads nowhere.
    Missing,
    /// It leads through a name that its object has twice, so parsers disagree on the value.
    Ambiguous,
}

/// [CLM-1] Looks up `pointers` in `body`. Returns `None` unless that is one JSON text.
///
/// It reads the body once for each level of the longest pointer.
pub fn find<'a>(body: &'a [u8], pointers: &[&Pointer]) -> Option<Vec<Found<'a>>> {
    let text = str::from_utf8(body).ok()?;
    let root = serde_json::from_str(text.strip_prefix('\u{feff}').unwrap_or(text)).ok()?;
    let mut found = vec![Found::Missing; pointers.len()];
    search(root, pointers.iter().map(|it| &it.names[..]).enumerate().collect(), &mut found);
    Some(found)
}

/// A pointer's position among the results, and its remaining names.
type Wanted<'p> = (usize, &'p [String]);

fn search<'a>(value: &'a RawValue, wanted: Vec<Wanted<'_>>, found: &mut [Found<'a>]) {
    let mut members = Members(Vec::new());
    for (position, names) in wanted {
        match names.split_first() {
            None => found[position] = Found::Value(value.get()),
            Some((name, rest)) => members.entry(name).inner.push((position, rest)),
        }
    }
    // A string or a number has no members.
    if members.0.is_empty()
        || serde_json::Deserializer::from_str(value.get()).deserialize_any(&mut members).is_err()
    {
        return;
    }
    for Member { inner, value, is_repeated, .. } in members.0 {
        if is_repeated {
            inner.iter().for_each(|(position, _)| found[*position] = Found::Ambiguous);
        } else if let Some(value) = value {
            search(value, inner, found);
        }
    }
}

/// The wanted members of one object or array.
struct Members<'a, 'p>(Vec<Member<'a, 'p>>);

struct Member<'a, 'p> {
    name: &'p str,
    /// The name as an index of an array, if it is one.
    index: Option<usize>,
    inner: Vec<Wanted<'p>>,
    value: Option<&'a RawValue>,
    is_repeated: bool,
}

impl<'a, 'p> Members<'a, 'p> {
    fn entry(&mut self, name: &'p str) -> &mut Member<'a, 'p> {
        let position = self.0.iter().position(|it| it.name == name).unwrap_or_else(|| {
            let index = name.parse().ok().filter(|it: &usize| it.to_string() == name);
            self.0.push(Member { name, index, inner: Vec::new(), value: None, is_repeated: false });
            self.0.len() - 1
        });
        &mut self.0[position]
    }

    fn offer(&mut self, value: &'a RawValue, is_it: impl Fn(&Member<'_, '_>) -> bool) {
        if let Some(member) = self.0.iter_mut().find(|it| is_it(it)) {
            member.is_repeated = member.value.replace(value).is_some();
        }
    }
}

impl<'a> Visitor<'a> for &mut Members<'a, '_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<(), A::Error> {
        while let Some((name, value)) = map.next_entry::<String, _>()? {
            self.offer(value, |it| it.name == name);
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> Result<(), A::Error> {
        let mut index = 0;
        while let Some(value) = items.next_element()? {
            self.offer(value, |it| it.index == Some(index));
            index += 1;
        }
        Ok(())
    }
}
