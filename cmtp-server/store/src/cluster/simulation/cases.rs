//! Particular schedules, each of which breaks a cluster that lacks one rule.

use std::time::Duration;

use tokio::time::{Instant, timeout};

use crate::cluster::entry::Command;
use crate::cluster::membership::MembershipError;
use crate::cluster::simulation::journal::{Item, key_of};
use crate::cluster::simulation::{Cluster, propose, simulate};
use crate::cluster::{Consensus, Epoch, MemberId, Proposal, ProposeError, Replicated, Salvage};

pub(super) const SECOND: Duration = Duration::from_secs(1);

impl Cluster {
    pub(super) async fn commit(&self, epoch: &Epoch) -> u64 {
        let (id, written) = self.write(epoch, 0);
        written.await.unwrap();
        id
    }

    /// Waits for an epoch after `old`.
    pub(super) async fn successor(&self, old: &Epoch) -> Epoch {
        let is_new = |it: &Epoch| it.number() > old.number() && it.has_lease();
        self.until("another epoch starts", |it| it.epochs().iter().any(is_new)).await;
        self.leader().await
    }

    pub(super) async fn erase(&self, epoch: &Epoch, write: u64) {
        let note = Item { erases: Some(write), ..self.truth.lock().new_write() };
        propose(self.truth.clone(), epoch.clone(), note, 0).await.unwrap();
    }
}

pub(super) fn id(epoch: &Epoch) -> MemberId {
    epoch.consensus.id()
}

pub(super) fn term(epoch: &Epoch) -> u64 {
    epoch.consensus.status().term
}

#[test]
fn a_restarted_leader_serves_only_in_a_new_term_and_with_every_acknowledged_write() {
    // [CLU-6] [CLU-32] The invariants check each new epoch.
    (0..4).for_each(|seed| {
        simulate(async {
            let mut cluster = Cluster::new(seed, 3).await;
            let old = cluster.leader().await;
            let before = term(&old);
            for _ in 0..5 {
                cluster.commit(&old).await;
            }
            cluster.cut_power(id(&old)).await;
            cluster.start(id(&old)).await;
            let new = cluster.successor(&old).await;
            assert!(term(&new) > before);
            assert_eq!(cluster.machines[&id(&new)].journal.health().entries, 10);
        })
    });
}

#[test]
fn a_proposal_of_an_ended_epoch_is_void() {
    // [CLU-6]
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let old = cluster.leader().await;
        old.end();
        let (new, item) = (cluster.successor(&old).await, cluster.truth.lock().new_write());
        assert_eq!(term(&new), 1);
        for (epoch, first) in [(old.number(), 5), (new.number(), 4), (new.number(), 6)] {
            let late = Proposal { epoch, first, count: 1, body: item.encode(0) };
            assert!(
                !new.consensus.raft.commit(Command::Propose(late)).await.unwrap().is_journalled
            );
        }
        assert_eq!(cluster.write(&old, 0).1.await, Err(ProposeError::NotLeader));
        cluster.commit(&new).await;
        cluster.converge().await;
        assert!(!cluster.has(item.id));
    });
}

