//! A proof that the user already has, and the files beside it.

use std::fs;
use std::io::ErrorKind;

use anyhow::{Context, anyhow};
use bytes::Bytes;
use cmtp_client::evidence::Container;
use cmtp_client::https::HttpsUrl;
use cmtp_codec::fleet::Pin;
use cmtp_codec::{Replay, Verified};
use cmtp_spec::limits;

use crate::commands::collect::write;
use crate::commands::verify;
use crate::exit::{Failure, Outcome};
use crate::{stamps, terminal};

/// A verified file.
pub(super) struct Stored {
    path: String,
    bytes: Bytes,
    pub(super) replay: Verified<Replay>,
    pub(super) is_partial: bool,
}

impl Stored {
    pub(super) fn read(path: &str, pin: Option<Pin>) -> Outcome<Self> {
        let bytes = Bytes::from(terminal::read_file(path, limits::STORED_MAX)?);
        let report = verify::report_on(path, bytes.clone(), pin)?;
        let exchange =
            verify::valid_or_partial(&report, pin).map_err(|it| it.about(path.to_owned()))?;
        let replay = exchange.replay.clone();
        let is_partial = report.partial().is_some();
        Ok(Self { path: path.to_owned(), bytes, replay, is_partial })
    }

    /// Returns the link to the node's copy.
    pub(super) fn link(&self) -> Option<HttpsUrl> {
        str::from_utf8(&self.beside("link").ok()??).ok()?.parse().ok()
    }

    /// Copies it with its attachments, unless an earlier run has. `base` is the name for a complete proof.
    /// Returns the copy.
    pub(super) fn copy_to(
        &self,
        base: &str,
        pin: Option<Pin>,
    ) -> Outcome<(String, Verified<Replay>)> {
        let [whole, part] = [base.to_owned(), format!("{base}.part")];
        let (name, other) = if self.is_partial { (part, whole) } else { (whole, part) };
        let kept = |name: &str| match fs::exists(name).with_context(|| name.to_owned())? {
            true => Self::read(name, pin).map(|it| Some(it.replay)),
            false => Ok(None),
        };
        let own = kept(&name)?;
        let heads = &self.replay.heads;
        let is_same_call =
            |it: &Replay| it.heads.starts_with(heads) || heads.starts_with(&it.heads);
        if own.as_ref().is_some_and(|it| it.message.seal.hash != self.replay.message.seal.hash) {
            return Err(another_call(&name));
        }
        if kept(&other)?.is_some_and(|it| !is_same_call(&it)) {
            return Err(another_call(&other));
        }
        if own.is_none() {
            // The timestamps that it has are older than any new one.
            if let Some(stamps) = stamps::read(&self.path)? {
                write(&stamps::name_for(&name), &stamps)?;
            }
            write(&name, &self.bytes)?;
        }
        for suffix in ["asice", "tlog-proof", "key-list", "link"] {
            let copy = format!("{base}.{suffix}");
            let Some(content) = self.beside(suffix)? else { continue };
            if suffix == "asice" && !self.is_in(&content) {
                terminal::say!(
                    "cmtp: warning: the export beside {} is damaged, or of another call",
                    self.path
                );
            } else if !fs::exists(&copy).with_context(|| copy.clone())? {
                write(&copy, &content)?;
            }
        }
        Ok((name, own.unwrap_or_else(|| self.replay.clone())))
    }

    fn is_in(&self, export: &[u8]) -> bool {
        Container::open(export).and_then(Result::ok).is_some_and(|it| it.begins_with(&self.replay))
    }

    fn beside(&self, suffix: &str) -> anyhow::Result<Option<Vec<u8>>> {
        let base =
            self.path.strip_suffix(".part").filter(|_| self.is_partial).unwrap_or(&self.path);
        let path = format!("{base}.{suffix}");
        match fs::symlink_metadata(&path).map_err(|error| error.kind()) {
            // A proof may be a pipe, or have a name of the maximum length.
            Err(ErrorKind::NotFound | ErrorKind::InvalidFilename | ErrorKind::NotADirectory) => {
                Ok(None)
            }
            _ => terminal::read_file(&path, limits::STORED_MAX).map(Some),
        }
    }
}

pub(super) fn another_call(name: &str) -> Failure {
    Failure::usage(anyhow!("{name} is the proof of another call; pass another --output"))
}
