//! Validation of a message's layers against its opcode's process
//! (`cmtp-spec/spec/07-processes.md`).
//!
//! Each opcode's grammar is compiled to a small nondeterministic automaton, and the check tracks
//! the set of possible states. This takes linear time and constant memory in the number of layers.
//! The first layer that leaves the set empty is the one at fault.

use std::fmt;
use std::sync::LazyLock;

use cmtp_spec::{LayerFlags, Opcode, Process, Status, Step};

use crate::chain::Link;
use crate::fqmn::{Fqmn, is_write};

pub use effect::EffectFields;
pub use served::check_served_process;

mod effect;
mod served;

/// The properties of a layer that the process check uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepTaken {
    /// The layer's step.
    pub step: Step,
    /// The layer's own status.
    pub status: Status,
    /// The layer's flags.
    pub flags: LayerFlags,
    /// The layer's fields about a write's effect, or `None` if the layer is withheld.
    pub effect: Option<EffectFields>,
}

impl From<&Link> for StepTaken {
    fn from(link: &Link) -> Self {
        Self {
            step: link.step(),
            status: link.status(),
            flags: link.flags(),
            effect: link.layer().map(EffectFields::of),
        }
    }
}

impl StepTaken {
    fn has(&self, flag: LayerFlags) -> bool {
        self.flags.0 & flag.0 != 0
    }

    fn is_error(&self) -> bool {
        self.status >= Status::BAD_REQUEST
    }
}

/// Checks the layers of a message, in order, against the process of `opcode`.
///
/// # Errors
///
/// Returns the first layer that does not match.
pub fn check_process(opcode: Opcode, steps: &[StepTaken]) -> Result<(), ProcessError> {
    let Some((graph, start)) = graph(opcode) else { return check_no_opcode(opcode, steps) };
    // [PRC-2] The origin MAY be unsigned if the only other layer is an admit layer that rejects.
    let may_be_unsigned =
        matches!(steps, [_, admit] if admit.step == Step::ADMIT && admit.is_error());

    let mut walk = Walk::new(graph);
    walk.enter(*start);
    for (layer, current) in steps.iter().enumerate() {
        let before = walk.take_states();
        let mut unsigned = false;
        for &id in &before {
            let State::Step { step, signed, next, stop } = &graph.states[id] else { continue };
            if *step != current.step {
                continue;
            }
            if *signed
                && !current.has(LayerFlags::SIGNED)
                && !(may_be_unsigned && *step == Step::ORIGIN)
            {
                unsigned = true;
                continue;
            }
            // [PRC-1] A prefix of the process is valid if its last layer has status 400 or more.
            // [PRC-10] Only `check` layers may follow such a layer.
            walk.enter(if current.is_error() { *stop } else { *next });
        }
        if walk.states.is_empty() {
            return Err(if unsigned {
                ProcessError::Unsigned { layer, step: current.step }
            } else {
                let expected = Expected(graph.steps(&before));
                ProcessError::Unexpected { layer, step: current.step, expected }
            });
        }
    }
    // [PRC-1] Otherwise the layers MUST match the complete process.
    if !walk.states.contains(&DONE) {
        let expected = Expected(graph.steps(&walk.states));
        return Err(ProcessError::EndsEarly { layer: steps.len(), expected });
    }
    check_segments(steps)?;
    effect::check_effect(opcode, steps)
}

/// Returns the status of a message.
pub fn message_status(steps: &[StepTaken]) -> Status {
    // [PRC-4] The last nonzero status, or 0 if there is none.
    let mut statuses = steps.iter().rev().map(|current| current.status);
    statuses.find(|&status| status != Status::NONE).unwrap_or(Status::NONE)
}

/// Checks that name resolution did not turn a read into a write.
///
/// # Errors
///
/// Fails if `origin` is a read and `resolved` is a write.
pub fn check_resolved(origin: Opcode, resolved: &Fqmn) -> Result<(), BecameWrite> {
    // [PRC-8] If the origin's target is a read, `resolved` MUST also be a read.
    if !is_write(origin) && resolved.is_write() {
        return Err(BecameWrite { resolved: resolved.opcode() });
    }
    Ok(())
}

