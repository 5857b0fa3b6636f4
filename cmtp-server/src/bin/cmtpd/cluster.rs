//! `cmtpd cluster`.

mod recover;
mod report;

use std::net::SocketAddr;
use std::process::ExitCode;

use anyhow::{Context, ensure};
use clap::{Args, Subcommand};
use cmtp_server::cluster::{self, Admin, Enrolled, MemberAddress, Plan};
use serde_json::json;

use crate::data::Data;
use crate::operator;
use crate::output::Output;
use crate::serve::socket_address;
use crate::terminal::{self, note};

/// Run a node on several machines, so that it survives the loss of one.
///
/// The members of a cluster replicate one journal with Raft, and share the node's DID and log. Any
/// member accepts clients. Three members tolerate one failure, and five tolerate two.
///
/// To set one up, run `cmtpd serve --members` on each machine (see `cmtpd serve --help`), or add
/// the machines by hand:
///
///   cmtpd cluster init --address 10.0.0.1            on the existing node; then restart it
///   cmtpd cluster invite                             on a member: prints an invitation
///   cmtpd cluster join INVITATION --address 10.0.0.2 on a new machine; then start it
///   cmtpd cluster status
///
/// Except for init, join and recover, the commands need a running member on the data directory.
///
/// Exit codes: 0 on success; 1 on failure; 2 for a usage error; 3 if no member is running on the
/// data directory.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Cluster {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Make this node the first member of a new cluster.
    ///
    /// The node keeps its DID, its journal and its settings. It becomes a member at its next start.
    ///
    ///   cmtpd cluster init --address 10.0.0.1
    #[command(verbatim_doc_comment)]
    Init {
        #[command(flatten)]
        address: Address,
        #[command(flatten)]
        common: Common,
    },
    /// Print an invitation for one new member.
    ///
    /// Anyone who has the invitation can get the node's online keys and all its data. It is valid
    /// once, for ten minutes, and only while the same member leads.
    ///
    ///   cmtpd cluster invite | ssh new-machine cmtpd cluster join - --address 10.0.0.2
    #[command(verbatim_doc_comment)]
    Invite(Common),
    /// Make an empty data directory a member of an existing cluster.
    ///
    /// Start the member afterwards with `cmtpd serve`. It copies the journal as a learner. Learners
    /// that have caught up get a vote as soon as that makes the number of voters odd.
    ///
    ///   cmtpd cluster join cmtp-invitation-eyJh... --address 10.0.0.2
    #[command(verbatim_doc_comment)]
    Join {
        /// The output of `cmtpd cluster invite`, or - to read it from standard input.
        invitation: String,
        #[command(flatten)]
        address: Address,
        #[command(flatten)]
        common: Common,
    },
    /// Show the leader, and each member's role, release, journal and disk.
    ///
    /// Warnings name each problem and its cause. Exits 1 if the cluster has no leader, or if too few
    /// voters work to commit anything.
    ///
    ///   cmtpd cluster status
    ///   cmtpd cluster status --json | jq .leader
    #[command(verbatim_doc_comment)]
    Status(Common),
    /// Verify and compare the members' journals and indexes.
    ///
    /// Each member reads and verifies all its records. It then hashes its journal and the rows of its
    /// services, as of the same entry. The cluster keeps serving. Exits 1 if a member is damaged,
    /// differs from the others or does not respond.
    ///
    ///   cmtpd cluster check
    #[command(verbatim_doc_comment)]
    Check(Common),
    /// Remove a member for good.
    ///
    /// To replace a failed machine, remove it first and then add the new one. The removed
    /// member's disk still has all data and keys, so destroy it. If others may have it, change the
    /// join secret, and run `cmtpd keys rotate --now` afterwards.
    ///
    ///   cmtpd cluster remove 3
    #[command(verbatim_doc_comment)]
    Remove {
        /// The member's id, from `cmtpd cluster status`.
        id: u64,
        #[command(flatten)]
        common: Common,
    },
    /// Make another member the leader.
    ///
    /// Requests in flight get two seconds to finish, and then clients reconnect. A leader that gets
    /// SIGTERM does this by itself.
    ///
    ///   cmtpd cluster transfer
    ///   cmtpd cluster transfer 2
    #[command(verbatim_doc_comment)]
    Transfer {
        /// The voter that is to lead [default: the one with the most entries]
        id: Option<u64>,
        #[command(flatten)]
        common: Common,
    },
    /// Change the cluster's configuration, policies and peers.
    ///
    /// Members use the settings in the journal, and do not watch their files. This command shows how
    /// this machine's policies, peers and --config differ from those settings, asks each member
    /// whether it can use the new ones, and commits them. Without --config, the configuration is
    /// unchanged. The policies or peers are unchanged if this machine has no directory for them.
    ///
    /// The command fails if this machine's files have never matched the settings that they would
    /// replace, because it could undo a change from another member.
    ///
    /// Each member has its own listen, threads, data, bus, `[http]`, `[https]`, `[limits]`, `[policy]`,
    /// `[timestamp]`, `[export]`, `[archive]`, access-log and journal.segment-bytes, which it reads at
    /// its start.
    ///
    ///   cmtpd cluster apply --config /etc/cmtpd.toml
    ///   cmtpd cluster apply --dry-run
    #[command(verbatim_doc_comment)]
    Apply {
        /// Only show the difference.
        #[arg(long)]
        dry_run: bool,
        /// Skip the confirmation prompt.
        #[arg(long)]
        yes: bool,
        /// Apply this machine's files even if they may lack a change from another member.
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        common: Common,
    },
    /// Start using the newest format that all members support.
    ///
    /// The leader does this by itself once every member runs the new release. The command prints the
    /// format level, or names a member that does not respond.
    ///
    ///   cmtpd cluster upgrade
    #[command(verbatim_doc_comment)]
    Upgrade(Common),
    Recover(recover::Recover),
}