#[test]
fn a_write_that_is_cut_from_its_leaders_log_may_still_be_committed() {
    // [CLU-13] Of five members, only the leader and its heir get the write.
    simulate(async {
        let mut cluster = Cluster::new(0, 5).await;
        let old = cluster.leader().await;
        let (leader, followers) = (id(&old), cluster.followers(&old));
        let (heir, others) = (followers[0], &followers[1..]);
        let pairs = |from: &[MemberId]| {
            Vec::from_iter(from.iter().flat_map(|from| others.iter().map(|to| (*from, *to))))
        };
        cluster.network.change(|it| it.congested.extend(pairs(&[leader])));
        let (write, written) = cluster.write(&old, 0);
        let written = tokio::spawn(written);
        cluster.pass(SECOND).await;
        // One of the others is elected, but its entries reach only the old leader.
        cluster.cut_power(heir).await;
        cluster.network.separate(&[leader], others);
        cluster.network.change(|it| it.congested.extend(pairs(others)));
        let leads = |it: &Cluster, id: &MemberId| it.consensus(*id).raft.view().is_leader;
        cluster
            .until("another member is elected", |it| others.iter().any(|id| leads(it, id)))
            .await;
        let usurper = *others.iter().find(|id| leads(&cluster, id)).unwrap();
        cluster
            .network
            .change(|it| it.broken.retain(|(from, to)| ![*from, *to].contains(&usurper)));
        let has_key = |it: &Cluster| it.machines[&leader].disk.contains(key_of(write).as_bytes());
        cluster.until("the write is cut from the log", |it| !has_key(it)).await;
        assert_eq!(written.await.unwrap(), Err(ProposeError::Unknown));
        cluster.cut_power(leader).await;
        cluster.cut_power(usurper).await;
        cluster.network.heal();
        cluster.start(heir).await;
        cluster.until("the heir commits the write", |it| it.has(write)).await;
    });
}

#[test]
fn a_write_that_a_majority_has_survives_its_leader() {
    // [CLU-13] The leader sends the write, but hears nothing.
    simulate(async {
        let cluster = Cluster::new(0, 5).await;
        let old = cluster.leader().await;
        let followers = cluster.followers(&old);
        let (write, written) = cluster.write(&old, 0);
        let written = tokio::spawn(written);
        let has_it = |it: &MemberId| cluster.machines[it].disk.contains(key_of(write).as_bytes());
        while !followers.iter().any(has_it) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        cluster
            .network
            .change(|it| it.broken.extend(followers.iter().map(|from| (*from, id(&old)))));
        assert_eq!(written.await.unwrap(), Err(ProposeError::Unknown));
        assert_ne!(id(&cluster.successor(&old).await), id(&old));
        assert!(cluster.has(write));
    });
}

#[test]
fn a_deposed_leader_loses_its_uncommitted_keys() {
    // [CLU-15] [CLU-17] Its write is pending when the new leader sends a snapshot.
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let old = cluster.leader().await;
        let committed = cluster.commit(&old).await;
        cluster.network.separate(&[id(&old)], &cluster.followers(&old));
        let (pending, written) = cluster.write(&old, 0);
        let written = tokio::spawn(written);
        let new = cluster.successor(&old).await;
        cluster.erase(&new, committed).await;
        assert_eq!(new.consensus.unconfirmed(6).await, [id(&old)]);
        let has = |write| cluster.machines[&id(&old)].disk.contains(key_of(write).as_bytes());
        assert!(has(committed) && has(pending));
        cluster.pass(6 * SECOND).await;
        cluster.network.heal();
        cluster.converge().await;
        assert_eq!(written.await.unwrap(), Err(ProposeError::Unknown));
        assert!(!has(committed) && !has(pending) && !cluster.has(pending));
    });
}

#[test]
fn slow_links_and_disks_cause_no_election() {
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let (epoch, started) = (cluster.leader().await, Instant::now());
        let sent_before = cluster.network.change(|it| it.data_bytes);
        cluster.write(&epoch, 1_200_000).1.await.unwrap();
        assert!(started.elapsed() > 12 * SECOND);
        // It was sent to each follower once.
        assert!(cluster.network.change(|it| it.data_bytes) - sent_before < 2_500_000);
        cluster.machines.values().for_each(|machine| machine.disk.set_latency(SECOND * 3 / 2));
        for _ in 0..3 {
            cluster.commit(&epoch).await;
        }
        assert!(epoch.has_lease() && term(&epoch) == 1);
    });
}

#[test]
fn a_leader_with_a_stuck_disk_is_replaced() {
    // [CLU-9]
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let old = cluster.leader().await;
        cluster.machines[&id(&old)].disk.set_latency(600 * SECOND);
        assert_eq!(cluster.write(&old, 0).1.await, Err(ProposeError::Unknown));
        assert_ne!(id(&cluster.successor(&old).await), id(&old));
    });
}

