//! `cmtp verify` for a claim.

use anyhow::{anyhow, bail, ensure};
use bytes::Bytes;
use clap::Args;
use cmtp_client::{Paint, Style, text};
use cmtp_codec::claim::Claim;
use cmtp_spec::limits;
use cmtp_view::{
    ClaimContent, ClaimOptions, ClaimReport, ClaimVerdict, Expectations, evaluate_claim, printable,
};

use crate::exit::{Exit, Failure, Outcome};

/// The options that apply only to a claim.
#[derive(Args)]
pub(super) struct ExpectedClaim {
    /// Required for a claim: the text that you asked its maker to pass as --for. Exits 4 if the claim
    /// has a different text.
    #[arg(long = "for", value_name = "TEXT", value_parser = parse_reader)]
    reader: Option<String>,
    /// Accept a claim that counts several responses for the same path.
    #[arg(long)]
    allow_repeats: bool,
}

impl ExpectedClaim {
    /// Returns whether the user expects a claim, for which a proof must not pass.
    pub(super) const fn is_used(&self) -> bool {
        self.reader.is_some() || self.allow_repeats
    }

    /// Fails without `--for`, so that a claim cannot pass for a proof, or for another reader's.
    pub(super) fn evaluate(
        &self,
        name: &str,
        file: &Bytes,
        trusted: &[Expectations<'_>],
    ) -> anyhow::Result<ClaimReport> {
        if let (None, Ok(claim)) = (&self.reader, Claim::from_bytes(file)) {
            bail!(
                "{name} is a claim; pass the text that you asked for as --for. It says that it is for: {}",
                printable(&claim.reader)
            );
        }
        let mut options = ClaimOptions::default();
        options.reader.clone_from(&self.reader);
        options.allows_repeats = self.allow_repeats;
        Ok(evaluate_claim(file, trusted, &options))
    }
}

/// Returns the text for a claim and the exit code, unless its verdict ends the command.
pub(super) fn text(report: &ClaimReport, style: Style) -> Outcome<(String, Exit)> {
    let (name, cause) = (report.verdict.name(), printable(&report.verdict.cause()));
    let content = match (&report.verdict, &report.content) {
        (ClaimVerdict::NeedsNewerVersion(_), _) => {
            return Err(Failure::new(Exit::NotAuthentic, anyhow!("{name}: {cause}")));
        }
        (ClaimVerdict::OtherReader, Some(content)) => {
            return Err(Failure::invalid(anyhow!(
                "{name}: {cause}. It is for: {}",
                printable(&content.reader)
            )));
        }
        (_, None) => {
            return Err(Failure::invalid(anyhow!(
                "{name}: {cause}; the claim was changed or damaged"
            )));
        }
        (_, Some(content)) => content,
    };
    let statement = printable(&content.statement());
    let not_proved = |advice: &str| {
        let headline =
            format!("{}: {cause}{advice}", style.paint(Paint::Yellow, "claim not proved"));
        (vec![headline, format!("it says that {statement}")], Exit::NotAuthentic)
    };
    let (mut lines, exit) = match report.verdict {
        ClaimVerdict::Authentic => (
            vec![format!("{}: {statement}", style.paint(Paint::Green, "authentic claim"))],
            Exit::Success,
        ),
        ClaimVerdict::Repeated(..) => not_proved("; --allow-repeats accepts that"),
        _ if content.responses.iter().any(|it| it.signer.is_none()) => {
            not_proved("; get each node's DID from its operator, and pass it with --pin")
        }
        _ => not_proved(""),
    };
    lines.push(content.limits().to_owned());
    lines.extend(content.caveats().iter().map(|it| style.paint(Paint::Yellow, &printable(it))));
    lines.extend(details(content));
    Ok((lines.join("\n  "), exit))
}

/// Returns a line for the reader, and lines for each response.
pub(crate) fn details(content: &ClaimContent) -> Vec<String> {
    let mut lines = vec![format!("made for: {}", printable(&content.reader))];
    for (response, number) in content.responses.iter().zip(1..) {
        lines.push(format!("response {number}: {}", printable(&response.request)));
        lines.extend(
            response
                .rows()
                .iter()
                .map(|(label, text)| format!("  {label:<9}  {}", printable(text))),
        );
    }
    lines
}

/// Parses `--for`, so that texts that look equal are equal.
pub(crate) fn parse_reader(typed: &str) -> anyhow::Result<String> {
    let reader = text::name(typed);
    let max = limits::CLAIM_READER_MAX;
    ensure!((1..=max).contains(&(reader.len() as u64)), "expected a text of 1 to {max} bytes");
    Ok(reader.to_string())
}
