//! Slow readers and stalled services leave memory and request slots to other APIs.

mod scene;

use std::time::Duration;

use futures::future::join_all;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::time::timeout;

use self::scene::{Crowd, LARGE, Path, Service, Transport};

const PATHS: [Path; 4] = [
    Path { transport: Transport::Quic, service: Service::Nats },
    Path { transport: Transport::Https, service: Service::Nats },
    Path { transport: Transport::Quic, service: Service::Http },
    Path { transport: Transport::Https, service: Service::Http },
];
const SHARE_USED: &str = "the API stalled has used its share of limits.in-flight-max";
/// The memory of a call besides its response, as `docs/reference/api-routes.md` states it.
const CALL_KIB: u64 = 128;

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_api_leaves_request_slots_to_another() {
    // [LIM-16]
    for path in PATHS {
        let crowd = Crowd::start(path, "in-flight-max = 16").await;
        let mut users = Vec::new();
        for number in 0..5 {
            users.push(crowd.user(number, &["stalled", "healthy"]).await);
        }
        let mut held = Vec::new();
        for (number, user) in users.iter().enumerate() {
            loop {
                let before = crowd.served();
                let mut response = user.send("stalled", "POST", "never").await;
                tokio::select! {
                    () = crowd.await_served(before + 1) => held.push(response),
                    (status, _) = &mut response => break assert_eq!(status, 503, "{path:?}"),
                }
            }
            assert_eq!(crowd.status().contains(SHARE_USED), number > 0, "{path:?}");
        }
        assert_eq!(held.len(), 8, "{path:?}");
        for user in &users {
            assert_eq!(user.send("healthy", "POST", "small").await.await.0, 200, "{path:?}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_api_leaves_the_memory_for_bodies_to_another() {
    // [LIM-16] The HTTPS listener's memory cannot be lowered, so it has a unit test.
    const BODY: usize = 95_000;
    let crowd = Crowd::start(PATHS[0], "body-memory-max = 2000000").await;
    let user = crowd.user(0, &["stalled", "healthy"]).await;
    // Together, these exceed the address's share of the node.
    let mut held = Vec::new();
    for count in 1..=12 {
        held.push(user.upload("stalled", "POST", "never", BODY).await);
        crowd.await_served(count.min(6)).await;
    }
    for size in [1, BODY] {
        assert_eq!(user.upload("healthy", "POST", "small", size).await.await.0, 200);
    }
    // Five fit in the address's share of the route. One may exceed that, and one the route's share.
    assert!(crowd.served() <= 7, "{} of {}", crowd.served(), held.len());
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_wait_outside_memory_and_arrive_whole() {
    // [LIM-10] [LIM-16] [LIM-17]
    const CALLS: u64 = 64;
    const BUDGET: u64 = 12;
    const PATIENCE: Duration = Duration::from_secs(3);
    // Over QUIC, the body of an HTTP service has always waited in its socket.
    for path in [PATHS[0], PATHS[1], PATHS[3]] {
        let crowd = Crowd::start(path, &format!("answer-memory-max = {}", BUDGET << 20)).await;
        let user = crowd.user(0, &["slow", "healthy"]).await;
        // The first calls load the program's pages.
        for method in ["POST", "GET"] {
            assert_eq!(user.send("healthy", method, "large").await.await, (200, LARGE));
        }
        let before = crowd.node.peak_memory();
        let mut unread = Vec::new();
        for number in 0..CALLS {
            let served = crowd.served();
            unread.push(user.send("slow", ["POST", "GET"][number as usize % 2], "large").await);
            if number % 2 == 0 {
                // Replies that arrive together would fill the spare memory before the journal has them.
                let _or_rejected = timeout(PATIENCE, crowd.await_served(served + 1)).await;
            }
            assert_eq!(user.send("healthy", "POST", "small").await.await.0, 200, "{path:?}");
        }
        assert_eq!(user.send("healthy", "GET", "large").await.await, (200, LARGE), "{path:?}");
        let grown = crowd.node.peak_memory() - before;
        println!("{path:?}: {grown} MiB");
        // All responses have 55 MiB, and each needs some copies on its way into the journal.
        assert!(grown < 40, "{path:?}: {grown} MiB");

        let responses = join_all(unread).await;
        assert!(responses.iter().all(|it| *it == (200, LARGE) || it.0 == 503), "{responses:?}");
        // Only a busy machine rejects some, and never after their write has run.
        let written = responses.iter().step_by(2).filter(|it| it.0 == 200).count();
        assert_eq!(written, crowd.served(), "{path:?}");
        assert!(written > BUDGET as usize, "{responses:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_that_the_journal_lacks_stays_in_memory_and_closes_its_route() {
    // [LIM-17]
    for path in [PATHS[0], PATHS[1]] {
        for kind in ["withheld", "masked"] {
            let crowd = Crowd::start(path, "answer-memory-max = 2000000").await;
            let user = crowd.user(0, &["slow", "healthy"]).await;
            // One has room, one gets the spare memory, and the third is beyond both.
            let mut unread = Vec::new();
            for count in 1..=3 {
                unread.push(user.send("slow", "POST", kind).await);
                crowd.await_served(count).await;
            }
            let is_closed = async || user.send("slow", "POST", "small").await.await.0 == 503;
            cmtp_tests::until("the route is closed to the user", is_closed).await;
            assert_eq!(user.send("healthy", "POST", "small").await.await.0, 200);
            assert_eq!(join_all(unread).await, [(200, LARGE); 3], "{path:?} {kind}");
            assert_eq!(user.send("slow", "POST", "small").await.await.0, 200);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tests/run crowds"]
async fn beside_2000_slow_readers_and_a_stalled_api_another_api_works() {
    for path in &PATHS[..3] {
        assert_another_api_works(*path, "", 4400).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tests/run crowds"]
async fn the_same_holds_from_https_to_http() {
    // Each call takes two of the node's open files, so the default share of a route would need over 20,000.
    assert_another_api_works(PATHS[3], "in-flight-max = 6656", 3600).await;
}

async fn assert_another_api_works(path: Path, limits: &str, stalled_calls: usize) {
    const USERS: usize = 40;
    const READERS: usize = 2000;
    let files = getrlimit(Resource::Nofile).maximum;
    setrlimit(Resource::Nofile, Rlimit { current: files, maximum: files }).unwrap();
    let crowd = Crowd::start(path, limits).await;
    let mut users = Vec::new();
    let mut waiting_users = Vec::new();
    for number in 0..USERS {
        users.push(crowd.user(number, &["slow", "healthy"]).await);
        waiting_users.push(crowd.user(USERS + number, &["stalled", "healthy"]).await);
    }
    let before = crowd.node.peak_memory();
    let mut held = Vec::new();
    for user in waiting_users.iter().cycle().take(stalled_calls) {
        held.push(user.send("stalled", "POST", "never").await);
        assert_eq!(user.send("healthy", "POST", "small").await.await.0, 200, "{path:?}");
    }
    assert!(crowd.status().contains(SHARE_USED), "{path:?}: {}", crowd.status());
    let stalled = crowd.node.peak_memory();
    for (number, user) in users.iter().cycle().take(READERS).enumerate() {
        held.push(user.send("slow", "GET", "large").await);
        let size = if number % 7 == 0 { "large" } else { "small" };
        assert_eq!(user.send("healthy", "GET", size).await.await.0, 200, "{path:?}");
    }
    let peak = crowd.node.peak_memory();
    let calls = (stalled_calls + READERS) as u64;
    let limit = (cmtp_spec::limits::ANSWER_MEMORY_MAX >> 20) + calls * CALL_KIB / 1024;
    println!("{path:?}: {before} MiB, {stalled} with the stalled API, {peak} with the readers");
    assert!(peak - before <= limit, "{path:?}: the limit is {limit} MiB");
}
