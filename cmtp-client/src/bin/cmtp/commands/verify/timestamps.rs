//! The options of `cmtp verify` for timestamps.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{bail, ensure};
use clap::Args;
use cmtp_client::text;
use cmtp_view::TimestampOptions;

use crate::stamps;

/// The timestamp authorities that the user trusts.
#[derive(Args)]
pub(super) struct TrustedAuthorities {
    /// Certificates of the timestamp authorities to trust, in PEM or DER. Checks FILE.stamp, and exits 5
    /// without a valid timestamp.
    #[arg(long, value_name = "FILE")]
    tsa_roots: Option<String>,
    /// Exit 0 for an exchange whose key was declared stolen, if its timestamp is from before that. A thief
    /// may have had the key earlier. The operator can backdate a declaration, so BEFORE may give the time at
    /// which it became known, such as 2026-12-01 (00:00 UTC).
    #[arg(long, value_name = "BEFORE", require_equals = true, requires = "tsa_roots", value_parser = past_date)]
    accept_stamped: Option<Option<SystemTime>>,
}

impl TrustedAuthorities {
    /// Fails if the value of `--accept-stamped` was taken for a file, because the other files would be accepted.
    pub(super) fn check_files(&self, files: &[String]) -> anyhow::Result<()> {
        let is_date = |file: &&String| text::time(file).is_ok() && !Path::new(file).exists();
        match files.iter().find(is_date).filter(|_| self.accept_stamped == Some(None)) {
            Some(date) => bail!("to give a date, write --accept-stamped={date}"),
            None => Ok(()),
        }
    }

    /// Reads the certificates, and the stamp file of `proof`.
    pub(super) fn options_for(&self, proof: &str) -> anyhow::Result<TimestampOptions> {
        let mut options = TimestampOptions::default();
        options.roots = self.tsa_roots.as_deref().map(stamps::read_roots).transpose()?;
        options.file = stamps::read(proof)?.map(Into::into);
        options.now = cmtp_base::clock::now();
        options.accepts_earlier = self.accept_stamped.is_some();
        let cutoff =
            self.accept_stamped.flatten().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        options.cutoff = cutoff.map(cmtp_base::clock::micros);
        Ok(options)
    }
}

fn past_date(typed: &str) -> anyhow::Result<SystemTime> {
    let time = text::time(typed)?;
    let is_date = text::value(typed).split_once('-').is_some_and(|(year, _)| year.len() == 4);
    ensure!(
        is_date && time <= SystemTime::now(),
        "expected a date or a time in the past, such as 2026-12-01"
    );
    Ok(time)
}
