//! The download of proofs, as a file or as a page. Each is served only to the user whose call it proves.
//!
//! Proofs are not made here, but in `pipeline/seal.rs`. [`journal`] reads one from the node's journal or
//! from its fleet's archive. `files` reads one from the files of a shared door.

pub(crate) mod files;
pub mod journal;

use std::fmt::Debug;
use std::future::ready;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header, request};
use axum::response::{IntoResponse, Response};
use bytes::{Bytes, BytesMut};
use cmtp_client_core::evidence::ExportFormat;
use cmtp_client_door::{CallResponse, Problem};
use cmtp_codec::fleet::Pin;
use cmtp_codec::http::DoorUser;
use cmtp_codec::stamp::StampFile;
use cmtp_codec::{Frame, KeyList, StoredHeader};
use cmtp_spec::limits;
use cmtp_view::{Expectations, evaluate};
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;

use crate::proofs::journal::JournalProofs;
use crate::users::api_credential::ApiCredential;
use crate::users::limits::Account;
use crate::users::proof_request::PREFIX;

/// A store of proofs that names each one for its user.
///
/// [DOR-13] A name begins with the message id in hexadecimal, and ends with a MAC that covers the user.
/// It thus needs no table, and the public log, which has the id, does not reveal it.
pub trait ProofSource: Debug + Send + Sync {
    /// Returns the name of the proof of a response to `owner`, if it has one.
    fn name(&self, response: &CallResponse, owner: &ProofOwner) -> Option<String>;

    /// Returns this store if it is the node's journal. Only the node itself sends proofs with responses.
    fn as_journal(&self) -> Option<&JournalProofs> {
        None
    }

    /// [DOR-33] Returns the fingerprint of a credential, if this store binds proofs to credentials.
    fn fingerprint(&self, _credential: &ApiCredential) -> Result<Option<String>, Problem> {
        Ok(None)
    }

    /// Opens the proof `name`, if it is of `owner` or of an anonymous call. With `allows_partial`, it may
    /// lack its final seal.
    fn open<'a>(
        &'a self,
        name: &'a str,
        owner: &'a ProofOwner,
        allows_partial: bool,
    ) -> BoxFuture<'a, Result<Proof, Problem>>;

    /// Converts the complete proof `stored` of `user`.
    fn export<'a>(
        &'a self,
        _stored: Bytes,
        _format: Format,
        _user: &'a str,
    ) -> BoxFuture<'a, Result<Vec<u8>, Problem>> {
        let detail = "a shared door serves only the proof itself; download it, and run `cmtp export` or `cmtp stamp`";
        Box::pin(ready(Err(Problem::new(StatusCode::NOT_IMPLEMENTED, detail))))
    }
}

/// The caller who may download a proof.
#[derive(Clone)]
pub struct ProofOwner {
    pub user: String,
    /// [DOR-36] The credential of an anonymous caller, which only the API checks.
    pub credential: Option<ApiCredential>,
    /// The client's address, unless the request is for the console.
    pub address: Option<IpAddr>,
}

/// The value of `format` in the query of a link.
#[derive(Clone, Copy)]
pub enum Format {
    Signed(ExportFormat),
    Inclusion,
    Stamp,
}

impl ProofOwner {
    /// Returns the name under which the owner's exports and inclusion proofs count.
    fn quota_name(&self) -> String {
        match self.address {
            // Nothing has checked this user's credential, so each new one would get its own quota.
            Some(address) if self.user == DoorUser::ANONYMOUS => address.to_string(),
            _ => self.user.clone(),
        }
    }
}

impl Format {
    fn of(query: &str) -> Result<Option<Self>, Problem> {
        let Some(name) = query.split('&').find_map(|it| it.strip_prefix("format=")) else {
            return Ok(None);
        };
        let unknown = || {
            Problem::new(
                StatusCode::BAD_REQUEST,
                "format: expected asice, sigstore, stamp or tlog-proof",
            )
        };
        Ok(Some(match name {
            "tlog-proof" => Self::Inclusion,
            "stamp" => Self::Stamp,
            _ => Self::Signed(ExportFormat::named(name).ok_or_else(unknown)?),
        }))
    }

    const fn suffix_and_media_type(self) -> (&'static str, &'static str) {
        match self {
            Self::Signed(format) => format.suffix_and_media_type(),
            Self::Inclusion => (".tlog-proof", "text/plain; charset=utf-8"),
            Self::Stamp => (StampFile::SUFFIX, "application/json"),
        }
    }
}

/// A proof that is being read.
pub struct Proof {
    /// The node that has signed it.
    pub node: Pin,
    pub file_name: String,
    /// The node's key list, if the proof is partial and the source has one.
    pub(crate) keys: Option<KeyList>,
    pub(crate) length: Option<u64>,
    pub start: Bytes,
    /// The remaining parts, each of which is read when it is polled. A part may be empty.
    pub rest: Parts,
}

