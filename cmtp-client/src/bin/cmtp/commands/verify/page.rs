//! `cmtp verify --page`: the browser verifier, as one HTML file.

use std::fs::{self, File};
use std::io::Read;
use std::path::Path;

use anyhow::{Context, anyhow};
use cmtp_codec::Digest;
use cmtp_spec::binding;
use data_encoding::BASE64;
use serde_json::json;

use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal;

/// Writes the page to `path`, and prints its SHA-256 in the format of `sha256sum`.
pub(super) fn write(path: &Path, format: Format) -> Outcome {
    terminal::check_output("--page", path)?;
    let name = path.display().to_string();
    if is_proof(path) {
        return Err(Failure::usage(anyhow!(
            "--page {name}: this file is a proof, and the page would replace it; pass a new name, \
             such as verify.html"
        )));
    }
    let page = assemble();
    // The page is meant to be published, so it does not get the private mode of `write_whole`.
    fs::write(path, &page).with_context(|| format!("can't write {name}"))?;
    let digest = Digest::of(page.as_bytes()).to_string();
    let text = format!("{digest}  {}", terminal::printable(&name));
    format.print(&text, &json!({ "file": name, "sha256": digest }))?;
    Ok(Exit::Success)
}

pub(crate) fn is_proof(path: &Path) -> bool {
    let mut start = [0; binding::STORED_MAGIC.len()];
    path.is_file()
        && File::open(path).and_then(|mut file| file.read_exact(&mut start)).is_ok()
        && start == binding::STORED_MAGIC
}

/// Returns the page. It depends only on this build, so that anyone can compare a copy by its hash.
fn assemble() -> String {
    // An inline script can't import, so the modules are joined. `lines` also drops any CR, as a
    // browser does before it computes the hash.
    let lines = SCRIPTS.into_iter().flat_map(str::lines).filter(|it| !it.starts_with("import "));
    let script = lines.collect::<Vec<_>>().join("\n").replace("{{module}}", &BASE64.encode(MODULE));
    let style = STYLE.lines().collect::<Vec<_>>().join("\n");
    let hash = |text: &str| BASE64.encode(&Digest::of(text.as_bytes()).0);
    PAGE.replace("{{version}}", env!("CARGO_PKG_VERSION"))
        .replace("{{style-hash}}", &hash(&style))
        .replace("{{script-hash}}", &hash(&script))
        .replace("{{style}}", &style)
        .replace("{{script}}", &script)
}

const PAGE: &str = include_str!("page/page.html");
const STYLE: &str = include_str!("page/style.css");
/// Each module follows those that it imports. They share one scope, and an import takes one line.
const SCRIPTS: [&str; 9] = [
    include_str!("page/report.js"),
    include_str!("page/elements.js"),
    include_str!("page/body.js"),
    include_str!("page/exchange.js"),
    include_str!("page/times.js"),
    include_str!("page/verdict.js"),
    include_str!("page/claim.js"),
    include_str!("page/extras.js"),
    include_str!("page/form.js"),
];
/// Built from `cmtp-client/browser`; see CONTRIBUTING.md.
const MODULE: &[u8] = include_bytes!("../../../../../browser/verifier.wasm");
