//! The choice between UDP and a tunnel. See `cmtp-spec/spec/44-tunnel.md`.

use std::env;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use cmtp_base::runtime::{Instant, sleep_until};
use cmtp_spec::limits;
use tokio::sync::watch;

use crate::quic::error::ConnectError;

/// The ways in which a client may reach a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Udp,
    Tunnel,
    Both,
}

/// The time that the attempts over UDP have to themselves.
#[derive(Clone, Debug)]
pub(super) struct HeadStart(watch::Sender<Remaining>);

#[derive(Clone, Copy, Debug)]
enum Remaining {
    Until(Instant),
    /// A node has replied over UDP, so its handshake may take any time.
    UntilFailure,
    Over,
}

impl Transport {
    /// Returns the choice of `CMTP_TRANSPORT`, or `None` if that is unset or empty.
    pub(super) fn from_env() -> Result<Option<Self>, ConnectError> {
        match env::var_os("CMTP_TRANSPORT").unwrap_or_default().to_string_lossy().trim() {
            "" => Ok(None),
            "udp" => Ok(Some(Self::Udp)),
            "tcp" => Ok(Some(Self::Tunnel)),
            other => Err(ConnectError::Transport(other.to_owned())),
        }
    }
}

impl HeadStart {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(Remaining::Until(Instant::now() + HEAD_START)))
    }

    /// Returns a head start that delays nothing.
    pub(super) fn none() -> Self {
        Self(watch::Sender::new(Remaining::Over))
    }

    /// Gives a whole head start to an attempt that begins after `delay`.
    pub(super) fn include(&self, delay: Duration) {
        self.0.send_modify(|remaining| {
            if let Remaining::Until(end) = remaining {
                *end = (*end).max(Instant::now() + delay + HEAD_START);
            }
        });
    }

    pub(super) fn note_reply(&self) {
        self.0.send_modify(|remaining| {
            if let Remaining::Until(_) = remaining {
                *remaining = Remaining::UntilFailure;
            }
        });
    }

    /// Waits until a tunnel may connect.
    pub(super) async fn over(&self) {
        let mut updates = self.0.subscribe();
        loop {
            let remaining = *updates.borrow_and_update();
            let ended = async {
                match remaining {
                    Remaining::Until(end) => sleep_until(end).await,
                    Remaining::UntilFailure => pending().await,
                    Remaining::Over => {}
                }
            };
            tokio::select! {
                biased;
                Ok(()) = updates.changed() => {}
                () = ended => return,
            }
        }
    }
}

/// [TUN-20] Tries UDP, and after its head start also `tunnel`. Returns the first connection.
pub(super) async fn first_of<T, F: Future<Output = Result<T, ConnectError>>>(
    head_start: &HeadStart,
    udp: impl Fn() -> F,
    tunnel: impl Future<Output = Result<T, ConnectError>>,
) -> Result<T, ConnectError> {
    let mut tunnel = pin!(async {
        head_start.over().await;
        tunnel.await
    });
    let mut next_attempt: Option<Instant> = None;
    let mut udp_error = None;
    loop {
        let start = next_attempt;
        let mut attempt = pin!(async {
            if let Some(start) = start {
                sleep_until(start).await;
            }
            udp().await
        });
        let error = tokio::select! {
            biased;
            dialed = &mut attempt => match dialed {
                Err(error) if may_tunnel(&error) => error,
                decided => return decided,
            },
            dialed = &mut tunnel => {
                let tunnel = match dialed {
                    // The tunnel reaches the fleet, and the channel dials again for its node.
                    Ok(_) | Err(ConnectError::NodeMissed { .. }) => return dialed,
                    Err(error) => error,
                };
                // [TUN-21] A tunnel that fails MUST NOT end the attempts over UDP.
                let dialed = match udp_error {
                    Some(error) => Err(error),
                    None => attempt.await,
                };
                return dialed.map_err(|udp| both(udp, tunnel));
            }
        };
        // A firewall may drop the tunnel's packets for longer than the node takes to restart.
        udp_error = Some(error);
        head_start.0.send_replace(Remaining::Over);
        next_attempt = Some(Instant::now() + UDP_PAUSE);
    }
}

/// Returns whether a tunnel may succeed after this error of UDP. A node's decision is the same on each path.
const fn may_tunnel(udp: &ConnectError) -> bool {
    udp.is_retryable() && !matches!(udp, ConnectError::Refused | ConnectError::NodeMissed { .. })
}

