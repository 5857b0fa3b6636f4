//! `cmtp inspect`.

use std::io::{self, IsTerminal};
use std::path::Path;

use anyhow::{Context, bail};
use bytes::Bytes;
use clap::{Args, ColorChoice};
use cmtp_client::Style;
use cmtp_codec::fleet::Pin;
use cmtp_codec::{Link, Unverified};
use cmtp_spec::{binding, limits};
use cmtp_view::{Conversation, Cut, Exchange, Input, PeerEvidence, Unproved, partial_tree};
use data_encoding::HEXLOWER_PERMISSIVE;
use serde_json::json;

use crate::commands::verify;
use crate::commands::verify::{display, partial};
use crate::exit::{Exit, Outcome};
use crate::{did_web, terminal};

/// Show the layers of a saved exchange, with their authors, times and signers.
///
/// Reads a file, hexadecimal digits, or either of them from standard input, up to 1 GiB. For
/// invalid input, it prints the readable part, names the byte, layer and rule, and exits 4. It
/// shows whether you trust the node, but only `cmtp verify` reflects that in the exit code.
///
///   cmtp inspect response.cmtp
///   xxd -p response.cmtp | cmtp inspect -
///   cmtp inspect 89434d54500d0a1a00…
///   cmtp inspect response.cmtp --pin did:key:z6Mk… --json
///   cat response.cmtp | cmtp inspect
///   cmtp inspect chat.cmtp --messages
///
/// A streamed upload is shown with its length and SHA-256. A WebSocket or a full-duplex gRPC call is
/// shown as the messages of both sides: the first and the last 100, with up to 1,000 bytes each.
///
/// Each layer is graded as signed by caller, door or service, vouched by node (true if the node
/// is honest), or unproved (you do not trust the node). A forwarded request also has signed by
/// forwarder, and vouched by peer for the layers that the peer's own seal covers. Input has the
/// grade of its request, up to the last signature in the file.
///
/// Exit codes: 0 success, 2 no such file, 4 verification failed, 5 an incomplete .cmtp.part file, or
/// steps that break the protocol's rules.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Inspect {
    /// A file, hexadecimal digits, or - for standard input.
    #[arg(value_name = "FILE|HEX|-", default_value = "-")]
    input: String,
    /// DID of the node to trust, did:web:DOMAIN, or the ID of a fleet [default: the known node, if there is only one]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin_or_fleet)]
    pin: Option<Pin>,
    /// Print everything as JSON.
    #[arg(long)]
    json: bool,
    /// Print only the messages of a WebSocket or a full-duplex gRPC call: all of them in full, one per
    /// line.
    #[arg(long)]
    messages: bool,
}

