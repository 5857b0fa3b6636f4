//! An HTTP service and a NATS service per server. They record each write that they execute.

use std::io;
use std::sync::{Arc, Mutex};

use cmtp_tests::{NatsServer, round_trip};
use futures::StreamExt;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;

use super::load::{Exchange, Provider};

/// A write whose body starts with this gets no response until [`Backends::release`].
pub(super) const HELD: &str = "held";

/// The external services.
pub(super) struct Backends {
    pub(super) http_url: String,
    recorder: Arc<Recorder>,
}

struct Recorder {
    writes: Mutex<Vec<(Provider, Vec<u8>)>>,
    releases: Semaphore,
}

impl Backends {
    pub(super) async fn start(servers: &[NatsServer]) -> Self {
        let recorder = Arc::new(Recorder { writes: Mutex::default(), releases: Semaphore::new(0) });
        for (number, server) in servers.iter().enumerate() {
            serve_nats(server, number, Arc::clone(&recorder)).await;
        }
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let http_url = format!("http://{}/", listener.local_addr().unwrap());
        let backends = Self { http_url, recorder: Arc::clone(&recorder) };
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve_http(stream, Arc::clone(&recorder)));
            }
        });
        backends
    }

    /// Lets one held write finish.
    pub(super) fn release(&self) {
        self.recorder.releases.add_permits(1);
    }

    /// Returns the service of each execution of the write with this body.
    pub(super) fn executions(&self, body: &str) -> Vec<Provider> {
        let writes = self.recorder.writes.lock().unwrap();
        writes.iter().filter(|(_, it)| it == body.as_bytes()).map(|(by, _)| *by).collect()
    }

    /// Asserts that the services executed a write as often as its response says.
    pub(super) fn check_executions(&self, exchange: &Exchange) {
        let Exchange { body, response, .. } = exchange;
        if body.is_empty() {
            return;
        }
        let executions = self.executions(body);
        match Provider::of(response) {
            Some(by @ (Provider::Http | Provider::Nats(_))) => {
                assert_eq!(executions, [by], "{body}");
            }
            None if response.is_outcome_unknown() => assert!(executions.len() <= 1, "{body}"),
            _ => assert!(executions.is_empty(), "{body}: {executions:?}"),
        }
    }
}

impl Recorder {
    async fn execute(&self, provider: Provider, body: &[u8]) {
        if !body.is_empty() {
            self.writes.lock().unwrap().push((provider, body.to_vec()));
        }
        if body.starts_with(HELD.as_bytes()) {
            self.releases.acquire().await.unwrap().forget();
        }
    }
}

/// Subscribes, and then responds with the server's number in the background.
async fn serve_nats(server: &NatsServer, number: usize, recorder: Arc<Recorder>) {
    let client = async_nats::connect(&server.url).await.unwrap();
    let requests = client.subscribe("backend").await.unwrap();
    round_trip(&client).await;
    tokio::spawn(requests.for_each_concurrent(None, move |request| {
        let (client, recorder) = (client.clone(), Arc::clone(&recorder));
        async move {
            recorder.execute(Provider::Nats(number), &request.payload).await;
            client.publish(request.reply.unwrap(), number.to_string().into()).await.unwrap();
        }
    }));
}

/// Serves one HTTP/1.1 connection until the node closes it.
async fn serve_http(stream: TcpStream, recorder: Arc<Recorder>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            if stream.read_line(&mut head).await? == 0 {
                return Ok(());
            }
        }
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        let mut body = vec![0; length.map_or(0, |length| length.parse().unwrap())];
        stream.read_exact(&mut body).await?;
        recorder.execute(Provider::Http, &body).await;
        stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\n\r\nhttp").await?;
    }
}
