//! A saved exchange as an HTML page: a headline, the content, a timeline and what it proves.

mod body;
mod claims;
mod content;
mod conversation;
mod matches;
mod parts;
mod protobuf;
mod summary;
mod text;
mod timeline;

use cmtp_codec::http::Door;
use cmtp_codec::{Digest, Link, ProcessVerdict, Replay, Verdict};
use cmtp_spec::{FieldIndex, LayerFlags};
use data_encoding::BASE64;
use maud::{DOCTYPE, Markup, PreEscaped, html};

use crate::attestation::Attestation;
use crate::call::{BodyRun, Call};
pub use crate::page::matches::matches_html;
pub use crate::page::summary::Summary;
use crate::postdated::Postdated;
use crate::render::unproved_text;
use crate::report::{Exchange, Unproved};
use crate::value::{self, printable};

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
/// The page shows the request and the response, the duration of each step, what the message proves,
/// and how to verify it. It has no scripts.
pub fn page(replay: &Replay, file: Option<&SavedFile>) -> String {
    document(replay, None, file, html! {})
}

/// Like [`page`], but also embeds `stored`, the file that `replay` was read from, as a download.
///
/// A file of more than 16 MiB is left out, and the page says so.
pub fn page_with_download(replay: &Replay, name: &str, stored: &[u8]) -> String {
    with_download(replay, None, name, stored)
}

impl Exchange {
    /// Like [`page_with_download`], and names the reason that the exchange is not authentic.
    pub fn page_with_download(&self, name: &str, stored: &[u8]) -> String {
        with_download(&self.replay, self.unproved, name, stored)
    }
}

fn with_download(replay: &Replay, cause: Option<Unproved>, name: &str, stored: &[u8]) -> String {
    let download = html! {
        @if stored.len() <= DOWNLOAD_MAX {
            a.button download=(name) href={ "data:application/octet-stream;base64," (BASE64.encode(stored)) } {
                "Download the proof"
            }
        } @else {
            p { "The file is too large for this page. Ask the sender for " code { (printable(name)) } "." }
        }
    };
    let file = SavedFile { name: name.to_owned(), digest: Digest::of(stored) };
    document(replay, cause, Some(&file), download)
}

/// Renders only the exchange of [`page`], for embedding in another document with [`ARTICLE_STYLE`].
pub fn article(replay: &Replay, file: Option<&SavedFile>) -> String {
    let is_peer_sealed = Attestation::of(replay).is_some_and(|it| it.is_sealed_by_peer());
    let call = Call::of(&replay.message.links);
    let mut caveats = call.caveats_with(is_peer_sealed);
    caveats.extend(Postdated::caveat(&replay.message));
    let markup = html! {
        (header(replay))
        (notes(&call.with_causes(caveats)))
        (content::both_sides(&replay.message.links))
        (timeline::timeline(replay))
        (claims::facts(replay))
        div.columns { (claims::proved(replay)) (claims::not_proved(replay)) }
        (claims::instructions(replay, file))
    };
    markup.into_string()
}

/// Renders the request and the response in the first `links` of a call, and nothing about their evidence.
pub fn unverified_article(links: &[Link]) -> String {
    let markup = html! {
        header { h1 { bdi { (Call::of(links).request_line()) } } }
        (notes(&Call::of(links).full_caveats()))
        (content::both_sides(links))
    };
    markup.into_string()
}

fn notes(caveats: &[String]) -> Markup {
    html! { @for caveat in caveats { p.note.open.caveat { (text::sentence(caveat)) } } }
}

/// Renders a body as the pages do: as formatted JSON, as text or in hexadecimal.
pub fn body_html(body: &[u8]) -> String {
    body::run(&BodyRun::plain(body)).into_string()
}

/// Returns the request's target as printable text, or a placeholder if it is withheld.
pub fn target_text(replay: &Replay) -> String {
    target(replay).map_or("(target withheld)".to_owned(), printable)
}

