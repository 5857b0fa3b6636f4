//! The demo's own nats-server, and its services on NATS.

use std::io::{self, BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::{env, thread};

use anyhow::{Context, ensure};
use cmtp_client::bus::{self, BusUrl};
use futures::StreamExt;

/// A nats-server on a free loopback port. It stops on drop, and when this process is killed.
pub(super) struct NatsServer {
    /// The shell that runs [`SUPERVISOR`].
    supervisor: Child,
}

impl NatsServer {
    /// Starts the nats-server on `PATH`, and blocks until it listens at the returned URL.
    pub(super) fn start() -> anyhow::Result<(Self, BusUrl)> {
        let path = env::var_os("PATH").unwrap_or_default();
        let is_installed = env::split_paths(&path).any(|it| it.join("nats-server").is_file());
        ensure!(is_installed, "nats-server is not on PATH");
        let supervisor = Command::new("/bin/sh")
            .args(["-c", SUPERVISOR])
            // `kill 0` must reach only the server, and Ctrl-C must not reach the supervisor.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .context(NOT_STARTED)?;
        let mut server = Self { supervisor };
        let mut log = BufReader::new(server.supervisor.stderr.take().context(NOT_STARTED)?);
        let url = (&mut log).lines().map_while(Result::ok).find_map(|line| {
            let (_, address) = line.split_once("Listening for client connections on ")?;
            Some(BusUrl::from(format!("nats://{address}")))
        });
        // A closed pipe would end the server, and a full one would block it.
        thread::spawn(move || io::copy(&mut log, &mut io::sink()));
        Ok((server, url.context(NOT_STARTED)?))
    }
}

impl Drop for NatsServer {
    fn drop(&mut self) {
        // `wait` first closes the supervisor's input.
        let _status = self.supervisor.wait();
    }
}

/// Starts an ordinary NATS service that knows nothing about CMTP.
pub(super) async fn serve(
    url: &BusUrl,
    subject: &'static str,
    reply_to: fn(&[u8]) -> String,
) -> anyhow::Result<()> {
    let client = bus::connect(url.reveal(), "cmtpd demo").await?;
    let mut requests = client.subscribe(subject).await?;
    let replies = client.clone();
    tokio::spawn(async move {
        while let Some(request) = requests.next().await {
            if let Some(inbox) = request.reply
                && replies.publish(inbox, reply_to(&request.payload).into()).await.is_err()
            {
                return;
            }
        }
    });
    // The reply shows that the server has the subscription. `flush` only writes to the socket.
    client.request(subject, "".into()).await?;
    Ok(())
}

/// Stops the server at the end of its input, which the kernel closes however the demo ends. The shell
/// closes its own copy of the log, so that the log ends if the server fails.
const SUPERVISOR: &str =
    "nats-server --addr 127.0.0.1 --port -1 & exec 2>&-; trap '' TERM; read _; kill 0; wait";

const NOT_STARTED: &str = "nats-server did not start";