#[test]
fn a_silent_leader_with_the_longest_log_serves_again() {
    // [CLU-9]
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let old = cluster.leader().await;
        let (leader, followers) = (id(&old), cluster.followers(&old));
        cluster.network.separate(&[leader, followers[0]], &[leader, followers[0], followers[1]]);
        let (write, written) = cluster.write(&old, 0);
        assert_eq!(written.await, Err(ProposeError::Unknown));
        cluster.pass(10 * SECOND).await;
        cluster.network.heal();
        cluster.network.separate(&[leader, followers[0]], &followers[1..]);
        assert_eq!(id(&cluster.successor(&old).await), leader);
        assert!(cluster.has(write));
    });
}

#[test]
fn a_returning_follower_causes_no_election() {
    // [CLU-10]
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let epoch = cluster.leader().await;
        cluster.network.separate(&cluster.followers(&epoch)[..1], &cluster.voters());
        cluster.pass(60 * SECOND).await;
        cluster.commit(&epoch).await;
        cluster.network.heal();
        cluster.converge().await;
        cluster.pass(3 * SECOND).await;
        assert!(epoch.has_lease() && term(&epoch) == 1);
    });
}

#[test]
fn failover_and_hand_over_take_a_bounded_time() {
    for (size, hand_over_max) in [(3, SECOND / 2), (5, 2 * SECOND)] {
        simulate(async {
            let mut cluster = Cluster::new(0, size).await;
            let (first, started) = (cluster.leader().await, Instant::now());
            let successor = first.successor(0).unwrap();
            first.hand_over(&successor).await.unwrap();
            let second = cluster.successor(&first).await;
            assert!(
                id(&second) == successor.id && started.elapsed() < hand_over_max,
                "{:?}",
                started.elapsed()
            );
            cluster.pass(4 * SECOND).await;
            let started = Instant::now();
            cluster.cut_power(successor.id).await;
            cluster.successor(&second).await;
            assert!(started.elapsed() < 2 * SECOND, "{:?}", started.elapsed());
        });
    }
}

#[test]
fn the_leadership_can_be_handed_back_at_once() {
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let first = cluster.leader().await;
        first.hand_over(&first.possible_successor(2).unwrap()).await.unwrap();
        let second = cluster.successor(&first).await;
        second.hand_over(&second.possible_successor(1).unwrap()).await.unwrap();
        let third = cluster.successor(&second).await;
        assert_eq!((id(&third), term(&third)), (1, 3));
    });
}

#[test]
fn the_next_leader_finishes_a_change_of_the_roster() {
    // [CLU-20]
    simulate(async {
        let mut cluster = Cluster::new(0, 5).await;
        let old = cluster.leader().await;
        let (removed, leader) = (cluster.followers(&old)[0], old.clone());
        let is_joint = |member: &Consensus| member.raft.view().roster.voters.len() == 2;
        let witness = cluster.consensus(cluster.followers(&old)[1]).clone();
        let removing = tokio::spawn(async move { leader.remove(removed).await });
        while !is_joint(&witness) {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        cluster.cut_power(id(&old)).await;
        assert_eq!(
            removing.await.unwrap(),
            Err(MembershipError::Interrupted(ProposeError::Unknown))
        );
        cluster.until("the member is removed", |it| it.voters().len() == 4).await;
        assert!(cluster.leader().await.consensus.members().iter().all(|peer| peer.id != removed));
    });
}

#[test]
fn learners_vote_only_in_odd_numbers_and_removal_keeps_a_majority() {
    // [CLU-19] [CLU-20]
    simulate(async {
        let mut cluster = Cluster::new(0, 3).await;
        let epoch = cluster.leader().await;
        assert_eq!(cluster.add(&epoch).await, Some(4));
        cluster.pass(5 * SECOND).await;
        assert_eq!(cluster.voters(), [1, 2, 3]);
        cluster.cut_power(3).await;
        assert_eq!(cluster.add(&epoch).await, Some(5));
        // Member 3 does not know the key of member 5.
        cluster.pass(5 * SECOND).await;
        assert_eq!(cluster.voters(), [1, 2, 3]);
        assert_eq!(epoch.remove(2).await, Err(MembershipError::NoMajority(2)));
        assert_eq!(epoch.remove(9).await, Err(MembershipError::Unknown(9)));
        epoch.remove(5).await.unwrap();
        epoch.remove(3).await.unwrap();
        cluster.until("the learner replaces the voter", |it| it.voters() == [1, 2, 4]).await;
        assert_eq!(cluster.add(&epoch).await, Some(6));
    });
}

#[test]
fn full_disks_of_a_majority_leave_room_for_urgent_entries() {
    // [CLU-21]
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let epoch = cluster.leader().await;
        for (follower, has_room) in cluster.followers(&epoch).into_iter().zip([true, false]) {
            cluster.machines[&follower].journal.set_full(true);
            cluster.pass(SECOND).await;
            assert_eq!(epoch.has_room(1), has_room);
        }
        assert_eq!(epoch.successor(1), None);
        // An entry that needs a new file waits, and nobody stops.
        let large = tokio::spawn(cluster.write(&epoch, 5_000).1);
        cluster.pass(20 * SECOND).await;
        assert!(!large.is_finished());
        cluster.machines.values().for_each(|machine| machine.journal.set_full(false));
        large.await.unwrap().unwrap();
    });
}

