//! The steps of an exchange as a waterfall chart.

use cmtp_codec::{Link, Replay};
use cmtp_spec::{Status, Step};
use maud::{Markup, html};

use crate::attestation::{Attestation, PeerEvidence};
use crate::layers::LayerGrades;
use crate::page::text;
use crate::postdated::Postdated;
use crate::render::{Branch, Style};
use crate::value;
use crate::walk::branches;

/// The time that led up to a layer or to the final seal, in microseconds.
#[derive(Clone, Copy, Debug)]
struct Span {
    /// The sum of the earlier durations.
    start: u64,
    /// `None` for the request, without a timestamp, or if two clocks disagree.
    duration: Option<u64>,
}

/// A layer or a seal.
struct Row<'a> {
    title: &'static str,
    /// The layer's number, step and grade.
    label: String,
    /// The class that colours the bar.
    tone: &'static str,
    link: Option<&'a Link>,
    span: Option<Span>,
    branch: Branch,
}

/// Returns a span for each layer, and one for the final seal.
fn spans(replay: &Replay) -> Vec<Span> {
    let message = &replay.message;
    let sealed = message.seal.receipt.as_ref().map(|receipt| receipt.statement.time);
    let sealed = sealed.filter(|_| Postdated::of(message).is_none());
    let times = message.links.iter().map(|link| Some(link.time())).chain([sealed]);
    let (mut previous, mut start) = (None, 0_u64);
    let span = |time: Option<u64>| {
        let duration = time.zip(previous).and_then(|(time, previous)| time.checked_sub(previous));
        let span = Span { start, duration };
        (previous, start) = (time, start.saturating_add(duration.unwrap_or(0)));
        span
    };
    times.map(span).collect()
}

fn total(spans: &[Span]) -> u64 {
    spans.last().map_or(0, |last| last.start.saturating_add(last.duration.unwrap_or(0)))
}

/// Renders a row for each step. A row expands to the step's fields and hashes.
pub(super) fn timeline(replay: &Replay) -> Markup {
    let spans = spans(replay);
    let (rows, total) = (rows(replay, &spans), total(&spans));
    let omitted = ROWS_AT_END..rows.len().saturating_sub(ROWS_AT_END);
    let layers = spans.iter().take(replay.message.links.len());
    let has_skew = layers.skip(1).any(|span| span.duration.is_none());
    html! {
        section.card.timeline {
            div.axis {
                h2 { "Timeline" }
                div aria-hidden="true" {
                    span { "0" } span { (text::duration(total / 2)) } span { (text::duration(total)) }
                }
            }
            @for (index, row) in rows.iter().enumerate() {
                @if !omitted.contains(&index) {
                    (step(row, total))
                } @else if index == omitted.start {
                    p.absent {
                        (value::count(omitted.len() as u64, "step is", "steps are"))
                        " left out. cmtp audit replay prints all."
                    }
                }
            }
            p.hint {
                "A bar is the time since the previous step, by the clock of each party. Open a step for its fields and hashes."
                @if has_skew { " The clocks disagree, so some durations are unknown." }
            }
        }
    }
}

fn rows<'a>(replay: &'a Replay, spans: &[Span]) -> Vec<Row<'a>> {
    let mut branches = branches(replay, None, Style::Plain);
    // The last branch is the verdict.
    branches.pop();
    let (attestation, count) = (Attestation::of(replay), branches.len());
    let grades = LayerGrades::of(replay);
    let mut links = replay.message.links.iter().enumerate();
    let row = |(index, branch): (usize, Branch)| {
        // Seals appear between the layers, and their titles have no number.
        let is_layer = branch.title.starts_with(|first: char| first.is_ascii_digit());
        let Some((number, link)) = is_layer.then(|| links.next()).flatten() else {
            return Row {
                title: "The node sealed the preceding steps",
                label: "seal".to_owned(),
                tone: "by-seal",
                link: None,
                span: spans.last().copied().filter(|_| index + 1 == count),
                branch,
            };
        };
        let forwarded = attestation.as_ref().and_then(|it| forwarded_title(it, number, link));
        let is_recorded = number == 0 && replay.door().is_some_and(|door| door.is_in_node);
        let recorded = is_recorded.then_some("The node recorded the request");
        Row {
            title: forwarded.or(recorded).unwrap_or_else(|| step_title(link)),
            label: format!("{number} {} · {}", link.step(), grades.label(number)),
            tone: tone(link),
            link: Some(link),
            span: spans.get(number).copied(),
            branch,
        }
    };
    branches.into_iter().enumerate().map(row).collect()
}

