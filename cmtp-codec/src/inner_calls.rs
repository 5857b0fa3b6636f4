//! The fields that tie an inner call to its parent (`cmtp-spec/spec/43-inner-calls.md`).
//!
//! An inner call names its [`Parents`] and its outer caller, and a parent lists its [`Children`].
//! Each `of` function reads a field only from a layer in which no caller or service can set it.
//! A `Joiner` finds the descendants of a call in a journal.

#[cfg(not(target_arch = "wasm32"))]
mod joiner;

use std::fmt;
use std::str::FromStr;

use cmtp_spec::{EntryFlags, LayerFlags, Step, binding, limits};
use data_encoding::HEXLOWER;

use crate::chain::{Chain, Link};
use crate::field::{Field, Name, Private};
use crate::hash::Digest;
use crate::http::Door;
#[cfg(not(target_arch = "wasm32"))]
pub(crate) use crate::inner_calls::joiner::WAIT_MAX;
#[cfg(not(target_arch = "wasm32"))]
pub use crate::inner_calls::joiner::{EndedCall, Joiner};
use crate::receipt::Entry;

/// An ancestor of an inner call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parent {
    /// The name of its API.
    pub api: String,
    /// Its message ID. A caller chooses that, so it does not identify a call.
    pub message_id: [u8; 16],
    /// The hash L of its dispatch layer, which identifies it.
    pub dispatch: Digest,
}

/// The field `cmtp-parents`: the ancestors of an inner call, outermost first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parents(pub Vec<Parent>);

impl Parents {
    /// Returns the ancestors of the message that begins with `links`, or `None` if it names none.
    pub fn of(links: &[Link]) -> Option<Result<Self, Malformed>> {
        admitted(links, binding::PARENTS_FIELD).map(|text| text?.parse())
    }

    /// Returns whether the call with this [`dispatch_hash`] is one of them.
    pub fn has(&self, dispatch: Digest) -> bool {
        self.0.iter().any(|parent| parent.dispatch == dispatch)
    }

    /// Returns the private field for an admit layer.
    pub fn field(&self) -> Field {
        field(binding::PARENTS_FIELD, joined(&self.0))
    }
}

/// Returns the private field `cmtp-for` for an admit layer. `caller` is the outer call's user or DID.
pub fn for_field(caller: &str) -> Field {
    field(binding::FOR_FIELD, caller.to_owned())
}

/// Returns the outer call's user or DID, if `links` begin an inner call and disclose it.
pub fn outer_caller(links: &[Link]) -> Option<&str> {
    admitted(links, binding::FOR_FIELD)?.ok()
}

/// Returns the name of the outer call's API, if `links` begin an inner call and disclose it.
pub fn outer_api(links: &[Link]) -> Option<&str> {
    Some(admitted(links, binding::PARENTS_FIELD)?.ok()?.split_once(':')?.0)
}

/// Returns the hash by which inner calls name the message that begins with `links`.
///
/// Masked parts must be withheld, because their texts have other hashes.
pub fn dispatch_hash(links: &[Link]) -> Option<Digest> {
    let dispatch = links.iter().position(|link| link.step() == Step::DISPATCH)?;
    let mut chain = Chain::default();
    for link in &links[..=dispatch] {
        chain.push(link).ok()?;
    }
    Some(chain.head())
}

/// [INR-31] Returns whether a call with this last entry may have inner calls without listing any.
pub const fn is_interrupted(entry: &Entry) -> bool {
    entry.flags.0 & (EntryFlags::OUTCOME_UNKNOWN.0 | EntryFlags::CUT.0) != 0
}

/// An inner call, as its parent lists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Child {
    /// The index of its latest entry.
    pub index: u64,
    /// That entry's seal hash F.
    pub seal: Digest,
}

/// The field `cmtp-calls`: the inner calls that a call has made itself, in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Children(pub Vec<Child>);

impl Children {
    /// Returns the list of the message that has `links`, or `None` if it discloses none.
    pub fn of(links: &[Link]) -> Option<Result<Self, Malformed>> {
        // [INR-3] A reader MUST ignore the field unless an API's dispatch layer precedes it.
        let dispatch = links.iter().position(|link| link.http_subject().is_some())?;
        links[dispatch..].iter().rev().find_map(Self::in_last_layer)
    }

