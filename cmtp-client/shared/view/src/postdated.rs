//! [RCP-15] Receipts that are dated much later than their messages.

use cmtp_codec::{Link, Message};
use cmtp_spec::{SECOND, limits};

/// A message whose entry is dated much later than the node's last layer, and than all layers after that one.
///
/// [JRN-8] Times in a journal never decrease, so a node writes such entries after its clock has been ahead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Postdated {
    /// The time of the node's last layer, in microseconds since 1970.
    pub layer_time: u64,
}

impl Postdated {
    /// Returns `None` if the times agree, or the message lacks one of them.
    pub fn of(message: &Message) -> Option<Self> {
        let time = message.entry()?.time;
        let layers = message.links.get(1..)?;
        let own = layers.iter().rposition(|it| it.actor() == message.seal.key)?;
        // A service may add its own layers long after the node's last one.
        let last = layers[own..].iter().map(Link::time).max()?;
        let seconds = time.saturating_sub(last) / SECOND;
        (seconds > limits::CLOCK_SKEW_MAX).then(|| Self { layer_time: layers[own].time() })
    }

    pub(crate) fn caveat(message: &Message) -> Option<&'static str> {
        Self::of(message).map(|_| {
            "the node's journal dates the call over 5 minutes later than its clock did, so one of the two times is wrong"
        })
    }
}
