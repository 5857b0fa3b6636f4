//! Sends a write that is executed only once, even if the node, the network or this program fails.
//!
//! The request is saved to a file before it is sent. A later run resends the same bytes, and the
//! node replays its recorded response if it has already executed them. Run the example, kill it,
//! and run it again with the same arguments.
//!
//!     CMTP_TOKEN=… cargo run --example safe_retry -- cmtp://127.0.0.1:4433/0xSW:orders 'one pizza' order.pending

use std::env;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use cmtp_client::{
    Channel, Client, ClientConfig, Home, Identity, NodeUrl, Pending, Request, Trust,
};
use cmtp_codec::Fqmn;

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [url, body, file] = &arguments[..] else {
        anyhow::bail!("usage: safe_retry URL BODY FILE")
    };
    let (url, file): (NodeUrl, _) = (url.parse()?, Path::new(file));

    let identity = Identity::load(&Home::from_env()?)?
        .context("no identity found; create one: cmtp id new")?;
    let identity = Arc::new(identity);
    let token = env::var("CMTP_TOKEN").ok();
    // Reconnect after five seconds without a packet.
    let idle_timeout = Duration::from_secs(5);
    let config = ClientConfig { token, idle_timeout, ..ClientConfig::new(Arc::clone(&identity)) };
    let trust = url.pin().map_or(Trust::FirstUse, Trust::from);
    let channel = Channel::new(Client::new(config)?, url.host, url.port, trust);

    let pending = match Pending::load(file, &identity)? {
        Some(pending) => pending,
        None => {
            let request = Request::new(Fqmn::from_sugar(&url.path)?)
                .body(body.clone())
                .valid_for(Duration::from_secs(300));
            Pending::keep(file, channel.prepare(request).await?)?
        }
    };
    // Retries when that is safe, for up to five minutes after the request was prepared.
    let response = channel.send(pending.request()).await?;
    let recorded = if response.is_recorded() { " (recorded earlier)" } else { "" };
    println!("{} {}{recorded}", response.status().0, response.status());
    if !pending.settle(&response)? {
        println!("not settled: run this again");
    }
    channel.close().await;
    Ok(())
}