fn step(row: &Row<'_>, total: u64) -> Markup {
    html! {
        details.step {
            summary {
                span.title { (row.title) " " small { (row.label) } }
                // The pages' policies forbid the attribute `style`, but not those of SVG.
                svg class={ "bar " (row.tone) } aria-hidden="true" {
                    @if let Some(span) = row.span {
                        @let (start, width) = (percent(span.start, total), percent(span.duration.unwrap_or(0), total));
                        rect x=(start) width=(width) height="100%" {}
                        line x1=(start) x2=(start) y2="100%" {}
                    }
                }
                span.duration {
                    @if let Some(duration) = row.span.and_then(|span| span.duration) {
                        (text::duration(duration))
                    }
                }
            }
            dl.fields {
                // A field's name has no capital letter, so it can't pose as one of these.
                @if let Some(link) = row.link {
                    div { dt { "Actor" } dd { (text::id(&link.actor().to_string())) } }
                    div { dt { "Time" } dd { (text::time(link.time())) } }
                    @if link.status() != Status::NONE {
                        div { dt { "Status" } dd { (link.status().0) } }
                    }
                }
                @for (name, value) in &row.branch.items {
                    div {
                        dt { (name) }
                        dd {
                            @if TIME_ITEMS.contains(&name.as_str()) { (text::shorten_time(value)) } @else { (value) }
                        }
                    }
                }
            }
        }
    }
}

fn percent(part: u64, total: u64) -> String {
    let hundredths = (u128::from(part) * 10_000).checked_div(u128::from(total)).unwrap_or(0);
    format!("{}.{:02}%", hundredths / 100, hundredths % 100)
}

fn tone(link: &Link) -> &'static str {
    match link.step() {
        _ if link.status() >= Status::BAD_REQUEST => text::tone(link.status()),
        Step::SERVE | Step::SEGMENT | Step::ASSEMBLE | Step::PUBLISH => "by-service",
        _ => "by-node",
    }
}

/// Returns the title of a step that has another meaning in a forwarded message.
fn forwarded_title(
    attestation: &Attestation<'_>,
    number: usize,
    link: &Link,
) -> Option<&'static str> {
    let is_error = link.status() >= Status::BAD_REQUEST;
    let is_peers = attestation.vouched().contains(&number);
    let is_served = attestation.evidence() == PeerEvidence::Served;
    Some(match link.step() {
        Step::FORWARD if is_error => "The node did not forward the request",
        Step::FORWARD => "The forwarder sent the request to its peer",
        Step::CHECK if attestation.forwarding().seal.is_some() => {
            "The node checked the peer's response"
        }
        Step::CHECK if is_error => "The node got no usable response from the peer",
        Step::ADMIT if number == 1 && is_served => "The forwarder checked token and policies",
        Step::ADMIT if number == 1 => return None,
        Step::ADMIT if !is_peers && !is_served => "The node reports on the peer's admission",
        Step::ADMIT if is_error => "The peer rejected the request",
        Step::ADMIT => "The peer checked the forwarder and its policies",
        Step::RESOLVE if is_peers => "The peer resolved the name",
        Step::DISPATCH if is_peers => "The peer called the service",
        Step::COMMIT if is_peers => "The peer recorded the write",
        _ => return None,
    })
}

fn step_title(link: &Link) -> &'static str {
    let is_error = link.status() >= Status::BAD_REQUEST;
    match link.step() {
        Step::ORIGIN => "The caller sent the request",
        Step::ADMIT if is_error => "The node rejected the caller",
        Step::ADMIT => "The node checked token and policies",
        Step::RESOLVE if is_error => "The node could not resolve the name",
        Step::RESOLVE => "The node resolved the name",
        Step::DISPATCH if is_error => "The node rejected the request",
        Step::DISPATCH => "The node called the service",
        Step::SERVE if is_error => "The response is an error",
        Step::SERVE => "The request was served",
        Step::ASSEMBLE | Step::COMMIT | Step::SEGMENT if is_error => "The call ended with an error",
        Step::ASSEMBLE => "The node ran the contract",
        Step::PUBLISH if !is_error => "The node accepted the event",
        Step::COMMIT => "The node recorded the write",
        Step::INPUT => "The node recorded a piece of input",
        Step::SEGMENT => "The service sent a part of its response",
        _ => "Another step",
    }
}

/// Rows that are shown at each end of a long stream.
const ROWS_AT_END: usize = 50;
/// The items of a branch whose value ends in a time.
const TIME_ITEMS: [&str; 4] = ["not-after", "deadline", "peer-receipt", "R0"];
