//! `cmtp verify`.

pub(crate) mod expected_peer;
mod expected_request;
mod page;
mod partial;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::anyhow;
use bytes::Bytes;
use clap::{Args, ColorChoice};
use cmtp_client::audit::read_key_list;
use cmtp_client::{Home, HomeError, KnownKeys, KnownNodes, Paint};
use cmtp_codec::log::Policy;
use cmtp_codec::mesh::ForwardedTarget;
use cmtp_codec::{
    Fault, KeyList, LogInclusion, Message, ProcessVerdict, PublicKey, Replay, Unverified, Verdict,
    Verified,
};
use cmtp_spec::{FieldIndex, LayerFlags, Step, binding, limits};
use cmtp_view::{HttpRequest, SecretNames, StatusText};
use serde_json::json;

use crate::commands::verify::expected_peer::ExpectedPeer;
use crate::commands::verify::expected_request::{ExpectedRequest, RequestMatcher};
use crate::commands::verify::partial::Prefix;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::{did_web, inclusion, terminal};

/// Verify a saved exchange offline.
///
/// Recomputes all hashes, and checks the signatures and the receipt. The verdict is one of:
///
///   authentic   (exit 0)  signed by a node that you trust, and unchanged since
///   consistent  (exit 5)  all checks pass, but nothing ties it to a node that you trust;
///                         anyone can create such a file
///   incomplete  (exit 5)  a door's .cmtp.part file, valid as far as it goes; --asked and
///                         --policy are not checked
///   invalid     (exit 4)  a check failed; the output names the layer or the seal
///
/// For a proof from `cmtp door --for`, the HTTP request follows. Secret headers are named, because
/// their values are not part of the evidence. The next line gives the exchange's status in the
/// node's log: promised, proved or witnessed.
///
/// For a forwarded request, two lines say which layers the node and its peer vouch for. Without a
/// response from the peer, the file is only the node's claim; --peer rejects such a file.
///
/// For a reader without cmtp, --page writes a web page that verifies files offline in a browser.
///
///   cmtp call cmtp://127.0.0.1:4433/0xS:echo --data hi --save response.cmtp
///   cmtp verify response.cmtp
///   cmtp verify response.cmtp --pin did:key:z6Mk…
///   cmtp verify response.cmtp --pin did:web:example.com      fetches the key once, over HTTPS
///   cmtp verify response.cmtp --asked 0xS:echo --data hi     also check the request
///   cmtp verify $(cmtp proofs --last) -X DELETE --asked 'orders/v1/orders/7?force=1'
///   cmtp verify paid.cmtp --pin did:key:z6MkA… --peer did:key:z6MkB…
///   cmtp verify response.cmtp --policy witnesses.policy
///   cmtp verify response.cmtp --json | jq .verdict,.standing
///   cmtp verify --pin did:key:z6Mk… *.cmtp
///   cmtp verify --page verify.html
///
/// Exits 2 if a file is missing. The node is not contacted, and need not exist any more.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Verify {
    /// Files from `cmtp call --save` or `cmtp proofs`. With several, the worst result sets the exit
    /// code: 4, then 2, then 5.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// DID of the node to trust, or did:web:DOMAIN [default: every node in CMTP_HOME/known_nodes]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin)]
    pin: Option<PublicKey>,
    /// Logs and witnesses to trust, as a C2SP tlog-policy file; exits 5 without their quorum.
    #[arg(long, value_name = "FILE")]
    policy: Option<PathBuf>,
    /// The node's latest key list, such as key-list in an archive [default: the last one that the
    /// node sent you]
    #[arg(long, value_name = "FILE")]
    key_list: Option<PathBuf>,
    #[command(flatten)]
    peer: ExpectedPeer,
    #[command(flatten)]
    expected: ExpectedRequest,
    /// Write the browser verifier to this file instead, replacing any existing file, and print its
    /// SHA-256. The page has no proof and no DID: its reader provides both.
    #[arg(
        long,
        value_name = "FILE",
        conflicts_with_all = ["files", "pin", "policy", "key_list", "ExpectedPeer", "ExpectedRequest"]
    )]
    page: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

