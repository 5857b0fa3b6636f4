//! A saved exchange as an HTML page: a summary, followed by the steps and hashes.

use std::fmt::Write;

use cmtp_codec::{
    Body, Digest, Fqmn, Grade, Layer, Link, LogInclusion, PublicKey, Replay, Verdict,
};
use cmtp_spec::{FieldIndex, Status, Step};

use crate::attestation::{Attestation, PeerEvidence};
use crate::http::{HttpRequest, SecretNames};
use crate::render::Style;
use crate::status::StatusText;
use crate::value;
use crate::walk::branches;

/// The file that an exchange was read from.
#[derive(Clone, Debug)]
pub struct SavedFile {
    /// The file name, without directories.
    pub name: String,
    /// SHA-256 of its bytes.
    pub digest: Digest,
}

/// Renders a verified message as a self-contained HTML page, for screen or print.
///
/// The page shows the caller, the node, the request and the response, what they prove, and how to
/// verify them.
pub fn page(replay: &Replay, file: Option<&SavedFile>) -> String {
    let title = escape(&target_text(replay));
    let article = article(replay, file);
    format!("{HEAD}<title>{title}</title>\n{STYLE}</head>\n<body>\n{article}</body>\n</html>\n")
}

/// Renders only the body of [`page`], for embedding in another document.
pub fn article(replay: &Replay, file: Option<&SavedFile>) -> String {
    [
        header(replay),
        facts(replay),
        list("What this proves", &proved(replay)),
        list("What it does not prove", &not_proved(replay)),
        check(replay, file),
        steps(replay),
    ]
    .concat()
}

/// Renders the verdict and a one-sentence summary.
fn header(replay: &Replay) -> String {
    let target = escape(&target_text(replay));
    let (class, verdict) = match replay.verdict {
        Verdict::Authentic => ("good", "Authentic: the node signed this response."),
        Verdict::Consistent => ("open", "Not proved yet: nothing ties this to a trusted node."),
    };
    let when =
        replay.message.links.first().map_or(String::new(), |origin| value::day(origin.time()));
    let outcome =
        if replay.message.status() < Status::BAD_REQUEST { "succeeded" } else { "was rejected" };
    let request = if is_write(replay) { "a write to" } else { "a request for" };
    format!(
        "<header>\n<p class=\"{class}\">{verdict}</p>\n<h1>On {when}, {request} {target} {outcome}.</h1>\n</header>\n"
    )
}

/// Renders the parties, bodies and times as a list.
fn facts(replay: &Replay) -> String {
    let links = &replay.message.links;
    let origin = links.first();
    let caller = replay.door().map(|door| door.to_string());
    let mut rows = vec![
        ("Caller", caller.or(origin.map(|origin| origin.actor().to_string()))),
        ("Target", target(replay).map(value::printable)),
    ];
    rows.extend(HttpRequest::of(&replay.message).map(|it| ("HTTP request", Some(it.to_string()))));
    rows.extend([
        ("Request body", origin.and_then(Link::layer).and_then(body_text)),
        ("Sent", origin.map(|origin| value::time(origin.time()))),
        ("Node", node(replay)),
    ]);
    if let Some(attestation) = Attestation::of(replay) {
        rows.push(("Forwarder", Some(attestation.forwarder_text())));
        rows.push(("Peer", Some(attestation.peer_text())));
    }
    rows.push(("Response", Some(StatusText::of(&replay.message).to_string())));
    // [MSH-19] The body of a check layer is an unusable response.
    let responses = links.iter().skip(1).filter(|link| link.step() != Step::CHECK);
    let bodies = responses.filter_map(Link::layer).filter_map(body_text);
    rows.extend(bodies.map(|body| ("", Some(body))));
    rows.push(("Completed", links.last().map(|last| value::time(last.time()))));
    rows.push(("In its log", Some(log_status(&replay.standing))));
    let mut html = "<dl class=\"facts\">\n".to_owned();
    for (name, text) in rows {
        let text = text.unwrap_or_else(|| "not in this file".to_owned());
        let _infallible = writeln!(html, "<dt>{name}</dt><dd>{}</dd>", escape(&text));
    }
    html + "</dl>\n"
}

