//! HTTP requests to an API, for `fetch`.

use cmtp_sdk::{Bytes, HttpBody, HttpRequest, HttpResponse, StoredProof};
use napi::bindgen_prelude::{Buffer, BufferSlice};
use napi_derive::napi;

use crate::bridge::Bound;
use crate::value::Js;

/// A request header.
#[napi(object, object_to_js = false)]
pub struct Header {
    pub name: String,
    pub value: Buffer,
}

/// See [`cmtp_sdk::Api`].
#[napi]
pub struct Api {
    pub(crate) bound: Bound<cmtp_sdk::Api>,
}

#[napi]
impl Api {
    #[napi]
    pub fn send(
        &self,
        method: String,
        url: String,
        headers: Vec<Header>,
        body: BufferSlice,
    ) -> u32 {
        let headers = headers.into_iter().map(|it| (it.name, Bytes::copy_from_slice(&it.value)));
        let (headers, body) = (headers.collect(), Bytes::copy_from_slice(&body));
        let (request, operations) =
            (HttpRequest { method, url, headers, body }, self.bound.operations.clone());
        self.bound.start(|api| async move {
            let HttpResponse { status, headers, body, proof } = api.send(request).await?;
            let headers =
                headers.into_iter().map(|(name, value)| Js::List(vec![name.into(), value.into()]));
            Ok(Js::object([
                ("status", status.into()),
                ("headers", Js::List(headers.collect())),
                ("body", Js::handle(Body { bound: operations.bind(body) })),
                ("proof", proof.map(|it| Js::handle(Proof { bound: operations.bind(it) })).into()),
            ]))
        })
    }
}

/// See [`HttpBody`].
#[napi]
pub struct Body {
    bound: Bound<HttpBody>,
}

#[napi]
impl Body {
    #[napi]
    pub fn next(&self) -> u32 {
        self.bound.start(|body| async move { body.next().await })
    }

    #[napi]
    pub fn close(&self) {
        self.bound.handle.close();
    }
}

/// See [`StoredProof`].
#[napi]
pub struct Proof {
    bound: Bound<StoredProof>,
}

#[napi]
impl Proof {
    #[napi]
    pub fn id(&self) -> String {
        self.bound.handle.id()
    }

    #[napi]
    pub fn read(&self) -> u32 {
        self.bound.start(|proof| async move { proof.read().await.map(Bytes::from) })
    }
}