impl Verify {
    pub(crate) fn run(self, color: ColorChoice) -> Outcome {
        if let Some(path) = &self.page {
            return page::write(path, Format { json: self.json });
        }
        check_known_nodes(self.pin.as_ref())?;
        let matcher = self.expected.read(self.peer.peer).map_err(Failure::usage)?;
        if let [file] = self.files.as_slice() {
            return self.verify_file(file, matcher.as_ref(), color);
        }
        let mut exits = Vec::new();
        for file in &self.files {
            if !self.json {
                terminal::write_line(&format!("{}:", terminal::printable(file)))?;
            }
            exits.push(self.verify_file(file, matcher.as_ref(), color).unwrap_or_else(|failure| {
                failure.print();
                failure.exit()
            }));
        }
        let by_severity = [Exit::Invalid, Exit::Usage, Exit::NotAuthentic];
        Ok(by_severity.into_iter().find(|exit| exits.contains(exit)).unwrap_or(Exit::Success))
    }

    fn verify_file(
        &self,
        file: &str,
        matcher: Option<&RequestMatcher<'_>>,
        color: ColorChoice,
    ) -> Outcome {
        let bytes = terminal::read_file(file, limits::STORED_MAX)?;
        let policy = self.policy.as_deref().map(inclusion::read_policy).transpose()?;
        let asks_for_witnesses = policy.as_ref().is_some_and(|it| it.asks_for_witnesses());
        let latest = self.key_list.as_deref().map(read_key_list).transpose();
        let latest = latest.map_err(Failure::usage)?.map(Arc::new);
        let peer_keys = self.peer.key_list()?;
        if file.ends_with(".cmtp.part") {
            return self.verify_partial(file, bytes.into(), latest);
        }
        let verified =
            replay_by(bytes.into(), self.pin, policy, latest.clone()).and_then(|replay| {
                check_process(&replay)?;
                Ok(replay)
            });
        let matched = match (matcher, &verified) {
            (Some(matcher), Ok(replay)) => Some(matcher.check(replay)),
            _ => None,
        };
        if self.json {
            let mut view = match &verified {
                Ok(replay) => {
                    let attestation = expected_peer::attestation(replay, peer_keys.as_ref());
                    let mut view = expected_peer::json(replay, attestation.as_ref());
                    if self.peer.peer.is_some() {
                        view["peer_missing"] = json!(self.peer.missing(attestation.as_ref()));
                    }
                    if let Some(matched) = &matched {
                        view["answers"] = json!(matched.is_ok());
                    }
                    view["missing"] = json!(missing(replay, self.pin.as_ref(), latest.as_deref()));
                    view
                }
                Err(fault) => json!({ "verdict": "invalid", "fault": format!("{fault:#}") }),
            };
            if self.files.len() > 1 {
                view["file"] = json!(file);
            }
            terminal::write_line(&format!("{:#}", terminal::Json(&view)))?;
        }
        let replay = verified
            .map_err(|fault| Failure::invalid(fault.context(format!("{file}: invalid"))))?;
        if let Some(Err(other)) = matched {
            let other = other.context(format!("{file}: not the response to this request"));
            return Err(Failure::invalid(other));
        }
        let attestation = expected_peer::attestation(&replay, peer_keys.as_ref());
        let peer_missing = self.peer.missing(attestation.as_ref());
        let style = terminal::style(&io::stdout(), color);
        let (exit, text) = match missing(&replay, self.pin.as_ref(), latest.as_deref()) {
            None if peer_missing.is_some() => {
                let verdict = style.paint(Paint::Yellow, "authentic, but not signed by the peer");
                (Exit::NotAuthentic, format!("{verdict}: {}", peer_missing.unwrap_or_default()))
            }
            None if asks_for_witnesses && !is_witnessed(&replay) => {
                let authentic = style.paint(Paint::Yellow, "authentic, not witnessed");
                let text = format!(
                    "{authentic}: the policy's witnesses did not sign a checkpoint with it"
                );
                (Exit::NotAuthentic, text)
            }
            None => {
                let node = replay.message.seal.keys.as_ref().map(|keys| keys.root.to_string());
                let node = node.unwrap_or_default();
                let status = format!("status {}", StatusText::of(&replay.message));
                let authentic = style.paint(Paint::Green, "authentic");
                let last = replay.message.links.iter().rfind(|it| it.step() != Step::CHECK);
                let is_cut = last.is_some_and(|it| it.flags().0 & LayerFlags::CUT.0 != 0);
                let cut = if is_cut { ", and the stream was cut before its end" } else { "" };
                (Exit::Success, format!("{authentic}: signed by {node}; {status}{cut}"))
            }
            Some(missing) => {
                let consistent = style.paint(Paint::Yellow, "consistent, not authentic");
                (Exit::NotAuthentic, format!("{consistent}: {missing}"))
            }
        };
        if !self.json {
            terminal::write_line(&text)?;
            if let Some(attestation) = &attestation {
                terminal::write_line(&format!("  forwarder: {}", attestation.forwarder_text()))?;
                terminal::write_line(&format!("  peer: {}", attestation.peer_text()))?;
            }
            if let Some(request) = HttpRequest::of(&replay.message) {
                terminal::write_line(&format!("  {request}"))?;
            }
            if let Some(door) = replay.door() {
                terminal::write_line(&format!("  {door}"))?;
            }
            if let Some(names) = SecretNames::of(&replay.message).text() {
                terminal::write_line(&format!("  sent, but not part of the evidence: {names}"))?;
            }
            let receipt = replay.message.seal.receipt.as_ref();
            // Chapter 13: the merge delay is 0 if there is no log.
            let has_log = receipt.is_none_or(|it| it.statement.merge_delay > 0);
            let standing = match &replay.standing {
                LogInclusion::Promised if !has_log => {
                    "promised by a node that has no log".to_owned()
                }
                standing => inclusion::describe(standing),
            };
            terminal::write_line(&format!("  {standing}"))?;
            let layers = replay.message.links.iter().enumerate();
            for (number, link) in layers {
                let label = attestation
                    .as_ref()
                    .map_or_else(|| replay.grade_label(number), |it| it.grade_label(number));
                let grade = style.paint(Paint::of(replay.grade(number)), label);
                terminal::write_line(&format!("  {number} {}: {grade}", link.step()))?;
            }
        }
        Ok(exit)
    }