/// Describes whether a checkpoint of the node's log covers the exchange.
fn log_status(inclusion: &LogInclusion) -> String {
    match inclusion {
        LogInclusion::Unlogged => "No: the node did not log it.".to_owned(),
        LogInclusion::Promised => {
            "The node committed to logging it; this file has no proof.".to_owned()
        }
        LogInclusion::Logged { index, size } => {
            let entries = value::count(*size, "entry", "entries");
            format!("Yes: entry {index}, under a checkpoint of {entries}.")
        }
        LogInclusion::Witnessed { index, size, witnesses } => {
            let entries = value::count(*size, "entry", "entries");
            let witnesses = value::count(witnesses.len() as u64, "witness", "witnesses");
            format!("Yes: entry {index}, under a checkpoint of {entries}, with {witnesses}.")
        }
        _ => "The file has a proof, but no key to verify it.".to_owned(),
    }
}

/// Returns a layer's body as text, truncated if it is long.
fn body_text(layer: &Layer) -> Option<String> {
    match &layer.body {
        Body::Absent => None,
        Body::Withheld(_) => Some("(withheld)".to_owned()),
        Body::Present { data, .. } => match std::str::from_utf8(data) {
            Ok("") => Some("(empty)".to_owned()),
            Ok(text) if text.chars().count() <= BODY_CHARACTERS_MAX => Some(lines(text)),
            Ok(text) => {
                let start: String = text.chars().take(BODY_CHARACTERS_MAX).collect();
                Some(format!("{} … ({} bytes in total)", lines(&start), data.len()))
            }
            Err(_not_text) => {
                Some(format!("{} of binary data", value::count(data.len() as u64, "byte", "bytes")))
            }
        },
    }
}

/// Escapes invisible characters and preserves line breaks.
fn lines(text: &str) -> String {
    text.lines().map(value::printable).collect::<Vec<_>>().join("\n")
}

fn proved(replay: &Replay) -> Vec<String> {
    let mut proved =
        vec!["Nothing in this exchange was changed since the node sealed it.".to_owned()];
    if replay.verdict == Verdict::Authentic {
        proved.push("The node signed this response.".to_owned());
    }
    for (number, link) in replay.message.links.iter().enumerate() {
        let key = link.actor();
        match replay.grade(number) {
            Grade::SignedByCaller if replay.door().is_some() => {
                proved.push(format!("The door with the key {key} signed exactly this request."));
            }
            Grade::SignedByCaller => {
                proved.push(format!("The holder of the key {key} signed exactly this request."));
            }
            Grade::SignedByService if link.step() == Step::FORWARD => {
                proved.push(format!("The forwarder's key {key} signed step {number}."));
            }
            Grade::SignedByService => {
                proved.push(format!("The service with the key {key} signed step {number}."));
            }
            Grade::VouchedByNode | Grade::Unproved => {}
        }
    }
    if let Some(peer) = sealing_peer(replay) {
        proved.push(format!("The peer {peer} signed its part of the response."));
    }
    match &replay.standing {
        LogInclusion::Logged { index, .. } => {
            proved.push(format!("It is entry {index} of the node's public log."));
        }
        LogInclusion::Witnessed { index, witnesses, .. } => {
            let names: Vec<_> = witnesses.iter().map(|(name, _)| value::printable(name)).collect();
            let names = names.join(", ");
            proved.push(format!(
                "It is entry {index} of the node's public log, witnessed by {names}."
            ));
        }
        // There is no inclusion proof.
        _ => {}
    }
    proved
}

