//! `cmtp verify`.

pub(crate) mod claim;
mod container;
pub(crate) mod display;
mod expected_body;
mod expected_peer;
mod expected_request;
mod nodes;
mod page;
pub(crate) mod partial;
mod report;
mod timestamps;
mod trust;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::anyhow;
use bytes::Bytes;
use clap::{Args, ColorChoice};
use cmtp_codec::Replay;
use cmtp_codec::audit::SignedReport;
use cmtp_codec::claim::Claim;
use cmtp_spec::limits;
use cmtp_view::{ClaimReport, Expectations, Paint, evaluate};
use serde_json::json;

use crate::commands::verify::claim::ExpectedClaim;
use crate::commands::verify::container::ExpectedSigner;
use crate::commands::verify::expected_peer::ExpectedPeer;
use crate::commands::verify::expected_request::{ExpectedRequest, RequestMatcher};
pub(crate) use crate::commands::verify::nodes::TrustedNodes;
pub(crate) use crate::commands::verify::page::is_proof;
use crate::commands::verify::timestamps::TrustedAuthorities;
pub(crate) use crate::commands::verify::trust::{
    authentic, check_known_nodes, expectations, replay, replay_of, report, report_on, valid,
    valid_or_partial,
};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::{inclusion, terminal};

/// Verify a saved exchange, an export, a claim or an audit report offline.
///
/// Recomputes all hashes, and checks the signatures and the receipt. The verdict is one of:
///
///   authentic   (exit 0)  signed by a node that you trust, and unchanged since
///   consistent  (exit 5)  unchanged, but nothing ties it to a node that you trust, or its
///                         steps break the protocol's rules; anyone can create such a file
///   incomplete  (exit 5)  a .cmtp.part file, valid as far as it goes; --peer and
///                         --witnesses are not checked
///   invalid     (exit 4)  a check failed; the output names the layer or the seal
///
/// Without --pin, you trust a node only if it is the only one that you know. The output then has its
/// address.
///
/// A file with a step or an item that this version does not know exits 5 with "needs a newer
/// version".
///
/// A check that you asked for and that fails changes the verdict, also in the JSON: "not the response
/// to this request" exits 4, and "authentic, not witnessed" and the like exit 5.
///
/// The user, the request, the status, the time and the SHA-256 of the response follow, and each part
/// that the file withholds. The next line gives the exchange's status in the node's log: promised,
/// proved or witnessed. Each timestamp in FILE.stamp gets a line too. With -v or in a pipe, the output
/// also has the target, the names of secret headers and the grade of each layer.
///
/// For an .asice file from `cmtp export`, it checks the signature, the name and hash of each file, and
/// that the statement describes the proof in it. The verdict is then that of the proof. If you trust no
/// node yet, or the node has declared its key stolen, the verdict is "accepted" (exit 0) provided that
/// --export-roots confirms the export's signer.
///
/// For a streamed upload, a WebSocket or full-duplex gRPC, the output has the length and SHA-256 of
/// the caller's input. It also says if the file has only hashes of part of that input, or if the input
/// did not end.
///
/// For a forwarded request, two lines say which layers the node attests and which its peer attests.
/// Without a response from the peer, the file is only the node's claim; --peer rejects such a file.
///
/// For a file from `cmtp claim`, the output says what it shows and what it does not, and lists its
/// responses. It exits 5 unless all of them are authentic.
///
/// For a report from `cmtp audit verify --report`, pin the auditor's DID. The verdict and the exit code
/// are then the report's. It exits 4 for another signer, and 5 without a pin or for version 0.
///
/// For a reader without cmtp, --page writes a web page that verifies files offline in a browser.
///
///   cmtp call cmtp://127.0.0.1:4433/0xS:echo --data hi --save response.cmtp
///   cmtp verify response.cmtp
///   cmtp verify response.cmtp --pin did:key:z6Mk…
///   cmtp verify response.cmtp --pin did:web:example.com      fetches the key once, over HTTPS
///   cmtp verify response.cmtp --asked 0xS:echo --data hi     also check the request
///   cmtp verify $(cmtp proofs --last) -X DELETE --asked 'orders/v1/orders/7?force=1'
///   cmtp verify order.cmtp --response got.json               compare the response that you got
///   cmtp verify order.asice --export-roots ca.pem --tsa-roots roots.pem
///   cmtp verify upload.cmtp --body disk.img                  compare a file with the upload
///   cmtp verify paid.cmtp --pin did:key:z6MkA… --peer did:key:z6MkB…
///   cmtp verify response.cmtp --witnesses witnesses.policy
///   cmtp verify response.cmtp --tsa-roots roots.pem
///   cmtp verify response.cmtp --json | jq .verdict,.standing
///   cmtp verify --pin did:key:z6Mk… *.cmtp
///   cmtp verify funds.claim --pin did:key:z6MkA… --pin did:key:z6MkB… --for 'Oak Lettings, 81f3'
///   cmtp verify --page verify.html
///
/// Exits 2 if a file is missing. The node is not contacted, and need not exist any more.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Verify {
    /// Files from `cmtp call --save`, a proof link, `cmtp export` or `cmtp claim`, or - for standard input. With several,
    /// the worst result sets the exit code: 4, then 2, then 5.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    #[command(flatten)]
    nodes: TrustedNodes,
    /// Logs and witnesses to trust, as a C2SP tlog-policy file; exits 5 without their quorum.
    #[arg(long = "witnesses", value_name = "FILE")]
    policy: Option<PathBuf>,
    #[command(flatten)]
    authorities: TrustedAuthorities,
    #[command(flatten)]
    signer: ExpectedSigner,
    #[command(flatten)]
    peer: ExpectedPeer,
    #[command(flatten)]
    expected: ExpectedRequest,
    #[command(flatten)]
    claim: ExpectedClaim,
    /// Write the browser verifier to this file instead, replacing any existing file, and print its
    /// SHA-256. The page has no proof and no DID: its reader provides both.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["files", "pin", "policy", "key_list", "TrustedAuthorities", "ExpectedSigner", "ExpectedPeer", "ExpectedRequest", "ExpectedClaim"]
    )]
    page: Option<PathBuf>,
    /// On a terminal, also show the target, secret headers and the grade of each layer.
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    format: Format,
}

