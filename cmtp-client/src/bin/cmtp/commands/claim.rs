//! `cmtp claim`.

use std::path::PathBuf;

use anyhow::{Context, anyhow, bail, ensure};
use clap::{ArgGroup, Args};
use cmtp_base::entropy;
use cmtp_client::{Existing, Home, write_whole};
use cmtp_codec::PublicKey;
use cmtp_codec::claim::{Bounds, Claim, Excerpt, ExcerptError, ProveError};
use cmtp_codec::values::{Decimal, Pointer, ValueError};
use cmtp_spec::limits;
use cmtp_view::{ClaimOptions, ClaimVerdict, evaluate_claim, printable};
use serde_json::json;

use crate::commands::verify;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::{terminal, unlocked};

/// Prove that an amount or a sum is within bounds, without revealing it.
///
/// The amounts come from saved responses of APIs whose routes list them under `amounts`. The claim
/// shows each request, its caller and its time, but no body. No node is contacted. Anyone can check
/// the claim offline, with `cmtp verify` or its page.
///
///   cmtp claim savings.cmtp checking.cmtp --sum /balance --at-least 10000 --show /currency --for 'Oak Lettings, 81f3' -o funds.claim
///   cmtp verify funds.claim --pin did:key:z6Mk… --for 'Oak Lettings, 81f3'
///
/// Several claims with different bounds narrow down the amount. This is a zero-knowledge proof of
/// addition and comparison, and has had no outside audit.
///
/// Exit codes: 0 success, 1 the claim is false, 2 usage error, 4 a proof is invalid, 5 it is not authentic.
#[derive(Args)]
#[command(verbatim_doc_comment, group = ArgGroup::new("bound").required(true).multiple(true))]
pub(crate) struct MakeClaim {
    /// Files from `cmtp call --save`, `cmtp proofs` or a proof link.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// JSON Pointer of the amount, such as /balance. If it is repeated, the sum includes each of these
    /// amounts that a response contains.
    #[arg(long, required = true, value_name = "POINTER")]
    sum: Vec<Pointer>,
    /// Lower bound, such as 10000 or -12.50.
    #[arg(long, group = "bound", value_name = "NUMBER", allow_hyphen_values = true)]
    at_least: Option<Decimal>,
    /// Upper bound.
    #[arg(long, group = "bound", value_name = "NUMBER", allow_hyphen_values = true)]
    at_most: Option<Decimal>,
    /// Value to reveal, such as /currency; may be repeated. The route must list it under `values`.
    #[arg(long, value_name = "POINTER")]
    show: Vec<Pointer>,
    /// Text that the claim's reader has chosen, such as a name and a reference. It keeps others from reusing the claim.
    #[arg(long = "for", value_name = "TEXT", value_parser = verify::claim::parse_reader)]
    reader: String,
    /// Count several responses for the same path. The reader must allow that too.
    #[arg(long)]
    allow_repeats: bool,
    /// File to write, replacing an earlier claim.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    #[command(flatten)]
    format: Format,
}

