//! The requests with which a running node erases.

use std::time::Duration;

use bytes::Bytes;
use cmtp_client_core::Request;
use cmtp_codec::{Digest, Field, Fqmn};
use cmtp_server_builtin::evidence::erase::Erased;
use cmtp_spec::limits;
use serde::Deserialize;

use crate::erasure::error::{RequestError, with_causes};
use crate::erasure::program::{NodeConnection, Program};

/// A connection to the node, with its root key.
pub(super) struct RunningNode(Box<dyn NodeConnection>);

/// An erasure for the node to perform.
pub(super) struct Order<'a> {
    /// `redact` or `forget`.
    pub(super) degree: &'a str,
    pub(super) messages: &'a [String],
    pub(super) reason: Option<&'a str>,
}

/// The node's result for one message of a list.
#[derive(Deserialize)]
#[serde(untagged)]
enum ListResult {
    Erased(Erased),
    Failed { error: String },
}

impl RunningNode {
    pub(super) async fn connect(program: &dyn Program) -> Result<Self, RequestError> {
        Ok(Self(program.connect().await?))
    }

    /// Calls `target`, and returns the body of a successful response.
    pub(super) async fn call(&self, target: Fqmn) -> Result<Bytes, RequestError> {
        self.send(Request::new(target).valid_for(TIMEOUT)).await
    }

    async fn send(&self, request: Request) -> Result<Bytes, RequestError> {
        Ok(self.0.exchange(request).await?.body().unwrap_or_default())
    }

    pub(super) async fn close(self) {
        self.0.close().await;
    }
}

impl Order<'_> {
    /// Sends the erasure to the running node. Returns a result for each message.
    pub(super) async fn send(
        &self,
        program: &dyn Program,
    ) -> Result<Vec<Result<Erased, RequestError>>, RequestError> {
        let node = RunningNode::connect(program).await?;
        let results = match self.messages {
            [message] => {
                let body = node.send(self.request([self.degree, message])?).await;
                vec![body.and_then(|body| Ok(serde_json::from_slice(&body)?))]
            }
            _ => self.send_lists(&node).await?,
        };
        node.close().await;
        Ok(results)
    }

    async fn send_lists(
        &self,
        node: &RunningNode,
    ) -> Result<Vec<Result<Erased, RequestError>>, RequestError> {
        let per_request = (node.0.body_max().min(limits::BODY_MAX) / BYTES_PER_MESSAGE).max(1);
        let mut results = Vec::with_capacity(self.messages.len());
        for list in self.messages.chunks(usize::try_from(per_request)?) {
            let request = self.request([self.degree])?.body(serde_json::to_vec(list)?);
            let sent = node.send(request).await;
            // The results of earlier requests must still be reported.
            let listed =
                sent.and_then(|body| Ok(serde_json::from_slice::<Vec<ListResult>>(&body)?));
            let listed = listed.unwrap_or_else(|error| {
                let error = with_causes(&error);
                let error = format!("{error}; run the command again to finish or confirm it");
                list.iter().map(|_| ListResult::Failed { error: error.clone() }).collect()
            });
            results.extend(listed.into_iter().map(|result| match result {
                ListResult::Erased(erased) => Ok(erased),
                ListResult::Failed { error } => Err(RequestError::Listed(error)),
            }));
        }
        Ok(results)
    }

    fn request<const N: usize>(&self, words: [&str; N]) -> Result<Request, RequestError> {
        let request = Request::new(Fqmn::parse(ERASE)?.with_words(words)?).valid_for(TIMEOUT);
        // [ERA-7] The reason is in the request, which can be erased, and not in the erasure's entry.
        Ok(match self.reason {
            Some(reason) => request.field(Field::new("erasure-reason", reason.to_owned())?),
            None => request,
        })
    }
}

/// [ERA-12] Ends a user's streams, and waits for their calls. Returns the number still in flight.
pub(super) async fn end_calls(program: &dyn Program, user: &str) -> Result<usize, RequestError> {
    #[derive(Deserialize)]
    struct Ended {
        open: usize,
    }

    let erase = Fqmn::parse(ERASE)?;
    let digest = Digest::of(user.as_bytes()).to_string();
    let request = Request::new(erase.clone().with_words(["end-streams", &digest])?);
    let node = RunningNode::connect(program).await?;
    let response = node.0.exchange(request.valid_for(TIMEOUT)).await?;
    // Anyone who guesses the user's id could confirm it by that digest.
    let seal = response.replay().message.seal.hash.to_string();
    node.call(erase.with_words(["redact", &seal])?).await?;
    node.close().await;
    Ok(serde_json::from_slice::<Ended>(&response.body().unwrap_or_default())?.open)
}

const ERASE: &str = "0xIW:erase";
/// Timeout of an erase request: enough to read 70 bytes of each of a few hundred million entries.
const TIMEOUT: Duration = Duration::from_secs(300);
/// Bytes reserved per message in a request and in its response. With the default body limit, a
/// request has 32,768 messages.
const BYTES_PER_MESSAGE: u64 = 512;
