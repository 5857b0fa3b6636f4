//! The options that say which nodes to trust, for `cmtp verify` and `cmtp audit replay`.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use anyhow::anyhow;
use bytes::Bytes;
use clap::Args;
use cmtp_client::audit::read_key_list;
use cmtp_codec::claim::Claim;
use cmtp_codec::fleet::{Pin, Roster};
use cmtp_codec::{KeyList, PublicKey, Verified};
use cmtp_spec::limits;
use cmtp_view::{Expectations, Report};

use crate::commands::verify::partial;
use crate::commands::verify::trust::{check_known_nodes, expectations};
use crate::exit::{Failure, Outcome};
use crate::{did_web, terminal};

#[derive(Args)]
pub(crate) struct TrustedNodes {
    /// DID of the node to trust, did:web:DOMAIN, or the ID of a fleet; may be repeated [default: the known node, if there is only one]
    #[arg(long, value_name = "DID", value_parser = did_web::parse_pin_or_fleet)]
    pub(super) pin: Vec<Pin>,
    /// A key list of the node, such as key-list in an archive. It applies in addition to the
    /// lists that the node sent you.
    #[arg(long, value_name = "FILE")]
    key_list: Option<PathBuf>,
    /// The fleet's roster, which names its revoked nodes. One that an audit or a call has stored applies too.
    #[arg(long, value_name = "FILE", requires = "pin")]
    roster: Option<String>,
    /// The content of `key_list`, which may be a pipe.
    #[arg(skip)]
    given: OnceLock<Arc<Verified<KeyList>>>,
}

impl TrustedNodes {
    /// Fails if the known nodes are needed but unreadable.
    pub(crate) fn check(&self) -> Outcome<()> {
        check_known_nodes(self.pin.first())
    }

    /// Returns the expectations of `file` for each `--pin`, or else those for the known nodes.
    pub(crate) fn expectations(&self, file: &Bytes) -> Outcome<Vec<Expectations<'static>>> {
        let given = self.key_list()?;
        let nodes = self.pin.iter().map(|pin| pin.node()).collect::<Option<Vec<_>>>();
        self.check_key_list(&nodes.unwrap_or_default())?;
        let mut all = match self.pin.is_empty() {
            true => vec![expectations(None::<Pin>)?],
            false => self.pin.iter().map(|pin| expectations(Some(*pin))).collect::<Outcome<_>>()?,
        };
        if let Some(path) = &self.roster {
            let roster = Bytes::from(terminal::read_file(path, limits::STORED_MAX)?);
            if !(Roster::is_in(&roster) && all.iter_mut().any(|it| it.add_key_list(roster.clone())))
            {
                return Err(anyhow!(
                    "--roster: {path} is not a roster that the fleet of --pin has signed; pin the fleet's ID"
                )
                .into());
            }
        }
        let Some(list) = given else { return Ok(all) };
        let is_owner = |it: &Expectations<'_>| {
            it.knows_only(&list.root) || it.clone().add_key_list(list.to_bytes().into())
        };
        // For one proof and one pin, `check_signer` compares the proof's own node.
        if (Claim::is_in(file) || all.len() > 1) && !all.iter().any(is_owner) {
            return Err(anyhow!(
                "--key-list: this is the key list of {}, which is not a node that you trust",
                list.root
            )
            .into());
        }
        for expected in &mut all {
            expected.key_lists.push(Arc::clone(list));
        }
        Ok(all)
    }

    /// Returns the one of `all` that applies to the proof in the file `name`, and its pin.
    pub(crate) fn choose<'a>(
        &self,
        all: &[Expectations<'a>],
        name: &str,
        file: &Bytes,
    ) -> (Expectations<'a>, Option<Pin>) {
        let chosen = Expectations::choose(all, file);
        let mut expected = all[chosen].with_rosters_of(all);
        expected.may_be_partial = partial::has_name(name);
        (expected, self.pin.get(chosen).copied())
    }

    /// Fails if `--key-list` is of another node than the proof's, unless several nodes are pinned.
    pub(crate) fn check_signer(&self, report: &Report) -> Outcome<()> {
        let signer = report.valid().and_then(|exchange| exchange.node);
        self.check_key_list(signer.filter(|_| self.pin.len() < 2).as_slice())
    }

    fn key_list(&self) -> Outcome<Option<&Arc<Verified<KeyList>>>> {
        let Some(path) = self.key_list.as_ref().filter(|_| self.given.get().is_none()) else {
            return Ok(self.given.get());
        };
        if std::fs::metadata(path).is_ok_and(|it| it.is_file())
            && std::fs::read(path).is_ok_and(|it| Roster::is_in(&it))
        {
            return Err(anyhow!("--key-list: this is a fleet's roster; pass it as --roster").into());
        }
        let list = read_key_list(path).map_err(Failure::usage)?;
        Ok(Some(self.given.get_or_init(|| Arc::new(list))))
    }

    /// Fails if `--key-list` belongs to none of `nodes`, if there are any.
    fn check_key_list(&self, nodes: &[PublicKey]) -> Outcome<()> {
        match (&self.key_list, self.key_list()?.zip(nodes.first())) {
            (Some(path), Some((list, node))) if !nodes.contains(&list.root) => Err(anyhow!(
                "--key-list: {} is the key list of {}; pass that of {node}",
                path.display(),
                list.root
            )
            .into()),
            _ => Ok(()),
        }
    }
}