/// A mismatch between a message's layers and its process. Layers are numbered from 0.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProcessError {
    /// The opcode has no process (PRC-3).
    #[error(
        "opcode {0} has no process; a target without a known opcode must end with a rejection at \
         admit"
    )]
    UnknownOpcode(Opcode),
    /// The grammar does not allow this step here (PRC-1).
    #[error("layer {layer} is {step}, but expected {expected}")]
    Unexpected {
        /// The first layer that does not match.
        layer: usize,
        /// The layer's step.
        step: Step,
        /// The steps allowed at this position.
        expected: Expected,
    },
    /// The process is incomplete, and the last layer is not an error (PRC-1).
    #[error(
        "layer {layer} is missing: expected {expected}, or an error status in the previous layer"
    )]
    EndsEarly {
        /// The number of the missing layer, which equals the number of layers.
        layer: usize,
        /// The steps allowed at this position.
        expected: Expected,
    },
    /// A required signature is missing (PRC-1, PRC-2).
    #[error(
        "layer {layer} ({step}) is not signed, which is allowed only if admit rejected the \
         request"
    )]
    Unsigned {
        /// The layer without a signature.
        layer: usize,
        /// The layer's step.
        step: Step,
    },
    /// The last segment does not end the stream (PRC-5).
    #[error("layer {layer} is the last segment and carries neither `complete` nor `cut`")]
    OpenStream {
        /// The last segment.
        layer: usize,
    },
    /// A segment ends the stream but is not the last (PRC-5).
    #[error("layer {layer} carries `complete` or `cut` but is not the last segment")]
    EndBeforeEnd {
        /// The segment that claims to be the last.
        layer: usize,
    },
    /// An input layer follows the last segment (PRC-5).
    #[error("layer {layer} is input, but follows the last segment")]
    InputAfterEnd {
        /// The input layer.
        layer: usize,
    },
    /// A write failed after dispatch and does not report its effect (PRC-6).
    #[error(
        "layer {layer} ends a dispatched write but carries neither `outcome-unknown` nor \
         `no-effect`"
    )]
    EffectUnsaid {
        /// The last layer.
        layer: usize,
    },
    /// A layer has both `outcome-unknown` and `no-effect` (PRC-6).
    #[error("layer {layer} carries both `outcome-unknown` and `no-effect`")]
    EffectTwice {
        /// The last layer.
        layer: usize,
    },
    /// A layer reports an effect but does not end a write that could have had one (PRC-6).
    #[error(
        "layer {layer} carries `outcome-unknown` or `no-effect` but does not end a write that \
         could have had an effect"
    )]
    EffectMisplaced {
        /// The layer that carries it.
        layer: usize,
    },
}

impl ProcessError {
    /// Returns the layer at fault. For an unknown opcode this is layer 0, which has the target.
    pub const fn layer(&self) -> usize {
        match self {
            Self::UnknownOpcode(_) => 0,
            Self::Unexpected { layer, .. }
            | Self::EndsEarly { layer, .. }
            | Self::Unsigned { layer, .. }
            | Self::OpenStream { layer }
            | Self::EndBeforeEnd { layer }
            | Self::InputAfterEnd { layer }
            | Self::EffectUnsaid { layer }
            | Self::EffectTwice { layer }
            | Self::EffectMisplaced { layer } => *layer,
        }
    }

    /// Returns the ID of the violated rule in `cmtp-spec/`.
    pub const fn rule(&self) -> &'static str {
        match self {
            Self::UnknownOpcode(_) => "PRC-3",
            Self::Unexpected { .. } | Self::EndsEarly { .. } | Self::Unsigned { .. } => "PRC-1",
            Self::OpenStream { .. } | Self::EndBeforeEnd { .. } | Self::InputAfterEnd { .. } => {
                "PRC-5"
            }
            Self::EffectUnsaid { .. } | Self::EffectTwice { .. } | Self::EffectMisplaced { .. } => {
                "PRC-6"
            }
        }
    }
}

/// The steps that a process allows at some position, in registry order. Empty if the process has
/// ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected(pub Vec<Step>);

impl fmt::Display for Expected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((last, others)) = self.0.split_last() else { return f.write_str("nothing") };
        for step in others {
            write!(f, "{step} or ")?;
        }
        last.fmt(f)
    }
}

/// The error for a read that resolves to a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a read was resolved to a write ({resolved}); ask with the write form of the opcode")]
pub struct BecameWrite {
    /// The first opcode of the resolved target.
    pub resolved: Opcode,
}