    /// Verifies a door's proof of a stream that has no final seal. It is never authentic, because
    /// it does not show how the exchange ended.
    fn verify_partial(
        &self,
        file: &str,
        bytes: Bytes,
        latest: Option<Arc<Verified<KeyList>>>,
    ) -> Outcome {
        let known = if self.pin.is_none() { known_nodes()? } else { None };
        let keys_of = |node: &PublicKey| {
            let is_known = || known.as_ref().is_some_and(|known| known.holds(node));
            let is_trusted = self.pin.map_or_else(is_known, |pin| pin == *node);
            latest.clone().or_else(|| known_keys(node)).filter(|_| is_trusted)
        };
        let verified = partial::verify(bytes, keys_of);
        if self.json {
            let mut view = match &verified {
                Ok(Prefix { layers, node }) => {
                    json!({ "verdict": "incomplete", "sealed_layers": layers, "node": node.map(|it| it.to_string()) })
                }
                Err(fault) => json!({ "verdict": "invalid", "fault": format!("{fault:#}") }),
            };
            view["file"] = json!(file);
            terminal::write_line(&format!("{:#}", terminal::Json(&view)))?;
        }
        let Prefix { layers, node } = verified
            .map_err(|fault| Failure::invalid(fault.context(format!("{file}: invalid"))))?;
        let signer = match node {
            Some(node) => format!("are signed by {node}"),
            None => "are consistent, but not tied to a node; pass --pin and --key-list".to_owned(),
        };
        if !self.json {
            terminal::write_line(&format!(
                "incomplete: the response has no end, and its first {layers} layers {signer}"
            ))?;
        }
        Ok(Exit::NotAuthentic)
    }
}

/// Verifies a saved message against the pinned root key, or else against the known nodes.
pub(crate) fn replay(
    bytes: &[u8],
    pin: Option<PublicKey>,
    policy: Option<Arc<Policy>>,
) -> anyhow::Result<Verified<Replay>> {
    replay_by(Bytes::copy_from_slice(bytes), pin, policy, None)
}

