//! `cmtpd serve` for a cluster member.

use std::convert::Infallible;
use std::thread;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use cmtp_server::cluster::{ClientPort, ClusterError, Joiner, Member, MemberConfig};
use cmtp_server::https::Https;
use cmtp_server::{Config, JournalOpenError, NodeError, Services};
use cmtp_server_core::config::keys_that_need_restart;
use cmtp_server_ops::cluster::forbid_founding;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::signal::unix::Signal;

use crate::reload::{Report, Requests};
use crate::serve::https::Serving;
use crate::serve::{Command, Serve, Signals, announce, joining, runtime, serve_http};
use crate::tcp::read_certificate;
use crate::{address_file, error_chain, service_manager};

pub(super) async fn serve(
    options: &Serve,
    config: &Config,
    own: Option<MemberConfig>,
    hangup: Signal,
    port: Option<TcpListener>,
    gateway: &Handle,
) -> anyhow::Result<()> {
    ensure!(
        !config.follow_log,
        "--follow-log is for a single node; if the cluster has lost its majority, see `cmtpd cluster recover --help`"
    );
    let listen = || Signals::new(hangup).context("can't install signal handlers");
    let joiner = own.as_ref().map(|own| Joiner::open(&config.data, own)).transpose()?.flatten();
    let open = async { Member::open_with(config, Services::default(), own).await.map_err(advise) };
    let (member, mut signals) = match joiner {
        // Until the journal is open, a stop signal kills the process.
        None => (open.await?, listen()?),
        Some(mut joiner) => {
            if let Some(reason) = options.creation_error(config)? {
                forbid_founding(&mut joiner, reason);
            }
            let mut signals = listen()?;
            if !joining::wait(joiner, config, &mut signals).await? {
                return Ok(());
            }
            (open.await?, signals)
        }
    };
    cmtp_server_node::archive::ArchiveState::of(&config.data).set(config.archive.as_ref())?;
    if options.skip_archive_check {
        member.skip_archive_check();
    }
    let report = member.journal_report();
    tracing::info!(
        entries = report.entries,
        torn = report.torn,
        member = member.id(),
        "the journal is open"
    );
    if let Some(difference) = difference(options, &member, config) {
        tracing::warn!("{difference}");
    }
    let mut ports = member.client_ports()?.into_iter();
    let first = ports.next().context("no socket was bound")?;
    let address = first.address()?;
    let spawn = |port: ClientPort| {
        let thread = thread::Builder::new().name("cmtpd-quic".to_owned());
        thread.spawn(move || anyhow::Ok(runtime()?.block_on(port.run())?))
    };
    let threads = ports.map(spawn).collect::<Result<Vec<_>, _>>()?;
    let https =
        options.https.start(config, || Https::of_member(&member, config, read_certificate))?;
    if let Some(listen) = config.http {
        serve_http(member.http(listen).await, config, https.as_deref())?;
    }
    let _published = address_file::write(&config.data, address);
    let serving = match https {
        Some(https) => {
            options.https.start(config, || Serving::start(https, port, config, gateway))?
        }
        None => None,
    };
    // Members start in any order, so do not wait for a leader.
    announce(options, address, member.did())?;
    let running = async {
        let first = async { first.run().await.inspect_err(|_| member.stop()) };
        let ended = tokio::join!(member.run(), first);
        if let Some(serving) = serving {
            // The member has drained, so only the last responses are left to send.
            serving.https.stop();
            let _slow_readers_remain = tokio::time::timeout(FLUSH_TIMEOUT, serving.finish()).await;
        }
        ended
    };
    let (failure, listened) = tokio::select! {
        ended = running => ended,
        never = respond_to_reloads(options, config, &member) => match never {},
        () = watch_signals(&member, &mut signals) => {
            // Like a crash, this loses nothing.
            tracing::warn!("second stop signal: stopping at once");
            return Ok(());
        }
    };
    listened?;
    for thread in threads {
        // The panic hook has already logged any panic.
        thread.join().unwrap_or(Ok(()))?;
    }
    match failure {
        Some(reason) => Err(anyhow!("the member failed: {reason}")),
        None => Ok(()),
    }
}

/// Corrects the advice of errors that a single node has too, which is to restore a backup.
fn advise(error: ClusterError) -> anyhow::Error {
    let advice = match &error {
        ClusterError::Node(NodeError::Journal(JournalOpenError::InUse { .. })) => {
            return error.into();
        }
        ClusterError::Node(NodeError::Key(_)) => "copy online.keys from another member",
        ClusterError::Node(NodeError::Journal(_) | NodeError::Log(_) | NodeError::Rebuild(_)) => {
            "keep the data directory until the other members have a leader, and then replace this member"
        }
        _ => return error.into(),
    };
    anyhow!(
        "{error}\nThis is a cluster member, so do not restore a backup. If its files are damaged, {advice}."
    )
}

/// Returns a message if the operator has configured something that the cluster has not.
fn difference(options: &Serve, member: &Member, config: &Config) -> Option<String> {
    let is_configured = options.config.is_some() || !options.api.is_empty();
    (is_configured && member.ignores(config)).then(|| {
        format!(
            "this member's configuration differs from the cluster's, which is in force; {APPLY}"
        )
    })
}

/// Tells `cmtpd reload` which settings of the file are not in force.
async fn respond_to_reloads(options: &Serve, started: &Config, member: &Member) -> Infallible {
    let mut requests = Requests::listen(&started.data);
    loop {
        let request = requests.next().await;
        let mut report = Report::default();
        if let Err(error) = compare(options, started, member, &mut report) {
            report.errors.push(format!("a restart would fail: {}", error_chain(&error)));
        }
        report.warnings.push(format!("a member reloads nothing; {APPLY}"));
        request.respond(&report);
    }
}

fn compare(
    options: &Serve,
    started: &Config,
    member: &Member,
    report: &mut Report,
) -> anyhow::Result<()> {
    let config = options.config()?;
    config.check()?;
    report.errors.extend(difference(options, member, &config));
    let mut keys = keys_that_need_restart(started, &config);
    // A single node reloads these, but a member has them for itself.
    let own = [
        ("bus", started.bus == config.bus),
        ("https", started.https == config.https),
        ("timestamp", started.timestamp == config.timestamp),
        ("export", started.export == config.export),
    ];
    keys.extend(own.into_iter().filter(|(_, is_same)| !is_same).map(|(key, _)| key));
    keys.sort_unstable();
    keys.dedup();
    report.needs_restart = keys.into_iter().map(str::to_owned).collect();
    report.warnings.extend(Https::check_files(&config)?);
    Ok(())
}

/// Stops the member at the first stop signal, and returns at the second.
async fn watch_signals(member: &Member, signals: &mut Signals) {
    while let Command::Reload = signals.next().await {
        service_manager::reloading();
        tracing::warn!(
            "a member reloads nothing on SIGHUP; {APPLY}, and restart it to change [https]"
        );
        service_manager::ready();
    }
    service_manager::stopping();
    tracing::info!("stopping the member");
    member.stop();
    signals.stop().await;
}

const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
const APPLY: &str = "change the configuration and the policies with `cmtpd cluster apply`";
