//! Verifies a saved response offline and prints the signer of each part.
//!
//!     cargo run --example verify_file -- response.cmtp did:key:z6Mk…

use std::{env, fs};

use cmtp_client::{Style, tree};
use cmtp_codec::{ProcessVerdict, PublicKey, Unverified, Verdict};

fn main() -> anyhow::Result<()> {
    let arguments: Vec<_> = env::args().skip(1).collect();
    let [file, node] = &arguments[..] else { anyhow::bail!("usage: verify_file FILE NODE_DID") };
    let node: PublicKey = node.parse()?;

    // Fails at the first invalid hash or signature.
    let replay = Unverified::from_stored(fs::read(file)?)?.verify(Some(&node))?;
    print!("{}", tree(&replay, Style::Plain));
    anyhow::ensure!(replay.verdict == Verdict::Authentic, "that node did not sign the response");
    // A required step can be missing even if every hash is valid.
    anyhow::ensure!(
        replay.process == ProcessVerdict::Follows,
        "the layers do not match the opcode's process"
    );
    Ok(())
}
