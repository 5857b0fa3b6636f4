//! Verifies a stored exchange using only the codec: no network, clock or client library.
//!
//!     cargo run --example verify -- response.cmtp did:key:z6Mk…
//!
//! Exits 0 if that node signed the message and it is unaltered. Otherwise prints the reason and
//! exits 1.

use std::process::ExitCode;
use std::{env, fs};

use cmtp_codec::{ProcessVerdict, PublicKey, Unverified, Verdict};

fn main() -> ExitCode {
    match verify(env::args().skip(1).collect()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("{error}");
            ExitCode::FAILURE
        }
    }
}

fn verify(arguments: Vec<String>) -> Result<(), Box<dyn std::error::Error>> {
    let [file, node] = &arguments[..] else { return Err("usage: verify FILE NODE_DID".into()) };
    let node: PublicKey = node.parse()?;
    let bytes = fs::read(file).map_err(|error| format!("{file}: {error}"))?;

    // Recomputes all hashes and verifies all signatures. An error locates the first failure.
    let replay = Unverified::from_stored(bytes)?.verify(Some(&node))?;
    for (number, link) in replay.message.links.iter().enumerate() {
        let grade = replay.grade_label(number);
        println!("{number} {:<8} {} {grade}", link.step().to_string(), link.actor());
    }
    println!("seal {}", replay.message.seal.hash);

    // Matching hashes alone prove nothing, because anyone can build such a chain.
    if replay.verdict != Verdict::Authentic {
        return Err("consistent, but nothing ties the message to that node".into());
    }
    // They also do not prove that no step was skipped.
    match &replay.process {
        ProcessVerdict::Follows => {}
        ProcessVerdict::NotChecked => {
            println!("process not checked: the opcode is withheld")
        }
        ProcessVerdict::Breaks(deviation) => return Err(format!("process: {deviation}").into()),
    }
    println!("authentic");
    Ok(())
}