fn both(udp: ConnectError, tunnel: ConnectError) -> ConnectError {
    let has_same_cause =
        matches!(tunnel, ConnectError::Lookup { .. } | ConnectError::NoAddress { .. });
    if has_same_cause || !may_tunnel(&udp) {
        return udp;
    }
    ConnectError::Unreachable { udp: Box::new(udp), tunnel: Box::new(tunnel) }
}

const HEAD_START: Duration = Duration::from_millis(limits::TUNNEL_HEAD_START);
/// The pause before UDP is tried again beside a tunnel that still connects. It is QUIC's first timeout.
const UDP_PAUSE: Duration = Duration::from_secs(1);

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use std::cell::{Cell, RefCell};

    use tokio::time::sleep;

    use super::*;
    use crate::quic::error::TunnelFault;
    use crate::trust::Untrusted;

    /// Runs a script of steps. A number is a pause in milliseconds.
    async fn run(script: &str, head_start: &HeadStart) -> Result<(), ConnectError> {
        let address = "192.0.2.1:1".parse().unwrap();
        for step in script.split(' ') {
            match step {
                "reply" => head_start.note_reply(),
                "second-address" => head_start.include(HEAD_START),
                "timeout" => return Err(ConnectError::TimedOut { address }),
                "refused" => return Err(ConnectError::Refused),
                "untrusted" => return Err(Untrusted::NotVouched.into()),
                "no-name" => return Err(ConnectError::NoAddress { host: String::new() }),
                "404" => {
                    let cause = TunnelFault::Status(404);
                    return Err(ConnectError::Tunnel { address: String::new(), cause });
                }
                pause => sleep(Duration::from_millis(pause.parse().unwrap())).await,
            }
        }
        Ok(())
    }

    #[tokio::test(start_paused = true)]
    async fn a_tunnel_starts_only_if_udp_is_silent_or_has_failed() {
        // [TUN-20] [TUN-21] The attempts over UDP, the tunnel, its start, the result and the end.
        let table = [
            ("10 reply 10", "10", None, "udp", 20),
            ("200 reply 2000", "10", None, "udp", 2200),
            ("300 reply 300", "1500", Some(250), "udp", 600),
            ("second-address 400 reply 200", "10", None, "udp", 600),
            ("second-address 5000 timeout", "10", Some(500), "tunnel", 510),
            ("5000 timeout", "10", Some(250), "tunnel", 260),
            ("no-name", "10", Some(0), "tunnel", 10),
            ("10 reply 5000 timeout", "10", Some(5010), "tunnel", 5020),
            ("3000 reply 10", "untrusted", Some(250), "udp", 3010),
            ("5000 timeout", "untrusted", Some(250), "Unreachable", 5000),
            ("5000 timeout", "404", Some(250), "Unreachable", 5000),
            ("5000 timeout;5000 timeout", "10000 404", Some(250), "Unreachable", 10_250),
            ("5000 timeout;10 reply", "10000 404", Some(250), "udp", 6010),
            ("10 refused", "10", None, "Refused", 10),
            ("10 reply 10 untrusted", "10", None, "Untrusted", 20),
            ("1000 untrusted", "404", Some(250), "Untrusted", 1000),
            ("no-name", "no-name", Some(0), "NoAddress", 0),
        ];
        for (udp, tunnel, tunnel_start, result, end) in table {
            let started = Instant::now();
            let head_start = HeadStart::new();
            let attempts = RefCell::new(udp.split(';'));
            let over_udp = || {
                let attempt = run(attempts.borrow_mut().next().unwrap(), &head_start);
                async { attempt.await.map(|()| "udp") }
            };
            let tunnel_started = Cell::new(None);
            let in_tunnel = async {
                tunnel_started.set(Some(started.elapsed().as_millis()));
                run(tunnel, &head_start).await.map(|()| "tunnel")
            };
            let found = first_of(&head_start, over_udp, in_tunnel).await;
            assert!(format!("{found:?}").contains(result), "{udp}, {tunnel}: {found:?}");
            assert_eq!(found.is_ok(), ["udp", "tunnel"].contains(&result), "{udp}, {tunnel}");
            assert_eq!(tunnel_started.get(), tunnel_start, "{udp}, {tunnel}");
            assert_eq!(started.elapsed().as_millis(), end, "{udp}, {tunnel}");
        }
    }
}
