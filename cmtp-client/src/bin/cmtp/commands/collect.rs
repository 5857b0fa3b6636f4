//! `cmtp collect`.

mod stored;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use clap::Args;
use cmtp_client::evidence::{EvidenceSource, ExportFormat, Tsa};
use cmtp_client::https::{HeaderMap, HeaderName, HeaderValue, HttpsNode, HttpsUrl, StatusCode};
use cmtp_client::{Existing, write_whole};
use cmtp_codec::fleet::Pin;
use cmtp_codec::stamp::{StampBatch, StampSubject};
use cmtp_codec::{Field, Replay, Verdict, Verified};
use cmtp_spec::{FieldIndex, limits};
use cmtp_view::{ExpectedBody, Report, ResponseMatch, evaluate};
use serde_json::json;
use uuid::Uuid;

use crate::commands::collect::stored::{Stored, another_call};
use crate::commands::verify::display;
use crate::commands::{export, prove, stamp, verify};
use crate::connect::block_on;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal::{self, say};
use crate::{did_web, header, https, inclusion, stamps};

/// Gather all evidence for one call, in case of a dispute.
///
/// The command saves and verifies the proof, compares it with the response that you got, and gets your
/// own timestamp. It then adds the node's inclusion proof, timestamp and signed export. Run it soon
/// after the call, while the operator still cooperates.
///
///   cmtp collect https://api.example.com/.cmtp/01a2… --token @key --response got.json --tsa "$TSA_URL" -o order-7
///   cmtp collect order.cmtp https://api.example.com --token @key --tsa "$TSA_URL" -o order-7
///
/// The directory gets proof.cmtp, proof.cmtp.stamp and proof.cmtp.asice. If an item of evidence is
/// missing, the command keeps the others and explains the risk. Run it again to add the rest. It ends
/// with the output of `cmtp verify`, so check that this is the call that you mean.
///
/// The files beside a stored proof are copied too. For a .cmtp.part file, the command also fetches the
/// proof of the finished call.
///
/// Exit codes: 0 success, 1 an item is missing, 2 usage error, 3 the node is unreachable or does not
/// serve the proof, 4 the proof is invalid, or its response differs from yours.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Collect {
    /// The link in a response's cmtp-proof header, with https://HOST before it, or a stored proof.
    #[arg(value_name = "LINK|FILE")]
    proof: String,
    /// For a stored proof, the API's URL, such as https://api.example.com
    url: Option<HttpsUrl>,
    /// Directory to write.
    #[arg(long, short, value_name = "DIR")]
    output: PathBuf,
    /// The API key or the JWT of the call, or @FILE. CMTP_TOKEN is ignored.
    #[arg(long)]
    token: Option<String>,
    /// Header with the API's own credentials, if the link needs it; may be repeated.
    #[arg(short = 'H', long = "header", value_name = "NAME: VALUE", value_parser = header::field)]
    headers: Vec<Field>,
    /// File with the response body that you received. It must match the body in the proof.
    #[arg(long, value_name = "FILE")]
    response: Option<String>,
    /// URL of a timestamp authority. See `cmtp stamp`.
    #[arg(long, value_name = "URL")]
    tsa: Option<Tsa>,
    /// Certificates of the authorities to trust, in PEM or DER [default: the system's, for an http URL on another machine]
    #[arg(long, value_name = "FILE", requires = "tsa")]
    tsa_roots: Option<String>,
    /// DID of the node, or ID of the fleet [default: the one that the domain had at its first use]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin_or_fleet)]
    pin: Option<Pin>,
    /// Time to wait for each item from the node (inclusion proof, timestamp and export), such as 30s or
    /// 5m.
    #[arg(long, value_name = "TIME", default_value = "90s", value_parser = cmtp_client::text::duration)]
    timeout: Duration,
    #[command(flatten)]
    format: Format,
}

