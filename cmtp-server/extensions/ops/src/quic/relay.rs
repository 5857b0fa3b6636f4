//! The relay between a follower's clients and the leader. See `cmtp-spec/spec/31-cluster.md`.
//!
//! A follower does not terminate QUIC. It passes its clients' datagrams to the leader with their
//! addresses, and sends the leader's datagrams from its own port. The leader therefore admits,
//! limits and serves every client itself, exactly as a single node does.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::task::{Context, Poll};

use bytes::{Buf, BufMut, Bytes};
use cmtp_server_store::cluster::MemberId;
use parking_lot::Mutex;
use quinn::{RecvStream, SendStream};
use tokio::io::AsyncReadExt;
use tokio::sync::mpsc;

/// A datagram from or to a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Datagram {
    pub(super) client: SocketAddr,
    /// The member's address that the client uses, if the system reports it.
    pub(super) local: Option<IpAddr>,
    pub(super) payload: Bytes,
}

/// The leader's end of all relays.
///
/// QUIC responds from the address at which a connection arrived. A relayed datagram is therefore
/// given a *tag* as that address, which identifies the follower, and no state per client is needed.
pub(crate) struct RelayHub {
    inbox: mpsc::Sender<Datagram>,
    received: Mutex<mpsc::Receiver<Datagram>>,
    routes: Mutex<RelayRoutes>,
}

#[derive(Default)]
struct RelayRoutes {
    /// The follower and its local address for each tag.
    tagged: Vec<(MemberId, Option<IpAddr>)>,
    tags: HashMap<(MemberId, Option<IpAddr>), usize>,
    /// The streams of each follower, one for each of its threads.
    outboxes: HashMap<MemberId, Vec<mpsc::Sender<Datagram>>>,
}

impl Datagram {
    /// [CLU-4] Appends the datagram's frame to `out`.
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        // A datagram that the system delivered has fewer than 65,536 bytes.
        out.put_u16(u16::try_from(self.payload.len()).unwrap_or(u16::MAX));
        out.put_u16(self.client.port());
        for address in [Some(self.client.ip()), self.local] {
            let (family, address) = match address {
                None => (0, Ipv6Addr::UNSPECIFIED),
                Some(IpAddr::V4(address)) => (4, address.to_ipv6_mapped()),
                Some(IpAddr::V6(address)) => (6, address),
            };
            out.put_u8(family);
            out.put_u128(address.to_bits());
        }
        out.put_slice(&self.payload);
    }

    pub(super) async fn read(from: &mut (impl AsyncReadExt + Unpin)) -> io::Result<Self> {
        let mut head = [0; FRAME_HEAD];
        from.read_exact(&mut head).await?;
        let mut head = &head[..];
        let (mut payload, port) = (vec![0; head.get_u16().into()], head.get_u16());
        let mut address = || match (head.get_u8(), Ipv6Addr::from_bits(head.get_u128())) {
            (4, address) => Some(address.to_canonical()),
            (6, address) => Some(address.into()),
            _ => None,
        };
        let (client, local) = (address().ok_or(io::ErrorKind::InvalidData)?, address());
        from.read_exact(&mut payload).await?;
        Ok(Self { client: (client, port).into(), local, payload: payload.into() })
    }
}

impl Default for RelayHub {
    fn default() -> Self {
        let (inbox, received) = mpsc::channel(QUEUE);
        Self { inbox, received: Mutex::new(received), routes: Mutex::default() }
    }
}