impl BecameWrite {
    /// Returns the status with which a node rejects the request.
    pub const fn status(&self) -> Status {
        Status::WRITE_FORM_REQUIRED
    }
}

/// Checks a message whose opcode has no process.
fn check_no_opcode(opcode: Opcode, steps: &[StepTaken]) -> Result<(), ProcessError> {
    // [PRC-3] The opcode is 0, and the layers are an origin and an admit layer that rejects.
    match steps {
        [origin, admit]
            if opcode == NO_OPCODE
                && origin.step == Step::ORIGIN
                && admit.step == Step::ADMIT
                && admit.is_error() =>
        {
            effect::check_effect(opcode, steps)
        }
        _ => Err(ProcessError::UnknownOpcode(opcode)),
    }
}

fn check_segments(steps: &[StepTaken]) -> Result<(), ProcessError> {
    let last = steps.iter().rposition(|current| current.step == Step::SEGMENT);
    for (layer, current) in steps.iter().enumerate() {
        // [PRC-5] An input layer MUST NOT follow the last segment.
        if current.step == Step::INPUT && last.is_some_and(|last| last < layer) {
            return Err(ProcessError::InputAfterEnd { layer });
        }
        if current.step != Step::SEGMENT {
            continue;
        }
        // [PRC-5] The last segment, and only that one, MUST carry `complete` or `cut`.
        match (
            Some(layer) == last,
            current.has(LayerFlags::COMPLETE) || current.has(LayerFlags::CUT),
        ) {
            (true, false) => return Err(ProcessError::OpenStream { layer }),
            (false, true) => return Err(ProcessError::EndBeforeEnd { layer }),
            _ => {}
        }
    }
    Ok(())
}

/// Returns an opcode's automaton and its start state. They are built once, because every message is
/// checked.
fn graph(opcode: Opcode) -> Option<&'static (Graph, StateId)> {
    static GRAPHS: LazyLock<Vec<(Opcode, (Graph, StateId))>> = LazyLock::new(|| {
        let graph = |&opcode: &Opcode| Some((opcode, Graph::of(opcode.process()?)));
        Opcode::ALL.iter().filter_map(graph).collect()
    });
    GRAPHS.iter().find(|(of, _)| *of == opcode).map(|(_, graph)| graph)
}

type StateId = usize;

/// A state of a process automaton.
enum State {
    /// The process is complete.
    Done,
    /// A layer of this step leads to `next`, or to `stop` if its status is 400 or more.
    Step { step: Step, signed: bool, next: StateId, stop: StateId },
    /// A transition to any of these states that consumes no layer.
    Any(Vec<StateId>),
}

/// A process automaton, built backwards from its final state. Every `StateId` indexes `states`.
struct Graph {
    states: Vec<State>,
}

impl Graph {
    /// Builds the automaton for a whole message and returns it with its start state.
    fn of(process: &Process) -> (Self, StateId) {
        let mut graph = Self { states: vec![State::Done] };
        // [PRC-1] The whole process is implicitly under `!`, so an error may end it early.
        let start = graph.add(process, DONE, DONE);
        (graph, start)
    }

    /// Adds `process`, which continues at `next`, or at `stop` after an error. The registry's
    /// grammar bounds the recursion.
    fn add(&mut self, process: &Process, next: StateId, stop: StateId) -> StateId {
        match process {
            Process::Step(step) => {
                self.push(State::Step { step: *step, signed: false, next, stop })
            }
            Process::Signed(step) => {
                self.push(State::Step { step: *step, signed: true, next, stop })
            }
            Process::Seq(parts) => {
                parts.iter().rev().fold(next, |next, part| self.add(part, next, stop))
            }
            Process::Alt(parts) => {
                let branches = parts.iter().map(|part| self.add(part, next, stop)).collect();
                self.push(State::Any(branches))
            }
            Process::Star(part) => {
                let again = self.push(State::Any(Vec::new()));
                let body = self.add(part, again, stop);
                self.states[again] = State::Any(vec![body, next]);
                again
            }
            Process::Opt(part) => {
                let body = self.add(part, next, stop);
                self.push(State::Any(vec![body, next]))
            }
            Process::Stop(part) => {
                // An error may end only this part, or the enclosing process too.
                let stopped = self.push(State::Any(vec![next, stop]));
                self.add(part, next, stopped)
            }
        }
    }

