//! The options of `cmtp verify` for timestamps.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context;
use clap::Args;
use cmtp_view::{Roots, TimestampOptions};

use crate::{stamps, terminal};

/// The timestamp authorities that the user trusts.
#[derive(Args)]
pub(super) struct TrustedAuthorities {
    /// Certificates of the timestamp authorities to trust, in PEM or DER. Checks FILE.stamp, and exits 5
    /// without a valid timestamp.
    #[arg(long, value_name = "FILE")]
    tsa_roots: Option<String>,
    /// Exit 0 for an exchange whose key was declared stolen, if its timestamp is from before that. A thief
    /// may have had the key earlier. The operator can backdate a declaration, so BEFORE may give the time at
    /// which it became known, such as 2027-03-01.
    #[arg(long, value_name = "BEFORE", require_equals = true, requires = "tsa_roots", value_parser = cmtp_client::text::time)]
    accept_stamped: Option<Option<SystemTime>>,
}

impl TrustedAuthorities {
    /// Reads the certificates, and the stamp file of `proof`.
    pub(super) fn options_for(&self, proof: &str) -> anyhow::Result<TimestampOptions> {
        let mut options = TimestampOptions::default();
        if let Some(path) = &self.tsa_roots {
            let roots = Roots::read(&terminal::read_file(path, ROOTS_MAX)?);
            options.roots = Some(Arc::new(roots.with_context(|| format!("--tsa-roots {path}"))?));
        }
        options.file = stamps::read(proof)?.map(Into::into);
        options.now = cmtp_base::clock::now();
        options.accepts_earlier = self.accept_stamped.is_some();
        let cutoff =
            self.accept_stamped.flatten().and_then(|it| it.duration_since(UNIX_EPOCH).ok());
        options.cutoff = cutoff.map(cmtp_base::clock::micros);
        Ok(options)
    }
}

/// A system's bundle of roots has about 250 kB.
const ROOTS_MAX: u64 = 8 << 20;
