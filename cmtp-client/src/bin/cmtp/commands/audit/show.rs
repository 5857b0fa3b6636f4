//! `cmtp audit show`.

mod find;
mod note;
mod part;
mod view;

use std::path::PathBuf;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use clap::{Args, ValueEnum};
use cmtp_client::audit::search::Content;
use cmtp_client::{Existing, audit, write_whole};
use cmtp_client_audit::archive::Seeker;
use cmtp_codec::fleet::Pin;
use cmtp_codec::{LogInclusion, Unverified};
use cmtp_view::{Exchange, MaskDepth, mask_secrets};

use crate::commands::audit::bucket::{self, NodeChoice};
use crate::commands::audit::commits::Source;
use crate::commands::audit::show::find::{Found, Wanted, WantedAt, find, node_with};
use crate::commands::audit::show::part::Part;
use crate::commands::audit::show::view::{MASKED, View};
use crate::commands::verify;
use crate::exit::{Exit, Failure, Outcome};
use crate::terminal::{self, BodyOut};

/// Print or save the message of a journal entry.
///
/// Verifies the message, and prints its caller, request and response with their headers and bodies.
/// A compressed body is printed as text, and the text in server-sent events is joined.
/// ENTRY is a number from `cmtp audit search` or from a receipt, a message ID, or the link in the
/// header cmtp-proof. In a fleet, write NODE/ENTRY. Any entry of a message selects the whole message.
/// For an erased or expired message, it prints what remains. For an entry of the type config or policy,
/// it prints the node's configuration or policies.
///
/// A WebSocket or a full-duplex gRPC call is printed as the messages of both sides, and a streamed
/// upload as its length and SHA-256. --body request writes the caller's bytes as they were sent.
///
///   cmtp audit show archive --keys archive.keys 20
///   cmtp audit show archive --keys archive.keys 20 31 --json
///   cmtp audit show archive --keys archive.keys 20 --body request > order.json
///   cmtp audit show archive --keys archive.keys 20 --pin did:key:z6Mk… --save order.cmtp
///   cmtp audit show s3://evidence/prod 3/20 --pin fleet:z6Mk…
///
/// The output says whether you trust the node, but only `cmtp verify` reflects that in the exit
/// code.
///
/// Exit codes: 0 success, 1 the journal lacks the data for --save or --body, 2 no such message, 4
/// verification failed.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Show {
    #[command(flatten)]
    source: Source,
    /// Numbers of the entries, message IDs, or links to proofs.
    #[arg(value_name = "ENTRY")]
    entries: Vec<WantedAt>,
    /// DID of the node to trust, or the ID of a fleet [default: the known node, if there is only one]
    #[arg(long, value_name = "DID", value_parser = crate::did_web::parse_pin_or_fleet)]
    pin: Option<Pin>,
    /// Also save the message for `cmtp verify` and `cmtp inspect`, with its inclusion proof if it is
    /// logged. This replaces any existing file.
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
    /// Print only this body, unchanged, so also without decompressing it.
    #[arg(long, value_name = "SIDE", conflicts_with = "json")]
    body: Option<Side>,
    /// Print one JSON object per message.
    #[arg(long)]
    json: bool,
}

#[derive(Clone, Copy, ValueEnum)]
enum Side {
    Request,
    Response,
}

impl Show {
    pub(crate) fn run(mut self) -> Outcome {
        self.take_omitted_data();
        if self.entries.is_empty() {
            return Err(anyhow!("name an entry: cmtp audit show DATA-DIR ENTRY").into());
        }
        verify::check_known_nodes(self.pin.as_ref())?;
        if self.entries.len() > 1 && (self.save.is_some() || self.body.is_some()) {
            let count = self.entries.len();
            return Err(anyhow!("--save and --body take one entry, not {count}").into());
        }
        if let Some(path) = &self.save {
            terminal::check_output("--save", path)?;
        }
        let wanted = Vec::from_iter(self.entries.iter().map(|it| it.0));
        self.choose_node(&wanted)?;
        let archive = self.source.in_bucket()?.map(|it| bucket::only_node(&self.source.path, it));
        let mut seeker = archive.transpose()?.map(Seeker::new);
        let mut notes = Vec::new();
        let mut found = find(&self.source, seeker.as_mut(), &wanted, &mut notes)?;
        // A script may store the output of --body, such as a value of State.
        for found in found.iter_mut().filter(|_| self.body.is_none()) {
            let has_secret = mask_secrets(&mut found.links, MaskDepth::Decoded);
            found.has_clear_secret = has_secret && !found.is_masked;
            found.is_masked |= has_secret;
        }
        if !notes.is_empty() && (self.save.is_some() || self.body.is_some()) {
            return Err(
                anyhow!("--save and --body need a message, not the node's own entry").into()
            );
        }
        if found.len() > 1 && (self.save.is_some() || self.body.is_some()) {
            let entries: Vec<_> = found.iter().map(|it| it.request.index.to_string()).collect();
            return Err(anyhow!(
                "several messages have this ID; choose one of the entries {}",
                entries.join(", ")
            )
            .into());
        }
        for (number, note) in notes.iter().enumerate() {
            let gap = if number > 0 { "\n" } else { "" };
            match self.json {
                true => terminal::write_line(&terminal::Json(&note.json()).to_string())?,
                false => terminal::write_line(&format!("{gap}{}", note.text()))?,
            }
        }
        for (number, found) in found.iter().enumerate() {
            if notes.len() + number > 0 && !self.json {
                terminal::write_line("")?;
            }
            let about = format!("entry {}", found.request.index);
            self.show(found, seeker.as_mut()).map_err(|failure| failure.about(about))?;
        }
        Ok(Exit::Success)
    }

