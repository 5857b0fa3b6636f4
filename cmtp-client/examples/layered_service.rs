//! A layered service that greets each admitted caller and responds with its own signed layer.
//!
//! Add a route to the node, with the DID that this example prints as an actor:
//!
//!     [[route]]
//!     target = "0xS:0x001:hello_world"
//!     to = "nats:demo.hello"
//!     actors = ["did:key:z6Mk…"]
//!
//! Then run it with the DID that `cmtpd` prints at startup:
//!
//!     cargo run --example layered_service -- did:key:z6Mk… [nats://127.0.0.1:4222]
//!
//! The service uses the identity in CMTP_HOME (`cmtp id new`). Ctrl-C drains it: requests in flight
//! finish, and no new ones are accepted.

use std::env;

use anyhow::Context;
use cmtp_client::service::{Call, Refusal, Reply, Service};
use cmtp_client::{Home, Identity};
use cmtp_spec::Status;

async fn hello(call: Call) -> Result<Reply, Refusal> {
    let names: Vec<String> = serde_json::from_str(call.args().unwrap_or("[]"))
        .map_err(|_| Refusal::new(Status::BAD_REQUEST, "arguments: names, as JSON text"))?;
    Ok(Reply::text(format!("Hello, {}! You are {}.", names.join(" and "), call.caller())))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let node = env::args()
        .nth(1)
        .or(env::var("CMTP_NODE").ok())
        .context("usage: layered_service NODE_DID [NATS_URL]")?;
    let bus = env::args().nth(2).unwrap_or_else(|| "nats://127.0.0.1:4222".to_owned());
    let identity = Identity::load(&Home::from_env()?)?
        .context("no identity found; create one: cmtp id new")?;
    println!("actor {}", identity.did());

    let service = Service::new("hello", "0.1.0", identity)
        .for_node(node.parse()?)
        .endpoint("demo.hello", hello)
        .start(&bus)
        .await?;
    println!("hello is ready");
    service.run_until(async { tokio::signal::ctrl_c().await.unwrap_or_default() }).await?;
    Ok(())
}
