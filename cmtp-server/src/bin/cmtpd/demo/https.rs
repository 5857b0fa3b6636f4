//! The demo's call to the node's HTTPS listener, with an API key.

use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::sync::Arc;

use anyhow::Context;
use cmtp_client::text;
use cmtp_server::https::{Https, prepare_apis};
use cmtp_server::{ApiKey, ApiKeyFile, Config, Node};
use rustls::crypto::aws_lc_rs;
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;
use ureq::Agent;
use ureq::tls::{Certificate, RootCerts, TlsConfig};

use crate::demo::api::{NAME, PATH, ProvenCall, TIMEOUT, verify_proof};

/// Starts a node in front of `upstream`, calls it over HTTPS, and verifies the downloaded proof.
pub(super) async fn call_over_https(upstream: SocketAddr) -> anyhow::Result<ProvenCall> {
    let data = tempfile::tempdir()?;
    let api = NAME.parse()?;
    let mut config = Config::new(data.path());
    config.add_api(&api, &format!("http://{upstream}"))?;
    config.add_public_host(None, "localhost")?;
    let node = Arc::new(Node::open(&config).await?);
    prepare_apis(&node, &config, |write| write())?;
    node.reload_policies().await;
    let (_, key) = ApiKeyFile::in_node(data.path(), &api)
        .change(|keys| ApiKey::add(keys, USER, BTreeSet::from([NAME.to_owned()])))?;

    let https = Https::of_node(&node, &config, text::read)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
    let address = listener.local_addr()?;
    let certificate = Https::self_signed(&config).context("the node made no certificate")?;
    let client = async {
        let fetched = spawn_blocking(move || call_and_download(address, &certificate, &key)).await;
        https.stop();
        fetched
    };
    let (served, fetched) = tokio::join!(https.serve(listener), client);
    node.close();
    served?;
    let (body, proof) = fetched??;
    verify_proof(&proof, node.did(), &body)?;
    Ok(ProvenCall { address, body, proof_size: proof.len() })
}

/// Returns a response's body and its proof, as an HTTP client that knows nothing about CMTP gets them.
fn call_and_download(
    address: SocketAddr,
    certificate: &Path,
    key: &str,
) -> anyhow::Result<(String, Vec<u8>)> {
    let roots = vec![Certificate::from_pem(&fs::read(certificate)?)?];
    let tls = TlsConfig::builder()
        .root_certs(RootCerts::Specific(Arc::new(roots)))
        .unversioned_rustls_crypto_provider(Arc::new(aws_lc_rs::default_provider()));
    let config = Agent::config_builder().proxy(None).timeout_global(Some(TIMEOUT));
    let agent = config.tls_config(tls.build()).build().new_agent();
    let get = |path: &str| {
        let url = format!("https://localhost:{}{path}", address.port());
        agent.get(url).header("authorization", format!("Bearer {key}")).call()
    };
    let mut response = get(PATH)?;
    let body = response.body_mut().read_to_string()?;
    let link = response.headers().get("cmtp-proof").context("the response has no proof link")?;
    Ok((body, get(link.to_str()?)?.body_mut().read_to_vec()?))
}

/// The name of the API key.
pub(super) const USER: &str = "billing";
