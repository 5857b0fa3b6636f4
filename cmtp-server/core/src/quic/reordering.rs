//! A transfer over a simulated link that reorders packets, on a virtual clock.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use quinn_proto::{
    ClientConfig, Connection, DatagramEvent, Dir, Endpoint, ServerConfig, TransportConfig,
};
use rustls::RootCertStore;
use rustls::pki_types::PrivateKeyDer;

#[test]
fn a_packet_that_others_overtake_is_not_lost() {
    assert_eq!(lost_packets(cmtp_base::quic_transport()), 0);
    assert_ne!(lost_packets(TransportConfig::default()), 0);
}

/// Sends one stream, and returns the number of packets that the sender has taken for lost.
fn lost_packets(transport: TransportConfig) -> u64 {
    let (client, server) = configs(transport);
    let addresses = [1, 2].map(|port| SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let mut endpoints =
        [None, Some(Arc::new(server))].map(|it| Endpoint::new(Arc::default(), it, false, None));
    let mut now = Instant::now();
    let (_, sender) = endpoints[0].connect(now, client, addresses[1], "node").unwrap();
    let mut connections: Vec<Connection> = vec![sender];
    let mut link = BTreeMap::new();
    let mut packets = 0;
    let mut stream = None;
    loop {
        // A node without keys would drop the packets that overtake the handshake.
        if stream.is_none() && connections[0].stats().frame_rx.handshake_done > 0 {
            let id = connections[0].streams().open(Dir::Uni).unwrap();
            connections[0].send_stream(id).write(&vec![0; 300_000]).unwrap();
            connections[0].send_stream(id).finish().unwrap();
            stream = Some(id);
        }
        if stream.is_some() && connections[0].streams().send_streams() == 0 {
            return connections[0].stats().path.lost_packets;
        }
        for (side, connection) in connections.iter_mut().enumerate() {
            connection.handle_timeout(now);
            let mut packet = Vec::new();
            while connection.poll_transmit(now, 1, &mut packet).is_some() {
                // Each packet of a group of eight overtakes those before it.
                packets += u64::from(stream.is_some());
                let delay = Duration::from_micros(25_000 + (7 - packets % 8) * 100);
                link.entry(now + delay).or_insert_with(Vec::new).push((side, packet.clone()));
                packet.clear();
            }
        }
        let timers = connections.iter_mut().filter_map(Connection::poll_timeout);
        now = timers.chain(link.keys().next().copied()).min().unwrap();
        for (from, packet) in link.remove(&now).unwrap_or_default() {
            let endpoint = &mut endpoints[1 - from];
            let reply = &mut Vec::new();
            match endpoint.handle(now, addresses[from], None, None, packet[..].into(), reply) {
                Some(DatagramEvent::ConnectionEvent(_, it)) => {
                    connections[1 - from].handle_event(it)
                }
                Some(DatagramEvent::NewConnection(it)) => {
                    connections.push(endpoint.accept(it, now, reply, None).unwrap().1);
                }
                _ => {}
            }
        }
    }
}

fn configs(transport: TransportConfig) -> (ClientConfig, ServerConfig) {
    let made = rcgen::generate_simple_self_signed(["node".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(made.signing_key.serialize_der().into());
    let mut roots = RootCertStore::empty();
    roots.add(made.cert.der().clone()).unwrap();
    let mut client = ClientConfig::with_root_certificates(Arc::new(roots)).unwrap();
    client.transport_config(Arc::new(transport));
    (client, ServerConfig::with_single_cert(vec![made.cert.der().clone()], key).unwrap())
}
