//! Cedar policies, which restrict what a token's scope allows: `cmtp-spec/spec/23-policies.md`.
//!
//! A node evaluates them for each request, and an auditor repeats the evaluation with the same
//! code. The same policies and input always give the same decision. This module has no knowledge of
//! tokens, connections or time.
//!
//! Start from [`Policies`] and [`Question`]. [`Decider`] adds a cache.

pub use cmtp_policy::{
    Action, DEFAULT_POLICIES, Decider, Decision, DoorPolicy, GrantedBy, IS_BUILT_IN, Misspelling,
    Policies, PolicyError, Question, Readings, Subject, SubjectTooLarge, UnknownGrant, User,
    for_every_caller, is_judged, is_policy_file, passed_over, read_policy_folder,
};
