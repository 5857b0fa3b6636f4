//! The subcommands, one module each.

pub(crate) mod audit;
pub(crate) mod bench;
pub(crate) mod call;
pub(crate) mod claim;
pub(crate) mod collect;
pub(crate) mod contract;
pub(crate) mod disclose;
pub(crate) mod door;
pub(crate) mod export;
pub(crate) mod group;
pub(crate) mod id;
pub(crate) mod inspect;
pub(crate) mod jetstream;
pub(crate) mod login;
pub(crate) mod ls;
pub(crate) mod manual;
pub(crate) mod name;
pub(crate) mod proofs;
pub(crate) mod prove;
pub(crate) mod publish;
pub(crate) mod services;
pub(crate) mod stamp;
pub(crate) mod state;
pub(crate) mod subscribe;
pub(crate) mod verify;
