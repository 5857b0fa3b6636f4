//! `cmtp contract`. See `cmtp-spec/spec/30-contracts.md`.

mod build;
mod call;
mod culprit;
mod manage;
mod new;
mod test;

use std::thread;

use anyhow::{Context, anyhow};
use clap::Subcommand;
use cmtp_client::contracts::ContractAction;

use crate::exit::Outcome;

/// Create, test, deploy and call contracts: WebAssembly modules that run on a node.
///
///   cmtp contract new greeter && cd greeter
///   cmtp contract test
///   cmtp contract deploy cmtp://127.0.0.1/greeter
///   cmtp contract call cmtp://127.0.0.1/greeter greet Ada
///
/// Exit codes: 0 success, 1 rejected by contract or node, 2 usage error, 3 connection or trust
/// error, 7 local error after the write.
#[derive(Subcommand)]
#[command(verbatim_doc_comment)]
pub(crate) enum Contract {
    New(new::New),
    Build(build::Build),
    Test(test::Test),
    Deploy(manage::Deploy),
    /// Send a contract a message that may change its storage.
    ///
    ///   cmtp contract call cmtp://127.0.0.1/greeter greet Ada --save greeted.cmtp
    ///   cmtp contract call cmtp://127.0.0.1/coin '{"burn":{"amount":"40"}}'
    ///
    /// Exit codes: 0 success, 1 rejected by contract or node, 2 usage error, 3 connection or trust
    /// error, 7 local error after the write.
    #[command(verbatim_doc_comment)]
    Call(call::Call),
    /// Query a contract without changing it.
    ///
    ///   cmtp contract query cmtp://127.0.0.1/greeter count
    ///
    /// Exit codes: 0 success, 1 rejected by contract or node, 2 usage error, 3 connection or trust
    /// error.
    #[command(verbatim_doc_comment)]
    Query(call::Call),
    /// Show a contract's address, owner, code, version, storage and declared reads, and any
    /// announced upgrade.
    ///
    ///   cmtp contract info cmtp://127.0.0.1/greeter
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error.
    #[command(verbatim_doc_comment)]
    Info(manage::ContractArgs),
    List(manage::ListContracts),
    Upgrade(manage::Upgrade),
    /// Pause a contract that you own; it still serves queries.
    ///
    ///   cmtp contract pause cmtp://127.0.0.1/greeter
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
    #[command(verbatim_doc_comment)]
    Pause(manage::ContractArgs),
    /// Resume a paused contract.
    ///
    ///   cmtp contract resume cmtp://127.0.0.1/greeter
    ///
    /// Exit codes: 0 success, 1 rejected by the node, 2 usage error, 3 connection or trust error,
    /// 7 local error after the write.
    #[command(verbatim_doc_comment)]
    Resume(manage::ContractArgs),
}

impl Contract {
    pub(crate) fn run(self) -> Outcome {
        match self {
            Self::New(new) => new.run(),
            Self::Build(build) => build.run(),
            Self::Test(test) => with_stack(|| test.run()),
            Self::Deploy(deploy) => deploy.run(),
            Self::Call(call) => call.run("0xAW"),
            Self::Query(call) => call.run("0xA"),
            Self::Info(named) => named.run(ContractAction::Info),
            Self::List(list) => list.run(),
            Self::Upgrade(upgrade) => upgrade.run(),
            Self::Pause(named) => named.run(ContractAction::Pause),
            Self::Resume(named) => named.run(ContractAction::Resume),
        }
    }
}

/// Runs `work` on a thread with enough stack for contracts.
pub(crate) fn with_stack(work: impl FnOnce() -> Outcome + Send) -> Outcome {
    thread::scope(|scope| {
        let thread = thread::Builder::new().stack_size(cmtp_contract::STACK);
        let thread = thread.spawn_scoped(scope, work).context("can't start a thread")?;
        thread.join().map_err(|_panic| anyhow!("the interpreter failed"))?
    })
}

/// The file that `build` writes in a contract's directory.
const MODULE: &str = "contract.wasm";
/// The file of calls that `test` runs.
const CALLS: &str = "calls.txt";