    /// Uses the default data directory if the first argument is an entry.
    fn take_omitted_data(&mut self) {
        let first = &self.source.path;
        // An archive's directory may be named like an entry, such as 2026.
        let is_source = first.is_dir() && !self.entries.is_empty();
        let entry = first.to_str().and_then(|it| it.parse().ok()).filter(|_| !is_source);
        if let Some((entry, data)) = entry.zip(super::omitted_data(first)) {
            self.entries.insert(0, entry);
            self.source.path = data;
        }
    }

    /// Limits the source to the node of a fleet that has the entries.
    fn choose_node(&mut self, wanted: &[Wanted]) -> Outcome<()> {
        let is_in_bucket = bucket::is_url(&self.source.path);
        let is_numbered = |it: &WantedAt| it.1.is_some() && matches!(it.0, Wanted::Entry(_));
        if !is_in_bucket && self.entries.iter().any(is_numbered) {
            return Err(
                anyhow!("NODE/ENTRY is for the archive of a fleet; pass only the entry").into()
            );
        }
        self.source.fleet = self.pin.and_then(Pin::fleet);
        let named = self.entries.iter().filter_map(|it| it.1).filter(|_| is_in_bucket);
        let mut nodes = self.source.node.into_iter().chain(named.map(NodeChoice::Number));
        self.source.node = match nodes.next() {
            Some(node) if nodes.any(|other| other != node) => {
                return Err(anyhow!(
                    "the arguments name several nodes; show the entries of each on their own"
                )
                .into());
            }
            None => node_with(&self.source, wanted)?,
            node => node,
        };
        Ok(())
    }

    fn show(&self, found: &Found, seeker: Option<&mut Seeker>) -> Outcome<()> {
        let report = found.stored.clone().map(|it| verify::report(it, self.pin)).transpose()?;
        let exchange = report.as_ref().map(|it| verify::valid(it, self.pin)).transpose()?;
        let view = View { found, exchange };
        match self.body {
            Some(Side::Request) => print_body(&view.request_part(), found)?,
            Some(Side::Response) => print_body(&view.response_part(), found)?,
            None if self.json => terminal::write_line(&terminal::Json(&view.json()).to_string())?,
            None => terminal::write_out(view.text().as_bytes())?,
        }
        if let Some(path) = &self.save {
            let stored = found.stored.as_ref().ok_or_else(|| {
                Failure::new(Exit::Rejected, anyhow!("nothing was saved, because {}", gap(found)))
            })?;
            let proved = exchange.and_then(|it| with_inclusion_proof(&self.source, seeker, it));
            let written = write_whole(path, proved.as_ref().unwrap_or(stored), Existing::Replace);
            written.with_context(|| format!("can't write {}", path.display()))?;
            if found.has_clear_secret {
                let path = path.display();
                terminal::say!("cmtp: warning: {path} has a password or a token in clear");
            }
        }
        Ok(())
    }
}

/// Returns the exchange as a file with its inclusion proof, if the log in `source` gives a valid one.
fn with_inclusion_proof(
    source: &Source,
    seeker: Option<&mut Seeker>,
    exchange: &Exchange,
) -> Option<Bytes> {
    let mut message = exchange.replay.message.clone();
    let receipt = message.seal.receipt.as_ref()?;
    let proof = match seeker {
        Some(seeker) => seeker.inclusion_proof(receipt.index()?)?,
        None => audit::inclusion_proof(&source.path, receipt)?,
    };
    message.seal.proof = Some(proof.to_string().into());
    // A damaged log must not make the file invalid.
    let root = message.seal.keys.as_ref()?.root;
    let proved = Unverified::new(message).verify(Some(&root)).ok()?;
    matches!(proved.standing, LogInclusion::Logged { .. }).then(|| proved.message.to_stored())
}

fn print_body(part: &Part<'_>, found: &Found) -> Outcome<()> {
    let cause =
        if part.layer.is_none() { Some(gap(found)) } else { part.missing.map(str::to_owned) };
    if let Some(cause) = cause {
        let error = anyhow!("the body is not in the journal, because {cause}");
        return Err(Failure::new(Exit::Rejected, error));
    }
    if part.input.as_ref().is_some_and(cmtp_view::Input::may_be_incomplete) {
        terminal::say!("cmtp: warning: the input has no last piece, so it may be incomplete");
    }
    if found.is_masked {
        terminal::say!("cmtp: warning: {MASKED}");
    }
    let mut out = BodyOut::new();
    out.write(part.body.as_deref().unwrap_or_default());
    Ok(out.end()?)
}

/// Returns the reason that a message lacks layers.
fn gap(found: &Found) -> String {
    match found.request.content {
        Content::Readable => "the message has not ended".to_owned(),
        content => format!("the message is {}", content.as_str()),
    }
}
