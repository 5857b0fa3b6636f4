//! `cmtp stamp`.

use std::collections::HashSet;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, anyhow};
use bytes::Bytes;
use clap::{ArgGroup, Args};
use cmtp_client::evidence::{Tsa, TsaError};
use cmtp_codec::fleet::Pin;
use cmtp_codec::stamp::{StampBatch, StampFile};
use cmtp_codec::{Replay, Verified};
use cmtp_spec::limits;
use cmtp_view::value;
use serde_json::json;

use crate::commands::verify;
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::{did_web, stamps, terminal};

/// Get a timestamp for saved exchanges from an outside authority.
///
/// A timestamp (RFC 3161) shows that an exchange existed by a certain time, even if the node's
/// operator later declares its key stolen. The node is not contacted, and the authority learns only
/// one hash for all files.
///
/// Each FILE stays as it is, and gets a FILE.stamp. Keep the two together. A further timestamp is
/// added to that file and covers the earlier ones, so repeat this before their certificates expire.
///
///   cmtp stamp order.cmtp --tsa "$TSA_URL" --tsa-roots roots.pem
///   cmtp verify order.cmtp --tsa-roots roots.pem
///   cmtp stamp order.cmtp --extract parts
///   openssl ts -verify -data parts/1.data -in parts/1.tsr -CAfile roots.pem
///
/// Exit codes: 0 success, 2 usage error, 3 the authority is unreachable, 4 a file or the authority's
/// reply is invalid or not trusted, 5 the key list of a partial proof is unknown.
#[derive(Args)]
#[command(verbatim_doc_comment, group = ArgGroup::new("action").required(true))]
pub(crate) struct Stamp {
    /// Files from `cmtp call --save` or `cmtp proofs`.
    #[arg(required = true, value_name = "FILE")]
    files: Vec<String>,
    /// URL of the timestamp authority. It may have a user name and a password.
    #[arg(long, value_name = "URL", group = "action")]
    tsa: Option<Tsa>,
    /// Certificates of the authorities to trust, in PEM or DER. Any other timestamp is discarded
    /// [default: the system's, for an http URL on another machine]
    #[arg(long, value_name = "FILE", conflicts_with = "extract")]
    tsa_roots: Option<String>,
    /// Write each timestamp of one FILE to this directory instead, as N.data and N.tsr, for `openssl ts`.
    #[arg(long, value_name = "DIR", group = "action")]
    extract: Option<PathBuf>,
    /// DID of the node that must have signed the files, or did:web:DOMAIN [default: any node]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin_or_fleet)]
    pin: Option<Pin>,
    #[command(flatten)]
    format: Format,
}

impl Stamp {
    pub(crate) fn run(mut self) -> Outcome {
        // A pattern such as `order.cmtp*` also matches the stamp file.
        let stamp_files: HashSet<_> = self.files.iter().map(|it| stamps::name_for(it)).collect();
        self.files.retain(|it| !stamp_files.contains(it));
        match (&self.tsa, &self.extract, self.files.as_slice()) {
            (Some(tsa), ..) => {
                self.stamp(&stamps::trusting(tsa.clone(), self.tsa_roots.as_deref())?)
            }
            (_, Some(directory), [file]) => self.extract(file, directory),
            _ => Err(Failure::usage(anyhow!("--extract takes one FILE"))),
        }
    }

    fn stamp(&self, tsa: &Tsa) -> Outcome {
        let mut leaves = Vec::new();
        for file in &self.files {
            if file == "-" {
                return Err(Failure::usage(anyhow!(
                    "a timestamp is stored beside its proof, so pass a file"
                )));
            }
            let replay = self.replay(file)?;
            let leaf = StampBatch::leaf(&replay.message.seal, &stamps::existing(file)?);
            leaves.push(
                leaf.ok_or_else(|| {
                    Failure::invalid(anyhow!("{file}: it has no receipt to stamp"))
                })?,
            );
        }
        let (time, authority) = stamp_files(tsa, &self.files, leaves)?;
        let names: Vec<_> = self.files.iter().map(|it| stamps::name_for(it)).collect();
        let written = match names.as_slice() {
            [name] => terminal::printable(name),
            _ => value::count(names.len(), "stamp file", "stamp files"),
        };
        let text =
            format!("{written}: existed by {time}, says {}", terminal::printable(&authority));
        self.format
            .print(&text, &json!({ "files": names, "time": time, "authority": authority }))?;
        Ok(Exit::Success)
    }

    fn replay(&self, file: &str) -> Outcome<Verified<Replay>> {
        let bytes = Bytes::from(terminal::read_file(file, limits::STORED_MAX)?);
        let report = verify::report_on(file, bytes, self.pin)?;
        let exchange =
            verify::valid_or_partial(&report, self.pin).map_err(|it| it.about(file.to_owned()))?;
        if report.partial().is_some() && exchange.replay.message.seal.keys.is_none() {
            return Err(Failure::new(Exit::NotAuthentic, anyhow!("{file}: {NO_KEY_LIST}")));
        }
        Ok(exchange.replay.clone())
    }

    fn extract(&self, file: &str, directory: &Path) -> Outcome {
        let replay = self.replay(file)?;
        let name = stamps::name_for(file);
        let content =
            stamps::read(file)?.with_context(|| format!("{name}: there is no such file"))?;
        let StampFile(all) =
            StampFile::parse(&content).map_err(|it| Failure::invalid(it).about(name.clone()))?;
        fs::create_dir_all(directory)
            .with_context(|| format!("--extract {}", directory.display()))?;
        let mut written = Vec::new();
        for (number, stamp) in (1..).zip(all) {
            let other = || {
                Failure::invalid(anyhow!(
                    "{name}: timestamp {number} is for another exchange, or was changed"
                ))
            };
            for (extension, bytes) in
                [("data", stamp.covering(&replay).ok_or_else(other)?), ("tsr", stamp.reply)]
            {
                let path = directory.join(format!("{number}.{extension}")).display().to_string();
                fs::write(&path, bytes).with_context(|| path.clone())?;
                written.push(path);
            }
        }
        let lines: Vec<_> = written.iter().map(|it| terminal::printable(it)).collect();
        self.format.print(&lines.join("\n"), &json!({ "files": written }))?;
        Ok(Exit::Success)
    }
}

/// Gets one timestamp for the `leaves` of `files`, and adds it to their stamp files. Returns its time and its authority.
pub(crate) fn stamp_files(
    tsa: &Tsa,
    files: &[String],
    leaves: Vec<Vec<u8>>,
) -> Outcome<(String, String)> {
    let batch = StampBatch::new(leaves);
    let (reply, timestamp) = tsa.stamp_blocking(batch.imprint()).map_err(|error| match error {
        TsaError::Unreachable { .. } => Failure::no_node(error),
        _ => Failure::invalid(error),
    })?;
    for (file, stamp) in files.iter().zip(batch.into_stamps(reply)) {
        stamps::write(file, stamps::existing(file)?.into_iter().chain([stamp]).collect())?;
    }
    tsa.clock_warning(&timestamp).iter().for_each(|it| terminal::say!("cmtp: warning: {it}"));
    Ok((value::calendar(timestamp.time(), |it| it.to_string()), timestamp.authority().name()))
}

const NO_KEY_LIST: &str = "incomplete: this partial proof has no key list, and none that you know allows its seal; \
                           call the node once, or download the proof with ?partial=keys";