impl Proof {
    /// [STO-12] Makes the key list the first frame of a partial proof.
    fn insert_keys(&mut self) {
        let Some((keys, (header, frames))) =
            self.keys.take().zip(self.start.split_at_checked(StoredHeader::LENGTH))
        else {
            return;
        };
        let mut start = BytesMut::from(header);
        Frame::Keys(keys).encode(&mut start);
        let added = (start.len() - header.len()) as u64;
        start.extend_from_slice(frames);
        self.start = start.freeze();
        self.length = self.length.map(|length| length + added);
    }
}

pub type Parts = BoxStream<'static, io::Result<Bytes>>;

/// Adds `cmtp-proof` to the response of an exchange, unless it reports a lost proof.
pub(super) fn add_link(source: &dyn ProofSource, response: &mut CallResponse, owner: &ProofOwner) {
    if let Some(Ok(link)) =
        source.name(response, owner).map(|name| HeaderValue::try_from([PREFIX, &name].concat()))
    {
        response
            .http
            .headers_mut()
            .entry(const { HeaderName::from_static("cmtp-proof") })
            .or_insert(link);
    }
}

/// Responds to a request of `owner` for the proof `name`.
pub async fn serve(
    source: &Arc<dyn ProofSource>,
    name: String,
    head: &request::Parts,
    owner: &ProofOwner,
    account: &Arc<Account>,
) -> Result<Response, Problem> {
    if ![Method::GET, Method::HEAD].contains(&head.method) {
        let problem = Problem::new(StatusCode::METHOD_NOT_ALLOWED, "a proof can only be read");
        return Err(problem.with_header(header::ALLOW, HeaderValue::from_static("GET, HEAD")));
    }
    let wants_keys = head.uri.query() == Some("partial=keys");
    let allows_partial = wants_keys || head.uri.query() == Some("partial");
    let accepts_html =
        head.headers.get(header::ACCEPT).is_some_and(|it| it.as_bytes().starts_with(b"text/html"));
    let format = Format::of(head.uri.query().unwrap_or_default())?;
    let opener = Arc::clone(source);
    let holder = owner.clone();
    let opening = async move {
        let mut proof = opener.open(&name, &holder, allows_partial).await?;
        if wants_keys {
            proof.insert_keys();
        }
        Ok(proof)
    };
    let proof = open_in_turn(account, opening).await?;
    if head.method == Method::HEAD {
        // The read was as costly as for a GET.
        account.take_bytes(proof.start.len())?;
    }
    let mut response = match format {
        Some(format) => export(&**source, proof, format, &owner.quota_name(), account).await?,
        None if accepts_html && !allows_partial => page_or_download(proof, account).await?,
        None => download(proof, account),
    };
    let headers = response.headers_mut();
    headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("private, no-store"));
    headers.insert(header::X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    Ok(response)
}

/// Runs `opening` in the user's turn.
pub async fn open_in_turn(
    account: &Arc<Account>,
    opening: impl Future<Output = Result<Proof, Problem>> + Send + 'static,
) -> Result<Proof, Problem> {
    let read = async { opening.await.map(|mut proof| (std::mem::take(&mut proof.start), proof)) };
    let (start, proof) = read_in_turn(account, read).await?;
    Ok(Proof { start, ..proof })
}

/// Runs `read` in the user's turn, and charges the bytes that it returns to their memory.
///
/// A read on another thread can't be cancelled. So it keeps the turn after the client has left, and
/// its bytes count as sent.
async fn read_in_turn<T: Send + 'static>(
    account: &Arc<Account>,
    read: impl Future<Output = Result<(Bytes, T), Problem>> + Send + 'static,
) -> Result<(Bytes, T), Problem> {
    let turn = account.take_turn().await?;
    let (sender, receiver) = oneshot::channel();
    let account = Arc::clone(account);
    tokio::spawn(async move {
        let result = read.await.map(|(bytes, rest)| (account.share.charge(bytes), rest));
        if let Err(Ok((unsent, _))) = sender.send(result) {
            let _or_in_debt = account.take_bytes(unsent.len());
        }
        drop(turn);
    });
    receiver.await.map_err(|stopped| unreadable(io::Error::other(stopped)))?
}

/// Returns the next part, and the parts after it unless the proof has ended.
pub async fn next_part(
    account: &Arc<Account>,
    mut rest: Parts,
) -> Result<(Bytes, Option<Parts>), Problem> {
    read_in_turn(account, async {
        let part = rest.try_next().await.map_err(unreadable)?;
        Ok(part.map_or((Bytes::new(), None), |part| (part, Some(rest))))
    })
    .await
}

