//! An HTTP/1.1 service, and the client that calls it through nginx or the door.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};

use crate::load::Call;
use crate::peer::announce;

/// Responds to each GET with the number of bytes that its query specifies.
pub(crate) async fn serve() -> anyhow::Result<()> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    announce(listener.local_addr()?);
    loop {
        let (stream, _peer) = listener.accept().await?;
        stream.set_nodelay(true)?;
        let server = hyper::server::conn::http1::Builder::new();
        tokio::spawn(server.serve_connection(TokioIo::new(stream), service_fn(answer)));
    }
}

async fn answer(request: Request<Incoming>) -> Result<Response<Full<Bytes>>, Infallible> {
    let size = request.uri().query().and_then(|size| size.parse().ok());
    let body = size.and_then(|size| BODY.get(..size));
    let mut response = Response::new(Full::new(Bytes::from_static(body.unwrap_or_default())));
    if body.is_none() {
        *response.status_mut() = StatusCode::BAD_REQUEST;
    }
    Ok(response)
}

/// A GET for each call, on a connection of its own for each clone.
pub(crate) struct Get {
    address: SocketAddr,
    connection: Option<SendRequest<Empty<Bytes>>>,
}

impl Get {
    pub(crate) fn new(address: SocketAddr) -> Self {
        Self { address, connection: None }
    }

    async fn connect(&self) -> anyhow::Result<SendRequest<Empty<Bytes>>> {
        let stream = TcpStream::connect(self.address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        Ok(sender)
    }
}

impl Clone for Get {
    fn clone(&self) -> Self {
        Self::new(self.address)
    }
}

impl Call for Get {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        if self.connection.is_none() {
            self.connection = Some(self.connect().await?);
        }
        let sender = self.connection.as_mut().context("it was connected")?;
        sender.ready().await?;
        let request = Request::get(format!("/v1/orders/7?{}", body.len()));
        let request = request.header("host", "localhost").body(Empty::new())?;
        let response = sender.send_request(request).await?;
        ensure!(response.status() == StatusCode::OK, "{}", response.status());
        Ok(response.into_body().collect().await?.to_bytes().len())
    }
}

const BODY: &[u8] = &[b'x'; 1 << 20];
