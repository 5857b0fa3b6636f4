use std::net::Ipv4Addr;

use super::*;

const CALLER: PublicKey = PublicKey([1; 32]);
const L0: Digest = Digest([2; 32]);
const HOME: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

/// Returns a message id with this time, in seconds since 1970.
fn id(seconds: u64, number: u8) -> [u8; 16] {
    let mut id = [number; 16];
    id[..6].copy_from_slice(&(seconds * 1000).to_be_bytes()[2..]);
    id
}

fn writes(max: u64) -> Arc<Writes> {
    Arc::new(Writes::open(Arc::default(), &[7; 32], max).unwrap())
}

/// Indexes a write as if the journal had these entries. The last one is its outcome or its intent.
fn journal(writes: &Writes, id: [u8; 16], origin: Digest, pieces: &[u64], has_outcome: bool) {
    let known = WriteRecord { origin, pieces: pieces.to_vec(), has_outcome };
    writes.index.change([known.row(&id, &CALLER)]);
}

#[test]
fn an_id_is_claimed_once_and_freed_by_a_rejection() {
    // [IDM-1] [IDM-5]
    let writes = writes(9);
    let claim = |origin| writes.claim(CALLER, HOME, id(10, 1), origin).unwrap();
    let Claim::Fresh(claimed) = claim(L0) else { panic!("a new id is free") };
    assert!(matches!(claim(L0), Claim::Running(_)));
    assert!(matches!(claim(Digest::ZERO), Claim::Other));
    let other = writes.claim(PublicKey([9; 32]), HOME, id(10, 1), L0).unwrap();
    assert!(matches!(other, Claim::Fresh(_)), "another caller's ids are its own");
    drop(claimed);
    let Claim::Fresh(claimed) = claim(Digest::ZERO) else { panic!("a rejection claims no id") };
    journal(&writes, id(10, 1), Digest::ZERO, &[7], true);
    claimed.settled();
    assert!(matches!(claim(Digest::ZERO), Claim::Recorded(pieces) if pieces == [7]));
    assert!(matches!(claim(L0), Claim::Other));
}

#[test]
fn the_time_of_the_last_dropped_id_is_stored() {
    // [IDM-2] [IDM-3]
    let writes = writes(9);
    for seconds in [10_000, 10_001, 50_000] {
        journal(&writes, id(seconds, 1), L0, &[seconds], true);
    }
    writes.drop_expired(10_001_000_000 + RECORD_LIFETIME).unwrap();
    assert_eq!(writes.forgotten(), 10_000_000_000, "one microsecond before the other may go");
    writes.drop_expired(50_000_000_000).unwrap();
    assert_eq!(writes.forgotten(), 10_001_000_000);
    let claim = |seconds| writes.claim(CALLER, HOME, id(seconds, 1), L0).unwrap();
    assert!(matches!(claim(10_001), Claim::Fresh(_)));
    assert!(matches!(claim(50_000), Claim::Recorded(_)));
    // The forgotten time survives a restart.
    let again = Writes::open(Arc::clone(&writes.index), &[7; 32], 9).unwrap();
    assert_eq!(again.forgotten(), 10_001_000_000);
}

#[test]
fn writes_wait_while_their_records_may_be_lost() {
    // [LOG-19]
    let wait = |id_time, now| wait(10_000_000, id_time, now);
    assert_eq!(wait(4_000_000, 5_000_000), Some(6), "a clock that is behind by a second");
    assert_eq!(wait(12_000_000, 5_000_001), Some(5), "one that is ahead");
    assert_eq!(wait(10_000_000, 10_000_001), Some(1));
    assert_eq!(wait(9_000_000, 99_000_000), Some(1), "the id decides, however late it is");
    assert_eq!(wait(10_000_001, 10_000_001), None);
}