impl MakeClaim {
    pub(crate) fn run(self) -> Outcome {
        self.check_options()?;
        let mut excerpts = Vec::new();
        let mut nodes = Vec::new();
        for file in &self.files {
            let (excerpt, node) = self.read(file).map_err(|it| it.about(file.clone()))?;
            excerpts.push(excerpt);
            nodes.extend(node.filter(|it| !nodes.contains(it)));
        }
        let listed = self
            .sum
            .iter()
            .map(|it| ("--sum", it))
            .chain(self.show.iter().map(|it| ("--show", it)));
        for (option, pointer) in listed {
            if !excerpts.iter().any(|it| it.has(pointer)) {
                return Err(
                    anyhow!("{option} {pointer}: no response has that; {NOT_LISTED}").into()
                );
            }
        }
        let file = self.prove(&excerpts)?.to_bytes().into();
        // The reader will pin these nodes.
        let trusted = nodes
            .into_iter()
            .map(|it| verify::expectations(Some(it)))
            .collect::<Outcome<Vec<_>>>()?;
        let mut options = ClaimOptions::default();
        options.reader = Some(self.reader.clone());
        options.allows_repeats = self.allow_repeats;
        let report = evaluate_claim(&file, &trusted, &options);
        let cause = printable(&report.verdict.cause());
        let content = match (report.verdict, report.content) {
            (ClaimVerdict::Authentic, Some(content)) => content,
            (ClaimVerdict::Repeated(..), _) => {
                return Err(anyhow!("{cause}; remove one, or pass --allow-repeats").into());
            }
            _ => {
                return Err(Failure::new(
                    Exit::NotAuthentic,
                    anyhow!("{cause}; call again, or add an inclusion proof with `cmtp prove`"),
                ));
            }
        };
        let name = self.output.display().to_string();
        write_whole(&self.output, &file, Existing::Replace).with_context(|| name.clone())?;
        let mut lines = vec![printable(&format!("{name}: {}", content.statement()))];
        lines.extend(verify::claim::details(&content));
        lines.extend(
            content.caveats().iter().map(|it| format!("the reader is warned: {}", printable(it))),
        );
        let mut json = content.json();
        json["file"] = json!(name);
        self.format.print(&lines.join("\n  "), &json)?;
        Ok(Exit::Success)
    }

    fn check_options(&self) -> anyhow::Result<()> {
        terminal::check_output("--output", &self.output)?;
        ensure!(
            !verify::is_proof(&self.output),
            "--output would replace a proof; pass another name"
        );
        let max = limits::CLAIM_RESPONSES_MAX;
        ensure!(self.files.len() as u64 <= max, "a claim has at most {max} responses");
        Ok(())
    }

    /// Returns the part of a proof that the claim shows, and its node.
    fn read(&self, file: &str) -> Outcome<(Excerpt, Option<PublicKey>)> {
        let report =
            verify::report(terminal::read_file(file, limits::STORED_MAX)?, None::<PublicKey>)?;
        let exchange = verify::valid(&report, None)?;
        let amounts = Vec::from_iter(self.sum.iter().map(Pointer::as_str)).join(" or ");
        let excerpt =
            Excerpt::new(&exchange.replay, &self.sum, &self.show).map_err(
                |error| match &error {
                    ExcerptError::Value(ValueError::Missing(_)) => Failure::usage(anyhow!(
                        "no amount {amounts}: {}; {NOT_LISTED}",
                        printable(&error.to_string())
                    )),
                    ExcerptError::Value(_) => Failure::invalid(error),
                    _ => Failure::usage(error),
                },
            )?;
        Ok((excerpt, exchange.node))
    }

    fn prove(&self, excerpts: &[Excerpt]) -> Outcome<Claim> {
        let mut seed = [0; 32];
        entropy::fill(&mut seed).map_err(Failure::usage)?;
        let bounds = Bounds { lower: self.at_least, upper: self.at_most };
        let (mut claim, checked) = Claim::prove(self.reader.clone(), bounds, excerpts, &seed)
            .map_err(|error| match error {
                ProveError::Below | ProveError::Above => Failure::new(Exit::Rejected, error),
                _ => Failure::usage(error),
            })?;
        sign(&mut claim, &checked.signers)?;
        Ok(claim)
    }
}

/// Signs with the persona of each caller.
fn sign(claim: &mut Claim, callers: &[PublicKey]) -> anyhow::Result<()> {
    if callers.is_empty() {
        return Ok(());
    }
    let keys = unlocked::persona_keys(&Home::from_env()?)?;
    for caller in callers {
        let persona = keys.iter().flat_map(|keys| keys.personas()).find(|it| it.did() == *caller);
        let Some((keys, persona)) = keys.as_ref().zip(persona) else {
            bail!(
                "a response went to {caller}, which is none of your personas; only its caller can make a claim from it"
            );
        };
        keys.identity(Some(persona.name().as_str()))?.sign_claim(claim);
    }
    Ok(())
}

/// The advice for a pointer that a proof lacks.
pub(crate) const NOT_LISTED: &str = "the route must list it, under `amounts` for --sum and otherwise under `values`. The node \
    skips a slow, large or compressed body, and an amount that is not a plain number within `decimals`. If the proof is older \
    than that setting, call again";
