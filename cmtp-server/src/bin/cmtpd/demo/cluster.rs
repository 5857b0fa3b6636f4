//! `cmtpd demo --cluster`.

use std::io::{BufRead, BufReader};
use std::net::UdpSocket;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use cmtp_client::{Answer, Channel, Client, ClientConfig, Identity, Request, Trust};
use cmtp_codec::log::{LogProof, Policy};
use cmtp_codec::{Fqmn, PublicKey, Verdict};
use cmtp_server::cluster::{self, Admin, MemberAddress};
use cmtp_spec::binding;

use crate::demo::{grant, indent, text, verify};
use crate::serve::LISTENS_ON;
use crate::terminal::print_line;

/// A member's process, which is killed when this is dropped.
struct MemberProcess {
    child: Child,
    /// Its address for clients.
    address: String,
}

pub(super) async fn demo() -> anyhow::Result<()> {
    let root = tempfile::tempdir()?;
    let data = ["1", "2", "3"].map(|name| root.path().join(name));
    let did = cluster::init(&data[0], free_address()?)?.node;
    let mut members = vec![MemberProcess::start(&data[0])?];
    print_line(format_args!("1  cmtpd cluster init\n   A node becomes member 1 of {did}\n"))?;

    let admin = Admin::open(&data[0])?;
    for data in &data[1..] {
        cluster::join(data, &admin.invite().await?, free_address()?).await?;
        members.push(MemberProcess::start(data)?);
    }
    let started = Instant::now();
    let leader = loop {
        let status = admin.status().await?;
        if let Some(leader) = status.leader.filter(|_| status.voters().count() == members.len()) {
            break leader;
        }
        ensure!(started.elapsed() < PATIENCE, "the members did not catch up and elect a leader");
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    admin.close().await;
    print_line("2  cmtpd cluster invite | cmtpd cluster join -")?;
    print_line(format_args!(
        "   Two more processes have copied the journal. All three vote, and member {leader} leads.\n"
    ))?;

    let leader = members.remove(usize::try_from(leader)? - 1);
    let addresses: Vec<_> = members.iter().chain([&leader]).map(|it| it.address.as_str()).collect();
    let (addresses, identity) = (addresses.join(","), Arc::new(Identity::ephemeral()?));
    let token = Some(grant(&data[0], identity.did())?);
    let client = Client::new(ClientConfig { token, ..ClientConfig::new(identity) })?;
    let channel = Channel::new(client.without_tunnels(), &addresses, 0, Trust::Pinned(did));
    put(&channel, "blue").await?;
    print_line(format_args!("3  cmtp put cmtp://{addresses}/{KEY} blue"))?;
    print_line("   The response comes once a majority has the write on disk.\n")?;

    drop(leader);
    let killed = Instant::now();
    let before = text(&channel.call(Request::new(Fqmn::parse(&format!("0xS:{KEY}"))?)).await?)?;
    let written = put(&channel, "green").await?;
    print_line(format_args!(
        "4  The leader is killed. After {:.1} s, the same client reads \"{before}\" from a new leader, and writes \"green\".\n",
        killed.elapsed().as_secs_f64()
    ))?;

    print_proof(&channel, &written, did).await?;
    channel.close().await;
    print_line("To set up your own cluster, see `cmtpd cluster --help`.")
}

async fn put(channel: &Channel, value: &'static str) -> anyhow::Result<Answer> {
    let response =
        channel.call(Request::new(Fqmn::parse(&format!("0xSW:{KEY}"))?).body(value)).await?;
    text(&response).map(|_body| response)
}

/// Shows offline that a majority of the members has the write.
async fn print_proof(channel: &Channel, written: &Answer, did: PublicKey) -> anyhow::Result<()> {
    let policy =
        text(&channel.call(Request::new(Fqmn::parse(binding::CLUSTER_WITNESSES)?)).await?)?;
    print_line(format_args!("5  The members' keys make a witness policy:\n\n{}", indent(&policy)))?;

    let mut message = written.to_saved();
    let target = Fqmn::parse(binding::LOG_PROOF)?.with_words([&*message.seal.hash.to_string()])?;
    let proof = text(&channel.call(Request::new(target)).await?)?;
    let cosigned = policy.parse::<Policy>()?.judge(&LogProof::parse(&proof)?.checkpoint)?;
    message.seal.proof = Some(proof.into());
    let is_authentic = verify(&message.to_stored(), did)? == Verdict::Authentic;
    ensure!(is_authentic && cosigned.is_quorum, "the proof does not satisfy the policy");
    let names: Vec<_> = cosigned.witnesses.iter().map(|(name, _time)| name.as_str()).collect();
    print_line(format_args!(
        "6  The last write is verified offline. It is in a checkpoint that {} have cosigned,\n   so a majority has it.\n",
        names.join(" and ")
    ))
}

fn free_address() -> anyhow::Result<MemberAddress> {
    let address = UdpSocket::bind("127.0.0.1:0")?.local_addr()?;
    Ok(MemberAddress::new(&address.to_string(), None)?)
}

impl MemberProcess {
    fn start(data: &Path) -> anyhow::Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(["serve", "--listen", "127.0.0.1:0", "--bus", "local", "--data"]).arg(data);
        let child = command.env("RUST_LOG", "off").stdout(Stdio::piped()).spawn()?;
        let (mut process, mut line) = (Self { child, address: String::new() }, String::new());
        BufReader::new(process.child.stdout.take().context("no output")?).read_line(&mut line)?;
        let address = line.strip_prefix(LISTENS_ON).and_then(|rest| rest.split(' ').next());
        process.address = address.context("a member did not start")?.to_owned();
        Ok(process)
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        // It may have exited already.
        let _exited = self.child.kill().and_then(|()| self.child.wait());
    }
}

const KEY: &str = "0x001:color";
const PATIENCE: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
