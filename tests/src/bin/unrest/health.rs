//! Checks `/healthz` against the actual state.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use cmtp_tests::http::get;
use cmtp_tests::wire::now;

/// A condition that `/healthz` can report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    Full,
    Stalled,
    Bus,
    Clock,
    Issuer,
}

impl Subject {
    const ALL: [Self; 5] = [Self::Full, Self::Stalled, Self::Bus, Self::Clock, Self::Issuer];

    /// Returns the text that `/healthz` reports for this condition.
    const fn words(self) -> &'static str {
        match self {
            Self::Full => "the journal's disk is full",
            Self::Stalled => "the journal's disk has been stalled for ",
            Self::Bus => "warning: bus ",
            Self::Clock => "warning: the system clock (",
            Self::Issuer => "warning: issuer \"corp\": ",
        }
    }

    /// Returns the time for which `/healthz` may lag the actual state.
    const fn patience(self) -> Duration {
        Duration::from_secs(match self {
            // The node checks on each request and once a second.
            Self::Full | Self::Stalled | Self::Clock => 3,
            // The node reconnects within four seconds.
            Self::Bus => 6,
            // The node retries a failed identity provider after a minute.
            Self::Issuer => 65,
        })
    }
}

/// A monitor that polls `/healthz` and compares it with the actual state.
#[derive(Debug)]
pub(crate) struct Health {
    port: u16,
    states: Arc<Mutex<BTreeMap<Subject, SubjectState>>>,
    clocks: Arc<Mutex<Clocks>>,
    is_over: Arc<AtomicBool>,
    asking: Mutex<Option<JoinHandle<()>>>,
}

/// The node's clock and journal time.
#[derive(Debug, Default)]
struct Clocks {
    /// Offset of the node's clock, in microseconds.
    offset: i64,
    /// The latest entry time that a caller has seen, in microseconds since 1970.
    latest: u64,
}

impl Clocks {
    fn are_behind(&self) -> bool {
        self.latest > now().saturating_add_signed(self.offset) + SKEW
    }
}

#[derive(Debug, Default)]
struct SubjectState {
    is: bool,
    /// Start of the current mismatch with `/healthz`.
    wrong_since: Option<Instant>,
    longest: Duration,
    times: u32,
}

impl Health {
    pub(crate) fn watch(port: u16) -> Self {
        let states = Subject::ALL.map(|subject| (subject, SubjectState::default()));
        let states = Arc::new(Mutex::new(BTreeMap::from(states)));
        let is_over = Arc::new(AtomicBool::new(false));
        let clocks = Arc::<Mutex<Clocks>>::default();
        let (watched, ends) = (Arc::clone(&states), Arc::clone(&is_over));
        let kept = Arc::clone(&clocks);
        let asking = thread::spawn(move || {
            while !ends.load(Ordering::Relaxed) {
                // The clock catches up with the journal even while no requests are served.
                set(&watched, Subject::Clock, lock(&kept).are_behind());
                look(port, &watched);
                thread::sleep(Duration::from_millis(100));
            }
        });
        Self { port, states, clocks, is_over, asking: Mutex::new(Some(asking)) }
    }

    /// Records whether a condition is now true.
    pub(crate) fn set(&self, subject: Subject, is: bool) {
        set(&self.states, subject, is);
    }

    /// Records the offset of the node's clock, in microseconds.
    pub(crate) fn set_clock(&self, offset: i64) {
        lock(&self.clocks).offset = offset;
        self.look_at_clocks(0);
    }

    /// Records the time of a sealed entry. Later entries reuse it until the node's clock catches
    /// up.
    pub(crate) fn look_at_clocks(&self, entry: u64) {
        let is_behind = {
            let mut clocks = lock(&self.clocks);
            clocks.latest = clocks.latest.max(entry);
            clocks.are_behind()
        };
        self.set(Subject::Clock, is_behind);
    }

    /// Returns whether a condition is true.
    pub(crate) fn is(&self, subject: Subject) -> bool {
        lock(&self.states)[&subject].is
    }

    /// Returns whether `/healthz` has nothing to report, apart from the clock.
    pub(crate) fn is_well(&self) -> bool {
        let text = String::from_utf8(get(self.port, "/healthz").expect("an answer").1);
        let text = text.expect("text");
        text.lines().all(|line| line == "ok" || line.starts_with(Subject::Clock.words()))
    }

    /// Stops polling and reports accuracy. Returns whether `/healthz` always stayed within its
    /// allowed lag.
    pub(crate) fn end(&self) -> bool {
        self.is_over.store(true, Ordering::Relaxed);
        let asking = lock(&self.asking).take();
        asking.expect("it ends once").join().expect("nothing was wrong");
        let states = lock(&self.states);
        for (subject, SubjectState { times, longest, .. }) in &*states {
            println!("/healthz: {subject:?} {times} times, late by {longest:.1?} at most");
        }
        states.iter().all(|(subject, state)| state.longest < subject.patience())
    }
}

fn set(states: &Mutex<BTreeMap<Subject, SubjectState>>, subject: Subject, is: bool) {
    let mut states = lock(states);
    let state = states.get_mut(&subject).expect("each subject");
    state.times += u32::from(is && !state.is);
    state.is = is;
}

fn look(port: u16, states: &Mutex<BTreeMap<Subject, SubjectState>>) {
    let asked = Instant::now();
    let (head, text) = get(port, "/healthz").expect("/healthz is answered");
    assert!(asked.elapsed() < Duration::from_secs(2), "/healthz took {:?}", asked.elapsed());
    let text = String::from_utf8(text).expect("text");
    let refuses = text.lines().any(|line| {
        [Subject::Full, Subject::Stalled].iter().any(|subject| line.starts_with(subject.words()))
    });
    assert_eq!(head.contains(" 503 "), refuses, "{head}: {text}");
    let is_known = |line: &str| {
        let mut words = Subject::ALL.iter().map(|subject| subject.words()).chain([
            "ok",
            SESSION,
            TIMEOUTS,
            "warning: the journal's disk has only",
        ]);
        words.any(|words| line.starts_with(words)) || line.ends_with(NO_SPACE)
    };
    assert!(text.lines().all(is_known), "{text}");
    for (subject, state) in &mut *lock(states) {
        let says = text.lines().any(|line| line.starts_with(subject.words()));
        if says == state.is {
            state.wrong_since = None;
            continue;
        }
        let wrong = state.wrong_since.get_or_insert(asked).elapsed();
        if wrong > subject.patience() && state.longest <= subject.patience() {
            println!("{subject:?} is {}, and for {wrong:.1?} /healthz says {text}", state.is);
        }
        state.longest = state.longest.max(wrong);
    }
}

/// Maximum clock skew (`clock-skew-max`), in microseconds.
const SKEW: u64 = 300_000_000;
/// Any other fault may close the node's own session, which the node then reopens.
const SESSION: &str = "warning: the node cannot open its own session: ";
/// Requests time out while NATS hangs. The next reply ends the warning.
const TIMEOUTS: &str = "warning: requests on ";
/// [JRN-21] The warning lasts for a minute after the disk was nearly full.
const NO_SPACE: &str = "than the journal's disk has left";

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
