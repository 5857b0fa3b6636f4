//! Text input, files and other basics that the CMTP node and client share.
//!
//! This crate never calls a node. Applications use it through `cmtp-client`.

#[cfg(feature = "program")]
pub mod accept;
mod bucket_url;
pub mod clock;
pub mod entropy;
pub mod files;
#[cfg(feature = "http")]
mod http_client;
mod issuer_nonce;
mod journal_lock;
#[cfg(unix)]
mod local_mark;
#[cfg(feature = "manual")]
pub mod man_command;
#[cfg(feature = "manual")]
pub mod manual;
pub mod parallel;
#[cfg(feature = "tls")]
pub mod pem;
#[cfg(unix)]
pub mod platform;
#[cfg(feature = "program")]
pub mod program;
#[cfg(feature = "proxy")]
mod proxy;
#[cfg(feature = "quic")]
#[cfg_attr(target_arch = "wasm32", path = "runtime/browser.rs")]
pub mod runtime;
#[cfg(feature = "quic")]
mod silence;
#[cfg(feature = "quic")]
mod stream_type;
pub mod text;
#[cfg(feature = "tls")]
pub mod tls;
#[cfg(feature = "quic")]
mod transport;
#[cfg(feature = "http")]
mod tsa_url;
#[cfg(feature = "quic")]
pub mod tunnel;
mod urls;

pub use crate::bucket_url::{BucketUrl, BucketUrlError};
#[cfg(feature = "http")]
pub use crate::http_client::{
    HttpClient, HttpError, HttpLimits, HttpRequest, HttpResponse, client_builder, retry_after,
};
pub use crate::issuer_nonce::outside_nonce;
pub use crate::journal_lock::hold_records;
#[cfg(unix)]
pub use crate::local_mark::LocalMark;
#[cfg(feature = "proxy")]
pub use crate::proxy::{Proxy, ProxyError, ProxyUse};
#[cfg(feature = "quic")]
pub use crate::silence::Silence;
#[cfg(feature = "quic")]
pub use crate::stream_type::{StreamTypeError, read_stream_type};
#[cfg(all(feature = "quic", unix))]
pub use crate::transport::enlarge_buffers;
#[cfg(feature = "quic")]
pub use crate::transport::quic_transport;
#[cfg(feature = "http")]
pub use crate::tsa_url::{TsaUrl, TsaUrlError};
pub use crate::urls::without_password;
