//! [JRN-8] The calls that an erasure's period misses, because a node's clock has been ahead.

use cmtp_client_audit::search::Filter;
use cmtp_codec::Message;
use cmtp_codec::journal::{Record, read_links};
use cmtp_server_store::clock;
use cmtp_spec::Step;
use cmtp_view::Postdated;

/// A search of one journal for calls that were made in a filter's period, but are dated after it.
#[derive(Default)]
pub(crate) struct PostdatedCalls {
    /// The date of the latest such call.
    latest: Option<u64>,
}

impl PostdatedCalls {
    /// Reads the next message, whose last entry has `time`.
    pub(super) fn push_message(&mut self, filter: &Filter, message: &Message, time: u64) {
        self.push(filter, time, || Postdated::of(message));
    }

    /// Reads the next record. Only a message's first one counts, because a filter selects by its date.
    pub(crate) fn push_record(&mut self, filter: &Filter, index: u64, record: &Record) {
        let entry = &record.entry;
        if record.begin != index || !entry.is_of_message() {
            return;
        }
        self.push(filter, entry.time, || {
            // The cores have the actors and the times, and no body to decrypt.
            let links = read_links(record.hidden.cores(&entry.seal)?, 0).ok()?;
            let node = links.iter().rfind(|link| link.step() == Step::ADMIT)?.actor();
            Postdated::of_links(&links, node, entry.time)
        });
    }

    /// Returns a time outside the period at which calls of the period may be dated. `last_time` is that of the
    /// journal's last entry.
    pub(crate) fn date(&self, filter: &Filter, last_time: u64) -> Option<u64> {
        // A call that was made while the clock was wrong has no other time.
        let is_ahead = clock::is_in_future(last_time) && !filter.overlaps(last_time, last_time);
        is_ahead.then_some(last_time).or(self.latest)
    }

    fn push(&mut self, filter: &Filter, time: u64, read: impl FnOnce() -> Option<Postdated>) {
        let is_in_period = |time: u64| filter.overlaps(time, time);
        if !is_in_period(time) && read().is_some_and(|it| is_in_period(it.layer_time)) {
            self.latest = Some(time);
        }
    }
}

/// Returns the warning for a [`PostdatedCalls::date`]. `subject` names the clock.
pub(crate) fn postdated_warning(subject: &str, time: u64) -> String {
    let time = clock::text_of(time).unwrap_or_default();
    format!(
        "{subject} has been ahead, so calls of this period may be dated {time}, and are then not selected"
    )
}
