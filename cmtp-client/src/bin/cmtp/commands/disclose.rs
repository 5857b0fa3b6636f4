//! `cmtp disclose`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow, ensure};
use clap::Args;
use cmtp_base::files::{Existing, write_whole_with};
use cmtp_codec::fleet::Pin;
use cmtp_codec::stamp::StampFile;
use cmtp_codec::values::{Carrier, Pointer, ValueError};
use cmtp_codec::{Body, Layer, Link, Message, Name, Private, Replay, Withheld};
use cmtp_spec::{FieldIndex, Step, limits};
use cmtp_view::Input;
use cmtp_view::value::count;
use serde_json::json;

use crate::commands::{claim, verify};
use crate::did_web;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::stamps;
use crate::terminal;

/// Copy a saved exchange, revealing only selected private fields.
///
/// The copy verifies like the original, because no hash changes. Each withheld part leaves a salted
/// hash, which reveals nothing even if the value was only "yes" or "no". Bodies are withheld unless
/// you pass --body. Public fields (target, times, statuses, actors) are always visible. So is
/// the peer's seal in a forwarded exchange: the copy still passes `cmtp verify --peer`.
///
///   cmtp disclose response.cmtp --field args -o shown.cmtp
///   cmtp disclose response.cmtp --field x-age --field x-city --layer 0 -o shown.cmtp
///   cmtp disclose order.cmtp --value /status -o shown.cmtp
///   cmtp disclose response.cmtp --body -o shown.cmtp
///   cmtp verify shown.cmtp
///
/// A response's etag can reveal its body, so it is private. In a proof from an earlier release it is
/// public, and the copy withholds all headers of the response with it.
///
/// Without --field, all private fields are withheld. An unknown field name is an error that lists
/// the valid names.
///
/// The input of a duplex call is the request's body. With --field input-total, the copy reveals its
/// length and SHA-256, so it passes `cmtp verify --body` without containing the bytes.
///
/// Exit codes: 0 success, 2 usage error or unknown field, 4 verification failed.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Disclose {
    /// File from `cmtp call --save` or `cmtp audit show --save`.
    file: String,
    /// Private field to reveal; may be repeated.
    #[arg(long, value_name = "NAME")]
    field: Vec<String>,
    /// Value of a JSON response to reveal, such as /status; may be repeated. The route must list it under `values`.
    #[arg(long, value_name = "POINTER")]
    value: Vec<Pointer>,
    /// Apply --field and --body to this layer only; 0 is the request, with its input.
    #[arg(long, value_name = "N")]
    layer: Option<usize>,
    /// Reveal bodies.
    #[arg(long)]
    body: bool,
    /// File to write, replacing any existing file.
    #[arg(short, long, value_name = "FILE")]
    output: PathBuf,
    /// DID of the node to trust, did:web:DOMAIN, or the ID of a fleet [default: the known node, if there is only one]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin_or_fleet)]
    pin: Option<Pin>,
    #[command(flatten)]
    format: Format,
}

impl Disclose {
    pub(crate) fn run(self) -> Outcome {
        terminal::check_output("--output", &self.output)?;
        verify::check_known_nodes(self.pin.as_ref())?;
        let bytes = terminal::read_file(&self.file, limits::STORED_MAX)?;
        // Never pass on an invalid exchange.
        let replay = verify::replay(bytes, self.pin).map_err(|it| it.about(self.file.clone()))?;
        let mut withheld = self.withheld(&replay)?;
        for pointer in &self.value {
            let shown = value_field(&replay, pointer)?;
            withheld.retain(|it| *it != shown);
        }
        withheld.extend(layers_with_etag(&replay, &withheld));
        let copy = replay.withhold(&withheld).into_untrusted();
        let again = verify::replay_of(&copy, self.pin)?;
        // The copy must have the same verdict as the original.
        if again.verdict != replay.verdict {
            return Err(Failure::invalid(anyhow!("the copy is only {:?}", again.verdict)));
        }
        if again.forwarding() != replay.forwarding() {
            return Err(Failure::invalid(anyhow!("the copy would lose the peer's seal")));
        }
        write(&self.output, &copy)?;
        // The output may be a pipe.
        if self.output.symlink_metadata().is_ok_and(|it| it.is_file()) {
            copy_stamps(&self.file, &self.output.display().to_string(), &again)?;
        }
        let has_total =
            |it: &Replay| Input::of(&it.message.links).and_then(|it| it.total()).is_some();
        if self.body
            && self.layer.is_none_or(|it| it == 0)
            && !has_total(&again)
            && has_total(&replay)
        {
            terminal::say!(
                "cmtp: warning: part of the input is only hashed, so the copy fails `cmtp verify --body`; add --field input-total"
            );
        }
        let layers = || again.message.links.iter().filter_map(Link::layer);
        if withheld.iter().any(|it| matches!(it, Withheld::Body(_)))
            && layers().any(|layer| layer.value(FieldIndex::ETAG).is_some())
        {
            terminal::say!(
                "cmtp: warning: the copy shows the field etag; if that is a hash of the body, a reader can confirm a guess"
            );
        }
        let shown = layers().flat_map(fields).count();
        let (file, hidden) = (self.output.display().to_string(), withheld.len());
        let text = format!(
            "{file}: {} disclosed, {} withheld",
            count(shown, "private field", "private fields"),
            count(hidden, "part", "parts")
        );
        self.format
            .print(&text, &json!({ "file": file, "disclosed": shown, "withheld": hidden }))?;
        Ok(Exit::Success)
    }