impl RelayHub {
    /// Serves the relay stream of the member `id` until it ends.
    pub(super) async fn serve(
        &self,
        id: MemberId,
        mut send: SendStream,
        mut recv: RecvStream,
    ) -> io::Result<()> {
        let (outbox, mut queued) = mpsc::channel::<Datagram>(QUEUE);
        self.routes.lock().outboxes.entry(id).or_default().push(outbox);
        let receiving = async {
            loop {
                let datagram = Datagram::read(&mut recv).await?;
                let Some(tag) = self.routes.lock().tag(id, datagram.local) else { continue };
                // Waiting holds the datagrams until this member's epoch has started.
                let _never_closed =
                    self.inbox.send(Datagram { local: Some(tag), ..datagram }).await;
            }
        };
        let sending = async {
            let mut batch = Vec::new();
            while queued.recv_many(&mut batch, QUEUE).await > 0 {
                let mut frames = Vec::new();
                batch.drain(..).for_each(|datagram| datagram.put(&mut frames));
                send.write_chunk(frames.into()).await?;
            }
            Ok(())
        };
        let result = tokio::select! {
            result = receiving => result,
            result = sending => result,
        };
        drop(queued);
        self.routes.lock().outboxes.entry(id).or_default().retain(|outbox| !outbox.is_closed());
        result
    }

    /// Takes the next relayed datagram. Its local address is a tag.
    pub(super) fn poll_receive(&self, context: &mut Context<'_>) -> Poll<Option<Datagram>> {
        self.received.lock().poll_recv(context)
    }

    /// Sends `payloads` through the relay that `from` identifies. Returns `false` if it is no tag.
    pub(super) fn send<'a>(
        &self,
        from: Option<IpAddr>,
        client: SocketAddr,
        payloads: impl Iterator<Item = &'a [u8]>,
    ) -> bool {
        let Some(IpAddr::V6(from)) = from else { return false };
        let number =
            from.to_bits().checked_sub(TAGS.to_bits()).and_then(|it| u16::try_from(it).ok());
        let Some(number) = number else { return false };
        let routes = self.routes.lock();
        if let Some(&(id, local)) = routes.tagged.get(usize::from(number))
            && let Some(outbox) = routes.outboxes.get(&id).and_then(|all| all.last())
        {
            for payload in payloads.map(Bytes::copy_from_slice) {
                // Like a router, drop what does not fit.
                let _full = outbox.try_send(Datagram { client, local, payload });
            }
        }
        true
    }
}

impl RelayRoutes {
    /// Returns the tag of a follower's local address, or `None` if all tags are in use.
    fn tag(&mut self, id: MemberId, local: Option<IpAddr>) -> Option<IpAddr> {
        if !self.tags.contains_key(&(id, local)) && u16::try_from(self.tagged.len()).is_ok() {
            self.tags.insert((id, local), self.tagged.len());
            self.tagged.push((id, local));
        }
        let number = *self.tags.get(&(id, local))?;
        Some(Ipv6Addr::from_bits(TAGS.to_bits() + number as u128).into())
    }
}

/// Size of a frame before its payload: length, port and two addresses.
const FRAME_HEAD: usize = 4 + 2 * 17;
/// The first tag. The prefix is discard-only (RFC 6666), so no real datagram arrives at it.
const TAGS: Ipv6Addr = Ipv6Addr::new(0x100, 0, 0, 0, 0, 0, 0, 0);
/// Number of datagrams that wait in each direction: about as many as fit in a socket buffer.
const QUEUE: usize = 2_048;

#[cfg(test)]
#[expect(clippy::unwrap_used, reason = "a test fails by panicking")]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_frame_keeps_the_family_of_its_addresses() {
        // [CLU-4] A dual-stack socket reports an IPv4 client as a mapped IPv6 address.
        for (client, local) in [
            ("192.0.2.1:1", Some("192.0.2.2")),
            ("[::ffff:192.0.2.1]:65535", Some("::ffff:192.0.2.2")),
            ("[2001:db8::1]:4433", None),
        ] {
            let (client, local) = (client.parse().unwrap(), local.map(|it| it.parse().unwrap()));
            let (datagram, mut frame) =
                (Datagram { client, local, payload: "quic".into() }, Vec::new());
            datagram.put(&mut frame);
            assert_eq!(frame.len(), FRAME_HEAD + 4);
            assert_eq!(Datagram::read(&mut &frame[..]).await.unwrap(), datagram);
        }
    }
}
