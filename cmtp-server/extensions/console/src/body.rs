//! `GET /API/proofs/NAME?body=SIDE`: one body of a call, or one of its parts, as a file.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use cmtp_client_door::Problem;
use cmtp_codec::Link;
use cmtp_codec::http::media_type;
use cmtp_server_gateway::proofs::journal::CallProof;
use cmtp_server_gateway::proofs::{Parts, next_part, open_in_turn};
use cmtp_server_gateway::users::limits::Account;
use cmtp_spec::{LayerFlags, Status, Step};
use cmtp_view::{BodyFormat, BodyPart, BodyText, Call, Cut, Input, Side, TextGap};

use crate::cursor::CallName;
use crate::links::Links;
use crate::lookup::CallLookup;
use crate::{stream, worker};

/// A reader of the pieces of one side's body.
struct Pieces {
    side: Side,
    links: Links,
    rest: Option<Parts>,
    /// The layers that may have the headers of either side.
    heads: Vec<Link>,
    /// The latest segment, or piece of input, of `side`.
    last: Option<Link>,
    account: Arc<Account>,
}

/// Responds with the body of `side`. It has no content coding, unless it is too large or damaged.
pub(super) async fn download(
    lookup: &CallLookup,
    proof: CallProof,
    name: CallName,
    side: Side,
    part: Option<usize>,
) -> Result<Response, Problem> {
    let account = Arc::clone(lookup.entry.account());
    let proof = open_in_turn(&account, async move { proof.shown().read(false).await }).await?;
    let mut pieces = Pieces {
        side,
        links: Links::new(&proof.start),
        rest: Some(proof.rest),
        heads: Vec::new(),
        last: None,
        account,
    };
    let mut start = BytesMut::new();
    while start.len() <= BodyText::MAX
        && let Some(piece) = pieces.next().await?
    {
        start.extend_from_slice(&piece);
    }
    let call = Call::of(&pieces.heads);
    let (label, head) = match side {
        Side::Caller => ("request", call.request_body()),
        Side::Service => ("response", call.response_body()),
    };
    let content_type = head.content_type().map(str::to_owned);
    let content_encoding = head.content_encoding();
    let is_marked = pieces.is_partial() && (start.len() <= BodyText::MAX || pieces.is_range());
    let start = pieces.account.share.charge(start.freeze());
    let (file, extension) = worker::run_locally(&lookup.entry, move || {
        let format = BodyFormat {
            content_type: content_type.as_deref(),
            content_encoding: content_encoding.as_deref(),
        };
        file_of(start, format, part)
    })
    .await??;
    let body = stream::body(lookup, async move |_lookup, sink| {
        sink.send(file).await?;
        while part.is_none()
            && let Some(piece) = pieces.next().await?
        {
            sink.send(piece).await?;
        }
        // [LOK-8] The name of a large file was sent before its end was known.
        match pieces.is_partial() && !is_marked {
            true => Err(Problem::new(StatusCode::CONFLICT, "the body was cut")),
            false => Ok(()),
        }
    });
    let suffix = part.map(|number| format!("-{number}")).unwrap_or_default();
    let mark = if is_marked { "-partial" } else { "" };
    Ok(attachment(body, &format!("{}-{label}{suffix}{mark}.{extension}", name.id)))
}

impl Pieces {
    /// Returns whether the pieces so far lack the start or the end of what was to be sent.
    fn is_partial(&self) -> bool {
        let links = Vec::from_iter(self.heads.iter().take(1).chain(&self.last).cloned());
        match self.side {
            Side::Caller => Input::of(&links).is_some_and(|it| it.may_be_incomplete()),
            Side::Service => Cut::of(&links).is_some() || self.is_range(),
        }
    }

    fn is_range(&self) -> bool {
        self.side == Side::Service && self.heads.iter().any(|it| it.status() == Status(206))
    }

