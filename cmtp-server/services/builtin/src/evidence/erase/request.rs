//! The service `0xIW:erase`: its requests and responses.

use std::sync::Arc;
use std::time::Duration;

use cmtp_codec::Digest;
use cmtp_codec::journal::Degree;
use cmtp_server_core::service::{Call, Reply, Service};
use cmtp_server_store::journal::{JournalError, Named};
use cmtp_server_store::refusal::Refusal;
use data_encoding::HEXLOWER;
use futures::FutureExt;
use futures::future::BoxFuture;
use serde_json::{Value, json};

use crate::evidence::erase::{EraseError, Eraser, degree_of};

/// A request to erase messages.
struct Request {
    degree: Degree,
    messages: Vec<Named>,
    /// Whether the body lists the messages. If not, the second argument names one.
    is_list: bool,
}

impl Request {
    fn read(call: &Call<'_>) -> Option<Self> {
        let words: Vec<String> = serde_json::from_str(call.args()?).ok()?;
        let (degree, rest) = words.split_first()?;
        let (names, is_list): (Vec<String>, _) = match (rest, call.origin.data()) {
            ([name], _) => (vec![name.clone()], false),
            ([], Some(body)) => (serde_json::from_slice(body).ok()?, true),
            _ => return None,
        };
        let messages = names.iter().map(|name| Named::parse(name)).collect::<Option<_>>()?;
        Some(Self { degree: degree_of(degree)?, messages, is_list })
    }
}

/// [ERA-12] Returns the digest of the user whose streams a request ends, if it is such a request.
fn user_to_end(call: &Call<'_>) -> Option<Digest> {
    let [verb, user]: [String; 2] = serde_json::from_str(call.args()?).ok()?;
    let user = HEXLOWER.decode(user.as_bytes()).ok()?.try_into().ok()?;
    (verb == "end-streams").then_some(Digest(user))
}

impl Service for Eraser {
    fn call<'a>(&'a self, call: &'a Call<'a>) -> BoxFuture<'a, Result<Reply, Refusal>> {
        async {
            // [ERA-7] Only the node's root key may request an erasure.
            if call.caller != self.inner.node {
                return Err(Refusal::forbidden("only the node's operator may erase: cmtpd erase"));
            }
            if let Some((user, sessions)) = user_to_end(call).zip(self.inner.sessions.as_ref()) {
                let open = sessions.end_calls(user, ENDING_TIMEOUT.min(call.time_left / 2)).await;
                return Ok(Reply::ok("application/json", json!({ "open": open }).to_string()));
            }
            let Request { degree, messages, is_list } =
                Request::read(call).ok_or_else(|| Refusal::bad_request(USAGE))?;
            // A task of its own finishes the erasure even if the caller disconnects.
            let erasing = tokio::spawn(Arc::clone(&self.inner).erase(messages, degree));
            let results = erasing.await.unwrap_or(Err(EraseError::Journal(JournalError::Failed)));
            let mut results = results.map_err(|error| error.refusal())?;
            let last = results.iter().flatten().map(|erased| erased.noted).max();
            if let Some((cluster, last)) = self.cluster.as_ref().zip(last) {
                let unconfirmed = cluster.unconfirmed(last).await;
                results.iter_mut().flatten().for_each(|it| it.unconfirmed.clone_from(&unconfirmed));
            }
            let mut items = Vec::with_capacity(results.len());
            for result in results {
                items.push(match result {
                    Ok(erased) => json!(erased),
                    Err(error) if is_list => json!({ "error": error.to_string() }),
                    Err(error) => return Err(error.refusal()),
                });
            }
            let body = if is_list { Value::from(items) } else { items.pop().unwrap_or_default() };
            Ok(Reply::ok("application/json", body.to_string()))
        }
        .boxed()
    }
}

/// Time for which a request waits for a user's calls to end.
const ENDING_TIMEOUT: Duration = Duration::from_secs(10);
const USAGE: &str = "expected the argument redact or forget, then a seal, an entry or a message id: \
                     one as the second argument, or a JSON array of them as the body";
