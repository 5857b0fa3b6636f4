//! An HTTP/1.1 service and its client, connected directly, through nginx, or through `cmtp door`
//! and a node.

use std::convert::Infallible;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Empty, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream, UnixStream};

use crate::load::Call;
use crate::peer::announce;
use crate::process::Process;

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
    place: Place,
    path: String,
    connection: Option<SendRequest<Empty<Bytes>>>,
}

#[derive(Clone)]
enum Place {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

impl Get {
    /// Creates a client. `address` is a server's address or socket path.
    pub(crate) fn new(address: &str, path: &str) -> anyhow::Result<Self> {
        let place = if address.starts_with('/') {
            Place::Unix(address.into())
        } else {
            Place::Tcp(address.parse().context("the server's address")?)
        };
        Ok(Self { place, path: path.to_owned(), connection: None })
    }

    async fn connect(&self) -> anyhow::Result<SendRequest<Empty<Bytes>>> {
        match &self.place {
            Place::Tcp(address) => {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                let (sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
                tokio::spawn(connection);
                Ok(sender)
            }
            Place::Unix(path) => {
                let stream = TokioIo::new(UnixStream::connect(path).await?);
                let (sender, connection) = http1::handshake(stream).await?;
                tokio::spawn(connection);
                Ok(sender)
            }
        }
    }
}

impl Clone for Get {
    fn clone(&self) -> Self {
        Self { place: self.place.clone(), path: self.path.clone(), connection: None }
    }
}

impl Call for Get {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        if self.connection.is_none() {
            self.connection = Some(self.connect().await?);
        }
        let sender = self.connection.as_mut().context("it was connected")?;
        sender.ready().await?;
        let request = Request::get(format!("{}?{}", self.path, body.len()));
        let request = request.header("host", "localhost").body(Empty::new())?;
        let response = sender.send_request(request).await?;
        ensure!(response.status() == StatusCode::OK, "{}", response.status());
        Ok(response.into_body().collect().await?.to_bytes().len())
    }
}

/// Starts nginx in front of `service`, on a socket in `folder`. It runs as a single process, which
/// exits with this one and whose CPU time is measured.
pub(crate) fn nginx(program: &Path, folder: &Path, service: &str) -> anyhow::Result<Process> {
    let folder = folder.display();
    let config = format!(
        "daemon off;
        master_process off;
        pid {folder}/pid;
        error_log stderr notice;
        events {{ worker_connections 1024; }}
        http {{
            access_log off;
            client_body_temp_path {folder}/body;
            proxy_temp_path {folder}/proxy;
            fastcgi_temp_path {folder}/fastcgi;
            uwsgi_temp_path {folder}/uwsgi;
            scgi_temp_path {folder}/scgi;
            keepalive_requests 1000000000;
            upstream service {{ server {service}; keepalive 64; keepalive_requests 1000000000; }}
            server {{
                listen unix:{folder}/{SOCKET};
                location / {{ proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Connection \"\"; }}
            }}
        }}"
    );
    let file = format!("{folder}/nginx.conf");
    std::fs::write(&file, config)?;
    Process::start_logging(Command::new(program).args(["-c", &file]), "getrlimit")
}

/// File name of a proxy's socket in its directory.
pub(crate) const SOCKET: &str = "socket";
const BODY: &[u8] = &[b'x'; 1 << 20];