#[test]
fn a_dispatched_write_is_never_executed_again() {
    // [IDM-2]
    let writes = writes(9);
    let claim = |number| writes.claim(CALLER, HOME, id(10, number), L0).unwrap();
    let Claim::Fresh(mut claimed) = claim(1) else { panic!("a new id is free") };
    claimed.dispatched(vec![3]);
    drop(claimed);
    // A task takes the write to close it, and drops it unfinished.
    let unclosed = writes.take_unclosed();
    assert!(matches!(unclosed.as_slice(), [(_, pieces)] if *pieces == [3]));
    assert!(matches!(claim(1), Claim::Running(_)));
    drop(unclosed);
    let Claim::Unknown(again, pieces) = claim(1) else {
        panic!("a write without outcome is not executed again")
    };
    assert_eq!(pieces, [3]);
    assert!(matches!(claim(1), Claim::Running(_)));
    drop(again);
    assert!(matches!(claim(1), Claim::Unknown(..)));
    // A write that startup could not close has only its intent in the journal.
    journal(&writes, id(10, 2), L0, &[4], false);
    let Claim::Unknown(again, pieces) = claim(2) else { panic!("it has no outcome") };
    assert_eq!(pieces, [4]);
    drop(again);
    assert_eq!(writes.take_unclosed().len(), 2);
}

#[test]
fn an_erased_write_is_never_executed_again() {
    // [ERA-5]
    let writes = writes(9);
    let (write, bytes) = writes.hashes(&CALLER, &id(10, 1), &L0);
    writes.index.change([rows::erased_row(&id(10, 1), &write, &bytes)]);
    let claim =
        |caller, number, origin| writes.claim(caller, HOME, id(10, number), origin).unwrap();
    assert!(matches!(claim(CALLER, 1, L0), Claim::Erased));
    assert!(matches!(claim(CALLER, 1, Digest::ZERO), Claim::Other));
    assert!(matches!(claim(CALLER, 2, L0), Claim::Fresh(_)));
    assert!(matches!(claim(PublicKey([9; 32]), 1, L0), Claim::Fresh(_)));
    writes.drop_expired(expiry(&id(10, 1))).unwrap();
    assert!(matches!(claim(CALLER, 1, L0), Claim::Erased));
    writes.drop_expired(expiry(&id(10, 1)) + 1_000).unwrap();
    let after = claim(CALLER, 1, L0);
    assert!(matches!(after, Claim::Fresh(_)), "admission rejects that id by now");
}

#[test]
fn a_greedy_network_leaves_capacity_for_others() {
    // [IDM-4]
    let writes = writes(1024);
    let (mut number, mut held) = (0_u64, Vec::new());
    // Each write comes from a new persona, at the address chosen for its host.
    let mut fill = |address: fn(u64) -> String| {
        let taken = (0..2000).filter(|&host| {
            number += 1;
            let (mut persona, mut id) = ([9; 32], id(10, 0));
            persona[..8].copy_from_slice(&number.to_be_bytes());
            id[8..].copy_from_slice(&number.to_be_bytes());
            let address = address(host).parse().unwrap();
            match writes.claim(PublicKey(persona), address, id, L0).unwrap() {
                Claim::Fresh(claimed) => held.push(claimed),
                Claim::Full => return false,
                other => panic!("{other:?}"),
            }
            true
        });
        taken.count()
    };
    assert_eq!(fill(|host| format!("198.51.100.{}", host % 256)), 512);
    assert_eq!(fill(|host| format!("2001:db8:1:{host:x}::1")), 256);
    assert_eq!(fill(|host| format!("2001:db8:{:x}::1", host + 2)), 0, "of the same provider");
    assert_eq!(fill(|_| "203.0.113.1".to_owned()), 128);
    let claim = |number| writes.claim(CALLER, HOME, id(11, number), L0).unwrap();
    assert!(matches!(claim(1), Claim::Fresh(_)));
    // A recorded write needs no capacity, and a finished write holds none.
    journal(&writes, id(11, 2), L0, &[7], true);
    assert!(matches!(claim(2), Claim::Recorded(_)));
    held.clear();
    assert_eq!(writes.running.lock().writes.len(), 0);
}