impl Inspect {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        verify::check_known_nodes(self.pin.as_ref())?;
        let bytes = Bytes::from(self.read()?);
        let style = terminal::style(&io::stdout(), color);
        // Decoding would copy shared bytes, so an invalid file is read again instead.
        let is_file = self.input != "-" && Path::new(&self.input).is_file();
        let kept = (!is_file).then(|| bytes.clone());
        let report = verify::report_on(&self.input, bytes, self.pin)?;
        if let Some(exchange) = report.partial() {
            self.print_partial(exchange, style)?;
            return Ok(Exit::NotAuthentic);
        }
        if self.messages {
            let exchange = verify::valid(&report, self.pin)?;
            let unproved = exchange.unproved.map(|cause| format!("not authentic: {cause}"));
            self.print_messages(&exchange.replay.message.links, unproved)?;
            return Ok(Exit::Success);
        }
        let write_tree =
            |tree: String| terminal::write_out(terminal::fitted(&io::stdout(), tree).as_bytes());
        match (report.exchange.as_deref(), self.json) {
            (Some(exchange), true) => {
                terminal::write_message(&display::exchange_json(exchange, &report.verdict))?
            }
            (None, true) => terminal::write_message(&display::json(&report, self.pin))?,
            (Some(exchange), false) => {
                let known = display::known_node(exchange).map(|it| format!("signer   {it}\n"));
                write_tree(cmtp_client::tree(&exchange.replay, style))?;
                // A narrow terminal must not shorten the pin.
                terminal::write_out(known.unwrap_or_default().as_bytes())?;
            }
            (None, false) => {
                let bytes = match kept {
                    Some(bytes) => bytes,
                    None => Bytes::from(self.read()?),
                };
                write_tree(salvaged(&bytes, style))?;
            }
        }
        let exchange = verify::valid(&report, self.pin)?;
        if let Some(unproved @ Unproved::UnknownNode(_)) = exchange.unproved.filter(|_| !self.json)
        {
            eprintln!("cmtp: {}", display::missing(unproved));
        }
        // The tree knows only the key list in the file.
        let attestation = exchange.attestation();
        if let Some(revoked) = attestation.filter(|it| it.evidence() == PeerEvidence::Revoked) {
            eprintln!("cmtp: warning: {}", revoked.peer_text());
        }
        Ok(Exit::Success)
    }

    fn print_partial(&self, exchange: &Exchange, style: Style) -> anyhow::Result<()> {
        let links = &exchange.replay.message.links;
        let verdict = partial::headline(exchange);
        if self.messages {
            return self.print_messages(links, Some(verdict));
        }
        if !self.json {
            let tree = format!("{}verdict  {verdict}\n", partial_tree(links, style));
            return terminal::write_out(terminal::fitted(&io::stdout(), tree).as_bytes());
        }
        let caveats = exchange.full_caveats();
        let mut view =
            json!({ "verdict": partial::VERDICT.name(), "caveats": caveats, "file": self.input });
        partial::describe(exchange, &mut view);
        if let Some(input) = Input::of(links) {
            view["input"] = input.json();
        }
        if let Some(conversation) = Conversation::of(links) {
            view["conversation"] = conversation.json();
        }
        terminal::write_json(&view)
    }

    /// `verdict` is printed as a warning, for a file that is not authentic.
    fn print_messages(&self, links: &[Link], verdict: Option<String>) -> anyhow::Result<()> {
        let mut printed = Ok(());
        let notes = Conversation::each_message(links, usize::MAX, |message| {
            if printed.is_ok() {
                printed = terminal::write_line(&match self.json {
                    true => terminal::Json(&message.json()).to_string(),
                    false => message.to_string(),
                });
            }
        });
        let notes =
            notes.context("--messages: the file has no WebSocket or full-duplex gRPC call")?;
        let cut = Cut::of(links).map(|cut| cut.to_string());
        for note in notes.into_iter().chain(cut).chain(verdict) {
            terminal::say!("cmtp: warning: {note}");
        }
        printed
    }

    fn read(&self) -> anyhow::Result<Vec<u8>> {
        if self.input == "-" {
            if io::stdin().is_terminal() {
                bail!("no input; pass a file (cmtp inspect response.cmtp) or pipe one in");
            }
            let bytes = terminal::read_in(limits::STORED_MAX)?;
            return Ok(hexadecimal(&bytes).unwrap_or(bytes));
        }
        if Path::new(&self.input).exists() {
            return terminal::read_file(&self.input, limits::STORED_MAX);
        }
        match hexadecimal(self.input.as_bytes()) {
            Some(bytes) => Ok(bytes),
            None => bail!("{}: no such file, and not hexadecimal digits", self.input),
        }
    }
}

/// Formats the readable part of an invalid message.
fn salvaged(bytes: &Bytes, style: Style) -> String {
    if let Ok(message) = Unverified::from_stored(bytes.clone()) {
        let message = message.untrusted();
        return cmtp_client::untrusted_tree(&message.links, Some(&message.seal), style);
    }
    let links = cmtp_client::salvage(bytes);
    if links.is_empty() { String::new() } else { cmtp_client::untrusted_tree(&links, None, style) }
}

/// Decodes hexadecimal digits, ignoring whitespace.
fn hexadecimal(text: &[u8]) -> Option<Vec<u8>> {
    if text.starts_with(&binding::STORED_MAGIC) {
        return None;
    }
    let digits: Vec<u8> = text.iter().copied().filter(|byte| !byte.is_ascii_whitespace()).collect();
    if digits.is_empty() { None } else { HEXLOWER_PERMISSIVE.decode(&digits).ok() }
}
