//! The unread bytes that a client can make a connection hold.

#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::future::{pending, poll_fn};
use std::net::IpAddr;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::http::Request;
use bytes::Bytes;
use h2::SendStream;
use h2::client::{ResponseFuture, SendRequest};
use http_body_util::BodyExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::frames::allow_wide_window;
use super::permits::ADDRESS_PERMITS_MAX;
use super::windows::WIDE;
use super::{IDLE_TIMEOUT, PREFACE, STREAM_WINDOW, STREAMS_MAX, serve};

struct Client {
    requests: SendRequest<Bytes>,
    open: Vec<(ResponseFuture, SendStream<Bytes>)>,
}

impl Client {
    async fn connect(user: Option<u8>) -> Self {
        let (requests, connection) = h2::client::handshake(listen(user)).await.unwrap();
        tokio::spawn(connection);
        Self { requests, open: Vec::new() }
    }

    /// Returns the bytes that the server takes of an endless body, if its handler reads `read` of them.
    async fn upload(&mut self, read: usize) -> u32 {
        let request = Request::put(format!("http://a/{read}")).body(()).unwrap();
        let mut requests = self.requests.clone().ready().await.unwrap();
        let (response, mut body) = requests.send_request(request, false).unwrap();
        sleep(SETTLED).await;
        let mut sent = 0;
        loop {
            body.reserve_capacity(64 << 10);
            if body.capacity() == 0
                && timeout(SETTLED, poll_fn(|it| body.poll_capacity(it))).await.is_err()
            {
                break;
            }
            let length = body.capacity();
            body.send_data(vec![0; length].into(), false).unwrap();
            sent += length;
        }
        self.open.push((response, body));
        u32::try_from(sent).unwrap()
    }

    /// Starts a large upload whose handler stalls, and returns whether it then holds a wide window.
    async fn is_wide(&mut self) -> bool {
        let unread = self.upload(READ as usize).await - READ;
        assert!(unread < WIDE + STREAM_WINDOW, "{unread}");
        unread >= 2 * STREAM_WINDOW
    }
}

/// Serves a stranger, or a user at an address that ends in `user`. Tests share the permits, so each has its own.
fn listen(user: Option<u8>) -> DuplexStream {
    let (near, far) = tokio::io::duplex(64 << 10);
    tokio::spawn(async move {
        let router =
            Router::new().fallback(move |request: Request<Body>| read_and_stall(request, user));
        serve(far, router, IDLE_TIMEOUT, &CancellationToken::new()).await
    });
    near
}

async fn read_and_stall(request: Request<Body>, user: Option<u8>) {
    if let Some(host) = user {
        allow_wide_window(request.extensions(), IpAddr::from([192, 0, 2, host]));
    }
    let mut left: usize = request.uri().path()[1..].parse().unwrap();
    let mut body = request.into_body();
    while left > 0 {
        let data = body.frame().await.unwrap().unwrap().into_data().unwrap();
        left = left.saturating_sub(data.len());
    }
    pending::<()>().await;
}

#[tokio::test(start_paused = true)]
async fn a_stranger_gets_one_small_window() {
    let mut client = Client::connect(None).await;
    assert_eq!([client.upload(0).await, client.upload(0).await], [STREAM_WINDOW, 0]);
}

#[tokio::test(start_paused = true)]
async fn a_window_stays_narrow_for_a_stranger_and_for_a_body_that_is_hardly_read() {
    assert!(!Client::connect(None).await.is_wide().await);
    assert!(Client::connect(Some(1)).await.upload(1).await < 2 * STREAM_WINDOW);
}

#[tokio::test(start_paused = true)]
async fn a_waiting_upload_holds_one_window_even_beside_a_large_one() {
    let mut client = Client::connect(Some(2)).await;
    assert!(client.is_wide().await);
    for number in 2..STREAMS_MAX {
        assert_eq!(client.upload(0).await, STREAM_WINDOW, "upload {number}");
    }
    // The last stream is not starved.
    assert!(client.upload(READ as usize).await >= READ);
}

#[tokio::test(start_paused = true)]
async fn a_permit_returns_only_when_the_unread_bytes_are_gone() {
    let mut clients = Vec::new();
    for _ in 0..ADDRESS_PERMITS_MAX {
        let mut client = Client::connect(Some(3)).await;
        assert!(client.is_wide().await);
        clients.push(client);
    }
    assert_eq!(clients[0].upload(0).await, STREAM_WINDOW);
    assert!(!Client::connect(Some(3)).await.is_wide().await);
    clients[0].open.remove(0).1.send_reset(h2::Reason::CANCEL);
    sleep(SETTLED).await;
    assert!(Client::connect(Some(3)).await.is_wide().await);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_stays_wide_gets_no_larger_connection_window() {
    let mut stream = listen(Some(4));
    stream.write_all(PREFACE).await.unwrap();
    send(&mut stream, SETTINGS, 0, 0, &[]).await;
    let mut credit = 65_535 + receive(&mut stream, true).await;
    send(&mut stream, HEADERS, END_HEADERS, 1, b"\x83\x86\x01\x01a\x04\x07/131072").await;
    for _ in 0..9 {
        send(&mut stream, DATA, 0, 1, &[0; 16 << 10]).await;
        credit += receive(&mut stream, true).await;
    }
    for id in (3..40).step_by(2) {
        send(&mut stream, HEADERS, END_HEADERS, id, b"\x83\x86\x01\x01a\x04\x02/0").await;
    }
    credit += receive(&mut stream, false).await;
    assert!((WIDE..=WIDE + 131_072).contains(&credit), "{credit}");
    send(&mut stream, SETTINGS, ACK, 0, &[]).await;
    credit += receive(&mut stream, true).await;
    assert!(credit >= STREAMS_MAX * STREAM_WINDOW, "{credit}");
}

async fn send(stream: &mut DuplexStream, kind: u8, flags: u8, id: u32, payload: &[u8]) {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    let frame = [&length[1..], &[kind, flags][..], &id.to_be_bytes()[..], payload].concat();
    stream.write_all(&frame).await.unwrap();
}

/// Reads until the server is quiet, and returns the bytes that it has added to the connection's window.
async fn receive(stream: &mut DuplexStream, acknowledges: bool) -> u32 {
    let mut credit = 0;
    let mut header = [0; 9];
    while let Ok(read) = timeout(SETTLED, stream.read_exact(&mut header)).await {
        read.unwrap();
        let mut payload = vec![0; usize::from(u16::from_be_bytes([header[1], header[2]]))];
        stream.read_exact(&mut payload).await.unwrap();
        match header {
            [_, _, _, SETTINGS, 0, ..] if acknowledges => send(stream, SETTINGS, ACK, 0, &[]).await,
            [_, _, _, WINDOW_UPDATE, _, 0, 0, 0, 0] => {
                credit += u32::from_be_bytes(payload.try_into().unwrap());
            }
            _ => {}
        }
    }
    credit
}

const READ: u32 = 1 << 20;
const DATA: u8 = 0x00;
const HEADERS: u8 = 0x01;
const SETTINGS: u8 = 0x04;
const WINDOW_UPDATE: u8 = 0x08;
const ACK: u8 = 0x01;
const END_HEADERS: u8 = 0x04;
/// The paused clock advances only once no task can run.
const SETTLED: Duration = Duration::from_millis(10);