    async fn next(&mut self) -> Result<Option<Bytes>, Problem> {
        loop {
            let Some(link) = self.links.next()? else {
                let Some(rest) = self.rest.take() else { return Ok(None) };
                let part;
                (part, self.rest) = next_part(&self.account, rest).await?;
                self.links.push(part);
                continue;
            };
            let side = match link.step() {
                Step::ORIGIN | Step::INPUT => Side::Caller,
                Step::SERVE | Step::ASSEMBLE | Step::SEGMENT => Side::Service,
                _ => continue,
            };
            let data = link.layer().and_then(|it| it.data()).cloned();
            let has_body = link.flags().0 & (LayerFlags::BODY.0 | LayerFlags::BODY_UNREAD.0) != 0;
            if !matches!(link.step(), Step::INPUT | Step::SEGMENT) {
                self.heads.push(link);
            } else if side == self.side {
                self.last = Some(link);
            }
            match data {
                Some(data) if side == self.side => return Ok(Some(data)),
                // The response does not pay for the read of the other side.
                Some(data) => self.account.take_bytes(data.len())?,
                None if has_body && side == self.side => {
                    return Err(Problem::new(StatusCode::CONFLICT, NOT_STORED));
                }
                None => {}
            }
        }
    }
}

/// Returns the content of the file for a body that begins with `start`, and the extension of its name.
fn file_of(
    start: Bytes,
    format: BodyFormat<'_>,
    part: Option<usize>,
) -> Result<(Bytes, String), Problem> {
    let text = BodyText::new(&start, format);
    let is_decoded =
        matches!(text.gap(), None | Some(TextGap::UnknownCharset(_) | TextGap::Unjoined));
    let own = extension(format, &text);
    match (part, format.content_encoding) {
        (None, _) if is_decoded => Ok((Bytes::copy_from_slice(text.decoded()), own.to_owned())),
        (None, None) => Ok((start, own.to_owned())),
        (None, Some("gzip")) => Ok((start, format!("{own}.gz"))),
        (None, Some(_)) => Ok((start, "bin".to_owned())),
        (Some(_), _) if !is_decoded => {
            Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, NO_PARTS))
        }
        (Some(number), _) => {
            let part =
                BodyPart::all(text.decoded(), format).and_then(|all| all.into_iter().nth(number));
            let part = part
                .ok_or_else(|| Problem::new(StatusCode::NOT_FOUND, "the body has no such part"))?;
            let own = extension(part.format(), &BodyText::new(part.content, part.format()));
            Ok((Bytes::copy_from_slice(part.content), own.to_owned()))
        }
    }
}

/// [LOK-19] Returns an extension with which no program runs the content as a page, a script or a formula.
fn extension(format: BodyFormat<'_>, text: &BodyText) -> &'static str {
    let kind = media_type(format.content_type.unwrap_or_default());
    let known = EXTENSIONS.iter().find(|(own, _)| own.eq_ignore_ascii_case(kind));
    known.map_or(if text.text().is_some() { "txt" } else { "bin" }, |(_, extension)| extension)
}

/// [LOK-19] A browser MUST NOT show or run the response.
fn attachment(body: Body, file_name: &str) -> Response {
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{file_name}\"")),
        (header::CONTENT_SECURITY_POLICY, "default-src 'none'; sandbox".to_owned()),
    ];
    (headers, body).into_response()
}

const EXTENSIONS: [(&str, &str); 10] = [
    ("application/json", "json"),
    ("application/pdf", "pdf"),
    ("application/zip", "zip"),
    ("audio/mpeg", "mp3"),
    ("image/gif", "gif"),
    ("image/heic", "heic"),
    ("image/jpeg", "jpg"),
    ("image/png", "png"),
    ("image/webp", "webp"),
    ("video/mp4", "mp4"),
];
const NOT_STORED: &str =
    "the journal does not have all of this body, because it was withheld, too large or not read";
const NO_PARTS: &str =
    "the body exceeds 16 MiB or is damaged, so the node can't split it; save the whole body";