    fn push(&mut self, state: State) -> StateId {
        self.states.push(state);
        self.states.len() - 1
    }

    /// Returns the distinct steps that `states` accept, in registry order.
    fn steps(&self, states: &[StateId]) -> Vec<Step> {
        let mut steps: Vec<Step> = states
            .iter()
            .filter_map(|&id| match &self.states[id] {
                State::Step { step, .. } => Some(*step),
                State::Done | State::Any(_) => None,
            })
            .collect();
        steps.sort_unstable();
        steps.dedup();
        steps
    }
}

/// The set of states reachable by the layers so far.
struct Walk<'a> {
    graph: &'a Graph,
    /// `Done` and `Step` states, each once.
    states: Vec<StateId>,
    seen: Vec<bool>,
    open: Vec<StateId>,
}

impl<'a> Walk<'a> {
    fn new(graph: &'a Graph) -> Self {
        let seen = vec![false; graph.states.len()];
        Self { graph, states: Vec::new(), seen, open: Vec::new() }
    }

    /// Adds a state, and all states reachable from it without consuming a layer.
    fn enter(&mut self, id: StateId) {
        self.open.push(id);
        while let Some(id) = self.open.pop() {
            if std::mem::replace(&mut self.seen[id], true) {
                continue;
            }
            match &self.graph.states[id] {
                State::Any(branches) => self.open.extend(branches),
                State::Done | State::Step { .. } => self.states.push(id),
            }
        }
    }

    /// Removes and returns the current states, so that the next layer's states can be entered.
    fn take_states(&mut self) -> Vec<StateId> {
        self.seen.fill(false);
        std::mem::take(&mut self.states)
    }
}

/// The opcode of a message whose target does not start with a registered opcode.
const NO_OPCODE: Opcode = Opcode(0);

/// The final state, which is the first one added to a graph.
const DONE: StateId = 0;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test that panics has failed")]
mod tests {
    use std::collections::BTreeSet;

    use cmtp_spec::limits;
    use proptest::prelude::*;

    use super::*;

    /// Parses layers from words such as `origin+ admit serve:404 segment/complete`.
    ///
    /// `+` sets the `signed` flag, `?` adds `outcome-unknown`, `-` adds `no-effect`, and `*`
    /// withholds the layer.
    fn layers(words: &str) -> Vec<StepTaken> {
        words.split_whitespace().map(layer).collect()
    }

    fn layer(word: &str) -> StepTaken {
        let fields = |mark: char| word.contains(mark);
        let effect = EffectFields { outcome_unknown: fields('?'), no_effect: fields('-') };
        let effect = (!fields('*')).then_some(effect);
        let word = word.replace(['?', '-', '*'], "");
        let (word, flag) = word.split_once('/').unwrap_or((&word, ""));
        let (word, status) = word.split_once(':').unwrap_or((word, "0"));
        let name = word.trim_end_matches('+');
        let mut flags = if name == word { 0 } else { LayerFlags::SIGNED.0 };
        flags |= LayerFlags::from_name(flag).map_or(0, |flag| flag.0);
        StepTaken {
            step: Step::from_name(name).unwrap(),
            status: Status(status.parse().unwrap()),
            flags: LayerFlags(flags),
            effect,
        }
    }

    fn check(opcode: Opcode, words: &str) -> Result<(), ProcessError> {
        check_process(opcode, &layers(words))
    }

