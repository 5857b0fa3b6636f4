//! The handles that Node.js has and a browser lacks: APIs and contracts.

use std::path::PathBuf;

use bytes::Bytes;
use cmtp_client::contracts::ContractAction;

use crate::error::Error;
use crate::js::{Arguments, Handle, Invoked, Js, Methods, unknown};
use crate::native::api::{Api, ApiOptions, HttpBody, HttpRequest, HttpResponse};
use crate::native::stored_proof::StoredProof;
use crate::node::Node;

/// The contract methods of a node. Their messages, settings and records pass as JSON.
struct Contracts(Node);

/// Runs a method of a node that depends on the platform.
pub(crate) fn invoke(
    node: &Node,
    method: &str,
    arguments: &mut Arguments,
) -> Result<Invoked, Error> {
    let handle = match method {
        "contracts" => Handle::new(Contracts(node.clone())),
        "api" => {
            let name: String = arguments.take()?;
            let options = ApiOptions {
                proofs: arguments.take::<Option<String>>()?.map(PathBuf::from),
                tsa: arguments.take()?,
                witnesses: arguments.take::<Option<String>>()?.map(PathBuf::from),
            };
            Handle::new(node.api_with(&name, options)?)
        }
        _ => return Err(unknown(method)),
    };
    Ok(Invoked::value(handle))
}

impl Methods for Contracts {
    fn invoke(&self, method: &str, arguments: &mut Arguments) -> Result<Invoked, Error> {
        let node = self.0.clone();
        if method == "list" {
            return Ok(Invoked::operation(async move { node.contracts().await }));
        }
        let name: String = arguments.take()?;
        Ok(match method {
            "call" => {
                let message: String = arguments.take()?;
                Invoked::operation(async move { node.call_contract(&name, &message).await })
            }
            "query" => {
                let message: String = arguments.take()?;
                Invoked::operation(async move { node.query_contract(&name, &message).await })
            }
            "deploy" => {
                let module = arguments.take()?;
                let settings: String = arguments.take()?;
                Invoked::operation(async move {
                    Ok(node.deploy(&name, module, &settings).await?.to_string())
                })
            }
            "upgrade" => {
                let module = arguments.take()?;
                let settings: String = arguments.take()?;
                Invoked::operation(async move {
                    Ok(node.upgrade(&name, module, &settings).await?.to_string())
                })
            }
            "info" => manage(node, name, ContractAction::Info),
            "pause" => manage(node, name, ContractAction::Pause),
            "resume" => manage(node, name, ContractAction::Resume),
            _ => return Err(unknown(method)),
        })
    }
}

impl Methods for Api {
    fn invoke(&self, method: &str, arguments: &mut Arguments) -> Result<Invoked, Error> {
        if method != "send" {
            return Err(unknown(method));
        }
        let request = HttpRequest {
            method: arguments.take()?,
            url: arguments.take()?,
            headers: arguments.take()?,
            body: arguments.take()?,
        };
        let api = self.clone();
        Ok(Invoked::operation(async move { api.send(request).await }))
    }
}

impl Methods for HttpBody {
    fn invoke(&self, method: &str, _: &mut Arguments) -> Result<Invoked, Error> {
        let body = self.clone();
        Ok(match method {
            "next" => Invoked::operation(async move { body.next().await }),
            "nextBuffered" => Invoked::Value(Js::Undefined),
            "close" => {
                body.close();
                Invoked::Value(Js::Undefined)
            }
            _ => return Err(unknown(method)),
        })
    }
}

impl Methods for StoredProof {
    fn invoke(&self, method: &str, _: &mut Arguments) -> Result<Invoked, Error> {
        let proof = self.clone();
        Ok(match method {
            "id" => Invoked::value(proof.id()),
            "read" => Invoked::operation(async move { proof.read().await.map(Bytes::from) }),
            _ => return Err(unknown(method)),
        })
    }
}

impl From<HttpResponse> for Js {
    fn from(HttpResponse { status, headers, body, proof }: HttpResponse) -> Self {
        let headers =
            headers.into_iter().map(|(name, value)| Self::List(vec![name.into(), value.into()]));
        Self::object([
            ("status", status.into()),
            ("headers", Self::List(headers.collect())),
            ("body", Handle::new(body).into()),
            ("proof", proof.map(Handle::new).into()),
        ])
    }
}

fn manage(node: Node, name: String, action: ContractAction) -> Invoked {
    Invoked::operation(async move { Ok(node.manage_contract(&name, action).await?.to_string()) })
}
