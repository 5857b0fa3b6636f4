//! Particular schedules in which one member has a restored, cloned, damaged or slow disk, or a wrong
//! clock.

use bytes::Bytes;

use crate::cluster::entry::Vote;
use crate::cluster::message::{Ballot, Request, decode_response, encode};
use crate::cluster::simulation::cases::{SECOND, id, term};
use crate::cluster::simulation::{CLONE_SITE, Cluster, simulate};
use crate::cluster::{Epoch, MemberId, ProblemKind, ProposeError, Replicated};

impl Cluster {
    /// Returns the problem of `member` as `reporter` sees it.
    fn problem(&self, reporter: MemberId, member: MemberId) -> Option<ProblemKind> {
        let status = self.consensus(reporter).status();
        Some(status.problem(status.members.iter().find(|it| it.id == member)?)?.kind)
    }

    async fn await_problem(&self, leader: &Epoch, member: MemberId, kind: ProblemKind) {
        self.until("the problem shows", |it| it.problem(id(leader), member) == Some(kind)).await;
    }

    /// Waits until `member` has stopped itself, and returns the reason.
    async fn await_failure(&self, member: MemberId) -> String {
        self.until("the member stops", |it| it.machines[&member].failure().is_some()).await;
        self.machines[&member].failure().unwrap()
    }

    async fn cut_all_power(&mut self) {
        for member in self.machines.keys().copied().collect::<Vec<_>>() {
            self.cut_power(member).await;
        }
    }

    /// Lets member 1 commit a write with member 3 alone, and then stops all. Member 3 is left with an
    /// older copy of its disk. Returns the write.
    async fn leave_a_write_on_one_disk(&mut self) -> u64 {
        let (epoch, copy) = (self.leader().await, self.machines[&3].copy());
        self.cut_power(2).await;
        let write = self.commit(&epoch).await;
        self.pass(2 * SECOND).await;
        self.cut_all_power().await;
        self.restore(3, &copy).await;
        write
    }
}

#[test]
fn a_leader_from_an_older_disk_loses_no_write() {
    // [CLU-32] The invariants check each new epoch.
    for (seed, restarts_all) in [(0, true), (1, false)] {
        simulate(async {
            let mut cluster = Cluster::new(seed, 3).await;
            let (old, copy) = (cluster.leader().await, cluster.machines[&1].copy());
            for _ in 0..5 {
                cluster.commit(&old).await;
            }
            cluster.restore(1, &copy).await;
            for member in if restarts_all { 1..=3 } else { 1..=1 } {
                cluster.cut_power(member).await;
                cluster.start(member).await;
            }
            let new = cluster.successor(&old).await;
            assert_ne!(id(&new), 1);
            cluster.commit(&new).await;
            cluster.converge().await;
        });
    }
}

#[test]
fn members_that_start_wait_for_the_voter_that_has_a_write() {
    // [CLU-33]
    (0..4).for_each(|seed| {
        simulate(async {
            let mut cluster = Cluster::new(seed, 3).await;
            let write = cluster.leave_a_write_on_one_disk().await;
            cluster.start(2).await;
            cluster.pass(20 * SECOND).await;
            cluster.start(3).await;
            cluster.pass(4 * SECOND).await;
            cluster.start(1).await;
            cluster.commit(&cluster.leader().await).await;
            cluster.converge().await;
            assert!(cluster.machines.values().all(|machine| machine.journal.has(write)));
        })
    });
}

#[test]
fn a_member_with_entries_that_the_majority_lacks_stops_for_good() {
    // [CLU-35] It gets the leader's entries, or a snapshot once those are purged.
    for gets_snapshot in [false, true] {
        simulate(async {
            let mut cluster = Cluster::new(0, 3).await;
            let write = cluster.leave_a_write_on_one_disk().await;
            {
                // The write is lost, because its only copy is down for too long.
                let mut truth = cluster.truth.lock();
                truth.history.pop();
                (truth.acknowledged, truth.faulty) = (0, Some(1));
            }
            cluster.start(2).await;
            cluster.start(3).await;
            let epoch = cluster.leader().await;
            if gets_snapshot {
                cluster.commit(&epoch).await;
                epoch.consensus.raft.purge().await.unwrap();
            }
            cluster.start(1).await;
            let reason = cluster.await_failure(1).await;
            assert!(reason.contains("majority") && reason.contains("Keep this data"), "{reason}");
            cluster.commit(&epoch).await;
            cluster.cut_power(1).await;
            assert_eq!(cluster.try_start(1).await.unwrap_err().to_string(), reason);
            assert!(cluster.machines[&1].journal.has(write));
        });
    }
}