    /// Returns the parts to withhold.
    fn withheld(&self, replay: &Replay) -> anyhow::Result<Vec<Withheld>> {
        let layers = || {
            let links = replay.message.links.iter().enumerate();
            links.filter_map(|(number, link)| Some((number, link.layer()?)))
        };
        if let Some(number) = self.layer {
            let count = replay.message.links.len();
            ensure!(
                layers().any(|(known, _)| known == number),
                "--layer {number}: no such layer, or it is withheld; there are layers 0 to {}",
                count.saturating_sub(1)
            );
        }
        let is_input = |number: usize| replay.message.links[number].step() == Step::INPUT;
        let is_selected = |number: usize| {
            self.layer.is_none_or(|wanted| wanted == number || wanted == 0 && is_input(number))
        };
        let wanted: BTreeSet<String> = self.field.iter().map(|it| it.to_lowercase()).collect();
        let present: BTreeSet<&str> = layers()
            .filter(|(number, _)| is_selected(*number))
            .flat_map(|(_, layer)| fields(layer))
            .map(Name::as_str)
            .collect();
        for name in &wanted {
            let listed: Vec<&str> = present.iter().copied().collect();
            let listed = if listed.is_empty() { "none".to_owned() } else { listed.join(", ") };
            ensure!(
                present.contains(name.as_str()),
                "--field {name}: no private field has that name; there are: {listed}"
            );
        }
        let mut withheld = Vec::new();
        for (number, layer) in layers() {
            for (position, private) in layer.private.iter().enumerate() {
                let Some(field) = private.field() else { continue };
                if !(is_selected(number) && wanted.contains(field.name.as_str())) {
                    withheld.push(Withheld::Field { layer: number, field: position });
                }
            }
            let has_body = matches!(layer.body, Body::Present { .. });
            if has_body && !(self.body && is_selected(number)) {
                withheld.push(Withheld::Body(number));
            }
        }
        Ok(withheld)
    }
}

/// [STO-9] Returns the response's head if it has a public `etag`, as in earlier releases, and a part of the
/// body is withheld. That is often a hash of the body. A head with a part to reveal stays.
fn layers_with_etag(replay: &Replay, withheld: &[Withheld]) -> Vec<Withheld> {
    let hides_body = withheld.iter().any(|it| matches!(it, Withheld::Body(number) if *number > 0));
    let is_hidden = |number: usize, layer: &Layer| {
        let hides = |(field, private): (usize, &Private)| {
            private.field().is_none()
                || withheld.contains(&Withheld::Field { layer: number, field })
        };
        let has_no_bytes = layer.data().is_none() || withheld.contains(&Withheld::Body(number));
        has_no_bytes && layer.private.iter().enumerate().all(hides)
    };
    let has_etag =
        |layer: &Layer| layer.public.iter().any(|it| it.name.index() == Some(FieldIndex::ETAG));
    let links =
        replay.message.links.iter().enumerate().filter(|(_, link)| link.step() == Step::SERVE);
    let heads = links.filter(|(number, link)| {
        hides_body && link.layer().is_some_and(|it| has_etag(it) && is_hidden(*number, it))
    });
    heads.map(|(number, _)| Withheld::Layer(number)).collect()
}

fn value_field(replay: &Replay, pointer: &Pointer) -> Outcome<Withheld> {
    let carrier = Carrier::of(&replay.message.links);
    let carrier =
        carrier.context("--value: the file is not a successful response of an HTTP API")?;
    match carrier.value(pointer) {
        Ok(field) => Ok(Withheld::Field { layer: carrier.number, field }),
        Err(error @ ValueError::Missing(_)) => Err(anyhow!(
            "--value {pointer}: {}; {}",
            terminal::printable(&error.to_string()),
            claim::NOT_LISTED
        )
        .into()),
        Err(error) => Err(Failure::invalid(anyhow!("--value {pointer}: {error}"))),
    }
}

/// Returns the names of a layer's visible private fields.
fn fields(layer: &Layer) -> impl Iterator<Item = &Name> {
    layer.private.iter().filter_map(|private| private.field()).map(|field| &field.name)
}

/// Gives the file `copy` the timestamps of `original`, which redaction leaves valid. It keeps its own.
fn copy_stamps(original: &str, copy: &str, replay: &Replay) -> anyhow::Result<()> {
    let read = |proof| {
        anyhow::Ok(
            stamps::read(proof)?.and_then(|it| StampFile::parse(&it).ok()).unwrap_or_default().0,
        )
    };
    let (mut all, own) = (read(original)?, read(copy)?);
    if all.is_empty() {
        return Ok(());
    }
    for stamp in own {
        if !all.contains(&stamp) && stamp.covering(replay).is_some() {
            all.push(stamp);
        }
    }
    let name = terminal::printable(&stamps::name_for(copy));
    anyhow::ensure!(
        all.len() as u64 <= limits::STAMPS_MAX,
        "{name} has too many timestamps to add those of the original"
    );
    stamps::write(copy, all)?;
    terminal::say!("cmtp: the copy's timestamps are in {name}");
    Ok(())
}

fn write(path: &Path, message: &Message) -> anyhow::Result<()> {
    write_whole_with(path, &|out| message.write_stored(out), Existing::Replace)
        .with_context(|| path.display().to_string())
}
