//! Writes to a group: `ack`, `nack`, `bury` and `seek`.

use std::collections::BTreeSet;

use cmtp_codec::journal::Record;
use cmtp_spec::{Opcode, Status};

use crate::refusal::Refusal;
use crate::services::events::beginning::Beginning;
use crate::services::events::channels::Channels;
use crate::services::events::groups::OUT;
use crate::services::events::groups::progress::{
    ALL, Counts, DEAD, GroupId, Made, SKIPPED, WAITING, first_of,
};
use crate::services::fields::{number, text};
use crate::services::order::{Command, Decision, View, done};
use crate::services::service::{Call, Reply};

/// What a member says of events, or where the group is to go on.
pub(crate) struct Change {
    channels: Channels,
    group: GroupId,
    said: Said,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Said {
    /// They are done.
    Ack(Vec<u64>),
    /// They are to be given again, after so many seconds.
    Nack(Vec<u64>, u64),
    /// Nobody can do them.
    Bury(Vec<u64>),
    /// The event with this number comes next.
    Seek(u64),
}

/// The state of an event up to a group's position.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventState {
    /// Unfinished, and handed back this often.
    Waiting(u32),
    Dead,
    Done,
}

impl Change {
    /// Reads a write with the field `verb`.
    pub(crate) fn read(channels: &Channels, call: &Call<'_>, verb: &str) -> Result<Self, Refusal> {
        let bad = |detail: &str| Refusal::new(Status::BAD_REQUEST, detail.to_owned());
        let group = GroupId::of(channels.rows(), call.target)
            .ok_or_else(|| bad("a group stands behind its channel: 0xEW:CHANNEL:GROUP"))?;
        let events = || {
            let events = text(call.origin, EVENTS)?.and_then(numbers);
            events.ok_or_else(|| {
                bad("events are numbers and ranges, such as 3,5-9: at least one and at most 1000")
            })
        };
        let said = match verb {
            "ack" => Said::Ack(events()?),
            "nack" => Said::Nack(events()?, number(call.origin, DELAY)?.unwrap_or_default()),
            "bury" => Said::Bury(events()?),
            "seek" => {
                let to = Beginning::read(call.origin, TO)?.filter(|to| *to != Beginning::Number(0));
                let to =
                    to.ok_or_else(|| bad("to says which event comes next: its number, or a time"))?;
                let last =
                    channels.last(&View::durable(channels.rows().index()), &group.channel)?;
                Said::Seek(channels.begin(&group.channel, last, to)?)
            }
            _ => return Err(bad("a group knows the verbs ack, nack, bury and seek")),
        };
        Ok(Self { channels: channels.clone(), group, said })
    }
}

