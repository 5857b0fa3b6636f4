//! Raw quinn plus the evidence of an exchange. Every implementation does at least this work, so it
//! approximates the throughput ceiling.

use std::net::SocketAddr;
use std::sync::Arc;

use anyhow::ensure;
use bytes::Bytes;
use quinn::SendStream;
use tokio::sync::mpsc::{self, UnboundedReceiver};

use crate::caller::CallerHeaders;
use crate::evidence::{self, COMMIT_MAX, Journal, body_of};
use crate::keys::Keys;
use crate::load::Call;
use crate::nats::SUBJECT;
use crate::quic;

/// Serves the streams of all connections. Responds with the request body or with the reply of the
/// NATS echo service, to which `caller` identifies the caller.
pub(crate) async fn serve(
    keys: &Keys,
    nats: Option<&str>,
    caller: Option<CallerHeaders>,
) -> anyhow::Result<()> {
    let caller = caller.map(Arc::new);
    let nats = match nats {
        Some(url) => Some(async_nats::connect(url).await?),
        None => None,
    };
    let endpoint = quic::server(keys, quic::ALPN)?;
    while let Some(incoming) = endpoint.accept().await {
        let (nats, caller) = (nats.clone(), caller.clone());
        let (ready, batches) = mpsc::unbounded_channel();
        tokio::spawn(commit(batches));
        tokio::spawn(async move {
            let connection = incoming.await?;
            loop {
                let (send, mut receive) = connection.accept_bi().await?;
                let request = Bytes::from(receive.read_to_end(REQUEST_MAX).await?);
                let body = body_of(&request);
                match &nats {
                    // A failure means that the receiver is gone.
                    None => ready.send((send, (request, body)))?,
                    Some(nats) => {
                        let (nats, ready) = (nats.clone(), ready.clone());
                        let headers = caller.as_ref().map(|caller| caller.of(&body));
                        tokio::spawn(async move {
                            let reply = match headers {
                                Some(headers) => {
                                    nats.request_with_headers(SUBJECT, headers, body).await?
                                }
                                None => nats.request(SUBJECT, body).await?,
                            };
                            let reply = reply.payload;
                            ready.send((send, (request, reply)))?;
                            anyhow::Ok(())
                        });
                    }
                }
            }
            #[expect(unreachable_code, reason = "names the type of the task's errors")]
            anyhow::Ok(())
        });
    }
    Ok(())
}

/// A request whose response awaits sealing, and the response body.
type Served = (SendStream, (Bytes, Bytes));

/// Commits the ready responses in batches.
async fn commit(mut ready: UnboundedReceiver<Served>) -> anyhow::Result<()> {
    let mut journal = Journal::make()?;
    let mut batch = Vec::with_capacity(COMMIT_MAX);
    while ready.recv_many(&mut batch, COMMIT_MAX).await > 0 {
        let (sends, exchanges): (Vec<_>, Vec<_>) = batch.drain(..).unzip();
        for (mut send, answer) in sends.into_iter().zip(journal.answer(&exchanges)?) {
            send.write_chunk(answer).await?;
            send.finish()?;
        }
        // Responses are sent before the log is written, as mode `async` allows.
        tokio::task::yield_now().await;
        journal.write()?;
    }
    Ok(())
}

/// A stream for each call.
#[derive(Clone)]
pub(crate) struct Exchange(quic::Stream);

impl Exchange {
    pub(crate) async fn connect(address: SocketAddr, keys: &Keys) -> anyhow::Result<Self> {
        Ok(Self(quic::Stream::connect(address, keys).await?))
    }
}

impl Call for Exchange {
    async fn call(&mut self, body: Bytes) -> anyhow::Result<usize> {
        let length = body.len();
        let answer = self.0.call(evidence::request(&body)).await?;
        ensure!(evidence::answers(answer, length), "an answer of {answer} bytes");
        Ok(length)
    }
}

const REQUEST_MAX: usize = 1 << 20;
