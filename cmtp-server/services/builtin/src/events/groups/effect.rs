//! The effect of a write on a group's progress.

use std::collections::BTreeSet;

use cmtp_server_core::service::order::View;
use cmtp_server_store::refusal::Refusal;

use crate::events::gaps::Gaps;
use crate::events::groups::MAX_IN_FLIGHT;
use crate::events::groups::expiry::ExpiredRuns;
use crate::events::groups::progress::{
    ALL, Counts, DEAD, GroupEffect, GroupId, SKIPPED, WAITING, run_start,
};

/// A write to a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum GroupAction {
    /// Marks the events as finished.
    Ack(Vec<u64>),
    /// Hands the events back for redelivery after this many seconds.
    Nack(Vec<u64>, u64),
    /// Turns the events into dead letters.
    Bury(Vec<u64>),
    /// Reports that a member has started to process the events.
    Start(Vec<u64>),
    /// Makes the event with this number the next one.
    Seek(u64),
    /// Deletes the group.
    Remove,
}

/// The event numbers that limit a write.
#[derive(Clone, Copy)]
pub(super) struct Extent<'a> {
    /// The channel's events up to this one have expired.
    pub(super) expired: u64,
    /// The channel's newest event.
    pub(super) last: u64,
    pub(super) gaps: &'a Gaps,
    /// The highest event that was delivered to the group.
    pub(super) delivered: u64,
}

/// The state of an event up to a group's position.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EventState {
    /// Unfinished, and handed back this many times.
    Unfinished(u32),
    Dead,
    Done,
}

impl GroupAction {
    /// Computes the effect of the write on a group.
    pub(super) fn effect(
        &self,
        group: &GroupId,
        view: &View<'_>,
        Extent { expired, last, gaps, delivered }: Extent<'_>,
    ) -> Result<GroupEffect, Refusal> {
        let progress = group.progress(view, expired)?;
        let mut counts = progress.counts.map_or_else(|| group.count(view), Ok)?;
        let events = match self {
            Self::Seek(to) if *to > last + 1 => {
                return Err(Refusal::bad_request(format!("the newest event is {last}")));
            }
            Self::Seek(to) => return seek(group, view, *to, counts),
            Self::Remove => return remove(group, view, progress.stored, counts),
            Self::Start(_) => &[][..],
            Self::Ack(events) | Self::Nack(events, _) | Self::Bury(events) => events,
        };
        if let Some(unpublished) = events.iter().find(|it| **it > last) {
            return Err(Refusal::bad_request(format!("event {unpublished} is not published yet")));
        }
        if let Some(lost) = events.iter().find(|it| gaps.find(**it).is_some()) {
            return Err(Refusal::bad_request(format!(
                "event {lost} does not exist since a restore"
            )));
        }
        // [GRP-2] An event this far ahead was delivered before a seek, and is to be delivered
        // again.
        let before = progress.position;
        let near = before + MAX_IN_FLIGHT as u64;
        let events = &events[..events.partition_point(|it| *it <= near.max(delivered))];
        let position = before.max(events.last().copied().unwrap_or_default());
        let acknowledged = if matches!(self, Self::Ack(_)) { events } else { &[] };
        let expired_runs = ExpiredRuns::find(group, view, &progress, expired, gaps)?;
        let mut effect = GroupEffect { position, ..expired_runs.record(&mut counts, acknowledged) };
        // [GRP-7] The events that the position passes stay unfinished. They are stored as runs.
        effect.waiting.extend(gaps.skip(before + 1..=position.min(near)).map(|it| (it, 0)));
        let passed = gaps.runs(before + 1..=position);
        effect.skipped.extend(passed.iter().map(|run| (*run.end(), Some(*run.start()))));
        counts.waiting += gaps.count(before + 1..=position);
        // After a seek, the position passes dead letters again, which makes them ordinary events.
        let mut revived = BTreeSet::new();
        group.each(view, DEAD, before + 1..=position, |sequence, _| revived.extend([sequence]))?;
        counts.dead = counts.dead.saturating_sub(revived.len() as u64);
        for &sequence in events {
            effect.waiting.remove(&sequence);
            let has_no_row = sequence > before && !revived.remove(&sequence);
            let state = match sequence > expired {
                true => take(group, view, &mut effect, sequence)?,
                false => dead_or_done(group, view, sequence)?,
            };
            let tries = match state {
                EventState::Done => continue,
                EventState::Unfinished(tries) => {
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
                    // A dead letter restarts with zero tries.
                    effect.waiting.insert(sequence, tries.unwrap_or(0));
                    counts.waiting += 1;
                }
                Self::Bury(_) => {
                    effect.dead.insert(sequence, tries.unwrap_or(1));
                    counts.dead += 1;
                }
                _ => effect.finished.extend((!has_no_row).then_some(sequence)),
            }
        }
        // An event outside the runs gets a row of its own, which replaces the dead letter's.
        for sequence in revived {
            take(group, view, &mut effect, sequence)?;
            effect.waiting.insert(sequence, 0);
        }
        // Runs after the old position had no rows to remove.
        effect.skipped.retain(|last, first| first.is_some() || *last <= before);
        effect.finished.sort_unstable();
        Ok(GroupEffect { counts: Some(counts), ..effect })
    }
}