/// The flags of every subcommand.
#[derive(Args)]
struct Common {
    #[command(flatten)]
    data: Data,
    #[command(flatten)]
    output: Output,
}

/// The address of a new member's port.
#[derive(Args)]
struct Address {
    /// Host and UDP port at which the other members reach this one [default port: 4434]
    #[arg(long, value_name = "HOST[:PORT]")]
    address: String,
    /// Local address of that port [default: --address, or 0.0.0.0 if that has a host name]
    #[arg(long, value_name = "ADDRESS", value_parser = socket_address)]
    listen: Option<SocketAddr>,
}

impl Cluster {
    pub(crate) fn run(self) -> anyhow::Result<ExitCode> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(self.command.run())
    }
}

impl Command {
    async fn run(self) -> anyhow::Result<ExitCode> {
        match self {
            Self::Init { address, common } => {
                let enrolled = cluster::init(&common.data.directory()?, address.parse()?)?;
                common.print_enrolled(&enrolled, "restart the node, or start it with `cmtpd serve`")
            }
            Self::Join { mut invitation, address, common } => {
                if invitation == "-" {
                    invitation = std::io::read_to_string(std::io::stdin())
                        .context("can't read the invitation")?;
                }
                let enrolled =
                    cluster::join(&common.data.directory()?, &invitation, address.parse()?).await?;
                common.print_enrolled(&enrolled, "start it with `cmtpd serve`")
            }
            Self::Invite(common) => {
                common
                    .with_admin(async |admin, output| {
                        let invitation = admin.invite().await?;
                        output.print(&json!({ "invitation": invitation }), &invitation)
                    })
                    .await
            }
            Self::Status(common) => common.with_admin(report::status).await,
            Self::Check(common) => common.with_admin(report::check).await,
            Self::Remove { id, common } => {
                common
                    .with_admin(async |admin, output| {
                        admin.remove(id).await?;
                        let text =
                            format!("removed member {id}; stop it, and destroy its data directory");
                        output.print(&json!({ "removed": id }), text)
                    })
                    .await
            }
            Self::Transfer { id, common } => {
                common
                    .with_admin(async |admin, output| {
                        let leader = admin.transfer(id).await?;
                        output.print(
                            &json!({ "leader": leader }),
                            format_args!("member {leader} leads"),
                        )
                    })
                    .await
            }
            Self::Apply { dry_run, yes, force, common } => {
                let (config, has_config) = (common.data.config()?, common.data.has_config());
                common
                    .with_admin(async |admin, output| {
                        let mut plan = admin.plan(&config, has_config).await?;
                        if force {
                            plan.force();
                        }
                        apply(admin, plan, Approval { dry_run, yes }, output).await
                    })
                    .await
            }
            Self::Upgrade(common) => {
                common
                    .with_admin(async |admin, output| {
                        let level = admin.upgrade().await?;
                        output.print(
                            &json!({ "level": level }),
                            format_args!("the cluster uses format level {level}"),
                        )
                    })
                    .await
            }
            Self::Recover(recover) => recover.run().map(|()| ExitCode::SUCCESS),
        }
    }
}

impl Address {
    fn parse(&self) -> anyhow::Result<MemberAddress> {
        MemberAddress::new(&self.address, self.listen)
            .with_context(|| format!("--address {}", self.address))
    }
}

impl Common {
    /// Runs `command` with the key of the member on the data directory, if that is running.
    async fn with_admin(
        &self,
        command: impl AsyncFnOnce(&Admin, Output) -> anyhow::Result<()>,
    ) -> anyhow::Result<ExitCode> {
        let directory = self.data.directory()?;
        let admin = Admin::open(&directory)?;
        if !operator::is_running(&directory)? {
            return Ok(ExitCode::from(operator::NO_NODE));
        }
        let result = command(&admin, self.output).await;
        admin.close().await;
        result.map(|()| ExitCode::SUCCESS)
    }

    fn print_enrolled(&self, enrolled: &Enrolled, next_step: &str) -> anyhow::Result<ExitCode> {
        let Enrolled { node, id, address, .. } = enrolled;
        self.output.print(
            &json!({ "did": node.to_string(), "id": id, "address": address }),
            format_args!("member {id} of {node} at {address}; {next_step}"),
        )?;
        Ok(ExitCode::SUCCESS)
    }
}

/// The flags that decide whether a change is made.
struct Approval {
    dry_run: bool,
    yes: bool,
}

async fn apply(
    admin: &Admin,
    plan: Plan,
    approval: Approval,
    output: Output,
) -> anyhow::Result<()> {
    let diff = plan.diff();
    let print = |applied: bool, text: &str| {
        output.print(&json!({ "applied": applied, "diff": diff }), text)
    };
    if diff.is_empty() {
        return print(false, "the cluster already has these settings");
    }
    if approval.dry_run {
        return print(false, diff.trim_end());
    }
    note(format_args!("changes:\n{}", diff.trim_end()));
    ensure!(approval.yes || terminal::confirm("apply these changes")?, "nothing was changed");
    for id in admin.apply(plan).await? {
        note(format_args!(
            "member {id} is not reachable; check that it has the files that the new routes need"
        ));
    }
    print(true, "applied the changes")
}
