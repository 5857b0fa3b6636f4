//! Single values and amounts of a JSON response (`cmtp-spec/spec/38-claims.md`).
//!
//! A node [`find`]s them in the body, and adds a [`Value`], or a [`Commitment`] with its [`Opening`].
//! A holder reads them from the [`Carrier`].

mod amount;
mod decimal;
mod pointer;

use cmtp_spec::{FieldIndex, Status, Step, binding};

use crate::chain::Link;
use crate::field::{Field, Name};
use crate::layer::Layer;
pub use crate::values::amount::{Commitment, Opening, amount_units};
pub(crate) use crate::values::amount::{GENERATORS, signed_scalar};
pub use crate::values::decimal::{BadDecimal, Decimal};
pub use crate::values::pointer::{BadPointer, Found, Pointer, find};

/// One value of a JSON body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Value {
    /// Its place in the body.
    pub pointer: Pointer,
    /// Its text, as the body has it.
    pub json: String,
}

impl Value {
    /// Returns the field `cmtp-value`.
    pub fn field(&self) -> Field {
        field(binding::VALUE_FIELD, &self.pointer, &self.json)
    }
}

/// The serve layer of an HTTP service, which has the values and amounts of a message.
#[derive(Clone, Copy, Debug)]
pub struct Carrier<'a> {
    /// The layer's number.
    pub number: usize,
    /// The route's pattern, the method and the path, as the node has recorded them.
    pub subject: &'a str,
    layer: &'a Layer,
}

impl<'a> Carrier<'a> {
    /// [CLM-3] Returns `None` unless an HTTP service has responded with success. Other services can set any field.
    pub fn of(links: &'a [Link]) -> Option<Self> {
        let (dispatch, subject) = links
            .iter()
            .enumerate()
            .find_map(|(number, link)| Some((number, link.http_subject()?)))?;
        let (number, serve) =
            links.iter().enumerate().skip(dispatch).find(|(_, link)| link.step() == Step::SERVE)?;
        Some(Self {
            number,
            subject,
            layer: serve.layer().filter(|it| may_have_values(it.status))?,
        })
    }

    /// Returns the disclosed values.
    pub fn values(self) -> impl Iterator<Item = Value> {
        let value = |(_, pointer, json): Parsed<'_>| Value { pointer, json: json.to_owned() };
        self.fields(binding::VALUE_FIELD).flatten().map(value)
    }

    /// Returns the disclosed commitments, or `None` if one is malformed.
    pub fn commitments(self) -> Option<Vec<Commitment>> {
        let parse = |(_, pointer, text): Parsed<'_>| Commitment::parse(pointer, text);
        self.fields(binding::COMMITMENT_FIELD).map(|it| it.and_then(parse)).collect()
    }

    /// Returns the position of a value among the private fields, after comparing it with the body.
    ///
    /// # Errors
    /// If the layer has no such value, or contradicts itself.
    pub fn value(self, pointer: &Pointer) -> Result<usize, ValueError> {
        let (position, _, json) = self.named(binding::VALUE_FIELD, pointer)?;
        self.compare(pointer, |found| found == json).map(|()| position)
    }

    /// Returns the position of an amount's commitment among the private fields, and the amount, after
    /// comparing it with the commitment and the body.
    ///
    /// # Errors
    /// If the layer has no such amount, or contradicts itself.
    pub fn amount(self, pointer: &Pointer) -> Result<(usize, Commitment, Opening), ValueError> {
        let (position, _, commitment) = self.named(binding::COMMITMENT_FIELD, pointer)?;
        let (_, _, opening) = self.named(binding::OPENING_FIELD, pointer)?;
        let both = Commitment::parse(pointer.clone(), commitment)
            .zip(Opening::parse(pointer.clone(), opening))
            .filter(|(commitment, opening)| opening.commit(commitment.decimals) == *commitment);
        let (commitment, opening) = both.ok_or(ValueError::Contradiction)?;
        self.compare(pointer, |it| amount_units(it, commitment.decimals) == Some(opening.units))?;
        Ok((position, commitment, opening))
    }

    fn compare(self, pointer: &Pointer, is_same: impl Fn(&str) -> bool) -> Result<(), ValueError> {
        match self.layer.data().map(|body| find(body, &[pointer])).as_ref().map(Option::as_deref) {
            None => Ok(()),
            Some(Some([Found::Value(json)])) if is_same(json) => Ok(()),
            Some(_) => Err(ValueError::Contradiction),
        }
    }

    fn named(self, name: &'static str, pointer: &Pointer) -> Result<Parsed<'a>, ValueError> {
        let all = || self.fields(name).flatten();
        let missing = || ValueError::Missing(all().map(|(_, pointer, _)| pointer).collect());
        all().find(|(_, own, _)| own == pointer).ok_or_else(missing)
    }

    /// Returns the private fields with this name. An item is `None` if it does not begin with a pointer.
    fn fields(self, name: &'static str) -> impl Iterator<Item = Option<Parsed<'a>>> {
        let fields = self.layer.private.iter().enumerate();
        let fields = fields.filter_map(|(position, it)| Some((position, it.field()?)));
        fields.filter(move |(_, it)| it.name.as_str() == name).map(|(position, field)| {
            let (pointer, text) = str::from_utf8(&field.value).ok()?.split_once('=')?;
            Some((position, pointer.parse().ok()?, text))
        })
    }
}

/// A field's position, its pointer, and the text after that.
type Parsed<'a> = (usize, Pointer, &'a str);

/// The reason why a value or an amount cannot be disclosed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ValueError {
    /// The response has only these others.
    #[error("the response has {}", listing(.0))]
    Missing(Vec<Pointer>),
    /// The node has signed a field that differs from the body.
    #[error("the node has signed a value that differs from the response's body; tell its operator")]
    Contradiction,
}

/// [CLM-1] Returns whether a response with this status may have values. A range of a body could be any JSON inside it.
pub const fn may_have_values(status: Status) -> bool {
    matches!(status.0, 200..300) && status.0 != 206
}

/// Returns whether `field` is a value or a commitment.
pub fn is_value_field(field: &Field) -> bool {
    field.name.index().is_none()
        && [binding::VALUE_FIELD, binding::COMMITMENT_FIELD].contains(&field.name.as_str())
}

/// [CLM-13] Returns whether a field must be private beside such a field. An `etag` is often a hash of the body.
pub fn may_reveal_body(field: &Field) -> bool {
    let known = field.name.index().and_then(FieldIndex::field);
    known.is_none_or(|it| !it.is_own() && it.index != FieldIndex::CONTENT_TYPE)
}

fn listing(pointers: &[Pointer]) -> String {
    match pointers {
        [] => "none".to_owned(),
        _ => format!("only {}", Vec::from_iter(pointers.iter().map(Pointer::as_str)).join(", ")),
    }
}

fn field(name: &'static str, pointer: &Pointer, text: &str) -> Field {
    Field { name: Name::literal(name), value: format!("{pointer}={text}").into() }
}