/// Like [`replay`], without a copy of the file. `latest` replaces the last key list that the node
/// sent.
pub(crate) fn replay_by(
    bytes: Bytes,
    pin: Option<PublicKey>,
    policy: Option<Arc<Policy>>,
    latest: Option<Arc<Verified<KeyList>>>,
) -> anyhow::Result<Verified<Replay>> {
    let has_magic = bytes.starts_with(&binding::STORED_MAGIC);
    let message = Unverified::from_stored(bytes).map_err(|error| {
        let error = anyhow::Error::from(error);
        match has_magic {
            true => error,
            false => error.context(FOREIGN),
        }
    })?;
    let root = match pin {
        Some(pin) => Some(pin),
        None => known_root(message.untrusted())?,
    };
    let latest = latest.or_else(|| known_keys(root.as_ref()?));
    let forwarder = root.and_then(|root| forwarder_to(message.untrusted(), &root));
    let verified = message.verify_knowing(root.as_ref(), policy, latest).map_err(|error| {
        let is_other_node = error.fault == Fault::OtherNode && forwarder.is_none();
        match pin.filter(|_| is_other_node).as_ref().and_then(did_web::explain_pin) {
            Some(pinned) => anyhow!(
                "{error}; a proof from before a change of key needs the old did:key as --pin. {pinned}"
            ),
            None => anyhow::Error::from(error),
        }
    });
    match forwarder {
Some(forwarder) => verified.map_err(|error| error.context(format!("the pinned node is this file's peer; pass it as --peer, and the forwarder as --pin (the file names {forwarder})"))),
None => verified,
}
}

/// Returns the node that claims to have forwarded `message`, if it is that node's copy of a call to
/// `server`.
fn forwarder_to(message: &Message, server: &PublicKey) -> Option<PublicKey> {
    let origin = message.origin().filter(|_| !message.is_served())?;
    ForwardedTarget::of(origin).filter(|target| target.peer == *server)?;
    origin.key(FieldIndex::AUDIENCE).filter(|forwarder| forwarder != server)
}

/// [RCP-17] Returns the latest stored key list of a node. An unreadable one counts as missing.
fn known_keys(root: &PublicKey) -> Option<Arc<Verified<KeyList>>> {
    KnownKeys::in_home(&Home::from_env().ok()?).latest(root).ok()?
}

const fn is_witnessed(replay: &Replay) -> bool {
    matches!(replay.standing, LogInclusion::Witnessed { .. })
}

/// Checks that the message went through the steps that its opcode requires.
pub(crate) fn check_process(replay: &Replay) -> anyhow::Result<()> {
    match &replay.process {
        ProcessVerdict::Breaks(deviation) => Err(anyhow!("process violation: {deviation}")),
        ProcessVerdict::Follows | ProcessVerdict::NotChecked => Ok(()),
    }
}

/// Returns the root key that the message claims, but only if it is that of a known node.
fn known_root(message: &Message) -> anyhow::Result<Option<PublicKey>> {
    let Some(keys) = &message.seal.keys else { return Ok(None) };
    Ok(known_nodes()?.filter(|known| known.holds(&keys.root)).map(|_known| keys.root))
}

/// Fails if `known_nodes` is needed but unreadable, which must not be mistaken for an empty list.
pub(crate) fn check_known_nodes(pin: Option<&PublicKey>) -> Outcome<()> {
    if pin.is_none() {
        known_nodes().map_err(Failure::usage)?;
    }
    Ok(())
}

/// Loads the known nodes. Returns `None` if there is no home directory.
fn known_nodes() -> anyhow::Result<Option<KnownNodes>> {
    match Home::from_env() {
        Err(HomeError::Nowhere) => Ok(None),
        home => Ok(Some(KnownNodes::load(&home?)?)),
    }
}

/// Returns the reason that a message is not authentic, or `None` if it is.
fn missing(
    replay: &Replay,
    pin: Option<&PublicKey>,
    latest: Option<&Verified<KeyList>>,
) -> Option<String> {
    if replay.verdict == Verdict::Authentic {
        return None;
    }
    let seal = &replay.message.seal;
    let known = seal.keys.as_ref().and_then(|keys| known_keys(&keys.root));
    let is_marked = |keys: &Verified<KeyList>| keys.is_marked(&seal.key);
    Some(match &seal.keys {
        _ if latest.or(known.as_deref()).is_some_and(is_marked) => {
            "the key that sealed it was replaced as possibly compromised, and nothing proves that \
             the seal is older; get a proof from the node: cmtp prove FILE URL"
                .to_owned()
        }
        // [RCP-7] A verifier MUST NOT call a message authentic with `unlogged`.
        _ if seal.unlogged => {
            "the request was rejected before a token was accepted, so it has no receipt".to_owned()
        }
        None => "it has no key list to tie the seal to a node".to_owned(),
        Some(_) if pin.is_some() => "nothing ties it to the node that --pin names".to_owned(),
        Some(keys) => format!(
            "its key list names {}, which is not a known node; get the node's DID from its \
             operator and pass it with --pin",
            keys.root
        ),
    })
}

const FOREIGN: &str = "not a file from `cmtp call --save` or `cmtpd journal export`";