    #[test]
    fn valid_processes_are_accepted() {
        let table = [
            // [PRC-1]
            (Opcode::S, "origin admit serve:200"),
            (Opcode::S, "origin+ admit resolve resolve dispatch serve:200"),
            (Opcode::S, "origin admit dispatch serve:404"),
            (Opcode::S, "origin admit resolve:404"),
            (Opcode::S, "origin admit dispatch:503"),
            (Opcode::A, "origin admit assemble:200"),
            (Opcode::SW, "origin+ admit serve:200 commit"),
            (Opcode::SW, "origin+ admit dispatch serve:504?"),
            (Opcode::EW, "origin+ admit publish commit:200"),
            (Opcode::EW, "origin+ admit dispatch serve:200 commit"),
            (Opcode::CW, "origin+ admit propose commit:200"),
            // [PRC-3]
            (NO_OPCODE, "origin admit:400"),
            (NO_OPCODE, "origin+ admit:401"),
            // [PRC-2]
            (Opcode::SW, "origin admit:401"),
            (Opcode::SW, "origin+ admit:403"),
            // [PRC-5]
            (Opcode::S, "origin admit serve:200 segment segment segment/complete"),
            (Opcode::S, "origin admit dispatch serve segment/cut"),
            (Opcode::SW, "origin+ admit serve:200 segment segment/complete commit"),
            (Opcode::S, "origin admit serve:200 segment segment:504/cut"),
            // [PRC-1] Forwarded over one, two and three hops; a stopped hop is still checked.
            (Opcode::P, "origin+ admit forward admit serve:200 check"),
            (Opcode::PW, "origin+ admit forward admit dispatch serve:200 commit check"),
            (Opcode::PW, "origin+ admit forward admit:403 check"),
            (Opcode::PW, "origin+ admit forward admit:403 check:502"),
            (Opcode::PW, "origin+ admit forward:503"),
            (
                Opcode::P,
                "origin+ admit forward admit forward admit forward admit serve check check check",
            ),
            (Opcode::P, "origin+ admit forward admit forward admit:403 check check"),
            (Opcode::P, "origin+ admit forward admit forward admit:403 check:502 check"),
            (Opcode::P, "origin+ admit forward admit forward admit serve:404"),
        ];
        for (opcode, words) in table {
            assert_eq!(check(opcode, words), Ok(()), "{opcode} {words}");
        }
    }

    #[test]
    fn invalid_processes_are_rejected() {
        let work = "resolve or dispatch or serve or assemble";
        let table = [
            // [PRC-1]
            (Opcode::S, "", "layer 0 is missing: expected origin, or an error status in the previous layer".into()),
            (Opcode::S, "admit", "layer 0 is admit, but expected origin".into()),
            (Opcode::S, "origin serve", "layer 1 is serve, but expected admit".into()),
            (Opcode::SW, "origin+ serve commit", "layer 1 is serve, but expected admit".into()),
            (Opcode::S, "origin admit commit", format!("layer 2 is commit, but expected {work}")),
            (
                Opcode::S,
                "origin admit:399",
                format!("layer 2 is missing: expected {work}, or an error status in the previous layer"),
            ),
            (Opcode::S, "origin admit serve commit", "layer 3 is commit, but expected segment".into()),
            (Opcode::A, "origin admit assemble serve", "layer 3 is serve, but expected nothing".into()),
            // [PRC-10]
            (
                Opcode::S,
                "origin admit:403 serve",
                "layer 2 is serve, but expected nothing".into(),
            ),
            (
                Opcode::SW,
                "origin+ admit serve:200",
                "layer 3 is missing: expected commit or segment, or an error status in the previous layer".into(),
            ),
            (
                Opcode::SW,
                "origin+ admit resolve serve segment commit resolve",
                "layer 6 is resolve, but expected nothing".into(),
            ),
            (Opcode::P, "origin+ admit serve", "layer 2 is serve, but expected resolve or forward".into()),
            (
                Opcode::P,
                "origin+ admit forward admit serve:200 forward",
                "layer 5 is forward, but expected commit or check or segment".into(),
            ),
            (
                Opcode::P,
                "origin+ admit forward admit forward admit forward admit forward",
                format!("layer 8 is forward, but expected {work}"),
            ),
            (
                Opcode::P,
                "origin+ admit forward admit:403 check check",
                "layer 5 is check, but expected nothing".into(),
            ),
            // [PRC-1] [PRC-2]
            (
                Opcode::SW,
                "origin admit serve commit",
                "layer 0 (origin) is not signed, which is allowed only if admit rejected the request".into(),
            ),
            (
                Opcode::SW,
                "origin admit serve:500",
                "layer 0 (origin) is not signed, which is allowed only if admit rejected the request".into(),
            ),
            (
                Opcode::SW,
                "origin admit:200",
                "layer 0 (origin) is not signed, which is allowed only if admit rejected the request".into(),
            ),
            // [PRC-5]
            (
                Opcode::S,
                "origin admit serve segment segment",
                "layer 4 is the last segment and carries neither `complete` nor `cut`".into(),
            ),
            (
                Opcode::S,
                "origin admit serve segment/complete segment/complete",
                "layer 3 carries `complete` or `cut` but is not the last segment".into(),
            ),
            (Opcode::S, "origin admit segment/complete", format!("layer 2 is segment, but expected {work}")),
            // [PRC-3]
            (Opcode(0x7777), "origin admit serve", "opcode 0x7777 has no process; a target without a known opcode must end with a rejection at admit".into()),
        ];
        for (opcode, words, message) in table {
            let error = check(opcode, words).unwrap_err();
            assert_eq!(error.to_string(), message, "{opcode} {words}");
            let named = message.split_whitespace().nth(1).and_then(|word| word.parse().ok());
            assert_eq!(error.layer(), named.unwrap_or(0));
        }
        // [PRC-3]
        let table = [
            (NO_OPCODE, ""),
            (NO_OPCODE, "origin"),
            (NO_OPCODE, "origin admit:200"),
            (NO_OPCODE, "origin serve:400"),
            (NO_OPCODE, "origin admit:400 serve:400"),
            (Opcode(0x7777), "origin admit:400"),
        ];
        for (opcode, words) in table {
            assert_eq!(check(opcode, words), Err(ProcessError::UnknownOpcode(opcode)), "{words}");
        }
        assert_eq!(ProcessError::UnknownOpcode(NO_OPCODE).rule(), "PRC-3");
    }

