//! A UDP relay on loopback, so that a test can cut the link between two nodes, or a client's.

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::{Duration, Instant};

/// A relay to one server. Its threads end with the test's process.
#[derive(Clone, Debug)]
pub struct Relay {
    /// The address that clients use in place of the server's.
    pub address: SocketAddr,
    flow: Arc<Mutex<Flow>>,
    arrivals: Arc<Mutex<Arrivals>>,
}

/// The times of clients' packets since the last [`Relay::set`], whether or not they passed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrivals {
    /// The first packet.
    pub first: Option<Instant>,
    /// The last packet of a QUIC connection that has completed its handshake.
    pub last_established: Option<Instant>,
}

/// The packets that a [`Relay`] passes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Flow {
    /// All of them.
    Open,
    /// Only those to the server.
    ToServer,
    /// None.
    Cut,
    /// None for now. They wait until the flow changes, as at a paused server.
    Held,
}

impl Relay {
    /// Starts an open relay to `server`.
    ///
    /// # Panics
    /// If a socket cannot be opened.
    pub fn start(server: &str) -> Self {
        Self::start_at("127.0.0.1:0", server)
    }

    /// Starts an open relay from `address` to `server`.
    ///
    /// # Panics
    /// If a socket cannot be opened.
    pub fn start_at(address: &str, server: &str) -> Self {
        let front = Arc::new(UdpSocket::bind(address).expect("a free port"));
        let address = front.local_addr().expect("it is bound");
        let relay =
            Self { address, flow: Arc::new(Mutex::new(Flow::Open)), arrivals: Arc::default() };
        let (server, shared) = (server.to_owned(), relay.clone());
        thread::spawn(move || {
            let (mut backs, mut packet) = (HashMap::new(), vec![0; PACKET_MAX]);
            while let Ok((length, client)) = front.recv_from(&mut packet) {
                shared.note(&packet[..length]);
                let back = backs.entry(client).or_insert_with(|| shared.open_back(&front, client));
                if shared.flow() != Flow::Cut {
                    let _lost = back.send_to(&packet[..length], &server);
                }
            }
        });
        relay
    }

    /// Changes which packets pass.
    ///
    /// # Panics
    /// If a thread of the relay has panicked.
    pub fn set(&self, flow: Flow) {
        *self.arrivals.lock().expect("no thread has panicked") = Arrivals::default();
        *self.flow.lock().expect("no thread has panicked") = flow;
    }

    /// Returns the times of clients' packets.
    ///
    /// # Panics
    /// If a thread of the relay has panicked.
    pub fn arrivals(&self) -> Arrivals {
        *self.arrivals.lock().expect("no thread has panicked")
    }

    fn note(&self, packet: &[u8]) {
        let mut arrivals = self.arrivals.lock().expect("no thread has panicked");
        arrivals.first.get_or_insert_with(Instant::now);
        if packet.first().is_some_and(|byte| byte & LONG_HEADER == 0) {
            arrivals.last_established = Some(Instant::now());
        }
    }

    /// Waits until packets are not held, and returns the flow.
    fn flow(&self) -> Flow {
        loop {
            let flow = *self.flow.lock().expect("no thread has panicked");
            if flow != Flow::Held {
                return flow;
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// Opens the socket that stands for `client` at the server.
    fn open_back(&self, front: &Arc<UdpSocket>, client: SocketAddr) -> Arc<UdpSocket> {
        let back = Arc::new(UdpSocket::bind("127.0.0.1:0").expect("a free port"));
        let (relay, front, socket) = (self.clone(), Arc::clone(front), Arc::clone(&back));
        thread::spawn(move || {
            let mut packet = vec![0; PACKET_MAX];
            while let Ok((length, _)) = socket.recv_from(&mut packet) {
                if relay.flow() == Flow::Open {
                    let _lost = front.send_to(&packet[..length], client);
                }
            }
        });
        back
    }
}

const PACKET_MAX: usize = 65_536;
/// The bit of a QUIC packet's first byte that is set during the handshake.
const LONG_HEADER: u8 = 0x80;
