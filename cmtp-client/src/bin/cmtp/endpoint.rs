//! URL arguments, and the default node in `CMTP_URL`.
//!
//! The variable completes an argument that is missing or is a bare target. It never redirects a URL,
//! but its DID also pins a URL with the same address.

use std::net::Ipv6Addr;
use std::ops::Deref;
use std::str::FromStr;

use anyhow::{anyhow, bail};
use clap::Args;
use cmtp_client::https::HttpsUrl;
use cmtp_client::{NodeUrl, PeerRef, UrlError, text};
use cmtp_codec::fleet::Pin;
use cmtp_codec::http::ApiName;
use cmtp_codec::{Fqmn, PublicKey};
use cmtp_spec::binding;

use crate::peer;

/// A node's URL, from the command line or completed from `CMTP_URL`.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    /// With a peer, the path is the target at that peer.
    url: NodeUrl,
    peer: Option<PeerRef>,
    is_default: bool,
    /// Set for an `https://` URL, which only some commands accept. `url` then has no meaning.
    https: Option<HttpsUrl>,
}

impl Endpoint {
    /// Parses the URL of a node. It needs no target.
    pub(crate) fn of_node(text: &str) -> anyhow::Result<Self> {
        let url = NodeUrl::of_node(text)?;
        // Such a command ignores the target, so `@peer` needs no slash.
        let (peer, _) = peer::split(&format!("{}/", url.path))?;
        Ok(Self { url, peer, is_default: false, https: None })
    }

    /// Like [`Endpoint::of_node`], but it may also be the URL of a listener.
    fn of_any_node(text: &str) -> anyhow::Result<Self> {
        if HttpsUrl::has_scheme(text) { Self::of_listener(text) } else { Self::of_node(text) }
    }

    fn of_listener(text: &str) -> anyhow::Result<Self> {
        Ok(Self { https: Some(text.parse()?), ..Self::of_node("cmtp://listener.invalid")? })
    }

    /// Returns the URL, if it is that of a listener.
    pub(crate) const fn https(&self) -> Option<&HttpsUrl> {
        self.https.as_ref()
    }

    /// Like [`Endpoint::from_str`], but a bare target may also be an API's name with a path.
    pub(crate) fn of_call(argument: &str) -> anyhow::Result<Self> {
        if HttpsUrl::has_scheme(argument) {
            return Self::of_listener(argument);
        }
        let target = text::value(argument);
        match Self::from_env().ok().flatten().filter(|_| is_api_path(target)) {
            Some(node) => Self::with_target(format!("{}{target}", node.url).parse()?, true),
            None => argument.parse(),
        }
    }

    /// Splits the peer, if any, from the target of `url`.
    fn with_target(mut url: NodeUrl, is_default: bool) -> anyhow::Result<Self> {
        let (peer, target) = peer::split(&url.path)?;
        if let (Some(peer), "") = (&peer, target.as_str()) {
            bail!("no target after the peer; add one, such as @{peer}/0xS:echo");
        }
        // [MSH-1] A request takes one hop.
        if peer.is_some() && matches!(PeerRef::split(&target), Ok((Some(_), _))) {
            bail!("a request can be forwarded only once; name one peer");
        }
        url.path = target;
        Ok(Self { url, peer, is_default, https: None })
    }

    /// Returns the peer of the node that is to serve the target.
    pub(crate) const fn peer(&self) -> Option<&PeerRef> {
        self.peer.as_ref()
    }

    /// Fails if there is a peer. `what` names the feature that needs a direct connection.
    pub(crate) fn check_direct(&self, what: &str) -> anyhow::Result<()> {
        match &self.peer {
            Some(peer) => bail!(
                "{what} can't be used through another node; connect to the peer {peer} directly"
            ),
            None => Ok(()),
        }
    }

    /// Returns the node in `CMTP_URL`.
    pub(crate) fn default_node() -> anyhow::Result<Self> {
        Self::from_env()?.ok_or_else(|| {
            anyhow!("no node given; pass its URL, such as cmtp://127.0.0.1:4433, or set {VARIABLE}")
        })
    }

    /// Returns the DID or the fleet that the node must have, and the name of its source.
    ///
    /// A DID in a URL argument overrides `--pin`, which overrides a DID in `CMTP_URL`.
    pub(crate) fn pinned(&self, pin: Option<Pin>) -> Option<(Pin, &'static str)> {
        let pin = pin.map(|did| (did, "--pin"));
        let in_argument = self.url.pin().filter(|_| !self.is_default).map(|did| (did, "the URL"));
        in_argument.or(pin).or_else(|| {
            // An invalid variable is an error only if the command needs it.
            let node = Self::from_env().ok().flatten()?.url;
            let is_same = node.host.eq_ignore_ascii_case(&self.host) && node.port == self.port;
            Some((node.pin().filter(|_| is_same)?, VARIABLE))
        })
    }

    /// Returns the DID or the fleet that the node must have.
    pub(crate) fn required_pin(&self, pin: Option<Pin>) -> Option<Pin> {
        self.pinned(pin).map(|(did, _source)| did)
    }

    /// Returns the argument that makes a command expect `did` instead of the current DID.
    pub(crate) fn pin_argument(&self, did: &PublicKey) -> String {
        if self.url.pin().is_some() && !self.is_default {
            // `--pin` would have no effect.
            let peer = self.peer.as_ref().filter(|_| !self.url.path.starts_with('@'));
            let peer = peer.map(|peer| format!("@{peer}/")).unwrap_or_default();
            format!("cmtp://{did}@{}/{peer}{}", self.url.authority(), self.url.path)
        } else {
            format!("--pin {did}")
        }
    }