impl Verify {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        if let Some(path) = &self.page {
            return page::write(path, self.format);
        }
        self.nodes.check()?;
        self.authorities.check_files(&self.files)?;
        if self.files.iter().filter(|it| *it == "-").count() + self.expected.stdin_readers() > 1 {
            return Err(anyhow!(
                "standard input can be read only once; pass a file for the other input"
            )
            .into());
        }
        let matcher = self.expected.read(self.peer.peer).map_err(Failure::usage)?;
        each_file(&self.files, self.format, |file| self.verify_file(file, matcher.as_ref(), color))
    }

    fn verify_file(
        &self,
        file: &str,
        matcher: Option<&RequestMatcher<'_>>,
        color: ColorChoice,
    ) -> Outcome {
        let bytes = Bytes::from(match file {
            "-" => terminal::read_in(limits::STORED_MAX)?,
            path => terminal::read_file(path, limits::STORED_MAX)?,
        });
        if SignedReport::is_in(&bytes) {
            let has_checks = self.policy.is_some() || self.peer.peer.is_some();
            if has_checks || matcher.is_some() || self.claim.is_used() {
                return Err(
                    anyhow!("{file} is an audit report, to which only --pin applies").into()
                );
            }
            return report::verify(file, &bytes, &self.nodes.pin, self.format, color);
        }
        let export = match self.signer.open(file, &bytes)? {
            Ok(export) => export,
            Err(fault) => {
                return self.reject(
                    file,
                    "invalid",
                    &format!("{fault}; the export was changed or damaged"),
                );
            }
        };
        let bytes = export.as_ref().map_or(bytes, |it| it.container.proof.clone());
        let trusted = self.trusted(file, &bytes)?;
        if Claim::is_in(&bytes) {
            if matcher.is_some()
                || trusted.iter().any(|it| it.peer.is_some() || it.timestamps.roots.is_some())
            {
                return Err(anyhow!("{file} is a claim, to which --asked, --body, --response, --peer and --tsa-roots do not apply").into());
            }
            return self.report_claim(file, &self.claim.evaluate(file, &bytes, &trusted)?, color);
        }
        if self.claim.is_used() {
            return self.reject(file, "not a claim", "--for and --allow-repeats need one");
        }
        let check = |replay: &Replay| match matcher {
            Some(it) => it.check(&replay.message),
            None => Ok(()),
        };
        let (mut expected, pin) = self.nodes.choose(&trusted, file, &bytes);
        expected.request = Some(&check);
        expected.timestamps.of_export =
            export.as_ref().and_then(|it| it.container.signature.timestamp().cloned());
        let export = export.map(|it| it.check(&expected.timestamps));
        expected.is_exported = export.as_ref().is_some_and(|it| it.is_trusted());
        let report = evaluate(bytes, &expected);
        self.nodes.check_signer(&report)?;
        let content = report.valid().or(report.partial());
        let unchecked = report.partial().and(Some(UNCHECKED));
        let unchecked = unchecked.filter(|_| self.peer.peer.is_some() || self.policy.is_some());
        let uncompared =
            matcher.zip(content).and_then(|(it, exchange)| it.uncompared(&exchange.replay.message));
        let objection = uncompared
            .as_deref()
            .map(|cause| ("authentic, but the response was not compared", cause));
        let objection = export.as_ref().and_then(|it| it.objection()).or(objection);
        // The proof's own objection is the more serious one.
        let objection = objection.filter(|_| report.verdict.is_success());
        if self.format.json {
            let mut message = display::json(&report, pin);
            let view = &mut message.members;
            if let Some(exchange) = content {
                if self.peer.peer.is_some() {
                    view["peer_missing"] = json!(exchange.peer_missing);
                }
                if matcher.is_some() {
                    view["answers"] = json!(exchange.mismatch.is_none() && uncompared.is_none());
                }
            }
            if let Some(export) = &export {
                view["export"] = export.json();
            }
            if let Some((name, fault)) = objection {
                view["verdict"] = json!(name);
                view["fault"] = json!(fault);
            }
            if let Some(unchecked) = unchecked {
                view["unchecked"] = json!(unchecked);
            }
            if self.files.len() > 1 || expected.may_be_partial || report.partial().is_some() {
                view["file"] = json!(file);
            }
            terminal::write_message(&message)?;
        }
        let exchange = trust::readable(&report, pin).map_err(|it| it.about(file.to_owned()))?;
        if !self.format.json {
            let style = terminal::style(&io::stdout(), color);
            let headline = match objection {
                Some((name, fault)) => format!("{}: {fault}", style.paint(Paint::Yellow, name)),
                None => display::headline(&report.verdict, exchange, style),
            };
            let mut checked =
                matcher.map(|it| it.confirmations(&exchange.replay.message)).unwrap_or_default();
            // The verdict on a partial file does not say so.
            if checked.is_empty() && matcher.is_some() && report.partial().is_some() {
                checked.push("the request matches --asked".to_owned());
            }
            checked.extend(unchecked.map(str::to_owned));
            checked.extend(export.iter().flat_map(|it| it.lines()));
            let is_brief = !self.verbose && io::stdout().is_terminal();
            let view =
                display::Facts { verdict: &report.verdict, exchange, checked, is_brief, style };
            terminal::write_line(&format!("{headline}\n  {}", view.lines().join("\n  ")))?;
        }
        let is_success = report.verdict.is_success() && objection.is_none();
        Ok(if is_success { Exit::Success } else { Exit::NotAuthentic })
    }

    /// Exits 4 with this verdict, for a file whose exchange is not evaluated.
    fn reject(&self, file: &str, verdict: &str, fault: &str) -> Outcome {
        self.format.print_if_json(&json!({ "verdict": verdict, "fault": fault, "file": file }))?;
        Err(Failure::invalid(anyhow!("{file}: {verdict}: {fault}")))
    }

    /// Returns the expectations of `file` for each `--pin`, or else those for the known nodes.
    fn trusted(&self, file: &str, bytes: &Bytes) -> Outcome<Vec<Expectations<'static>>> {
        let mut all = self.nodes.expectations(bytes)?;
        let witnesses = self.policy.as_deref().map(inclusion::read_policy).transpose()?;
        let timestamps = self.authorities.options_for(file)?;
        let peer_list = self.peer.key_list()?.map(Arc::new);
        for expected in &mut all {
            expected.witnesses.clone_from(&witnesses);
            expected.timestamps = timestamps.clone();
            expected.peer = self.peer.peer;
            expected.key_lists.extend(peer_list.clone());
        }
        Ok(all)
    }

    fn report_claim(&self, file: &str, report: &ClaimReport, color: ColorChoice) -> Outcome {
        let mut json = report.json();
        if self.files.len() > 1 {
            json["file"] = json!(file);
        }
        self.format.print_if_json(&json)?;
        let text = claim::text(report, terminal::style(&io::stdout(), color));
        let (text, exit) = text.map_err(|it| it.about(file.to_owned()))?;
        if !self.format.json {
            terminal::write_line(&text)?;
        }
        Ok(exit)
    }
}

/// Runs `check` on each file, and returns the worst result. With several files, each gets a heading.
pub(crate) fn each_file(
    files: &[String],
    format: Format,
    check: impl Fn(&str) -> Outcome,
) -> Outcome {
    if let [file] = files {
        return check(file);
    }
    let mut exits = Vec::new();
    for file in files {
        if !format.json {
            terminal::write_line(&format!("{}:", terminal::printable(file)))?;
        }
        exits.push(check(file).unwrap_or_else(|failure| {
            failure.print();
            failure.exit()
        }));
    }
    let by_severity = [Exit::Invalid, Exit::Usage, Exit::NotAuthentic];
    Ok(by_severity.into_iter().find(|exit| exits.contains(exit)).unwrap_or(Exit::Success))
}

const UNCHECKED: &str = "a peer and witnesses are not checked in an incomplete file";
