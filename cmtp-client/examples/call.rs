//! Calls a node and saves the verified response to a file, which `verify_file` can check offline.
//!
//!     CMTP_TOKEN=… cargo run --example call -- cmtp://127.0.0.1:4433/0xS:echo hello response.cmtp

use std::env;

use cmtp_client::{Client, Existing, write_whole};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [url, body, file] = &arguments[..] else { anyhow::bail!("usage: call URL BODY FILE") };

    let client = Client::from_home()?;
    let response = client.call(url, body.clone()).await?;
    write_whole(file.as_ref(), &response.to_saved().to_stored(), Existing::Replace)?;
    println!("{} {}, in {file}", response.status().0, response.status());
    client.close().await;
    Ok(())
}