    /// Like [`Self::of`] for one layer. The caller must have seen an API's dispatch layer before it.
    pub fn in_last_layer(link: &Link) -> Option<Result<Self, Malformed>> {
        let layer = link.layer()?;
        let is_last_segment = layer.has(LayerFlags::COMPLETE) || layer.has(LayerFlags::CUT);
        if layer.step != Step::SERVE && !(layer.step == Step::SEGMENT && is_last_segment) {
            return None;
        }
        only(layer.public.iter(), binding::CALLS_FIELD).map(|text| text?.parse())
    }

    /// Returns the public field for a serve layer or a last segment.
    pub fn field(&self) -> Field {
        let mut children = self.0.clone();
        children.sort_unstable();
        field(binding::CALLS_FIELD, joined(&children))
    }
}

/// A field of inner calls that is repeated, or not in its one encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{0}` is malformed")]
pub struct Malformed(&'static str);

impl fmt::Display for Parent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.api, HEXLOWER.encode(&self.message_id), self.dispatch)
    }
}

impl fmt::Display for Child {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.index, self.seal)
    }
}

impl FromStr for Parents {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let parent = |item: &str| {
            let (api, rest) = item.split_once(':')?;
            let (id, dispatch) = rest.split_once(':')?;
            let is_name = !api.is_empty() && api.bytes().all(|byte| byte.is_ascii_graphic());
            let api = is_name.then(|| api.to_owned())?;
            Some(Parent { api, message_id: hex(id)?, dispatch: Digest(hex(dispatch)?) })
        };
        // [INR-1]
        let parents = items(text, limits::INNER_LEVELS_MAX, parent).filter(|it| !it.is_empty());
        parents.map(Self).ok_or(Malformed(binding::PARENTS_FIELD))
    }
}

impl FromStr for Children {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let child = |item: &str| {
            let (digits, seal) = item.split_once(':')?;
            let index = digits.parse().ok().filter(|index: &u64| index.to_string() == digits)?;
            Some(Child { index, seal: Digest(hex(seal)?) })
        };
        // [INR-1]
        let children = items(text, limits::INNER_CALLS_MAX, child);
        let children = children.filter(|it| it.is_sorted_by(|a, b| a.index < b.index));
        children.map(Self).ok_or(Malformed(binding::CALLS_FIELD))
    }
}

/// Returns the text of a private field of an admit layer.
fn admitted<'a>(links: &'a [Link], name: &'static str) -> Option<Result<&'a str, Malformed>> {
    // [INR-2] A reader MUST ignore both fields unless the admit layer has `door-in-node`.
    let admit = links.get(1)?.layer()?;
    let text = only(admit.private.iter().filter_map(Private::field), name)?;
    Door::is_in_node(links).then_some(text)
}

fn only<'a>(
    fields: impl Iterator<Item = &'a Field>,
    name: &'static str,
) -> Option<Result<&'a str, Malformed>> {
    let mut named = fields.filter(|field| field.name.is(name));
    let text = str::from_utf8(&named.next()?.value).ok();
    Some(text.filter(|_| named.next().is_none()).ok_or(Malformed(name)))
}

fn items<T>(text: &str, max: u64, parse: impl Fn(&str) -> Option<T>) -> Option<Vec<T>> {
    if text.is_empty() {
        return Some(Vec::new());
    }
    let items: Vec<T> = text.split(' ').map(parse).collect::<Option<_>>()?;
    (items.len() as u64 <= max).then_some(items)
}

fn hex<const N: usize>(text: &str) -> Option<[u8; N]> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}

fn joined(items: &[impl fmt::Display]) -> String {
    Vec::from_iter(items.iter().map(ToString::to_string)).join(" ")
}

