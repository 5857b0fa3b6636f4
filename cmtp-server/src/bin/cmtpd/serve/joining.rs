//! The flags of `cmtpd serve` that configure a cluster member, and the wait before it has joined.

use std::path::Path;

use anyhow::{Context, anyhow, bail, ensure};
use clap::Args;
use cmtp_client::text;
use cmtp_server::Config;
use cmtp_server::cluster::{Enrolled, JoinSecret, Joiner, MemberAddress, MemberConfig};
use tokio::net::TcpListener;

use crate::serve::{Command, Signals, http_error, socket_address};
use crate::service_manager;

/// The flags that configure a member. They are text, because an empty variable counts as unset.
#[derive(Args)]
#[command(next_help_heading = "Cluster")]
pub(super) struct MemberFlags {
    /// Addresses of all 2 to 16 members, separated by commas [default port: 4434]
    ///
    /// Give every machine the same list and the same join secret. An empty data directory then joins
    /// the cluster, and never becomes a single node. The first listed machine creates the cluster,
    /// once all others are running and empty.
    #[arg(long, value_name = "HOST[:PORT],...", env = "CMTPD_MEMBERS")]
    members: Option<String>,
    /// Host and UDP port at which the other members reach this one [default port: 4434]
    ///
    /// If the member had another address, the cluster switches to this one.
    #[arg(long, value_name = "HOST[:PORT]", env = "CMTPD_MEMBER_ADDRESS")]
    member_address: Option<String>,
    /// Local address of that port [default: --member-address, or 0.0.0.0 if that has a host name]
    #[arg(long, value_name = "ADDRESS", env = "CMTPD_MEMBER_LISTEN")]
    member_listen: Option<String>,
    /// File with the join secret, of at least 32 characters [default: the value of CMTPD_JOIN_SECRET]
    ///
    /// Anyone who has the secret and can reach a member can get the node's online keys and all its
    /// data. Create one with `openssl rand -hex 32`.
    #[arg(long, value_name = "FILE", env = "CMTPD_JOIN_SECRET_FILE")]
    join_secret_file: Option<String>,
}

impl MemberFlags {
    /// Returns the member's settings, or `None` if there are none.
    pub(super) fn config(&self) -> anyhow::Result<Option<MemberConfig>> {
        let members = given(&self.members);
        let listen = given(&self.member_listen).map(socket_address).transpose();
        let listen = listen.map_err(|expected| anyhow!("--member-listen: {expected}"))?;
        let secret = self.secret()?;
        let Some(address) = given(&self.member_address) else {
            ensure!(
                members.is_none() && listen.is_none() && secret.is_none(),
                "a member needs its own address; pass --member-address, or set CMTPD_MEMBER_ADDRESS"
            );
            return Ok(None);
        };
        let own = MemberAddress::new(address, listen);
        let config = MemberConfig::new(own.with_context(|| format!("--member-address {address}"))?);
        match (members, secret) {
            (None, None) => Ok(Some(config)),
            (Some(members), Some(secret)) => Ok(Some(config.with_members(list(members)?, secret)?)),
            (Some(_), None) => bail!(
                "--members needs a join secret; set CMTPD_JOIN_SECRET, or pass --join-secret-file"
            ),
            (None, Some(_)) => bail!(
                "a join secret needs the members' addresses; pass --members, or set CMTPD_MEMBERS"
            ),
        }
    }

    fn secret(&self) -> anyhow::Result<Option<JoinSecret>> {
        let secret = match (given(&self.join_secret_file), text::variable("CMTPD_JOIN_SECRET")?) {
            (Some(_), Some(_)) => {
                bail!("both CMTPD_JOIN_SECRET and --join-secret-file are set; use only one")
            }
            (Some(file), None) => Some(
                text::read(&text::path(Path::new(file))?, SECRET_FILE_MAX)
                    .context("--join-secret-file")?,
            ),
            (None, secret) => secret,
        };
        Ok(secret.as_deref().map(JoinSecret::new).transpose()?)
    }
}

/// Waits until the machine is a member. Returns `false` if a stop signal comes first.
pub(super) async fn wait(
    joiner: Joiner,
    config: &Config,
    signals: &mut Signals,
) -> anyhow::Result<bool> {
    let mut http = None;
    if let Some(listen) = config.http {
        let listener = TcpListener::bind(listen).await.with_context(|| http_error(config))?;
        http = Some(joiner.serve_http(listener, &config.http_hosts));
    }
    tracing::info!("this machine is not a member yet; contacting the listed machines");
    // Machines start in any order, so starting one must not block until the others run.
    service_manager::ready();
    let stop = async {
        while let Command::Reload = signals.next().await {
            tracing::warn!("ignoring SIGHUP: restart to change a member's settings");
        }
    };
    tokio::select! {
        enrolled = joiner.run() => {
            let Enrolled { node, id, .. } = enrolled?;
            tracing::info!(member = id, did = %node, "this machine is now a member");
            Ok(true)
        }
        Some(Err(error)) = async { Some(http?.await) } => Err(error.into()),
        () = stop => {
            service_manager::stopping();
            Ok(false)
        }
    }
}

pub(super) fn given(flag: &Option<String>) -> Option<&str> {
    flag.as_deref().map(text::value).filter(|value| !value.is_empty())
}

/// Parses the value of `--members`.
fn list(members: &str) -> anyhow::Result<Vec<MemberAddress>> {
    let parse = |it| MemberAddress::new(it, None).with_context(|| format!("--members {it}"));
    members.split(',').map(str::trim).filter(|it| !it.is_empty()).map(parse).collect()
}

/// Maximum size of the secret's file, in bytes.
const SECRET_FILE_MAX: u64 = 4_096;