impl Said {
    /// The effect on a group of a channel whose events are those after `expired`, up to `last`.
    fn make(
        &self,
        group: &GroupId,
        view: &View<'_>,
        (expired, last): (u64, u64),
    ) -> Result<Made, Refusal> {
        let progress = group.progress(view, expired)?;
        let mut counts = progress.counts.map_or_else(|| group.count(view), Ok)?;
        let bad = |detail: String| Refusal::new(Status::BAD_REQUEST, detail);
        let events = match self {
            Self::Seek(to) if *to > last + 1 => {
                return Err(bad(format!("the channel has {last} events")));
            }
            Self::Seek(to) => return seek(group, view, *to, counts),
            Self::Ack(events) | Self::Nack(events, _) | Self::Bury(events) => events,
        };
        if let Some(unborn) = events.iter().find(|it| **it > last) {
            return Err(bad(format!("event {unborn} is not published yet")));
        }
        // [GRP-2] What was given before the group was set back to here is given anew.
        let before = progress.position;
        let events = &events[..events.partition_point(|it| *it <= before + OUT as u64)];
        let position = before.max(events.last().copied().unwrap_or_default());
        let mut made = Made { position, ..Made::default() };
        // The events up to the new position were given too, and nobody has answered for them yet.
        made.waiting.extend((before + 1..=position).map(|sequence| (sequence, 0)));
        made.skipped.extend((position > before).then_some((position, Some(before + 1))));
        counts.waiting += position - before;
        // After a seek, the position passes dead letters again, which makes them ordinary events.
        let mut revived = BTreeSet::new();
        group.each(view, DEAD, before + 1..=position, |sequence, _| revived.extend([sequence]))?;
        counts.dead = counts.dead.saturating_sub(revived.len() as u64);
        for &sequence in events {
            let has_no_row = made.waiting.remove(&sequence).is_some() && !revived.remove(&sequence);
            let tries = match take(group, view, &mut made, sequence)? {
                EventState::Done => continue,
                EventState::Waiting(tries) => {
                    counts.waiting = counts.waiting.saturating_sub(1);
                    Some(tries.saturating_add(1))
                }
                EventState::Dead => {
                    counts.dead = counts.dead.saturating_sub(1);
                    None
                }
            };
            match self {
                Self::Nack(..) => {
                    // A dead letter begins anew.
                    made.waiting.insert(sequence, tries.unwrap_or(0));
                    counts.waiting += 1;
                }
                Self::Bury(_) => {
                    made.dead.insert(sequence, tries.unwrap_or(1));
                    counts.dead += 1;
                }
                _ => made.finished.extend((!has_no_row).then_some(sequence)),
            }
        }
        // An event outside the runs gets a row of its own, which replaces the dead letter's.
        for sequence in revived {
            take(group, view, &mut made, sequence)?;
        }
        // Runs after the old position had no rows to remove.
        made.skipped.retain(|last, first| first.is_some() || *last <= before);
        // [GRP-7] Members get only the first `OUT` unfinished events, so they never skip this many.
        if made.skipped.range(before + 1..).next().is_some() && counts.waiting > SKIPPED_MAX {
            let detail = format!(
                "the group has over {SKIPPED_MAX} unfinished events before these; finish those first, or seek"
            );
            return Err(bad(detail));
        }
        Ok(Made { counts: Some(counts), ..made })
    }
}

/// Moves a group to the event `to`, and forgets its unfinished events.
fn seek(group: &GroupId, view: &View<'_>, to: u64, counts: Counts) -> Result<Made, Refusal> {
    let counts = Some(Counts { waiting: 0, ..counts });
    let mut made = Made { position: to - 1, counts, ..Made::default() };
    group.each(view, WAITING, ALL, |sequence, _| made.finished.push(sequence))?;
    group.each(view, SKIPPED, ALL, |last, value| {
        made.finished.extend(first_of(value, last)..=last);
        made.skipped.insert(last, None);
    })?;
    made.finished.sort_unstable();
    Ok(made)
}

/// The state of an event. If it is in a skipped run, this takes it out. Each event may be taken only once.
fn take(
    group: &GroupId,
    view: &View<'_>,
    made: &mut Made,
    sequence: u64,
) -> Result<EventState, Refusal> {
    // This write's own change of a run comes before the stored run.
    let changed = made.skipped.range(sequence..).find_map(|(last, first)| Some(((*first)?, *last)));
    let run = match changed.filter(|(first, _)| *first <= sequence) {
        Some(run) => Some(run),
        None => group.run_of(view, sequence)?,
    };
    if let Some((first, last)) = run {
        made.skipped.insert(last, (sequence < last).then_some(sequence + 1));
        made.skipped.extend((first < sequence).then(|| (sequence - 1, Some(first))));
        return Ok(EventState::Waiting(0));
    }
    if let Some(row) = view.get(&group.row(WAITING, sequence))? {
        return Ok(EventState::Waiting(row.first_chunk().map_or(0, |it| u32::from_be_bytes(*it))));
    }
    let is_dead = view.get(&group.row(DEAD, sequence))?.is_some();
    Ok(if is_dead { EventState::Dead } else { EventState::Done })
}