fn download(
    Proof { file_name, length, start, rest, .. }: Proof,
    account: &Arc<Account>,
) -> Response {
    let rest = stream::try_unfold((rest, Arc::clone(account)), async |(rest, account)| {
        let (part, rest) = next_part(&account, rest).await.inspect_err(|problem| {
            if problem.status().is_server_error() {
                tracing::warn!("a download ended early: {problem}");
            }
        })?;
        Ok::<_, Problem>(rest.map(|rest| (part, (rest, account))))
    });
    let parts = stream::iter([Ok(start)]).chain(rest).try_filter(|it| ready(!it.is_empty()));
    let headers = [
        (header::CONTENT_TYPE, "application/cmtp".to_owned()),
        (header::CONTENT_DISPOSITION, format!("attachment; filename=\"{file_name}\"")),
    ];
    let mut response = (headers, Body::from_stream(parts)).into_response();
    response.headers_mut().extend(length.map(|length| (header::CONTENT_LENGTH, length.into())));
    response
}

/// Reads a proof into its `start`, until that exceeds `max` bytes. Returns whether it has the whole proof.
pub async fn gather(
    mut proof: Proof,
    max: usize,
    account: &Arc<Account>,
) -> Result<(Proof, bool), Problem> {
    if proof.start.len() > max {
        return Ok((proof, false));
    }
    let mut stored = BytesMut::from(&proof.start[..]);
    let mut rest = Some(proof.rest);
    while let Some(parts) = rest.take_if(|_| stored.len() <= max) {
        let (part, later) = next_part(account, parts).await?;
        stored.extend_from_slice(&part);
        rest = later;
    }
    let is_whole = rest.is_none();
    proof.rest = rest.unwrap_or_else(|| stream::empty().boxed());
    proof.start = account.share.charge(stored.freeze());
    Ok((proof, is_whole))
}

/// Responds with a proof in another format.
async fn export(
    source: &dyn ProofSource,
    proof: Proof,
    format: Format,
    user: &str,
    account: &Arc<Account>,
) -> Result<Response, Problem> {
    let (proof, is_whole) = gather(proof, limits::BODY_MAX as usize, account).await?;
    // The result may be small, or an error, but the read was not.
    account.take_bytes(proof.start.len())?;
    if !is_whole {
        let detail = "the proof exceeds 16 MiB; download it, withhold its bodies with `cmtp disclose`, and run `cmtp export`";
        return Err(Problem::new(StatusCode::UNPROCESSABLE_ENTITY, detail));
    }
    let file = account.share.charge(source.export(proof.start, format, user).await?.into());
    let (suffix, media_type) = format.suffix_and_media_type();
    let headers = [
        (header::CONTENT_TYPE, media_type.to_owned()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{}{suffix}\"", proof.file_name),
        ),
    ];
    Ok((headers, file).into_response())
}

/// Verifies and renders a proof. Returns its file if it is too large for a page, or does not verify.
async fn page_or_download(proof: Proof, account: &Arc<Account>) -> Result<Response, Problem> {
    let (proof, is_whole) = gather(proof, PAGE_MAX, account).await?;
    let stored = proof.start.clone();
    let node = proof.node;
    let name = proof.file_name.clone();
    let render = move || {
        if !is_whole {
            return None;
        }
        let exchange = evaluate(stored.clone(), &Expectations::of(node)).exchange?;
        Some(Bytes::from(cmtp_view::page_with_download(&exchange.replay, &name, &stored)))
    };
    let rendering = async {
        let page = spawn_blocking(render).await.map_err(|error| unreadable(error.into()))?;
        Ok((page.unwrap_or_default(), ()))
    };
    let (page, ()) = read_in_turn(account, rendering).await?;
    Ok(if page.is_empty() { download(proof, account) } else { page_response(page) })
}

fn page_response(page: Bytes) -> Response {
    // The page has the API's origin and shows its data. It forbids scripts itself too.
    let policy = "sandbox allow-downloads; frame-ancestors 'none'";
    let headers = [
        (header::CONTENT_TYPE, "text/html; charset=utf-8"),
        (header::CONTENT_SECURITY_POLICY, policy),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    (headers, page).into_response()
}

pub(crate) fn not_yours() -> Problem {
    let detail = "there is no such proof of yours; use the credentials of the call, and the address that served it";
    Problem::new(StatusCode::NOT_FOUND, detail)
}

pub fn incomplete() -> Problem {
    let detail = "the response has not ended, or it ended without a final seal; try again later, or add \
                  ?partial=keys for the part that is sealed";
    Problem::new(StatusCode::CONFLICT, detail)
}

pub fn unreadable(error: io::Error) -> Problem {
    Problem::unavailable(format!("can't read the proof: {error}"))
}

/// Maximum size of a proof that a browser gets as a page, in bytes.
pub const PAGE_MAX: usize = 1 << 20;
