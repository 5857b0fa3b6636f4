//! A message as a tree of layers, for terminals.

use std::fmt::Write;

use cmtp_codec::{
    Body, Chain, Digest, Field, Grade, KeyList, Layer, Link, Private, ProcessVerdict, Replay, Seal,
    Verdict,
};
use cmtp_spec::{FieldIndex, LayerFlags, Status, Step};

use crate::attestation::Attestation;
use crate::body_text::BodyFormat;
use crate::call::{Call, CallBody};
use crate::conversation::Conversation;
use crate::cut::Cut;
use crate::http::{HttpRequest, SecretNames, is_http_dispatch};
use crate::input::Input;
use crate::layers::{LayerGrades, Listed, listed_layers, omitted_text};
use crate::postdated::Postdated;
use crate::report::Unproved;
use crate::status::StatusText;
use crate::value;

/// Plain or coloured output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// Plain text.
    Plain,
    /// Text with ANSI escape sequences.
    Coloured,
}

impl Style {
    /// Applies `paint` to `text` if this style has colours. Escape peer data with
    /// [`printable`](crate::printable) first.
    pub fn paint(self, paint: Paint, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            Self::Coloured => format!("\x1b[{}m{text}\x1b[0m", paint as u8),
        }
    }
}

/// A text attribute, as a Select Graphic Rendition code (ECMA-48 section 8.3.117).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Paint {
    /// A heading.
    Bold = 1,
    /// Machine-readable detail, such as hashes.
    Dim = 2,
    /// Failed or invalid.
    Red = 31,
    /// A valid signature by the author, or a positive verdict.
    Green = 32,
    /// Unproved.
    Yellow = 33,
    /// Attested by the node only.
    Cyan = 36,
}

impl Paint {
    /// Returns the colour of a grade: green if signed by the author, cyan if attested by the node,
    /// yellow if unproved.
    pub const fn of(grade: Grade) -> Self {
        match grade {
            Grade::SignedByCaller | Grade::SignedByService => Self::Green,
            Grade::VouchedByNode => Self::Cyan,
            Grade::Unproved => Self::Yellow,
        }
    }
}

/// Renders a verified message as a tree, with a branch for each layer, the seal and the verdict.
/// A duplex call also has its input and its conversation, and a long one is abridged.
///
/// Message content is escaped, so the result is safe to print on a terminal.
///
/// ```no_run
/// # fn example(replay: &cmtp_codec::Replay) {
/// eprint!("{}", cmtp_view::tree(replay, cmtp_view::Style::Plain));
/// # }
/// ```
pub fn tree(replay: &Replay, style: Style) -> String {
    let mut tree = Tree::new(style);
    let message = &replay.message;
    tree.title(&message.links);
    let grades = LayerGrades::of(replay);
    for listed in listed_layers(&message.links) {
        match listed {
            Listed::Layer(number, link) => {
                tree.link(number, link, replay.heads.get(number), Some(grades));
            }
            Listed::Omitted(run) => tree.line(&format!("├─ {}", omitted_text(&run))),
        }
    }
    tree.seal(&message.seal);
    tree.verdict(replay, None);
    if let Some(caveat) = Postdated::caveat(message) {
        tree.line(&format!("time     {}", tree.paint(Paint::Yellow, caveat)));
    }
    if let Some(request) = HttpRequest::of(message) {
        tree.line(&format!("request  {request}"));
    }
    if let Some(door) = replay.door() {
        tree.line(&format!("user     {door}"));
    }
    if let Some(names) = SecretNames::of(message).text() {
        tree.line(&format!("secrets  sent, but not part of the evidence: {names}"));
    }
    tree.content(&message.links);
    tree.out
}

/// Renders the sealed start of a message like [`tree`], but without grades, seal and verdict.
pub fn partial_tree(links: &[Link], style: Style) -> String {
    let mut tree = Tree::new(style);
    tree.title(links);
    for listed in listed_layers(links) {
        match listed {
            Listed::Layer(number, link) => tree.link(number, link, None, None),
            Listed::Omitted(run) => tree.line(&format!("├─ {}", omitted_text(&run))),
        }
    }
    if let Some(request) = HttpRequest::of_links(links) {
        tree.line(&format!("request  {request}"));
    }
    tree.content(links);
    tree.out
}

/// Renders the readable parts of an unverified or invalid message.
pub fn untrusted_tree(links: &[Link], seal: Option<&Seal>, style: Style) -> String {
    let mut tree = Tree::new(style);
    tree.title(links);
    let mut chain = Some(Chain::default());
    for (number, link) in links.iter().enumerate() {
        // Hashes are shown up to the first layer that breaks the chain.
        let head = chain.as_mut().and_then(|chain| chain.push(link).ok());
        if head.is_none() {
            chain = None;
        }
        tree.link(number, link, head.as_ref(), None);
    }
    if let Some(seal) = seal {
        tree.seal(seal);
    }
    tree.out
}

