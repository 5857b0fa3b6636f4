//! The demo's node with a gateway, and a call to it with an API key.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::Context;
use axum::http::{Method, Request};
use bytes::Bytes;
use cmtp_base::pem;
use cmtp_client::{PublicKey, text};
use cmtp_codec::http::ApiName;
use cmtp_server::https::{Https, prepare_apis};
use cmtp_server::{Bus, Config, ConsoleSettings};
use cmtp_server_store::api_keys::{ApiKey, ApiKeyFile};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

use crate::demo::RunningNode;
use crate::demo::api::{NAME, PATH, ProvenCall, fetch, http_client, verify_proof};
use crate::peer::policies::write_readable;

/// A node in this process that serves one API over QUIC and HTTPS, and its console, on free loopback ports.
pub(super) struct HttpsNode {
    pub(super) running: RunningNode,
    /// The address of the gateway.
    pub(super) address: SocketAddr,
    api: ApiName,
    policies: PathBuf,
    https: Arc<Https>,
    tasks: [JoinHandle<io::Result<()>>; 2],
    certificate: PathBuf,
    /// The API key of [`USER`].
    key: String,
    /// Last, so that it is removed after the node is dropped.
    pub(super) data: TempDir,
}

/// A response, and the verified proof that its link led to.
pub(super) struct HttpsCall {
    pub(super) body: String,
    pub(super) proof: Vec<u8>,
}

impl HttpsNode {
    /// Starts a node as `cmtpd serve --api NAME=TO` does.
    pub(super) async fn start(name: &str, to: &str, bus: Bus) -> anyhow::Result<Self> {
        let data = tempfile::tempdir()?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let console = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;

        let api = name.parse()?;
        let mut config = Config::new(data.path());
        config.listen = (Ipv4Addr::LOCALHOST, 0).into();
        config.bus = bus;
        config.add_api(&api, to)?;
        config.add_public_host(None, "localhost")?;
        let console_address = console.local_addr()?.to_string();
        config.console =
            Some(console_address.parse::<ConsoleSettings>().map_err(anyhow::Error::msg)?);
        let running = RunningNode::start(&config).await?;
        let node = &running.node;
        prepare_apis(node, &config, |write| write())?;
        node.reload_policies().await;
        let (_, key) = ApiKeyFile::in_node(data.path(), &api)
            .change(|keys| ApiKey::add(keys, USER, BTreeSet::from([name.to_owned()])))?;

        let https = Https::of_node(node, &config, text::read)?;
        let certificate = Https::self_signed(&config).context("the node made no certificate")?;
        let serving = Arc::clone(&https);
        let tasks = [
            tokio::spawn(https.serve_console(console, &config)?),
            tokio::spawn(async move { serving.serve(listener).await }),
        ];
        let policies = config.policy_folder();
        Ok(Self { running, address, api, policies, https, tasks, certificate, key, data })
    }

    /// Lets `caller` read and write the API, as `cmtpd policy allow` does.
    pub(super) async fn allow(&self, caller: PublicKey) -> anyhow::Result<()> {
        let permit = format!(
            r#"permit (principal == Persona::"{caller}", action, resource in Fqmn::"{}");"#,
            self.api.root()
        );
        write_readable(&self.policies, "caller.cedar", &permit)?;
        self.running.node.reload_policies().await;
        Ok(())
    }

    /// Calls the API, with `POST` if there is a `body`. Downloads the proof, and verifies it.
    pub(super) async fn call(
        &self,
        path: &'static str,
        body: Option<&'static str>,
    ) -> anyhow::Result<HttpsCall> {
        let client = http_client().trusting(pem::trusted(&self.certificate, pem::read)?);
        let origin = format!("https://localhost:{}", self.address.port());
        let bearer = format!("Bearer {}", self.key);
        let request = |path: &str, body: Option<&'static str>| {
            Request::builder()
                .method(if body.is_some() { Method::POST } else { Method::GET })
                .uri(format!("{origin}{path}"))
                .header("authorization", &bearer)
                .body(Bytes::from(body.unwrap_or_default()))
        };
        let (headers, body) = fetch(&client, request(path, body)?.into()).await?;
        let link = headers.get("cmtp-proof").context("the response has no proof link")?.to_str()?;
        let (_, proof) = fetch(&client, request(link, None)?.into()).await?;
        let call = HttpsCall { body: String::from_utf8(body)?, proof };
        verify_proof(&call.proof, self.running.node.did(), path, &call.body)?;
        Ok(call)
    }

    /// Stops the node, and removes its directory.
    pub(super) async fn stop(self) -> io::Result<()> {
        self.https.stop();
        for task in self.tasks {
            task.await??;
        }
        self.running.stop().await;
        Ok(())
    }
}

/// Starts a node in front of `upstream`, makes one call, and stops the node.
pub(super) async fn call_over_https(upstream: SocketAddr) -> anyhow::Result<ProvenCall> {
    let node = HttpsNode::start(NAME, &format!("http://{upstream}"), Bus::Local).await?;
    let address = node.address;
    let HttpsCall { body, proof } = node.call(PATH, None).await?;
    node.stop().await?;
    Ok(ProvenCall { address, body, proof_size: proof.len() })
}

/// The name of the API key.
pub(super) const USER: &str = "billing";