#[test]
fn a_copy_from_when_it_was_the_only_voter_stops_nobody_else() {
    // [CLU-33] [CLU-35] It waits for its learner. If that is too late, the copy commits alone.
    for is_too_late in [false, true] {
        simulate(async {
            let mut cluster = Cluster::new(0, 1).await;
            let epoch = cluster.leader().await;
            cluster.add(&epoch).await.unwrap();
            cluster.converge().await;
            let copy = cluster.machines[&1].copy();
            cluster.add(&epoch).await.unwrap();
            cluster.until("all vote", |it| it.voters().len() == 3).await;
            let write = cluster.commit(&epoch).await;
            cluster.pass(2 * SECOND).await;
            cluster.cut_all_power().await;
            cluster.restore(1, &copy).await;
            if is_too_late {
                // Its epoch lacks the write, and nobody is running who could tell it.
                let mut truth = cluster.truth.lock();
                (truth.acknowledged, truth.faulty) = (0, Some(1));
            }
            cluster.start(1).await;
            cluster.pass(if is_too_late { 8 * SECOND } else { 4 * SECOND }).await;
            assert_eq!(cluster.epochs().len(), usize::from(is_too_late));
            cluster.start(2).await;
            cluster.start(3).await;
            if is_too_late {
                assert!(cluster.await_failure(1).await.contains("Keep this data"));
            }
            let new = cluster.successor(&epoch).await;
            cluster.commit(&new).await;
            cluster.pass(5 * SECOND).await;
            assert!(id(&new) != 1 && cluster.machines[&id(&new)].journal.has(write));
        });
    }
}

#[test]
fn a_majority_decides_between_two_journals() {
    // [CLU-36] Member 2 notices the difference. Without member 3, nobody knows which side is wrong.
    for wrong in [1, 2] {
        simulate(async {
            let mut cluster = Cluster::new(0, 3).await;
            let epoch = cluster.leader().await;
            cluster.cut_power(3).await;
            cluster.machines[&wrong].journal.falsify();
            cluster.consensus(2).dispute(5);
            cluster.await_problem(&epoch, 2, ProblemKind::Conflict).await;
            cluster.pass(10 * SECOND).await;
            cluster.truth.lock().faulty = Some(wrong);
            cluster.start(3).await;
            assert!(cluster.await_failure(wrong).await.contains("differ from the majority's"));
            let right = cluster.consensus(3 - wrong).clone();
            cluster.until("the dispute ends", |_| right.disputed().is_none()).await;
            cluster.commit(&cluster.leader().await).await;
        });
    }
}

#[test]
fn a_follower_that_was_rolled_back_is_reported_until_it_has_caught_up() {
    // [CLU-16]
    simulate(async {
        let mut cluster = Cluster::new(0, 3).await;
        let (epoch, copy) = (cluster.leader().await, cluster.machines[&2].copy());
        cluster.commit(&epoch).await;
        cluster.converge().await;
        cluster.restore(2, &copy).await;
        cluster.network.change(|it| it.congested.insert((1, 2)));
        cluster.start(2).await;
        cluster.await_problem(&epoch, 2, ProblemKind::RolledBack).await;
        assert_eq!(epoch.possible_successor(2), None);
        cluster.network.heal();
        cluster.converge().await;
        cluster.until("it is ok", |it| it.problem(1, 2).is_none()).await;
        assert_eq!(term(&epoch), 1);
    });
}

#[test]
fn a_follower_that_forgot_its_vote_does_not_help_a_deposed_leader() {
    // [CLU-33]
    simulate(async {
        let mut cluster = Cluster::new(0, 3).await;
        let (old, copies) = (cluster.leader().await, [2, 3].map(|it| cluster.machines[&it].copy()));
        cluster.network.separate(&[1], &[2, 3]);
        let new = cluster.successor(&old).await;
        cluster.commit(&new).await;
        let forgetful = 5 - id(&new);
        cluster.restore(forgetful, &copies[usize::from(forgetful == 3)]).await;
        // Only the old leader's entries can reach it.
        cluster.network.heal();
        cluster.network.separate(&[1], &[id(&new)]);
        cluster.network.change(|it| it.congested.insert((id(&new), forgetful)));
        cluster.start(forgetful).await;
        cluster.pass(10 * SECOND).await;
        assert!(cluster.epochs().iter().all(|epoch| id(epoch) != 1));
    });
}

#[test]
fn a_clone_stops_itself_and_never_leads() {
    // [CLU-34]
    for member in [1, 2] {
        simulate(async {
            let mut cluster = Cluster::new(0, 3).await;
            let epoch = cluster.leader().await;
            cluster.start_clone(cluster.machines[&member].copy()).await;
            let failure = |it: &Cluster| it.clone.as_ref().unwrap().failure();
            cluster.until("the clone stops", |it| failure(it).is_some()).await;
            assert!(failure(&cluster).unwrap().contains("another process runs as member"));
            cluster.commit(&epoch).await;
        });
    }
}

