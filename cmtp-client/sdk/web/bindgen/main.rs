//! Does the work of `wasm-bindgen --target web`:  cmtp-bindgen MODULE FOLDER
//!
//! That program also has a test runner with an HTTP server and a TLS client, which take minutes to build.

use std::env;

use anyhow::{Result, bail};
use wasm_bindgen_cli_support::Bindgen;

fn main() -> Result<()> {
    let arguments: Vec<_> = env::args_os().skip(1).collect();
    let [module, folder] = &arguments[..] else { bail!("usage: cmtp-bindgen MODULE FOLDER") };
    Bindgen::new()
        .input_path(module)
        .out_name("client")
        .web(true)?
        .typescript(false)
        .omit_default_module_path(true)
        .remove_name_section(true)
        .remove_producers_section(true)
        .generate(folder)
}