/// Moves a group to the event `to`, and forgets its unfinished events.
fn seek(group: &GroupId, view: &View<'_>, to: u64, counts: Counts) -> Result<GroupEffect, Refusal> {
    let counts = Some(Counts { dead: counts.dead, ..Counts::default() });
    let mut effect = GroupEffect { position: to - 1, counts, ..GroupEffect::default() };
    group.each(view, WAITING, ALL, |sequence, _| effect.finished.push(sequence))?;
    group.each(view, SKIPPED, ALL, |last, value| {
        // [GRP-7] The events of a run have no rows, so replay does not need them named.
        let remaining = MAX_LISTED_EVENTS.saturating_sub(effect.finished.len());
        effect.finished.extend((run_start(value, last)..=last).take(remaining));
        effect.skipped.insert(last, None);
    })?;
    effect.finished.sort_unstable();
    Ok(effect)
}

/// [GRP-11] Deletes a group. If it has too many dead letters for one write, this only discards the
/// first of them.
fn remove(
    group: &GroupId,
    view: &View<'_>,
    position: Option<u64>,
    counts: Counts,
) -> Result<GroupEffect, Refusal> {
    let detail = || format!("the channel {} has no group {}", group.channel, group.name);
    let position = position.ok_or_else(|| Refusal::not_found(detail()))?;
    let mut dead = Vec::new();
    while let Some(letter) = group.next_dead(view, dead.last().map_or(0, |last| last + 1))? {
        if dead.len() == MAX_LISTED_EVENTS {
            let left = counts.dead.saturating_sub(MAX_LISTED_EVENTS as u64);
            let counts = Some(Counts { dead: left, ..counts });
            return Ok(GroupEffect { position, finished: dead, counts, ..GroupEffect::default() });
        }
        dead.push(letter);
    }
    let mut effect = GroupEffect { removed: true, ..seek(group, view, 1, Counts::default())? };
    effect.finished.append(&mut dead);
    effect.finished.sort_unstable();
    effect.finished.dedup();
    Ok(effect)
}

/// Returns the state of an event, and removes it from its skipped run if it is in one. Call this at
/// most once per event.
fn take(
    group: &GroupId,
    view: &View<'_>,
    effect: &mut GroupEffect,
    sequence: u64,
) -> Result<EventState, Refusal> {
    // This write's own change to a run takes precedence over the stored run.
    let changed =
        effect.skipped.range(sequence..).find_map(|(last, first)| Some(((*first)?, *last)));
    let run = match changed.filter(|(first, _)| *first <= sequence) {
        Some(run) => Some(run),
        None => group.run_of(view, sequence)?,
    };
    if let Some((first, last)) = run {
        effect.skipped.insert(last, (sequence < last).then_some(sequence + 1));
        effect.skipped.extend((first < sequence).then(|| (sequence - 1, Some(first))));
        return Ok(EventState::Unfinished(0));
    }
    if let Some(row) = view.get(&group.row(WAITING, sequence))? {
        return Ok(EventState::Unfinished(
            row.first_chunk().map_or(0, |it| u32::from_be_bytes(*it)),
        ));
    }
    dead_or_done(group, view, sequence)
}