#[test]
fn a_candidate_that_is_not_at_its_address_is_not_elected() {
    // [CLU-34] The clone replaces a leader that has just failed, and reaches only member 2.
    (0..4).for_each(|seed| {
        simulate(async {
            let mut cluster = Cluster::new(seed, 3).await;
            let (old, copy) = (cluster.leader().await, cluster.machines[&1].copy());
            cluster.cut_power(1).await;
            cluster.network.separate(&[3], &[2, CLONE_SITE]);
            cluster.start_clone(copy).await;
            cluster.pass(9 * SECOND).await;
            assert!(cluster.epochs().is_empty());
            cluster.network.heal();
            assert_ne!(id(&cluster.successor(&old).await), 1);
        })
    });
}

#[test]
fn a_vote_is_granted_once() {
    // [CLU-34]
    simulate(async {
        let mut cluster = Cluster::new(0, 3).await;
        cluster.cut_power(1).await;
        cluster.cut_power(3).await;
        cluster.pass(3 * SECOND).await;
        let (voter, vote) = (cluster.consensus(2), Vote { term: 2, member: 1, is_granted: false });
        let request = encode(&Request::Vote { vote, last: voter.raft.storage().log.last() }, &[]);
        for is_granted in [true, false] {
            let ballot: Ballot = decode_response(voter.respond(1, request.clone()).await).unwrap();
            assert_eq!(ballot.is_granted, is_granted);
        }
    });
}

#[test]
fn a_flipped_bit_in_the_leaders_last_entry_stops_nothing() {
    // [CLU-32]
    (0..4).for_each(|seed| {
        simulate(async {
            let mut cluster = Cluster::new(seed, 3).await;
            let old = cluster.leader().await;
            cluster.commit(&old).await;
            cluster.cut_all_power().await;
            cluster.machines[&1].disk.damage(&cluster.dice, true);
            for member in 1..=3 {
                cluster.start(member).await;
            }
            cluster.commit(&cluster.successor(&old).await).await;
            cluster.converge().await;
        })
    });
}

#[test]
fn a_leader_with_a_damaged_journal_or_a_slow_disk_hands_over() {
    // [CLU-37]
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let first = cluster.leader().await;
        cluster.machines[&1].journal.set_damaged();
        assert_eq!(cluster.write(&first, 0).1.await, Err(ProposeError::NotLeader));
        let second = cluster.successor(&first).await;
        cluster.await_problem(&second, 1, ProblemKind::Damaged).await;
        assert_eq!(second.possible_successor(1), None);
    });
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let first = cluster.leader().await;
        cluster.machines[&1].disk.set_latency(4 * SECOND);
        for _ in 0..3 {
            // The last one may be interrupted.
            let _either = cluster.write(&first, 0).1.await;
        }
        assert_ne!(id(&cluster.successor(&first).await), 1);
    });
}

#[test]
fn a_failed_copy_and_hung_disks_are_reported() {
    // [CLU-38]
    simulate(async {
        let mut cluster = Cluster::new(0, 1).await;
        let epoch = cluster.leader().await;
        cluster.machines[&1].journal.set_damaged();
        let learner = cluster.add(&epoch).await.unwrap();
        cluster.await_problem(&epoch, learner, ProblemKind::CopyFailed).await;
    });
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let epoch = cluster.leader().await;
        for (member, working) in [(2, 2), (3, 1)] {
            cluster.machines[&member].disk.set_latency(600 * SECOND);
            tokio::spawn(cluster.write(&epoch, 0).1);
            cluster.await_problem(&epoch, member, ProblemKind::Stalled).await;
            let status = epoch.consensus.status();
            assert_eq!(
                (status.working_voters(), status.outage().is_some()),
                (working, working == 1)
            );
        }
    });
}

#[test]
fn a_member_with_a_wrong_clock_does_not_serve() {
    // [CLU-23] With the longer log, it has to be elected first.
    for (seed, has_longer_log) in [(0, false), (1, false), (2, true), (3, true)] {
        simulate(async {
            let mut cluster = Cluster::new(seed, 3).await;
            let old = cluster.leader().await;
            cluster.machines[&3].journal.clock.set_skew(3_600);
            cluster.network.change(|it| it.congested.extend(has_longer_log.then_some((1, 2))));
            cluster.commit(&old).await;
            cluster.await_problem(&old, 3, ProblemKind::WrongClock).await;
            cluster.pass(SECOND).await;
            cluster.cut_power(1).await;
            cluster.pass(4 * SECOND).await;
            assert_eq!(cluster.epochs().iter().map(id).collect::<Vec<_>>(), [2]);
        });
    }
}