/// Returns the `cause` of a consistent verdict, or else a text that fits every cause.
pub(crate) fn unproved_text(cause: Option<Unproved>) -> String {
    cause.map_or_else(|| "no trusted key attests the seal".to_owned(), |it| it.to_string())
}

/// A branch of a tree: a layer, the seal or the verdict.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Branch {
    pub(crate) title: String,
    /// Names and values.
    pub(crate) items: Vec<(String, String)>,
}

pub(crate) struct Tree {
    out: String,
    style: Style,
    /// Whether an earlier layer passed the request to an HTTP service, or `None` if that is withheld.
    is_http: Option<bool>,
    pub(crate) branches: Vec<Branch>,
}

impl Tree {
    pub(crate) const fn new(style: Style) -> Self {
        Self { out: String::new(), style, is_http: Some(false), branches: Vec::new() }
    }

    fn title(&mut self, links: &[Link]) {
        let origin = links.first().and_then(Link::layer);
        let target = origin.and_then(|origin| origin.text(FieldIndex::TARGET));
        let target = target.map_or("(origin withheld)".to_owned(), value::printable);
        let target = self.paint(Paint::Bold, &target);
        self.line(&format!("message {target}"));
    }

    /// Adds the decoded bodies, the cut, the input and the conversation, if the message has them.
    fn content(&mut self, links: &[Link]) {
        let call = Call::of(links);
        self.decoded("sent", &call.request_body());
        self.decoded("response", &call.response_body());
        if let Some(cut) = Cut::of(links) {
            self.line(&format!("end      {}", self.paint(Paint::Yellow, &cut.to_string())));
        }
        if let Some(input) = Input::of(links) {
            self.line(&format!("input    {input}"));
            for caveat in input.caveats() {
                self.line(&format!("input    {}", self.paint(Paint::Yellow, caveat)));
            }
        }
        for line in Conversation::of(links).iter().flat_map(Conversation::lines) {
            self.line(&line);
        }
    }

    /// Adds the start of a body that its layers do not show as text, because it is compressed or a stream of events.
    fn decoded(&mut self, name: &str, body: &CallBody<'_>) {
        let encoding = body.content_encoding();
        let format =
            BodyFormat { content_type: body.content_type(), content_encoding: encoding.as_deref() };
        // Reading a run copies it.
        if !format.is_coded_or_events() {
            return;
        }
        let Some(run) = body.runs().next().filter(|run| !run.follows_gap) else { return };
        let rest = if body.is_withheld() { ", before a withheld part" } else { "" };
        if let Some(coding) = run.text.coding() {
            let preview = value::preview(run.text.decoded());
            self.line(&format!(
                "{name:8} decoded from {}{rest}: {preview}",
                value::printable(coding)
            ));
        }
        if let Some(joined) = run.text.joined() {
            let events = value::count(joined.events as u64, "event", "events");
            let preview = value::preview(joined.labelled().as_bytes());
            self.line(&format!("{name:8} joined from {events}{rest}: {preview}"));
        }
        if let Some(note) = run.note().filter(|_| encoding.is_some()) {
            self.line(&format!("{name:8} {note}"));
        }
    }

    pub(crate) fn link(
        &mut self,
        number: usize,
        link: &Link,
        head: Option<&Digest>,
        grades: Option<LayerGrades<'_>>,
    ) {
        if link.step() == Step::DISPATCH {
            self.is_http = link.layer().map(|_| is_http_dispatch(link));
        }
        let mut title = self.paint(Paint::Bold, &format!("{number} {}", link.step()));
        if link.status() != Status::NONE {
            let paint =
                if link.status() >= Status::BAD_REQUEST { Paint::Red } else { Paint::Green };
            let status = StatusText::of_cut_write(link)
                .unwrap_or_else(|| StatusText::of_link(link, self.is_http))
                .to_string();
            let _infallible = write!(title, "  {}", self.paint(paint, &status));
        }
        let _infallible =
            write!(title, "  {}  {}", value::short(&link.actor()), value::time(link.time()));
        if let Some(grades) = grades {
            let grade = self.paint(Paint::of(grades.grade(number)), grades.label(number));
            let _infallible = write!(title, "  {grade}");
        }
        self.branch("├─", title);
        let flags = LayerFlags::ALL.iter().filter(|flag| link.flags().0 & flag.0 != 0);
        let flags: Vec<_> = flags.map(ToString::to_string).collect();
        if !flags.is_empty() {
            self.item("│", "flags", &flags.join(" "));
        }
        match link.layer() {
            Some(layer) => self.layer(layer),
            None => {
                let withheld = self.paint(Paint::Yellow, "withheld, but for its core");
                self.item("│", "layer", &withheld);
            }
        }
        if let Some(head) = head {
            let head = self.paint(Paint::Dim, &head.to_string());
            self.item("│", "hash", &head);
        }
    }

