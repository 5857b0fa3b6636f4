//! The end of a stream that was cut.

use std::fmt;

use cmtp_codec::Link;
use cmtp_spec::{FieldIndex, LayerFlags, Step};

use crate::value::printable;

/// The early end of a stream. It is displayed as a clause that is safe for a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Cut<'a> {
    /// The cause that the node states, unless it is withheld. It is not escaped.
    pub cause: Option<&'a str>,
}

impl<'a> Cut<'a> {
    pub(crate) const CAVEAT: &'static str = "the call was cut";

    /// Returns `None` unless the layers end with a cut.
    pub fn of(links: &'a [Link]) -> Option<Self> {
        let last = links.iter().rfind(|link| link.step() != Step::CHECK)?;
        let cause = last.layer().and_then(|layer| layer.text(FieldIndex::DETAIL));
        (last.flags().0 & LayerFlags::CUT.0 != 0).then_some(Self { cause })
    }
}

impl fmt::Display for Cut<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::CAVEAT)?;
        if let Some(cause) = self.cause {
            write!(f, "; the node's stated cause: {}", printable(cause))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use cmtp_codec::{Field, Layer, PublicKey, Salt};

    use super::*;

    #[test]
    fn the_cause_is_escaped() {
        let layer = Layer::new(Step::SEGMENT, PublicKey([0; 32]), 0, Salt([0; 16]))
            .with_public(Field::bytes(FieldIndex::DETAIL, "a\n\x1b[2J"));
        assert_eq!(Cut::of(&[Link::Layer(layer.clone())]), None);
        let text =
            Cut::of(&[Link::Layer(layer.with_flag(LayerFlags::CUT))]).map(|it| it.to_string());
        let expected = r"the call was cut; the node's stated cause: a\n\u{1b}[2J";
        assert_eq!(text.as_deref(), Some(expected));
    }
}