    #[test]
    fn dispatched_write_reports_its_effect() {
        // [PRC-6]
        let valid = [
            (Opcode::SW, "origin+ admit dispatch:404-"),
            (Opcode::SW, "origin+ admit dispatch serve:503-"),
            (Opcode::EW, "origin+ admit dispatch serve:504?"),
            (Opcode::SW, "origin+ admit dispatch serve:200 commit:507?"),
            (Opcode::SW, "origin+ admit dispatch serve:200 segment segment:500/cut?"),
            (Opcode::RW, "origin+ admit resolve dispatch serve:500?"),
            // Served in the node's own process.
            (Opcode::SW, "origin+ admit serve:412"),
            (Opcode::SW, "origin+ admit serve:500?"),
            (Opcode::SW, "origin+ admit serve:500-"),
            (Opcode::SW, "origin+ admit serve:200 commit:507"),
            (Opcode::SW, "origin+ admit serve:200 commit:507?"),
            (Opcode::CW, "origin+ admit propose:504?"),
            // Withheld layers are not checked.
            (Opcode::SW, "origin+ admit dispatch serve:504*"),
            (Opcode::SW, "origin+* admit* dispatch* serve:504*"),
            // [FLD-7] Effect fields in the origin are ignored.
            (Opcode::SW, "origin+- admit serve:500"),
            (Opcode::S, "origin-? admit serve:200"),
            // The rule does not apply to forwarded writes.
            (Opcode::PW, "origin+ admit forward:504"),
            (Opcode::PW, "origin+ admit forward:504?"),
            (Opcode::PW, "origin+ admit forward admit dispatch serve:504? check:504?"),
        ];
        for (opcode, words) in valid {
            assert_eq!(check(opcode, words), Ok(()), "{opcode} {words}");
        }
        let unsaid = |layer| ProcessError::EffectUnsaid { layer };
        let twice = |layer| ProcessError::EffectTwice { layer };
        let misplaced = |layer| ProcessError::EffectMisplaced { layer };
        let invalid = [
            (Opcode::SW, "origin+ admit dispatch:404", unsaid(2)),
            (Opcode::SW, "origin+ admit dispatch serve:504", unsaid(3)),
            (Opcode::SW, "origin+ admit dispatch serve commit:507", unsaid(4)),
            (Opcode::SW, "origin+ admit dispatch* serve:504", unsaid(3)),
            (Opcode::SW, "origin+ admit dispatch serve:504?-", twice(3)),
            (Opcode::SW, "origin+ admit serve:500-?", twice(2)),
            // On a layer before the last, or on a committed write.
            (Opcode::SW, "origin+ admit dispatch? serve:504?", misplaced(2)),
            (Opcode::SW, "origin+ admit dispatch? serve:504*", misplaced(2)),
            (Opcode::SW, "origin+ admit dispatch serve:200 commit-", misplaced(4)),
            (Opcode::SW, "origin+ admit serve:200? commit", misplaced(2)),
            // Stopped before anything could have an effect.
            (Opcode::SW, "origin+ admit:403-", misplaced(1)),
            (Opcode::RW, "origin+ admit resolve:404?", misplaced(2)),
            (NO_OPCODE, "origin admit:400-", misplaced(1)),
            // A read.
            (Opcode::S, "origin admit dispatch serve:504?", misplaced(3)),
            (Opcode::S, "origin admit serve:200-", misplaced(2)),
            (Opcode::P, "origin+ admit forward:504?", misplaced(2)),
        ];
        for (opcode, words, error) in invalid {
            assert_eq!(check(opcode, words), Err(error.clone()), "{opcode} {words}");
            assert_eq!((error.rule(), error.to_string().contains("`no-effect`")), ("PRC-6", true));
            let layer = words.split_whitespace().count() - 1;
            assert!(error.layer() <= layer, "{error}");
        }
    }

