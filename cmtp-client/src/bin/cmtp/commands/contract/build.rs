//! `cmtp contract build`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, anyhow};
use clap::Args;
use cmtp_client::{Existing, write_whole};
use cmtp_codec::Digest;
use cmtp_spec::limits;
use serde_json::{Value, json};

use crate::child;
use crate::commands::contract::{MODULE, culprit};
use crate::exit::{Exit, Failure, Outcome};
use crate::output::Format;
use crate::terminal;

/// Compile a contract to contract.wasm, and check that a node would accept it.
///
/// For a forbidden instruction, such as SIMD, the error names the source line that caused it. The
/// first AssemblyScript build runs `npm install`. Rust needs
/// `rustup target add wasm32-unknown-unknown`.
///
///   cmtp contract build greeter
///
/// Exit codes: 0 success, 1 it does not compile or a node would reject it, 2 usage error.
#[derive(Args)]
#[command(verbatim_doc_comment)]
pub(crate) struct Build {
    /// The contract's directory
    #[arg(default_value = ".")]
    directory: PathBuf,
    #[command(flatten)]
    format: Format,
}

/// The purpose of a build.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Purpose {
    Node,
    /// With debug information, to locate source lines.
    Debug,
}

impl Build {
    pub(super) fn run(self) -> Outcome {
        let (module, path) = (build(&self.directory)?, self.directory.join(MODULE));
        let (size, code) = (module.len(), Digest::of(&module));
        let file = path.display().to_string();
        let result = json!({ "file": file, "size": size, "code": code.to_string() });
        self.format.print(&format!("{file}: {size} bytes, code {code}"), &result)?;
        Ok(Exit::Success)
    }
}

/// Reads the module in a file, or builds the one in a directory.
pub(super) fn module(path: &Path) -> Outcome<Vec<u8>> {
    if path.is_dir() {
        return build(path);
    }
    let module = terminal::read_file(&path.to_string_lossy(), limits::CONTRACT_CODE_MAX)?;
    cmtp_contract::check(&module).map_err(|why| rejected(anyhow!("{}: {why}", path.display())))?;
    Ok(module)
}

fn build(directory: &Path) -> Outcome<Vec<u8>> {
    let is_rust = directory.join("Cargo.toml").exists();
    if !is_rust && !directory.join("contract.ts").exists() {
        let problem = "has neither contract.ts nor Cargo.toml; start with cmtp contract new";
        return Err(Failure::usage(anyhow!("the directory {} {problem}", directory.display())));
    }
    let scratch = tempfile::tempdir().context("can't create a temporary directory")?;
    let compile = |purpose| {
        let path = match is_rust {
            true => rust(directory, purpose)?,
            false => assembly_script(directory, purpose, scratch.path().join(MODULE))?,
        };
        Ok::<_, Failure>(fs::read(&path).with_context(|| path.display().to_string())?)
    };
    let module = compile(Purpose::Node)?;
    if let Err(why) = cmtp_contract::check(&module) {
        let debug = why.offset.and_then(|_| compile(Purpose::Debug).ok());
        let line = debug.and_then(|debug| match is_rust {
            true => culprit::by_dwarf(&debug, directory),
            false => culprit::by_source_map(&debug, &scratch.path().join(format!("{MODULE}.map"))),
        });
        let location = line.map_or(directory.to_owned(), |line| directory.join(line));
        return Err(rejected(anyhow!(
            "{}: a node would reject this: {}",
            location.display(),
            why.reason
        )));
    }
    let path = directory.join(MODULE);
    write_whole(&path, &module, Existing::Replace).with_context(|| path.display().to_string())?;
    Ok(module)
}

fn assembly_script(directory: &Path, purpose: Purpose, out: PathBuf) -> Outcome<PathBuf> {
    const COMPILER: &str = "node_modules/assemblyscript/bin/asc.js";
    // The compiler's optimizer is WebAssembly, which V8 takes longer to optimize than to run. The
    // flags are set at run time, because Node.js exits if its command line has an unknown one.
    const BASELINE_ONLY: &str = "--import=data:text/javascript,import v8 from 'node:v8';\
        v8.setFlagsFromString('--no-wasm-tier-up --no-wasm-dynamic-tiering')";
    if !directory.join(COMPILER).exists() {
        let quietly = ["--include=dev", "--ignore-scripts", "--no-audit", "--loglevel=error"];
        output(
            child::command("npm").args(["install", "--no-update-notifier"]).args(quietly),
            directory,
        )?;
    }
    let target = if purpose == Purpose::Debug { "debug" } else { "release" };
    let arguments = [COMPILER, "contract.ts", "--target", target, "--outFile"];
    // Without source maps, the compiler starts a second process to enable them.
    let options = ["--enable-source-maps", BASELINE_ONLY];
    output(child::command("node").args(options).args(arguments).arg(&out), directory)?;
    Ok(out)
}

fn rust(directory: &Path, purpose: Purpose) -> Outcome<PathBuf> {
    let mut cargo = child::command("cargo");
    cargo.args(["rustc", "--release", "--lib", "--target", "wasm32-unknown-unknown"]);
    // The host provides the symbols that cosmwasm-std leaves undefined.
    cargo.args(["--message-format=json-render-diagnostics", "--", "-Clink-arg=--allow-undefined"]);
    match purpose {
        Purpose::Node => cargo.arg("-Cstrip=symbols"),
        Purpose::Debug => cargo.args(["-Cstrip=none", "-Cdebuginfo=1"]),
    };
    let messages = output(&mut cargo, directory)?;
    let lines = serde_json::Deserializer::from_slice(&messages).into_iter::<Value>().flatten();
    let files = lines.flat_map(|it| it["filenames"].as_array().cloned().unwrap_or_default());
    let modules =
        files.filter_map(|it| it.as_str().filter(|it| it.ends_with(".wasm")).map(PathBuf::from));
    Ok(modules.last().context("Cargo.toml needs crate-type = [\"cdylib\"] under [lib]")?)
}

/// Runs a tool and returns its standard output. The tool prints its own errors.
fn output(command: &mut Command, directory: &Path) -> Outcome<Vec<u8>> {
    let name = command.get_program().display().to_string();
    let output = command.current_dir(directory).stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("{name} can't be started; install it"))?;
    if !output.status.success() {
        return Err(rejected(anyhow!("{} was not built: {name} failed", directory.display())));
    }
    Ok(output.stdout)
}

fn rejected(error: anyhow::Error) -> Failure {
    Failure::new(Exit::Rejected, error)
}
