//! The value of `--asked`.

use anyhow::{Context, bail};
use cmtp_client::{Home, KnownPeers, PeerRef};
use cmtp_codec::http::{ApiName, ApiPath, is_safe_method};
use cmtp_codec::{Fqmn, Layer, Message, PublicKey};
use cmtp_spec::{FieldIndex, Step};
use cmtp_view::{HttpRequest, is_http_dispatch};
use percent_encoding::{CONTROLS, utf8_percent_encode};

use crate::{http, peer};

/// The meanings of the text. The file decides which one applies.
#[derive(Clone)]
pub(super) struct Asked {
    /// The text as a target that contains its `?`.
    literal: Option<Fqmn>,
    /// The text as `cmtp call` reads it.
    called: Option<Meaning>,
    api: Option<ApiUrl>,
    /// The peer at which `literal` and `called` are.
    peer: Option<PeerRef>,
}

/// The request that [`Asked`] describes for one file.
#[derive(Clone)]
pub(super) struct Meaning {
    pub(super) target: Fqmn,
    pub(super) path: Option<String>,
    pub(super) query: Option<String>,
}

/// `NAME/path?query`.
#[derive(Clone)]
struct ApiUrl {
    read: Fqmn,
    write: Fqmn,
    path: String,
    query: Option<String>,
}

impl Asked {
    pub(super) fn parse(text: &str) -> anyhow::Result<Self> {
        let (peer, text) = PeerRef::split(text)?;
        let (target, query) = http::split_query(text);
        let query = query.map(str::to_owned);
        let called = Fqmn::from_sugar(target).map(|target| Meaning { target, path: None, query });
        let (called, api) = match (called, ApiUrl::parse(text).filter(|_| peer.is_none())) {
            (Err(_), Some(Err(error))) => return Err(error),
            (Err(error), None) => bail!("{error}"),
            (called, api) => (called.ok(), api.and_then(Result::ok)),
        };
        Ok(Self { literal: Fqmn::from_sugar(text).ok(), called, api, peer })
    }

    /// Replaces `@peer/` with the peer's key. A name is the one pinned for the node that `origin`
    /// addresses, or else means `fallback`.
    pub(super) fn at_peer(
        &self,
        origin: &Layer,
        fallback: Option<PublicKey>,
    ) -> anyhow::Result<Self> {
        let key = match &self.peer {
            None => return Ok(self.clone()),
            Some(PeerRef::Key(key)) => *key,
            Some(PeerRef::Name(name)) => {
                let known =
                    Home::from_env().map(|home| KnownPeers::in_home(&home)).unwrap_or_default();
                let node = origin.key(FieldIndex::AUDIENCE).context("the request names no node")?;
                known.lookup(&node, name)?.or(fallback).with_context(|| {
                    format!("the peer {name} of this node is unknown; pass its DID with --peer")
                })?
            }
        };
        let forward = |target: &Fqmn| peer::target_at(Some(key), target);
        let called = self
            .called
            .clone()
            .map(|it| anyhow::Ok(Meaning { target: forward(&it.target)?, ..it }));
        Ok(Self {
            literal: self.literal.as_ref().and_then(|it| forward(it).ok()),
            called: called.transpose()?,
            api: None,
            peer: None,
        })
    }

    /// Returns whether the text can be the name of an API with a path.
    pub(super) const fn has_path(&self) -> bool {
        self.api.is_some()
    }

    /// Returns the meaning for `message`. `method` is the one to expect with a path.
    pub(super) fn meaning(&self, message: &Message, method: &str) -> anyhow::Result<Meaning> {
        let sent = message.origin().and_then(|origin| origin.text(FieldIndex::TARGET));
        let is_api = HttpRequest::of(message).is_some();
        if let Some(ApiUrl { read, write, path, query }) = self.api.clone().filter(|_| is_api) {
            // [HTP-18] A `POST` may have the read form, and the node has checked that.
            let is_read = is_safe_method(method) || method == "POST" && sent == Some(read.target());
            let target = if is_read { read } else { write };
            return Ok(Meaning { target, path: Some(path), query });
        }
        // For an HTTP service, `?` always starts the query.
        let mut dispatches = message.links.iter().filter(|link| link.step() == Step::DISPATCH);
        let may_be_http =
            is_api || dispatches.any(|it| it.layer().is_none() || is_http_dispatch(it));
        match self.literal.clone().filter(|it| !may_be_http && sent == Some(it.target())) {
            Some(target) => Ok(Meaning { target, path: None, query: None }),
            None => self.called.clone().context("the request was not for a path of an API"),
        }
    }
}

impl ApiUrl {
    /// Returns `None` unless the text begins with the name of an API and a slash.
    fn parse(text: &str) -> Option<anyhow::Result<Self>> {
        let (name, rest) = text.split_at(text.find('/')?);
        let api: ApiName = name.parse().ok()?;
        // The door encodes bytes outside ASCII in the same way.
        let rest = utf8_percent_encode(rest, CONTROLS).to_string();
        let (path, query) = match rest.split_once('?') {
            Some((path, query)) => (path, Some(query.to_owned())),
            None => (rest.as_str(), None),
        };
        Some(ApiPath::parse(path).map_err(Into::into).map(|parsed| Self {
            read: parsed.target(&api, false),
            write: parsed.target(&api, true),
            path: path.to_owned(),
            query,
        }))
    }
}
