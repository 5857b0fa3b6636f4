//! The nodes that the user trusts, for every command that reads a saved exchange.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::anyhow;
use bytes::Bytes;
use cmtp_client::{Home, HomeError, KnownKeys, KnownNodes};
use cmtp_client_audit::kept_roster;
use cmtp_codec::fleet::Pin;
use cmtp_codec::{Message, ProcessVerdict, PublicKey, Replay, Verified};
use cmtp_view::{
    Exchange, Expectations, ProofVerdict, Report, Unproved, evaluate, evaluate_message,
};

use crate::commands::verify::{display, partial};
use crate::exit::{Exit, Failure, Outcome};

/// Returns the nodes and key lists that this user trusts: `pin`, or else the known nodes.
pub(crate) fn expectations(pin: Option<impl Into<Pin>>) -> Outcome<Expectations<'static>> {
    let pin = pin.map(Into::into);
    let mut expected = pin.map(Expectations::of).unwrap_or_default();
    if let Some((fleet, home)) = expected.fleet.zip(Home::from_env().ok()) {
        expected.rosters.extend(kept_roster(&home, &fleet).map_err(Failure::usage)?.map(Arc::new));
    }
    if pin.is_none() {
        expected.known_nodes = known_nodes()?;
    }
    // [RCP-17] Unreadable lists count as missing.
    let stored = Home::from_env().ok().and_then(|home| KnownKeys::in_home(&home).all().ok());
    expected.key_lists = stored.unwrap_or_default();
    Ok(expected)
}

/// Verifies a saved exchange against `pin`, or else against the known nodes.
pub(crate) fn report(file: impl Into<Bytes>, pin: Option<impl Into<Pin>>) -> Outcome<Report> {
    Ok(evaluate(file, &expectations(pin)?))
}

/// Like [`report`], for the content of the file `name`, which may be partial.
pub(crate) fn report_on(name: &str, file: Bytes, pin: Option<Pin>) -> Outcome<Report> {
    let mut expected = expectations(pin)?;
    expected.may_be_partial = partial::has_name(name);
    Ok(evaluate(file, &expected))
}

/// Like [`report`], but fails unless the exchange is authentic or consistent.
pub(crate) fn replay(
    file: impl Into<Bytes>,
    pin: Option<impl Into<Pin>>,
) -> Outcome<Verified<Replay>> {
    let pin = pin.map(Into::into);
    Ok(valid(&report(file, pin)?, pin)?.replay.clone())
}

/// Like [`replay`], for the file that `message` would be saved as.
pub(crate) fn replay_of(
    message: &Message,
    pin: Option<impl Into<Pin>>,
) -> Outcome<Verified<Replay>> {
    let pin: Option<Pin> = pin.map(Into::into);
    Ok(valid(&evaluate_message(message, &expectations(pin)?), pin)?.replay.clone())
}

/// Returns the exchange of a report, if `cmtp verify` would exit 0. Otherwise it fails with that exit code.
pub(crate) fn authentic(report: &Report, pin: Option<Pin>) -> Outcome<&Exchange> {
    let exchange = valid(report, pin)?;
    if report.verdict.is_success() {
        return Ok(exchange);
    }
    let mut clauses = vec![display::cause(&report.verdict, pin)];
    clauses.extend(display::known_node(exchange));
    let error = anyhow!("{}: {}", report.verdict.name(), clauses.join("; "));
    Err(Failure::new(Exit::NotAuthentic, error))
}

/// Returns the exchange of a report, unless its verdict ends the command.
pub(crate) fn valid(report: &Report, pin: Option<Pin>) -> Outcome<&Exchange> {
    if report.verdict == partial::VERDICT {
        let cause = display::cause(&report.verdict, pin);
        return Err(Failure::new(Exit::NotAuthentic, anyhow!("incomplete: {cause}")));
    }
    valid_or_partial(report, pin)
}

/// Like [`valid`], but also returns the start of a stream.
pub(crate) fn valid_or_partial(report: &Report, pin: Option<Pin>) -> Outcome<&Exchange> {
    let exchange = readable(report, pin)?;
    if pin.is_some()
        && report.partial().is_some_and(|it| matches!(it.unproved, Some(Unproved::UnknownNode(_))))
    {
        return Err(Failure::invalid(anyhow!(
            "invalid: check the DID in --pin, because another node signed the file"
        )));
    }
    match &exchange.replay.process {
        ProcessVerdict::Breaks(deviation) => Err(Failure::new(
            Exit::NotAuthentic,
            anyhow!("{}; process violation: {deviation}", report.verdict),
        )),
        _ => Ok(exchange),
    }
}

/// Like [`valid_or_partial`], but also returns an exchange whose steps break the process.
pub(super) fn readable(report: &Report, pin: Option<Pin>) -> Outcome<&Exchange> {
    let verdict = &report.verdict;
    let exit = match (verdict, report.valid().or(report.partial())) {
        (ProofVerdict::NeedsNewerVersion(_), _) => Exit::NotAuthentic,
        (ProofVerdict::Mismatch(_), _) | (_, None) => Exit::Invalid,
        (_, Some(exchange)) => return Ok(exchange),
    };
    let start = match (verdict, report.partial()) {
        (ProofVerdict::Mismatch(_), Some(_)) => {
            "the file is incomplete, and the comparison failed: "
        }
        _ => "",
    };
    Err(Failure::new(exit, anyhow!("{}: {start}{}", verdict.name(), display::cause(verdict, pin))))
}

/// Fails if `known_nodes` is needed but unreadable, which must not be mistaken for an empty list.
pub(crate) fn check_known_nodes(pin: Option<&impl Into<Pin>>) -> Outcome<()> {
    if pin.is_none() {
        known_nodes().map_err(Failure::usage)?;
    }
    Ok(())
}

/// Loads the addresses of the known nodes. There are none without a home directory.
fn known_nodes() -> anyhow::Result<BTreeMap<PublicKey, Vec<String>>> {
    match Home::from_env() {
        Err(HomeError::Nowhere) => Ok(BTreeMap::new()),
        home => Ok(KnownNodes::load(&home?)?.addresses()?),
    }
}