fn not_proved(replay: &Replay) -> Vec<String> {
    let mut open = Vec::new();
    if replay.verdict == Verdict::Consistent {
        open.push(
            "That this is the node you expect: compare its DID with the one from its operator.",
        );
    }
    let grades = || (0..replay.message.links.len()).map(|number| replay.grade(number));
    if grades().next() != Some(Grade::SignedByCaller) {
        open.push(
            "That the caller sent this request: it is unsigned, so only the node attests it.",
        );
    }
    if replay.door().is_some() {
        open.push("That the user sent this request: the user signed nothing, so only the door attests it.");
    }
    let is_dispatched = replay.message.links.iter().any(|link| link.step() == Step::DISPATCH);
    let is_by_service = |(link, grade): (&Link, Grade)| {
        grade == Grade::SignedByService && link.step() != Step::FORWARD
    };
    if is_dispatched && !replay.message.links.iter().zip(grades()).any(is_by_service) {
        open.push(
            "That the service sent this response: it is unsigned, so only the node attests it.",
        );
    }
    match Attestation::of(replay).map(|it| it.evidence()) {
        None | Some(PeerEvidence::Served) => {}
        Some(PeerEvidence::Sealed) => open.push(
            "That this is the peer you expect: compare its DID with the one from its operator.",
        ),
        Some(_) => open.push(
            "That the peer received the request or responded: this is only the forwarder's claim.",
        ),
    }
    if replay.standing == LogInclusion::Promised {
        open.push("That it is in the node's public log: this file has a receipt, but no proof.");
    }
    open.push("That the clocks were right: the caller and the node reported the times.");
    open.push("That the content is true, or which person holds a key.");
    let secrets = SecretNames::of(&replay.message).text().map(|names| {
        format!("The values of the secret headers, which were sent but not stored: {names}.")
    });
    open.into_iter().map(str::to_owned).chain(secrets).collect()
}

fn list(title: &str, items: &[String]) -> String {
    let items: String = items.iter().map(|item| format!("<li>{}</li>\n", escape(item))).collect();
    format!("<h2>{title}</h2>\n<ul>\n{items}</ul>\n")
}

/// Renders each step, with its fields and hashes in a collapsible section.
fn steps(replay: &Replay) -> String {
    let mut html = "<h2>Step by step</h2>\n".to_owned();
    let mut links = replay.message.links.iter().enumerate();
    let attestation = Attestation::of(replay);
    for branch in branches(replay, Style::Plain) {
        // Seals appear between the layers, and their titles have no number.
        let is_layer = branch.title.starts_with(|first: char| first.is_ascii_digit());
        let step_title = match is_layer.then(|| links.next()).flatten() {
            Some((number, link)) => attestation
                .as_ref()
                .and_then(|it| forwarded_title(it, number, link))
                .unwrap_or_else(|| step_title(link)),
            None if branch.title.starts_with("verdict") => "The verdict",
            None => "The node sealed the preceding steps",
        };
        let _infallible = write!(
            html,
            "<section>\n<details><summary>{step_title}<small>{}</small></summary>\n<dl>\n",
            escape(&branch.title)
        );
        for (name, text) in branch.items {
            let _infallible =
                writeln!(html, "<dt>{}</dt><dd>{}</dd>", escape(&name), escape(&text));
        }
        html.push_str("</dl>\n</details>\n</section>\n");
    }
    html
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
        Step::ADMIT if number == 1 && is_served => {
            "The forwarder checked the caller's token and its policies"
        }
        Step::ADMIT if number == 1 => return None,
        Step::ADMIT if !is_peers && !is_served => "The node reports on the peer's admission",
        Step::ADMIT if is_error => "The peer rejected the request",
        Step::ADMIT => "The peer checked the forwarder and its policies",
        Step::RESOLVE if is_peers => "The peer resolved the name",
        Step::DISPATCH if is_peers => "The peer forwarded the request to the service",
        Step::COMMIT if is_peers => "The peer recorded the write",
        _ => return None,
    })
}

fn step_title(link: &Link) -> &'static str {
    let is_error = link.status() >= Status::BAD_REQUEST;
    match link.step() {
        Step::ORIGIN => "The caller sent the request",
        Step::ADMIT if is_error => "The node rejected the caller",
        Step::ADMIT => "The node checked the caller's token and its policies",
        Step::RESOLVE => "The node resolved the name",
        Step::DISPATCH => "The node forwarded the request to the service",
        Step::SERVE if is_error => "The request was rejected",
        Step::SERVE => "The request was served",
        Step::COMMIT => "The node recorded the write",
        Step::SEGMENT => "The service sent a part of its response",
        _ => "Another step",
    }
}

