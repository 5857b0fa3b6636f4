//! The door's TCP port, which only programs of the door's own user may use.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::{Context, ensure};
use cmtp_client::door::Gateway;
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::commands::door::connections;
#[cfg(target_os = "linux")]
use crate::commands::door::peer::owner;

/// A listening port on the loopback interface.
pub(super) struct Port {
    listener: TcpListener,
    pub(super) address: SocketAddr,
    allows_any_user: bool,
}

impl Port {
    /// Binds `address`, and checks that the users of connections can be identified.
    pub(super) async fn bind(address: SocketAddr, allows_any_user: bool) -> anyhow::Result<Self> {
        let listener = listen(address).with_context(|| format!("--listen {address}"))?;
        let address = listener.local_addr().context("--listen")?;
        if !allows_any_user {
            let probe = TcpListener::bind((address.ip(), 0)).await.context("--listen")?;
            let own = TcpStream::connect(probe.local_addr()?).await.context("--listen")?;
            let checked = check_user(own.local_addr()?, own.peer_addr()?);
            ensure!(
                checked == Ok(true),
                "--listen: this system does not tell which user owns a connection; pass \
                 --any-user if every program on this machine may call as you, or use --socket"
            );
        }
        Ok(Self { listener, address, allows_any_user })
    }

    /// Serves requests until the future is dropped.
    pub(super) async fn serve(self, gateway: &Arc<Gateway>) -> std::convert::Infallible {
        let Self { listener, address, allows_any_user } = self;
        let accept = || async {
            // A failure only delays small chunks of a stream.
            listener.accept().await.inspect(|(stream, _)| _ = stream.set_nodelay(true))
        };
        let check_peer =
            |peer: &_| if allows_any_user { Ok(true) } else { check_user(*peer, address) };
        connections::serve(accept, gateway.loopback_router(), Arc::clone(gateway), check_peer).await
    }
}

/// Parses the value of `--listen`.
pub(super) fn loopback_address(text: &str) -> Result<SocketAddr, &'static str> {
    let text = text.replacen("localhost:", "127.0.0.1:", 1);
    let address = text.parse::<SocketAddr>();
    let address = address.or(Err("expected an address and a port, such as 127.0.0.1:9000"))?;
    let address = SocketAddr::new(address.ip().to_canonical(), address.port());
    match address.ip().is_loopback() {
        true => Ok(address),
        false => Err("anyone who reaches the door calls as you, so it listens only on a loopback \
                      address, such as 127.0.0.1:9000; run a door on each machine that needs one"),
    }
}

fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    socket.set_reuseaddr(true)?;
    // The kernel's own choice is several megabytes, which hide a slow reader's progress for minutes.
    socket.set_send_buffer_size(SEND_BUFFER)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

/// Checks that the door's own user made the connection from `peer` to `door`. Returns `false`
/// if its other end is closed, as after a health check.
fn check_user(peer: SocketAddr, door: SocketAddr) -> Result<bool, String> {
    match owner(peer, door) {
        Ok(user) if user == rustix::process::geteuid().as_raw() => Ok(true),
        Ok(user) => Err(format!(
            "the door serves only programs of its own user, not of user {user}; to allow all \
             users, restart it with --any-user"
        )),
        Err(error) if error.kind() == io::ErrorKind::NotConnected => Ok(false),
        Err(error) => Err(format!("can't tell which user made the connection: {error}")),
    }
}

#[cfg(not(target_os = "linux"))]
fn owner(_peer: SocketAddr, _door: SocketAddr) -> io::Result<u32> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Enough for a client that opens a whole connection pool at once.
const BACKLOG: u32 = 1024;
const SEND_BUFFER: u32 = 128 << 10;