impl Command for Change {
    fn decide(&self, view: &View<'_>, now: u64) -> Result<Decision, Refusal> {
        let last = self.channels.last(view, &self.group.channel)?;
        let expired = self.channels.expired(view, &self.group.channel)?;
        let made = self.said.make(&self.group, view, (expired, last))?;
        let delay = if let Said::Nack(_, delay) = self.said { delay } else { 0 };
        let rows = self.group.changed(&made, not_before(now, delay));
        let body = serde_json::to_string(&made).unwrap_or_default();
        Ok(Decision { reply: Reply::ok("application/json", body), rows })
    }

    fn recorded(&self, _entry: u64) {
        self.channels.settled(
            &self.group,
            match &self.said {
                Said::Ack(events) | Said::Nack(events, _) | Said::Bury(events) => Some(events),
                Said::Seek(_) => None,
            },
        );
    }
}

/// Why an event was buried.
pub(super) fn reason(piece: &Record) -> Option<String> {
    let (origin, _) = done(piece, Opcode::EW)?;
    text(&origin, REASON).ok().flatten().map(str::to_owned)
}

pub(super) const fn not_before(now: u64, delay: u64) -> u64 {
    now.saturating_add(delay.saturating_mul(1_000_000))
}

/// Reads `3,5-9`: ascending, without doubles.
fn numbers(text: &str) -> Option<Vec<u64>> {
    let mut found = Vec::new();
    for part in text.split(',') {
        let (from, to) = part.split_once('-').unwrap_or((part, part));
        let (from, to) = (from.trim().parse::<u64>().ok()?, to.trim().parse::<u64>().ok()?);
        if from == 0 || from > to || to - from >= (OUT - found.len()) as u64 {
            return None;
        }
        found.extend(from..=to);
    }
    found.sort_unstable();
    found.dedup();
    Some(found)
}

