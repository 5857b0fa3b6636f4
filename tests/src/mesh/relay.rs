//! A UDP relay on loopback, so that a test can cut the link between two nodes.

use std::collections::HashMap;
use std::net::{SocketAddr, UdpSocket};
use std::sync::{Arc, Mutex};
use std::thread;

/// A relay to one server. Its threads end with the test's process.
#[derive(Clone, Debug)]
pub struct Relay {
    /// The address that clients use in place of the server's.
    pub address: SocketAddr,
    flow: Arc<Mutex<Flow>>,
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
}

impl Relay {
    /// Starts an open relay to `server`.
    ///
    /// # Panics
    /// If a socket cannot be opened.
    pub fn start(server: &str) -> Self {
        let front = Arc::new(UdpSocket::bind("127.0.0.1:0").expect("a free port"));
        let address = front.local_addr().expect("it is bound");
        let relay = Self { address, flow: Arc::new(Mutex::new(Flow::Open)) };
        let (server, shared) = (server.to_owned(), relay.clone());
        thread::spawn(move || {
            let (mut backs, mut packet) = (HashMap::new(), vec![0; PACKET_MAX]);
            while let Ok((length, client)) = front.recv_from(&mut packet) {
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
        *self.flow.lock().expect("no thread has panicked") = flow;
    }

    fn flow(&self) -> Flow {
        *self.flow.lock().expect("no thread has panicked")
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