    #[test]
    fn message_status_is_the_last_nonzero_status() {
        // [PRC-4]
        let table = [
            ("", 0),
            ("origin admit", 0),
            ("origin admit serve:200 commit", 200),
            ("serve:200 commit:507", 507),
        ];
        for (words, status) in table {
            assert_eq!(message_status(&layers(words)), Status(status));
        }
    }

    #[test]
    fn a_read_stays_a_read() {
        // [PRC-8]
        let read = Fqmn::parse("0xS:a").unwrap();
        let write = Fqmn::parse("0xSW:a").unwrap();
        assert_eq!(check_resolved(Opcode::R, &read), Ok(()));
        assert_eq!(check_resolved(Opcode::RW, &read), Ok(()));
        assert_eq!(check_resolved(Opcode::RW, &write), Ok(()));
        let error = check_resolved(Opcode::R, &write).unwrap_err();
        assert_eq!((error.resolved, error.status()), (Opcode::SW, Status::WRITE_FORM_REQUIRED));
    }

    #[test]
    fn a_stream_may_be_as_long_as_the_limit() {
        let mut steps = layers("origin+ admit forward admit forward admit forward admit serve:200");
        let end = limits::SEGMENTS_MAX as usize;
        steps.extend((1..end).map(|_| layer("segment")));
        steps.extend(layers("segment/complete check check check"));
        assert_eq!(check_process(Opcode::P, &steps), Ok(()));
        steps.pop();
        let error = check_process(Opcode::P, &steps).unwrap_err();
        assert_eq!(error.layer(), steps.len());
    }

    /// The positions at which a process can end, either complete or stopped by an error.
    #[derive(Default)]
    struct Ends {
        whole: BTreeSet<usize>,
        stopped: BTreeSet<usize>,
    }

    impl Ends {
        fn at(layer: usize) -> Self {
            Self { whole: BTreeSet::from([layer]), stopped: BTreeSet::new() }
        }

        fn or(mut self, other: Self) -> Self {
            self.whole.extend(other.whole);
            self.stopped.extend(other.stopped);
            self
        }

        fn then(self, next: impl Fn(usize) -> Self) -> Self {
            let none = Self { whole: BTreeSet::new(), stopped: self.stopped };
            self.whole.into_iter().map(next).fold(none, Self::or)
        }
    }

    /// A reference matcher for chapter 7 that tries every path from layer `at`.
    fn ends(process: &Process, steps: &[StepTaken], at: usize, may_be_unsigned: bool) -> Ends {
        let ends_from = |part, at| ends(part, steps, at, may_be_unsigned);
        let one = |wanted, signed: bool| match steps.get(at) {
            Some(current)
                if current.step == wanted
                    && (!signed || may_be_unsigned || current.flags.0 & 1 == 1) =>
            {
                // [PRC-10]
                let Ends { whole, stopped } = Ends::at(at + 1);
                match current.status.0 {
                    400.. => Ends { whole: stopped, stopped: whole },
                    _ => Ends { whole, stopped },
                }
            }
            _ => Ends::default(),
        };
        match process {
            Process::Step(step) => one(*step, false),
            Process::Signed(step) => one(*step, true),
            Process::Seq(parts) => parts
                .iter()
                .fold(Ends::at(at), |so_far, part| so_far.then(|at| ends_from(part, at))),
            Process::Alt(parts) => {
                parts.iter().map(|part| ends_from(part, at)).fold(Ends::default(), Ends::or)
            }
            Process::Star(part) => {
                // There cannot be more repetitions than layers.
                steps.iter().fold(Ends::at(at), |so_far, _| {
                    let again = Ends { whole: so_far.whole.clone(), ..Ends::default() };
                    so_far.or(again.then(|at| ends_from(part, at)))
                })
            }
            Process::Opt(part) => Ends::at(at).or(ends_from(part, at)),
            Process::Stop(part) => {
                let Ends { whole, stopped } = ends_from(part, at);
                Ends { whole: whole.union(&stopped).copied().collect(), stopped }
            }
        }
    }