#[test]
fn a_disk_that_fills_before_it_is_measured_stops_no_member() {
    // [CLU-21]
    for includes_leader in [false, true] {
        simulate(async {
            let cluster = Cluster::new(0, 3).await;
            let epoch = cluster.leader().await;
            let full = if includes_leader { cluster.voters() } else { cluster.followers(&epoch) };
            full.iter().for_each(|id| cluster.machines[id].disk.set_full(true));
            assert!(epoch.has_room(5_000));
            let (write, result) = cluster.write(&epoch, 5_000);
            tokio::spawn(result);
            cluster.pass(20 * SECOND).await;
            assert!(!cluster.has(write));
            full.iter().for_each(|id| cluster.machines[id].disk.set_full(false));
            cluster.pass(10 * SECOND).await;
            cluster.commit(&cluster.leader().await).await;
            cluster.converge().await;
        });
    }
}

#[test]
fn the_level_rises_only_when_all_members_support_it() {
    // [CLU-22]
    simulate(async {
        let mut cluster = Cluster::new(0, 3).await;
        for member in 1..=3 {
            cluster.cut_power(member).await;
            cluster.machines.get_mut(&member).unwrap().settings.level = 2;
            cluster.start(member).await;
            cluster.pass(4 * SECOND).await;
            let level = timeout(SECOND, cluster.leader().await.upgrade()).await.unwrap();
            assert_eq!(level, Ok(if member < 3 { 1 } else { 2 }));
        }
        cluster.pass(2 * SECOND).await;
        let mark = cluster.consensus(1).raft.storage().applied(Clone::clone);
        assert!(mark.check_level(1).unwrap_err().to_string().contains("install a newer release"));
    });
}

#[test]
fn a_recovery_signs_no_proposal_that_may_be_uncommitted() {
    // [CLU-24]
    simulate(async {
        let mut cluster = Cluster::new(0, 3).await;
        let old = cluster.leader().await;
        for _ in 0..3 {
            cluster.commit(&old).await;
        }
        cluster.network.separate(&[id(&old)], &cluster.followers(&old));
        cluster.write(&old, 0).1.await.unwrap_err();
        cluster.commit(&cluster.successor(&old).await).await;
        cluster.cut_power(id(&old)).await;
        let machine = &cluster.machines[&id(&old)];
        Salvage::open(std::sync::Arc::new(machine.disk.clone()))
            .unwrap()
            .apply(&machine.journal)
            .unwrap();
        assert_eq!(machine.journal.health().entries, 8);
        cluster.pass(SECOND).await;
    });
}
