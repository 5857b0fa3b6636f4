//! Calls between nodes of different owners. See `cmtp-spec/spec/34-mesh.md`.

mod audit;
mod calls;
mod client;
mod cluster;
mod hostile;
mod indirect;
mod operator;
mod rights;
mod soak;
mod storage;
mod writes;

/// Returns a request for a target of the node that it is sent to.
fn local(target: &str) -> cmtp_client::Request {
    cmtp_client::Request::new(cmtp_codec::Fqmn::parse(target).unwrap())
}