    /// Generates layers that `process` allows, guided by `choices`.
    fn sentence(
        process: &Process,
        choices: &mut impl Iterator<Item = usize>,
        out: &mut Vec<StepTaken>,
    ) {
        let mut choose = |among: usize| choices.next().unwrap_or(0) % among;
        match process {
            Process::Step(step) | Process::Signed(step) => out.push(StepTaken {
                step: *step,
                status: [Status::NONE, Status::OK, Status::NONE, Status::CREATED][choose(4)],
                flags: LayerFlags(u16::from(matches!(process, Process::Signed(_)))),
                effect: None,
            }),
            Process::Seq(parts) => parts.iter().for_each(|part| sentence(part, choices, out)),
            Process::Alt(parts) => sentence(&parts[choose(parts.len())], choices, out),
            Process::Star(part) => (0..choose(3)).for_each(|_| sentence(part, choices, out)),
            Process::Opt(part) => (0..choose(2)).for_each(|_| sentence(part, choices, out)),
            Process::Stop(part) => {
                let (stop, length) = (choose(2) == 1, choose(6) + 1);
                let start = out.len();
                sentence(part, choices, out);
                if stop && start + length < out.len() {
                    out.truncate(start + length);
                    out[start + length - 1].status = Status::UNAVAILABLE;
                }
            }
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(2_000))]

        #[test]
        fn graph_matches_the_reference_matcher(
            opcode in prop::sample::select(Opcode::ALL),
            choices in prop::collection::vec(0_usize..64, 60),
            // Mutations to apply, each with its layer. There may be none.
            changes in prop::collection::vec((0_usize..12, 0_usize..5, prop::sample::select(Step::ALL)), 0..3),
        ) {
            let process = opcode.process().unwrap();
            let mut steps = Vec::new();
            sentence(&Process::Stop(process), &mut choices.into_iter(), &mut steps);
            let unchanged = changes.is_empty();
            for (layer, change, step) in changes {
                let layer = layer.min(steps.len().saturating_sub(1));
                match change {
                    _ if steps.is_empty() => {}
                    0 => steps[layer].step = step,
                    1 => drop(steps.remove(layer)),
                    2 => steps.insert(layer, StepTaken { step, ..steps[layer] }),
                    3 => steps[layer].flags = LayerFlags(0),
                    _ => steps.truncate(layer),
                }
            }
            let may_be_unsigned = steps.len() == 2 && steps[1].step == Step::ADMIT && steps[1].status.0 >= 400;
            // [PRC-1] [PRC-2]
            let Ends { whole, stopped } = ends(process, &steps, 0, may_be_unsigned);
            let fits = whole.contains(&steps.len()) || stopped.contains(&steps.len());
            let checked = check_process(opcode, &steps);
            let rule = checked.as_ref().err().map(ProcessError::rule);
            prop_assert_eq!(rule != Some("PRC-1"), fits, "{:?} {:?}", steps, checked);
            prop_assert!(fits || !unchanged);
            // Replacing the failing layer with any expected step must satisfy the grammar.
            if let Err(ProcessError::Unexpected { layer, step, expected }) = checked {
                prop_assert!(!expected.0.contains(&step));
                for step in expected.0 {
                    let mut other = steps[..layer].to_vec();
                    let flags = LayerFlags::SIGNED;
                    let status = Status::INTERNAL_ERROR;
                    other.push(StepTaken { step, status, flags, effect: None });
                    // The layer that allowed an unsigned origin may have been removed.
                    other[0].flags = flags;
                    let rule = check_process(opcode, &other).err().map(|error| error.rule());
                    prop_assert_ne!(rule, Some("PRC-1"));
                }
            }
        }
    }
}