/// Unfinished events beyond which a write may not skip any more.
const SKIPPED_MAX: u64 = 10 * OUT as u64;
/// Literal fields of an origin.
const EVENTS: &str = "events";
pub(super) const DELAY: &str = "delay";
const TO: &str = "to";
const REASON: &str = "reason";

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::collections::BTreeMap;

    use cmtp_codec::Digest;

    use super::*;
    use crate::storage::index::Index;

    #[test]
    fn a_group_knows_what_is_left_to_do() {
        // [GRP-2]
        let (index, last) = (Index::default(), 5_000);
        let place = GroupId::nameless(Digest::ZERO);
        let say = |said: Said| {
            let made = said.make(&place, &View::durable(&index), (0, last)).unwrap();
            let rows = place.changed(&made, 7);
            index.merge(rows.into_iter().map(|row| (0, row)), 1);
            let left = place.unfinished(&index, (0, last), 4).unwrap();
            left.iter().map(|it| (it.sequence, it.tries)).collect::<Vec<_>>()
        };
        assert_eq!(say(Said::Ack(vec![1, 3])), [(2, 0), (4, 0), (5, 0), (6, 0)]);
        assert_eq!(say(Said::Nack(vec![2, 4], 0)), [(2, 1), (4, 1), (5, 0), (6, 0)]);
        assert_eq!(say(Said::Bury(vec![2])), [(4, 1), (5, 0), (6, 0), (7, 0)]);
        // What is done stays done, whatever comes late.
        assert_eq!(say(Said::Nack(vec![1], 0)), [(4, 1), (5, 0), (6, 0), (7, 0)]);
        assert_eq!(place.dead(&index, 0, 9).unwrap().len(), 1);
        assert_eq!(say(Said::Nack(vec![2], 0)), [(2, 0), (4, 1), (5, 0), (6, 0)]);
        assert_eq!(say(Said::Seek(3_000)), [(3_000, 0), (3_001, 0), (3_002, 0), (3_003, 0)]);
        // Whoever was at work when the group was set back says what became of that, too.
        assert_eq!(say(Said::Seek(1)), [(1, 0), (2, 0), (3, 0), (4, 0)]);
        assert_eq!(say(Said::Ack(vec![1, 3_000])), [(2, 0), (3, 0), (4, 0), (5, 0)]);
        let unborn = Said::Ack(vec![5_001]).make(&place, &View::durable(&index), (0, last));
        assert!(unborn.unwrap_err().detail.contains("not published yet"));
    }

    #[test]
    fn skipped_events_take_one_row_and_have_a_limit() {
        // [GRP-7]
        let (index, group) = (Index::default(), GroupId::nameless(Digest::ZERO));
        let ack = |event| Said::Ack(vec![event]).make(&group, &View::durable(&index), (0, 20_000));
        for thousand in 1..=10 {
            let rows = group.changed(&ack(thousand * 1000).unwrap(), 0);
            assert_eq!(rows.len(), 2);
            index.merge(rows.into_iter().map(|row| (0, row)), 1);
        }
        assert!(ack(11_000).unwrap_err().detail.contains("unfinished events"));
        assert!(ack(10_001).is_ok() && ack(500).is_ok());
    }

    #[test]
    fn runs_and_counts_agree_with_a_model_also_after_writes_without_them() {
        // [GRP-2] [GRP-5]
        let (index, group, last) = (Index::default(), GroupId::nameless(Digest::ZERO), 60);
        let (mut seed, mut position) = (7_u64, 0);
        let mut random = |below: u64| {
            seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (seed >> 33) % below
        };
        let (mut waiting, mut dead) = (BTreeMap::new(), BTreeMap::new());
        for round in 0..3_000 {
            let mut events: Vec<u64> = (0..=random(5)).map(|_| 1 + random(last)).collect();
            events.sort_unstable();
            events.dedup();
            let said = match random(13) {
                0 => Said::Seek(1 + random(last / 2)),
                1..4 => Said::Nack(events.clone(), 0),
                4..6 => Said::Bury(events.clone()),
                _ => Said::Ack(events.clone()),
            };
            let view = View::durable(&index);
            let mut made = said.make(&group, &view, (0, last)).unwrap();
            if round < 50 {
                (made.skipped, made.counts) = (BTreeMap::new(), None);
            }
            let made = serde_json::from_str(&serde_json::to_string(&made).unwrap()).unwrap();
            index.merge(group.changed(&made, 0).into_iter().map(|row| (0, row)), 1);
            if let Said::Seek(to) = said {
                (position, events) = (to - 1, Vec::new());
                waiting.clear();
            }
            for next in position + 1..=events.last().copied().unwrap_or_default() {
                position = next;
                waiting.insert(next, 0);
                dead.remove(&next);
            }
            for event in events {
                let tries = waiting.remove(&event).map(|tries| tries + 1);
                match (&said, tries.is_some() | dead.remove(&event).is_some()) {
                    (Said::Nack(..), true) => waiting.insert(event, tries.unwrap_or(0)),
                    (Said::Bury(_), true) => dead.insert(event, tries.unwrap_or(1)),
                    _ => None,
                };
            }
            let left = group.unfinished(&index, (0, position), OUT).unwrap();
            let left: BTreeMap<_, _> = left.iter().map(|it| (it.sequence, it.tries)).collect();
            let letters = group.dead(&index, 0, OUT).unwrap();
            let letters: BTreeMap<_, _> =
                letters.iter().map(|it| (it.sequence, it.tries)).collect();
            assert_eq!((&left, &letters), (&waiting, &dead), "round {round}: {said:?}");
            let counts = Counts { waiting: waiting.len() as u64, dead: dead.len() as u64 };
            assert_eq!(group.count(&view).unwrap(), counts);
            assert!(group.progress(&view, 0).unwrap().counts.is_none_or(|it| it == counts));
        }
    }
}