fn target(replay: &Replay) -> Option<&str> {
    replay.message.origin()?.text(FieldIndex::TARGET)
}

fn document(
    replay: &Replay,
    cause: Option<Unproved>,
    file: Option<&SavedFile>,
    download: Markup,
) -> String {
    // `lines` drops any CR, as a browser does before it computes the hash.
    let style = ARTICLE_STYLE.lines().collect::<Vec<_>>().join("\n");
    let hash = BASE64.encode(&Digest::of(style.as_bytes()).0);
    // The policy blocks all loads and scripts, whatever a message contains.
    let policy = format!(
        "default-src 'none'; style-src 'sha256-{hash}'; base-uri 'none'; form-action 'none'"
    );
    let markup = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta http-equiv="Content-Security-Policy" content=(policy);
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { (Summary::of(replay).to_string()) }
                style { (PreEscaped(style)) }
            }
            body.report {
                (notice(replay, cause, download))
                article { (PreEscaped(article(replay, file))) }
                footer { "Generated by cmtp " (env!("CARGO_PKG_VERSION")) "." }
            }
        }
    };
    markup.into_string() + "\n"
}

/// Renders the opening notice. It is never green, because a static page verifies nothing.
fn notice(replay: &Replay, cause: Option<Unproved>, download: Markup) -> Markup {
    html! {
        aside.banner.plain {
            div {
                b { "This page is a report, not evidence." }
                p {
                    "Anyone can write or change a page. To rely on the exchange, "
                    a href="#check" { "verify its file" } "."
                }
            }
            (download)
        }
        @if let ProcessVerdict::Breaks(deviation) = &replay.process {
            aside.banner.bad {
                div {
                    b { "Not proved: the steps break the protocol's rules." }
                    p { (printable(&deviation.to_string())) }
                }
            }
        } @else if replay.verdict == Verdict::Consistent {
            aside.banner.open { b { "Not proved: " (unproved_text(cause)) "." } }
        }
    }
}

fn header(replay: &Replay) -> Markup {
    let (summary, links) = (Summary::of(replay), &replay.message.links);
    let id = replay.message.origin().and_then(|origin| origin.fixed(FieldIndex::MESSAGE_ID));
    // Without the admit layer, the key may be that of a door.
    let is_direct = replay.door().is_none() && !replay.message.withholds_admission();
    // [LAY-2] A request that was rejected before its body has lost its signature.
    let is_unread = |origin: &Link| origin.flags().0 & LayerFlags::BODY_UNREAD.0 != 0;
    let caller = links.first().filter(|it| is_direct && (it.is_signed() || is_unread(it)));
    html! {
        header {
            h1 {
                @if let Some(method) = &summary.method { span.method { (method) } " " }
                bdi { (summary.path) }
                span.quiet { " → " }
                span class={ "status " (text::tone(replay.message.status())) } { (summary.status.to_string()) }
            }
            dl.meta {
                @if let Some(user) = replay.door().as_ref().and_then(Door::user_id) {
                    div { dt { "User" } dd { bdi { (printable(user)) } } }
                }
                @if let Some(origin) = caller {
                    div {
                        dt { "Caller" }
                        dd {
                            (text::id(&origin.actor().to_string()))
                            @if !origin.is_signed() { span.quiet { " (unproved)" } }
                        }
                    }
                }
                @if let Some(origin) = links.first() {
                    div { dt { "Sent" } dd { (text::time(origin.time())) } }
                }
                div { dt { "Duration" } dd { (summary.duration_text()) } }
                @if let Some(id) = id {
                    div { dt { "Message ID" } dd { (text::id(&value::message_id(id))) } }
                }
            }
        }
    }
}

/// The style sheet for [`article`] and [`body_html`].
pub const ARTICLE_STYLE: &str = include_str!("page/style.css");
/// Maximum size of an embedded file. Its URL then has 22 MB, and some browsers stop at 32 MB.
const DOWNLOAD_MAX: usize = 16 << 20;