#[test]
fn of_two_clocks_that_disagree_the_earlier_one_serves() {
    // [CLU-23] A clock that is before the last entry is known to be wrong.
    for (skew, has_longer_log) in [(600, true), (600, false), (-600, true)] {
        simulate(async {
            let mut cluster = Cluster::new(0, 3).await;
            let old = cluster.leader().await;
            cluster.network.change(|it| it.congested.extend(has_longer_log.then_some((1, 2))));
            cluster.commit(&old).await;
            cluster.cut_all_power().await;
            cluster.network.heal();
            cluster.machines[&1].journal.clock.set_skew(skew);
            cluster.start(1).await;
            cluster.start(2).await;
            assert_eq!(id(&cluster.successor(&old).await), 2);
        });
    }
}

#[test]
fn a_leader_whose_clock_jumps_commits_nothing_more() {
    // [CLU-23]
    for skew in [86_400, -60] {
        simulate(async {
            let cluster = Cluster::new(0, 3).await;
            let old = cluster.leader().await;
            cluster.machines[&1].journal.clock.set_skew(skew);
            assert!(!old.has_lease());
            assert_eq!(cluster.write(&old, 0).1.await, Err(ProposeError::NotLeader));
            assert_ne!(id(&cluster.successor(&old).await), 1);
        });
    }
}

#[test]
fn a_lease_ends_early_and_during_a_suspend() {
    // [CLU-11]
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let epoch = cluster.leader().await;
        cluster.machines[&1].journal.clock.suspend(SECOND * 9 / 10);
        assert!(!epoch.has_lease());
        cluster.until("the lease returns", |_| epoch.has_lease()).await;
    });
}

#[test]
fn only_the_leader_can_send_a_snapshot() {
    // [CLU-15]
    simulate(async {
        let cluster = Cluster::new(0, 3).await;
        let (member, vote) = (cluster.consensus(2), cluster.consensus(1).raft.view().vote);
        let mark = Box::new(member.raft.storage().applied(Clone::clone));
        let vote = Vote { member: 3, ..vote };
        let commits = Bytes::from_static(br#"[5,[{"id":99,"erases":null}]]"#);
        for request in
            [encode(&Request::Import, &commits), encode(&Request::Install { vote, mark }, &[])]
        {
            let response = decode_response::<serde_json::Value>(member.respond(3, request).await);
            assert!(response.unwrap_err().to_string().contains("does not follow"));
        }
        assert_eq!(cluster.machines[&2].journal.health().entries, 5);
    });
}

#[test]
fn a_member_that_cannot_install_a_snapshot_stops_with_the_cause() {
    // [CLU-22] Member 3 misses an upgrade, and returns with the earlier release.
    simulate(async {
        let mut cluster = Cluster::new(0, 3).await;
        for member in 1..=3 {
            cluster.cut_power(member).await;
            cluster.machines.get_mut(&member).unwrap().settings.level = 2;
            cluster.start(member).await;
        }
        let epoch = cluster.leader().await;
        let (old, member) = (cluster.followers(&epoch)[0], id(&epoch));
        cluster.network.change(|it| it.congested.insert((member, old)));
        cluster.pass(SECOND).await;
        assert_eq!(epoch.upgrade().await, Ok(2));
        cluster.cut_power(old).await;
        cluster.network.heal();
        cluster.pass(SECOND).await;
        epoch.consensus.raft.purge().await.unwrap();
        cluster.machines.get_mut(&old).unwrap().settings.level = 1;
        cluster.truth.lock().faulty = Some(old);
        cluster.start(old).await;
        assert!(cluster.await_failure(old).await.contains("install a newer release"));
    });
}

#[test]
fn a_member_that_was_away_learns_the_roster_from_another() {
    // [CLU-3] [CLU-20] Learner 4 does not know the leader's key, and member 3 was removed.
    simulate(async {
        let mut cluster = Cluster::new(0, 3).await;
        let first = cluster.leader().await;
        cluster.add(&first).await.unwrap();
        cluster.converge().await;
        cluster.cut_power(4).await;
        cluster.cut_power(3).await;
        first.remove(3).await.unwrap();
        cluster.add(&first).await.unwrap();
        cluster.until("the new member votes", |it| it.voters() == [1, 2, 5]).await;
        first.hand_over(&first.possible_successor(5).unwrap()).await.unwrap();
        let second = cluster.successor(&first).await;
        assert_eq!(id(&second), 5);
        cluster.commit(&second).await;
        cluster.start(4).await;
        cluster.start(3).await;
        cluster.converge().await;
        cluster.until("it knows of its removal", |it| it.consensus(3).status().removed).await;
        assert!(!cluster.consensus(4).status().removed);
    });
}
