//! Verifies a saved response offline and prints the signer of each part.
//!
//!     cargo run --example verify_file -- response.cmtp did:key:z6Mk…

use std::{env, fs};

use cmtp_client::{Expectations, ProofVerdict, Style, evaluate, tree};
use cmtp_codec::PublicKey;

fn main() -> anyhow::Result<()> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [file, node] = &arguments[..] else { anyhow::bail!("usage: verify_file FILE NODE_DID") };
    let node: PublicKey = node.parse()?;

    let report = evaluate(fs::read(file)?, &Expectations::of_node(node));
    if let Some(exchange) = report.valid() {
        print!("{}", tree(&exchange.replay, Style::Plain));
    }
    anyhow::ensure!(report.verdict == ProofVerdict::Authentic, "{}", report.verdict);
    Ok(())
}