/// Renders the instructions for independent verification.
fn check(replay: &Replay, file: Option<&SavedFile>) -> String {
    let node = node(replay).unwrap_or_else(|| "DID".to_owned());
    let peer = sealing_peer(replay).map(|peer| format!(" --peer {peer}")).unwrap_or_default();
    let name = file.map(|file| &*file.name);
    let name = escape(name.unwrap_or("FILE"));
    let digest = file.map_or(String::new(), |file| {
        format!(
            "<p>This page was made from the file {name}, whose SHA-256 is <code>{}</code>.</p>\n",
            file.digest
        )
    });
    format!(
        "<h2>Check it yourself</h2>\n{digest}<p>This page is not evidence, because anyone can write one. Verify the file itself, offline, with cmtp:</p>\n\
         <pre>cmtp verify {name} --pin {node}{peer}</pre>\n\
         <p>Get the DID for --pin from the node's operator, not from this page. This page was generated by cmtp {}.</p>\n",
        env!("CARGO_PKG_VERSION")
    )
}

/// Returns the request's target as printable text, or a placeholder if it is withheld.
pub fn target_text(replay: &Replay) -> String {
    target(replay).map_or("(target withheld)".to_owned(), value::printable)
}

fn target(replay: &Replay) -> Option<&str> {
    replay.message.origin()?.text(FieldIndex::TARGET)
}

/// Whether the request is a write.
fn is_write(replay: &Replay) -> bool {
    target(replay).is_some_and(|target| Fqmn::parse_target(target).is_ok_and(|it| it.is_write()))
}

/// Returns the node's DID, if the file includes its key list.
fn node(replay: &Replay) -> Option<String> {
    replay.message.seal.keys.as_ref().map(|keys| keys.root.to_string())
}

/// Returns the peer's DID, if the check layer has its valid seal.
fn sealing_peer(replay: &Replay) -> Option<PublicKey> {
    Attestation::of(replay).filter(|it| it.evidence() == PeerEvidence::Sealed)?.forwarding().server
}

fn escape(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            '"' => escaped.push_str("&quot;"),
            '\'' => escaped.push_str("&#39;"),
            other => escaped.push(other),
        }
    }
    escaped
}

/// Maximum number of characters shown of a body: about one page.
const BODY_CHARACTERS_MAX: usize = 2_000;

/// The Content Security Policy blocks all loads and scripts, whatever a message contains.
const HEAD: &str = r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; style-src 'unsafe-inline'">
<meta name="viewport" content="width=device-width">
"#;
const STYLE: &str = "<style>
:root { color-scheme: light dark; --quiet: #59636e; --line: #d1d9e0; --good: #1a7f37; --open: #9a6700; }
@media (prefers-color-scheme: dark) { :root { --quiet: #9198a1; --line: #3d444d; --good: #3fb950; --open: #d29922; } }
body { font: 16px/1.5 system-ui, sans-serif; max-width: 46em; margin: 2em auto; padding: 0 1em; overflow-wrap: anywhere; }
h1 { font-size: 1.5em; line-height: 1.3; margin: .3em 0 1em; }
h2 { font-size: 1.1em; margin: 2em 0 .5em; }
header p { margin: 0; font-weight: 600; }
.good { color: var(--good); }
.open { color: var(--open); }
dl { display: grid; grid-template-columns: 8em 1fr; gap: .2em 1em; margin: 0; }
dt, small { color: var(--quiet); }
dd { margin: 0; white-space: pre-wrap; }
ul { padding-left: 1.2em; margin: 0; }
section { border-left: 2px solid var(--line); padding: .3em 0 .3em 1em; break-inside: avoid; }
summary { cursor: pointer; }
small { display: block; font-size: .8em; }
section dl { font: 13px/1.5 ui-monospace, monospace; margin: .5em 0; }
pre, code { font: 13px/1.5 ui-monospace, monospace; white-space: pre-wrap; }
@media (max-width: 34em) { dl { grid-template-columns: 1fr; gap: 0; } dd { margin-bottom: .5em; } }
@page { margin: 18mm; }
@media print {
body { margin: 0; padding: 0; max-width: none; font-size: 10.5pt; }
h2 { break-after: avoid; }
details::details-content { content-visibility: visible; display: block; height: auto; }
}
</style>
";
