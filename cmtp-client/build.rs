//! Makes `cmtp` start without measuring CPU jitter, however it is built.
//!
//! AWS-LC seeds its generator from CPU jitter, which delays the first TLS handshake of a process.
//! Only a variable of the build turns that off, and `cargo install --git` does not read the
//! `.cargo/config.toml` that sets it. But AWS-LC makes the same choice at run time if
//! `CRYPTO_get_vm_ube_supported` returns 1, so the linker redirects that call. The seed then comes
//! from the operating system and the CPU's generator, exactly as with the variable.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if exported("LINK_KIND") != "static"
        || env::var("CARGO_CFG_TARGET_OS").as_deref() != Ok("linux")
    {
        return;
    }
    if exported("LIBCRYPTO") != format!("{PREFIX}_crypto") {
        println!(
            "cargo::warning=AWS-LC is not {PREFIX}, so cmtp may start slowly. \
             Build with --locked, or update PREFIX in cmtp-client/build.rs"
        );
        return;
    }
    let probe = format!("{PREFIX}_CRYPTO_get_vm_ube_supported");
    println!(
        "cargo::rustc-link-arg-bins=-Wl,--wrap={probe},--undefined={PREFIX}_RAND_status,\
         --defsym=__wrap_{probe}={PREFIX}_RAND_status"
    );
}

/// Returns a value that the build script of aws-lc-rs exports, or an empty string.
fn exported(key: &str) -> String {
    let value = env::vars_os().find_map(|(name, value)| {
        let name = name.into_string().ok()?;
        (name.starts_with("DEP_AWS_LC_RS_") && name.ends_with(key)).then_some(value)
    });
    value.and_then(|value| value.into_string().ok()).unwrap_or_default()
}

/// The symbol prefix of the version of aws-lc-sys that the redirection was checked with. Before
/// changing it, check that only `entropy_sources.c` calls `CRYPTO_get_vm_ube_supported`, and that
/// `RAND_status` still only returns 1.
const PREFIX: &str = "aws_lc_0_48_0";