fn dead_or_done(group: &GroupId, view: &View<'_>, sequence: u64) -> Result<EventState, Refusal> {
    let is_dead = view.get(&group.row(DEAD, sequence))?.is_some();
    Ok(if is_dead { EventState::Dead } else { EventState::Done })
}

/// Maximum number of skipped events or dead letters that one response lists.
const MAX_LISTED_EVENTS: usize = 10 * MAX_IN_FLIGHT;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::LazyLock;

    use cmtp_codec::Digest;
    use cmtp_server_store::index::Index;

    use super::*;
    use crate::events::groups::progress::{Expired, GROUPS};

    static NO_GAPS: LazyLock<Gaps> = LazyLock::new(Gaps::default);

    fn until(last: u64) -> Extent<'static> {
        Extent { expired: 0, last, gaps: &NO_GAPS, delivered: 0 }
    }

    /// Applies a write as a replay does, from its response.
    fn write(index: &Index, action: &GroupAction, extent: Extent<'_>) -> GroupEffect {
        let group = GroupId::nameless(Digest::ZERO);
        let effect = action.effect(&group, &View::durable(index), extent).unwrap();
        let effect = serde_json::from_str(&serde_json::to_string(&effect).unwrap()).unwrap();
        index.merge(group.changed(&effect, 0).into_iter().map(|row| (0, row)), 1);
        effect
    }

    #[test]
    fn a_group_tracks_its_unfinished_events() {
        // [GRP-2]
        let (index, last) = (Index::default(), 5_000);
        let group = GroupId::nameless(Digest::ZERO);
        let apply = |action: GroupAction| {
            let effect = action.effect(&group, &View::durable(&index), until(last)).unwrap();
            let rows = group.changed(&effect, 7);
            index.merge(rows.into_iter().map(|row| (0, row)), 1);
            let left = group.unfinished(&index, 1..=last, &NO_GAPS, 4).unwrap();
            left.iter().map(|it| (it.sequence, it.tries)).collect::<Vec<_>>()
        };
        assert_eq!(apply(GroupAction::Ack(vec![1, 3])), [(2, 0), (4, 0), (5, 0), (6, 0)]);
        assert_eq!(apply(GroupAction::Nack(vec![2, 4], 0)), [(2, 1), (4, 1), (5, 0), (6, 0)]);
        assert_eq!(apply(GroupAction::Bury(vec![2])), [(4, 1), (5, 0), (6, 0), (7, 0)]);
        // A late write does not reopen a finished event.
        assert_eq!(apply(GroupAction::Nack(vec![1], 0)), [(4, 1), (5, 0), (6, 0), (7, 0)]);
        assert_eq!(group.dead(&index, 0, 9).unwrap().len(), 1);
        assert_eq!(apply(GroupAction::Nack(vec![2], 0)), [(2, 0), (4, 1), (5, 0), (6, 0)]);
        assert_eq!(
            apply(GroupAction::Seek(3_000)),
            [(3_000, 0), (3_001, 0), (3_002, 0), (3_003, 0)]
        );
        // A member that was working during the seek still reports its old event.
        assert_eq!(apply(GroupAction::Seek(1)), [(1, 0), (2, 0), (3, 0), (4, 0)]);
        assert_eq!(apply(GroupAction::Ack(vec![1, 3_000])), [(2, 0), (3, 0), (4, 0), (5, 0)]);
        let unpublished =
            GroupAction::Ack(vec![5_001]).effect(&group, &View::durable(&index), until(last));
        assert!(unpublished.unwrap_err().detail.contains("not published yet"));
    }

    #[test]
    fn a_long_skip_takes_one_row_and_a_short_response() {
        // [GRP-2] [GRP-7]
        let (index, group) = (Index::default(), GroupId::nameless(Digest::ZERO));
        let far = GroupAction::Ack(vec![1_000_000]);
        assert_eq!(write(&index, &far, until(1_000_000)).position, 0);
        let effect = write(&index, &far, Extent { delivered: 1_000_000, ..until(1_000_000) });
        assert_eq!((effect.waiting.len(), effect.counts.unwrap().waiting), (1_000, 999_999));
        assert_eq!(group.changed(&effect, 0).len(), 2);
        let left = group.unfinished(&index, 999_999..=1_000_000, &NO_GAPS, 9).unwrap();
        assert_eq!(left.iter().map(|it| it.sequence).collect::<Vec<_>>(), [999_999]);
        assert_eq!(
            write(&index, &GroupAction::Seek(1), until(1_000_000)).finished.len(),
            MAX_LISTED_EVENTS
        );
        assert_eq!(group.count(&View::durable(&index)).unwrap(), Counts::default());
    }

    #[test]
    fn the_next_write_records_expired_events_once() {
        // [GRP-10]
        let (index, group) = (Index::default(), GroupId::nameless(Digest::ZERO));
        write(&index, &GroupAction::Nack(vec![1], 0), until(20));
        write(&index, &GroupAction::Bury(vec![2]), until(20));
        write(&index, &GroupAction::Ack(vec![4, 9]), until(20));
        // 1, 3, 5 and 6 expire, but a member had 3 and finishes it.
        let effect =
            write(&index, &GroupAction::Ack(vec![3, 8]), Extent { expired: 6, ..until(20) });
        assert_eq!(effect.expired, Some(Expired { count: 3, first: 1, last: 6 }));
        assert_eq!(effect.counts, Some(Counts { waiting: 1, dead: 1, expired: 3 }));
        assert_eq!(group.count(&View::durable(&index)).unwrap().waiting, 1);
        let later = Extent { expired: 12, ..until(20) };
        let effect = write(&index, &GroupAction::Ack(vec![13]), later);
        assert_eq!(effect.expired, Some(Expired { count: 4, first: 7, last: 12 }));
        let effect = write(&index, &GroupAction::Ack(vec![2]), later);
        assert_eq!(
            (effect.expired, effect.counts),
            (None, Some(Counts { expired: 7, waiting: 0, dead: 0 }))
        );
        assert_eq!(write(&index, &GroupAction::Seek(14), later).counts, Some(Counts::default()));
    }

    #[test]
    fn removal_takes_many_dead_letters_in_steps_and_leaves_no_row() {
        // [GRP-11]
        let index = Index::default();
        for thousand in 0..11 {
            let events = (1..=1000).map(|event| thousand * 1000 + event).collect();
            write(&index, &GroupAction::Bury(events), until(20_000));
        }
        write(&index, &GroupAction::Nack(vec![11_005], 0), until(20_000));
        let steps = [(); 2].map(|()| write(&index, &GroupAction::Remove, until(20_000)).removed);
        assert_eq!((steps, index.all(GROUPS).count()), ([false, true], 0));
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
            let action = match random(13) {
                0 => GroupAction::Seek(1 + random(last / 2)),
                1..4 => GroupAction::Nack(events.clone(), 0),
                4..6 => GroupAction::Bury(events.clone()),
                _ => GroupAction::Ack(events.clone()),
            };
            let view = View::durable(&index);
            let mut effect = action.effect(&group, &view, until(last)).unwrap();
            if round < 50 {
                (effect.skipped, effect.counts) = (BTreeMap::new(), None);
            }
            let effect = serde_json::from_str(&serde_json::to_string(&effect).unwrap()).unwrap();
            index.merge(group.changed(&effect, 0).into_iter().map(|row| (0, row)), 1);
            if let GroupAction::Seek(to) = action {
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
                match (&action, tries.is_some() | dead.remove(&event).is_some()) {
                    (GroupAction::Nack(..), true) => waiting.insert(event, tries.unwrap_or(0)),
                    (GroupAction::Bury(_), true) => dead.insert(event, tries.unwrap_or(1)),
                    _ => None,
                };
            }
            let left = group.unfinished(&index, 1..=position, &NO_GAPS, MAX_IN_FLIGHT).unwrap();
            let left: BTreeMap<_, _> = left.iter().map(|it| (it.sequence, it.tries)).collect();
            let letters = group.dead(&index, 0, MAX_IN_FLIGHT).unwrap();
            let letters: BTreeMap<_, _> =
                letters.iter().map(|it| (it.sequence, it.tries)).collect();
            assert_eq!((&left, &letters), (&waiting, &dead), "round {round}: {action:?}");
            let counts =
                Counts { waiting: waiting.len() as u64, dead: dead.len() as u64, expired: 0 };
            assert_eq!(group.count(&view).unwrap(), counts);
            assert!(group.progress(&view, 0).unwrap().counts.is_none_or(|it| it == counts));
        }
    }
}