    fn layer(&mut self, layer: &Layer) {
        // [FLD-7] A field that belongs to another step has no effect in this layer.
        let counts = |field: &Field| match field.counts_in(layer.step) {
            true => "",
            false => " (does not count here)",
        };
        for field in &layer.public {
            let name = format!("{}{}", field.name, counts(field));
            self.item("│", &name, &value::text(field));
        }
        for private in &layer.private {
            match private {
                Private::Disclosed { field, .. } => {
                    let name = format!("{} (private){}", field.name, counts(field));
                    self.item("│", &name, &value::text(field));
                }
                Private::Withheld(leaf) => {
                    let withheld = self.paint(Paint::Yellow, &format!("withheld, leaf {leaf}"));
                    self.item("│", "(private)", &withheld);
                }
            }
        }
        match &layer.body {
            Body::Absent => {}
            Body::Present { data, .. } => {
                let text = format!("{} bytes  {}", data.len(), value::preview(data));
                self.item("│", "body", text.trim_end());
            }
            Body::Withheld(hash) => {
                let withheld = self.paint(Paint::Yellow, &format!("withheld, hash {hash}"));
                self.item("│", "body", &withheld);
            }
        }
    }

    pub(crate) fn seal(&mut self, seal: &Seal) {
        let title = self.paint(Paint::Bold, "seal");
        self.branch("└─", format!("{title}  {}", value::short(&seal.key)));
        let hash = self.paint(Paint::Dim, &seal.hash.to_string());
        self.item(" ", "F", &hash);
        if let Some(receipt) = &seal.receipt {
            self.item(" ", "R0", &value::receipt(receipt));
        }
        if let Some(keys) = &seal.keys {
            self.item(" ", "keys", &value::key_list(keys));
        }
        let marks = [
            (seal.unlogged, "unlogged"),
            (seal.recorded, "recorded"),
            (seal.body_unread, "body-unread"),
            (seal.heads.is_some(), "heads"),
            (seal.proof.is_some(), "proof"),
        ];
        let marks: Vec<_> = marks.into_iter().filter_map(|(is, mark)| is.then_some(mark)).collect();
        if !marks.is_empty() {
            self.item(" ", "items", &marks.join(" "));
        }
    }

    /// `cause` is the reason that the message is not authentic, if a verifier has found one.
    pub(crate) fn verdict(&mut self, replay: &Replay, cause: Option<Unproved>) {
        let (paint, text) = match (replay.overall_verdict(), &replay.message.seal.keys) {
            (Verdict::Authentic, Some(KeyList { root, .. })) => {
                (Paint::Green, format!("authentic: {root} promised it"))
            }
            (Verdict::Authentic, None) => (Paint::Green, "authentic".to_owned()),
            (Verdict::Consistent, _) if replay.verdict == Verdict::Authentic => (
                Paint::Yellow,
                format!("consistent, not authentic: {}", Unproved::ProcessViolation),
            ),
            (Verdict::Consistent, _) => {
                (Paint::Yellow, format!("consistent, not authentic: {}", unproved_text(cause)))
            }
        };
        let verdict = self.paint(paint, &text);
        self.branches.push(Branch { title: format!("verdict  {verdict}"), items: Vec::new() });
        self.line(&format!("verdict  {verdict}"));
        let process = match &replay.process {
            ProcessVerdict::Follows => "follows its opcode".to_owned(),
            ProcessVerdict::NotChecked => "not checked: the opcode is withheld".to_owned(),
            ProcessVerdict::Breaks(deviation) => {
                self.paint(Paint::Red, &format!("broken: {deviation}"))
            }
        };
        self.line(&format!("process  {process}"));
        self.note("process", &process);
        if let Some(attestation) = Attestation::of(replay) {
            for (name, text) in
                [("forward", attestation.forwarder_text()), ("peer", attestation.peer_text())]
            {
                self.line(&format!("{name:8} {text}"));
                self.note(name, &text);
            }
        }
    }

    fn branch(&mut self, mark: &str, title: String) {
        self.line(&format!("{mark} {title}"));
        self.branches.push(Branch { title, items: Vec::new() });
    }

    /// Adds an item to the last branch without printing it in the tree.
    pub(crate) fn note(&mut self, name: &str, text: &str) {
        if let Some(branch) = self.branches.last_mut() {
            branch.items.push((name.to_owned(), text.to_owned()));
        }
    }

    fn item(&mut self, branch: &str, name: &str, text: &str) {
        self.note(name, text);
        self.line(&format!("{branch}    {name:NAME_WIDTH$} {text}"));
    }

    fn line(&mut self, text: &str) {
        self.out.push_str(text);
        self.out.push('\n');
    }

    pub(crate) fn paint(&self, paint: Paint, text: &str) -> String {
        self.style.paint(paint, text)
    }
}

/// Width of the name column. The longest CMTP field names, `exporter-digest` and `connection-kind`,
/// fit with one space to spare.
pub(crate) const NAME_WIDTH: usize = 16;
/// The column at which item values start.
pub(crate) const VALUE_COLUMN: usize = 6 + NAME_WIDTH;
/// Resets the colour.
pub(crate) const PLAIN: &str = "\x1b[0m";