    fn from_env() -> anyhow::Result<Option<Self>> {
        let Some(value) = text::variable(VARIABLE)? else { return Ok(None) };
        // One string, because clap does not print an error's causes.
        let invalid = |cause: &str| {
            anyhow!("invalid {VARIABLE} {value:?}: {cause}; expected cmtp://[DID@]HOST[:PORT]")
        };
        let url = NodeUrl::of_node(&value).map_err(|error| match error {
            UrlError::Scheme => invalid("not a node's URL"),
            error => invalid(&error.to_string()),
        })?;
        if !url.path.is_empty() {
            return Err(invalid("it must not have a target"));
        }
        Ok(Some(Self { url, peer: None, is_default: true, https: None }))
    }
}

/// Parses a URL with a target, or a bare target at the default node.
impl FromStr for Endpoint {
    type Err = anyhow::Error;

    fn from_str(argument: &str) -> anyhow::Result<Self> {
        let target = text::value(argument);
        match argument.parse() {
            // `0xE:2024/orders` also parses as a host, a port and a target.
            Ok(_url) if target.starts_with("0x") && matches!(Self::from_env(), Ok(Some(_))) => {}
            Ok(url) => return Self::with_target(url, false),
            Err(error) if resembles_url(target) => return Err(error.into()),
            Err(_not_a_url) => {}
        }
        let Some(node) = Self::from_env()? else {
            bail!(
                "no node given for this target; pass a full URL, such as \
                 cmtp://127.0.0.1:4433/0xS:echo, or set {VARIABLE}=cmtp://HOST[:PORT]"
            );
        };
        Self::with_target(format!("{}{target}", node.url).parse()?, true)
    }
}

impl Deref for Endpoint {
    type Target = NodeUrl;

    fn deref(&self) -> &NodeUrl {
        &self.url
    }
}

/// The argument of a command that needs a node but no target.
#[derive(Args)]
pub(crate) struct NodeArg {
    /// Node URL, such as cmtp://127.0.0.1:4433; a target in it is ignored [default: $CMTP_URL]
    #[arg(value_parser = Endpoint::of_node)]
    url: Option<Endpoint>,
}

impl NodeArg {
    /// Returns the argument, or else the node in `CMTP_URL`.
    pub(crate) fn url(&self) -> anyhow::Result<Endpoint> {
        self.url.clone().map_or_else(Endpoint::default_node, Ok)
    }
}

/// Like [`NodeArg`], for a command that also works over HTTPS.
#[derive(Args)]
pub(crate) struct AnyNodeArg {
    /// Node URL, such as https://api.example.com or cmtp://127.0.0.1:4433; a path in it is ignored [default: $CMTP_URL]
    #[arg(value_parser = Endpoint::of_any_node)]
    url: Option<Endpoint>,
}

impl AnyNodeArg {
    /// Returns the argument, or else the node in `CMTP_URL`.
    pub(crate) fn url(&self) -> anyhow::Result<Endpoint> {
        self.url.clone().map_or_else(Endpoint::default_node, Ok)
    }
}

/// Whether a valid URL such as `orders/create` is rather an API's name with a path.
///
/// `orders` is a host if an opcode, a peer or a name in `.mcom` follows. Other names look like files.
fn is_api_path(argument: &str) -> bool {
    let Some((first, rest)) = argument.split_once('/') else { return false };
    let is_host = first.contains('.') || first.eq_ignore_ascii_case("localhost");
    let element = rest.split([':', '?']).next().unwrap_or_default();
    // Sugar puts an opcode before anything that is not one.
    let is_opcode =
        Fqmn::from_sugar(&format!("{element}:x")).is_ok_and(|it| it.elements().count() == 2);
    let is_peer = matches!(PeerRef::split(rest), Ok((Some(_), _)));
    let is_name = !element.contains('/') && element.ends_with(".mcom");
    !is_host && first.parse::<ApiName>().is_ok() && !is_opcode && !is_peer && !is_name
}

/// Whether an argument that failed to parse as a URL was probably meant as one.
///
/// Such an argument must not reach the default node: the user meant another node. When in doubt
/// this returns `true`, since a leading opcode always marks a target.
fn resembles_url(argument: &str) -> bool {
    // A URL has a DID before its `@`.
    if argument.starts_with("0x") || matches!(PeerRef::split(argument), Ok((Some(_), _))) {
        return false;
    }
    // Arguments and the query may contain any character.
    let head = argument.split(":[").next().unwrap_or_default();
    let head = head.split('?').next().unwrap_or_default().to_ascii_lowercase();
    let mut elements = head.split(':');
    let first = elements.next().unwrap_or_default();
    let port = elements.next().and_then(|it| it.parse::<u32>().ok());

    let has_scheme = ["cmtp", "cmtps", "http", "https"].contains(&first) && head.contains(':');
    let has_did = first.contains('@') || ["did", "fleet"].contains(&first) && head.contains('@');
    let is_ipv4 = first.contains('.') && first.chars().all(|it| it == '.' || it.is_ascii_digit());
    let is_ipv6 = first.starts_with('[') || head.parse::<Ipv6Addr>().is_ok();
    let is_host = first.is_empty() || first == "localhost" || is_ipv4 || is_ipv6;
    let has_port =
        port.is_some_and(|it| first.contains('.') || it == u32::from(binding::DEFAULT_PORT));
    head.contains('/') || has_scheme || has_did || is_host || has_port
}

const VARIABLE: &str = "CMTP_URL";