fn field(name: &'static str, value: String) -> Field {
    Field { name: Name::literal(name), value: value.into() }
}

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use cmtp_spec::FieldIndex;

    use super::*;
    use crate::http::is_reserved;
    use crate::{Layer, PublicKey, Salt};

    fn layer(step: Step) -> Layer {
        Layer::new(step, PublicKey([7; 32]), 1, Salt([0; 16]))
    }

    fn parents(count: u64) -> Parents {
        let api = "a".repeat(64);
        let parent = Parent { api, message_id: [0xab; 16], dispatch: Digest([1; 32]) };
        Parents((0..count).map(|_| parent.clone()).collect())
    }

    fn children(count: u64) -> Children {
        let child = |it| Child { index: u64::MAX - count + it, seal: Digest([0xcd; 32]) };
        Children((0..count).map(child).collect())
    }

    fn text(field: &Field) -> &str {
        str::from_utf8(&field.value).unwrap()
    }

    /// [INR-1]
    #[test]
    fn each_field_has_one_encoding_that_fits_in_a_layer() {
        for count in [0, 1, limits::INNER_LEVELS_MAX, limits::INNER_LEVELS_MAX + 1] {
            let field = parents(count).field();
            let is_valid = (1..=limits::INNER_LEVELS_MAX).contains(&count);
            assert_eq!(text(&field).parse().ok(), is_valid.then(|| parents(count)), "{count}");
            field.check().unwrap();
        }
        for count in [0, 1, limits::INNER_CALLS_MAX, limits::INNER_CALLS_MAX + 1] {
            let field = children(count).field();
            let is_valid = count <= limits::INNER_CALLS_MAX;
            assert_eq!(text(&field).parse().ok(), is_valid.then(|| children(count)), "{count}");
            field.check().unwrap();
        }
        let spelled = |it: &str| it.replace('F', &"ab".repeat(32)).replace('I', &"ab".repeat(16));
        assert!(spelled("0:F 7:F").parse::<Children>().is_ok());
        for bad in [" ", "7", "7:", "7:I", "07:F", "+7:F", "7:F ", "7:F 7:F", "8:F 7:F", "7:F,8:F"]
        {
            assert!(spelled(bad).parse::<Children>().is_err(), "{bad}");
        }
        assert!(spelled("7:F").to_uppercase().parse::<Children>().is_err());
        assert!(spelled("shop:I:F").parse::<Parents>().is_ok());
        for bad in [":I:F", "shop:F:F", "shop:I:I", "shop:I", "shop:I:F:", "\u{1b}:I:F"] {
            assert!(spelled(bad).parse::<Parents>().is_err(), "{bad}");
        }
    }

    /// [INR-2]
    #[test]
    fn only_the_admit_layer_of_the_nodes_own_request_names_parents() {
        let named = |layer: Layer| {
            let layer = layer.with_private(Salt([1; 16]), parents(1).field());
            layer.with_private(Salt([2; 16]), for_field("api_key/acme"))
        };
        let in_node =
            || layer(Step::ADMIT).with_public(Field::new(binding::DOOR_IN_NODE, "true").unwrap());
        let origin = || layer(Step::ORIGIN);
        let table = [
            (true, vec![origin(), named(in_node())]),
            (false, vec![named(origin()), in_node()]),
            (false, vec![origin(), named(layer(Step::ADMIT))]),
            (false, vec![origin(), named(in_node()), layer(Step::FORWARD)]),
            (false, vec![origin(), in_node(), named(layer(Step::SERVE))]),
        ];
        for (row, (counts, layers)) in table.into_iter().enumerate() {
            let links = Vec::from_iter(layers.into_iter().map(Link::from));
            assert_eq!(Parents::of(&links), counts.then(|| Ok(parents(1))), "{row}");
            assert_eq!(outer_caller(&links), counts.then_some("api_key/acme"), "{row}");
        }
        let twice = [origin().into(), named(named(in_node())).into()];
        assert!(Parents::of(&twice).unwrap().is_err());
    }

    /// [INR-3]
    #[test]
    fn only_the_response_of_an_api_lists_children() {
        let listing = |step| layer(step).with_public(children(2).field());
        let dispatch = |subject: &'static str| {
            layer(Step::DISPATCH).with_public(Field::bytes(FieldIndex::SUBJECT, subject))
        };
        let api = || dispatch("0xS:shop:** POST /orders");
        let last = listing(Step::SEGMENT).with_flag(LayerFlags::CUT);
        let private = layer(Step::SERVE).with_private(Salt([1; 16]), children(2).field());
        let table = [
            (true, vec![api(), listing(Step::SERVE), layer(Step::COMMIT)]),
            (true, vec![api(), layer(Step::SERVE), last]),
            (false, vec![api(), layer(Step::SERVE), listing(Step::SEGMENT)]),
            (false, vec![api(), private]),
            (false, vec![listing(Step::ORIGIN), api(), layer(Step::SERVE)]),
            (false, vec![api(), listing(Step::INPUT)]),
            (false, vec![dispatch("cmtp.layered"), listing(Step::SERVE)]),
            (false, vec![listing(Step::SERVE)]),
        ];
        for (row, (counts, layers)) in table.into_iter().enumerate() {
            let links = Vec::from_iter(layers.into_iter().map(Link::from));
            assert_eq!(Children::of(&links), counts.then(|| Ok(children(2))), "{row}");
        }
        // [HTP-5] So no header of an API's service becomes one of these fields.
        let names = [binding::PARENTS_FIELD, binding::FOR_FIELD, binding::CALLS_FIELD];
        assert!(names.into_iter().all(is_reserved));
    }
}