/// The result of each step: a description of its piece, or the cause and the risk if that is missing.
#[derive(Default)]
struct Pieces(Vec<(&'static str, Result<String, String>)>);

impl Collect {
    pub(crate) fn run(self) -> Outcome {
        let link = HttpsUrl::has_scheme(&self.proof).then(|| self.proof.parse::<HttpsUrl>());
        let link = link.transpose().map_err(Failure::usage)?;
        let url = match (&link, &self.url) {
            (Some(link), None) if link.path().starts_with(LINKS) => link.clone(),
            (None, Some(url)) => url.clone(),
            _ => return Err(Failure::usage(anyhow!(NO_SOURCE))),
        };
        let tsa = self
            .tsa
            .clone()
            .map(|it| stamps::trusting(it, self.tsa_roots.as_deref()))
            .transpose()?;
        let expected = self
            .response
            .as_deref()
            .map(|it| terminal::read_file(it, limits::STORED_MAX))
            .transpose()?;
        fs::create_dir_all(&self.output)
            .with_context(|| format!("--output {}", self.output.display()))?;
        let base = self.output.join("proof.cmtp").display().to_string();
        let has = |suffix| self.output.join(format!("proof.cmtp{suffix}")).exists();
        if has(".asice") && !has("") && !has(".part") {
            let error =
                anyhow!("the directory has an export without its proof; pass another --output");
            return Err(Failure::usage(error));
        }
        block_on(async {
            // A stored proof gets its timestamp even if the node is gone.
            let node = https::open(&url, self.token.clone(), self.pin).await;
            let pin =
                node.as_ref().ok().map(HttpsNode::pin).or(self.pin).or_else(|| https::pinned(&url));
            let mut pieces = Pieces::default();
            let (name, mut replay) = match &link {
                Some(link) => (base.clone(), self.fetch(&base, link, None, &node, pin).await?),
                None => self.copy(&base, &node, pin, tsa.as_ref(), &mut pieces).await?,
            };
            // A proof that has another response needs it most.
            pieces.add("your timestamp", own_stamp(&name, &replay, tsa.as_ref()), STOLEN_KEY);
            match expected {
                Some(expected) => pieces.add("response", compare(&expected, &replay)?, ""),
                None if link.is_some() => {
                    pieces.add("response", Err("pass --response"), NOT_COMPARED)
                }
                None => {}
            }
            match node {
                // The node has no evidence for a call that has not ended.
                Ok(_) if name != base => {}
                Ok(node) => {
                    self.ask_node(&EvidenceSource::Https(node), &name, &mut replay, &mut pieces)
                        .await
                }
                Err(failure) => pieces.add("the node's evidence", Err(failure), NO_NODE),
            }
            if has(".asice") && !pieces.0.iter().any(|it| it.0 == "export") {
                pieces.0.push(("export", Ok(format!("{base}.asice, from before"))));
            }
            // An inclusion proof may have made it authentic again.
            let report = self.verify(&name, pin)?;
            let is_signed = report.exchange.as_ref().is_some_and(|it| it.unproved.is_none());
            let proof = pin.filter(|_| is_signed).map(|it| format!("{name}, signed by {it}"));
            pieces.0.insert(0, ("proof", proof.ok_or_else(|| NOT_AUTHENTIC.to_owned())));
            pieces.print(self.format, pin, &report)
        })
    }

    /// Copies the stored proof. For the start of a stream, it also fetches the ended call. Returns the more
    /// complete one, and its name.
    async fn copy(
        &self,
        base: &str,
        node: &Outcome<HttpsNode>,
        pin: Option<Pin>,
        tsa: Option<&Tsa>,
        pieces: &mut Pieces,
    ) -> Outcome<(String, Verified<Replay>)> {
        let stored = Stored::read(&self.proof, pin)?;
        let (name, start) = stored.copy_to(base, pin)?;
        if !stored.is_partial {
            return Ok((name, start));
        }
        let ended = match stored.link() {
            Some(link) => self.fetch(base, &link, Some(&start), node, pin).await,
            None => Err(anyhow!("there is no .link file beside the partial proof").into()),
        };
        match ended {
            Ok(ended) => {
                // The node's copy may withhold content that this one has.
                pieces.add(
                    "your timestamp of the start",
                    own_stamp(&name, &start, tsa),
                    STOLEN_KEY,
                );
                Ok((base.to_owned(), ended))
            }
            Err(failure) => {
                pieces.add("the ended call", Err(failure), NO_END);
                Ok((name, start))
            }
        }
    }

    /// Returns the proof of `link` in the file `name`, which it writes unless an earlier run has. The proof
    /// must begin with `start`.
    async fn fetch(
        &self,
        name: &str,
        link: &HttpsUrl,
        start: Option<&Replay>,
        node: &Outcome<HttpsNode>,
        pin: Option<Pin>,
    ) -> Outcome<Verified<Replay>> {
        let is_linked = |replay: &Replay| {
            let id = replay.message.origin().and_then(|it| it.fixed(FieldIndex::MESSAGE_ID));
            let prefix = id.map(|id| format!("{LINKS}{}", Uuid::from_bytes(id).simple()));
            prefix.is_some_and(|it| link.path().starts_with(&it))
                && start.is_none_or(|start| replay.heads.starts_with(&start.heads))
        };
        if fs::exists(name).with_context(|| name.to_owned())? {
            let kept = Stored::read(name, pin)?.replay;
            return is_linked(&kept).then_some(kept).ok_or_else(|| another_call(name));
        }
        let node = node.as_ref().map_err(|it| Failure::new(it.exit(), anyhow!("{it}")))?;
        let bytes = self.download(node, link).await?;
        let replay = verify::replay(bytes.clone(), pin)?;
        if !is_linked(&replay) {
            return Err(Failure::invalid(anyhow!("the node has sent the proof of another call")));
        }
        let part = format!("{name}.part");
        if start.is_none()
            && fs::exists(&part).with_context(|| part.clone())?
            && !replay.heads.starts_with(&Stored::read(&part, pin)?.replay.heads)
        {
            return Err(another_call(&part));
        }
        write(name, &bytes)?;
        Ok(replay)
    }

    /// Verifies the collected proof with its timestamps.
    fn verify(&self, name: &str, pin: Option<Pin>) -> Outcome<Report> {
        let mut expected = verify::expectations(pin)?;
        expected.may_be_partial = verify::partial::has_name(name);
        expected.timestamps.roots =
            self.tsa_roots.as_deref().map(stamps::read_roots).transpose()?;
        expected.timestamps.file = stamps::read(name)?.map(Into::into);
        expected.timestamps.now = cmtp_base::clock::now();
        Ok(evaluate(terminal::read_file(name, limits::STORED_MAX)?, &expected))
    }

    async fn download(&self, node: &HttpsNode, link: &HttpsUrl) -> Outcome<Bytes> {
        let mut headers = HeaderMap::new();
        for field in &self.headers {
            let name = HeaderName::try_from(field.name.as_str()).map_err(Failure::usage)?;
            headers.append(name, HeaderValue::from_bytes(&field.value).map_err(Failure::usage)?);
        }
        let response = node
            .download(&link.with_path(link.path(), None), headers)
            .await
            .map_err(https::failure)?;
        match response.status {
            StatusCode::OK => Ok(response.body),
            _ => Err(Failure::no_node(anyhow!("the node does not serve the proof: {response}"))),
        }
    }

    /// Adds the pieces that only the node has.
    async fn ask_node(
        &self,
        source: &EvidenceSource,
        name: &str,
        replay: &mut Verified<Replay>,
        pieces: &mut Pieces,
    ) {
        let mut included = Ok(());
        let seal = &replay.message.seal;
        let is_marked = source.key_list(seal).await.is_ok_and(|it| it.is_marked(&seal.key));
        if is_marked || seal.proof.is_none() || replay.verdict != Verdict::Authentic {
            let proved = prove::with_proof(source, replay.message.clone(), self.timeout).await;
            included = proved
                .and_then(|it| prove::replace(name, replay.clone(), &it))
                .map(|it| *replay = it);
        }
        let replay = &*replay;
        let is_included = included.is_ok();
        pieces.add(
            "inclusion proof",
            included.map(|()| inclusion::describe(&replay.standing)),
            NOT_LOGGED,
        );
        if !is_included {
            return;
        }
        let stamping = async {
            if !has_stamp(name, replay, true)? {
                prove::add_stamps(
                    name,
                    replay,
                    prove::node_stamps(source, &replay.message, self.timeout).await?,
                )?;
            }
            Outcome::Ok(stamps::name_for(name))
        };
        // An export must not wait for the node's next timestamp.
        let exported = self.export(source, name, replay).await;
        pieces.add("the node's timestamp", stamping.await, "");
        pieces.add("export", exported, NO_EXPORT);
    }

    async fn export(
        &self,
        source: &EvidenceSource,
        name: &str,
        replay: &Replay,
    ) -> Outcome<String> {
        let path = self.output.join("proof.cmtp.asice").display().to_string();
        if fs::exists(&path).with_context(|| path.clone())? {
            return Ok(format!("{path}, from an earlier run"));
        }
        let (message, expected) = export::logged(source, name, replay).await?;
        let (_, exported) =
            export::sign(source, ExportFormat::Asice, name, &message, &expected).await?;
        write(&path, &exported.file)?;
        exported.warnings.iter().for_each(|warning| say!("cmtp: warning: {warning}"));
        Ok(format!("{path}, signed by {}", exported.signer))
    }
}

impl Pieces {
    fn add(&mut self, name: &'static str, result: Result<String, impl ToString>, risk: &str) {
        self.0.push((name, result.map_err(|cause| cause.to_string() + risk)));
    }

    fn print(&self, format: Format, pin: Option<Pin>, report: &Report) -> Outcome {
        let line = |(name, result): &(&str, Result<String, String>)| match result {
            Ok(piece) => format!("{name}: {}", terminal::printable(piece)),
            Err(cause) => format!("{name}: MISSING: {}", terminal::one_line(cause)),
        };
        let item = |(name, result): &(&str, Result<String, String>)| json!({ "name": name, "found": result.as_ref().ok(), "missing": result.as_ref().err() });
        let is_complete = self.0.iter().all(|it| it.1.is_ok());
        let pieces = Vec::from_iter(self.0.iter().map(item));
        let json = json!({ "pin": pin.map(|it| it.to_string()), "complete": is_complete, "pieces": pieces, "verification": display::json(report, pin) });
        let verified = report.exchange.as_ref().map(|it| display::text(&report.verdict, it));
        format.print(&Vec::from_iter(self.0.iter().map(line).chain(verified)).join("\n"), &json)?;
        Ok(if is_complete { Exit::Success } else { Exit::Rejected })
    }
}

/// Fails if the proof has another body. The inner error says why the two were not compared.
fn compare(expected: &[u8], replay: &Replay) -> Outcome<Result<String, String>> {
    Ok(
        match ExpectedBody::of(expected)
            .check_response(&replay.message)
            .map_err(Failure::invalid)?
        {
            ResponseMatch::Equal => Ok("the proof has the same body".to_owned()),
            ResponseMatch::StartOfCut => {
                Ok("the proof's stream begins with that body, and was cut".to_owned())
            }
            ResponseMatch::NotCompared(cause) => Err(format!("not compared: {cause}")),
            _ => Err("not compared".to_owned()),
        },
    )
}

fn own_stamp(name: &str, replay: &Replay, tsa: Option<&Tsa>) -> Outcome<String> {
    if has_stamp(name, replay, false)? {
        return Ok(format!("{}, from before", stamps::name_for(name)));
    }
    let tsa = tsa.context("pass --tsa")?;
    let leaf = StampBatch::leaf(&replay.message.seal, &stamps::existing(name)?)
        .context("the proof has no receipt")?;
    let (time, authority) = stamp::stamp_files(tsa, &[name.to_owned()], vec![leaf])?;
    Ok(format!("{}, existed by {time}, says {authority}", stamps::name_for(name)))
}

/// Returns whether the proof `name` has a timestamp that the node has got, or else one of its holder.
fn has_stamp(name: &str, replay: &Replay, is_of_node: bool) -> anyhow::Result<bool> {
    let mut covering =
        stamps::existing(name)?.into_iter().filter(|it| it.covering(replay).is_some());
    Ok(covering.any(|it| matches!(it.subject, StampSubject::Checkpoint(_)) == is_of_node))
}

fn write(path: &str, bytes: &[u8]) -> anyhow::Result<()> {
    write_whole(path.as_ref(), bytes, Existing::Replace).with_context(|| path.to_owned())
}

const LINKS: &str = "/.cmtp/";
const NO_SOURCE: &str =
    "pass a link such as https://api.example.com/.cmtp/01a2…, or a stored proof and the API's URL";
const NOT_AUTHENTIC: &str = "it is saved, but no trusted key vouches for it; see `cmtp verify`";
const NOT_COMPARED: &str = ". Without it, the node may have sent the proof of another exchange";
const STOLEN_KEY: &str =
    ". Without it, the operator can devalue the proof by declaring its key stolen";
const NO_NODE: &str = ". The proof stands without that evidence; run this again later";
const NO_END: &str =
    ". The start stands, but the node's timestamp and the export need the ended call";
const NOT_LOGGED: &str = ". The proof stands, and its receipt shows that the node had promised to log the call. The node's \
                          timestamp and the export need this piece";
const NO_EXPORT: &str =
    ". Without it, a third party needs the node's DID from another source, such as a contract";
