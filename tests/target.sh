# shellcheck shell=bash
# Chooses the build folder and locks it. The test scripts source this file from the root of the checkout.
#
# The default is in the user's cache, so that a fresh clone reuses the compiled dependencies and installed tools.

cache="${XDG_CACHE_HOME:-$HOME/.cache}/cmtp"
CARGO_TARGET_DIR=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-$cache/target}")
export CARGO_TARGET_DIR

# One run at a time: a build replaces programs that another run is testing, and the manual's tests use fixed ports.
if [ -z "${CMTP_LOCKED:-}" ]; then
    mkdir -p "$cache"
    exec 9>"$cache/lock"
    flock --nonblock 9 || { echo "Waiting for another test run to finish ($cache/lock)" >&2 && flock 9; }
    export CMTP_LOCKED=1
fi

# Cargo compares file times, so it would take another checkout's newer build for this one's.
claim_target() {
    local checkout owner="$CARGO_TARGET_DIR/checkout" clean=(cargo clean --quiet --locked)
    # With its inode and time of birth, because another checkout may have been moved to the same path.
    checkout="$PWD $(stat --format '%i %W' .)"
    [ "$(cat "$owner" 2>/dev/null)" != "$checkout" ] || return 0
    if [ -d "$CARGO_TARGET_DIR" ]; then
        "${clean[@]}" --workspace
        "${clean[@]}" --workspace --release
        "${clean[@]}" --workspace --profile dist
        "${clean[@]}" --workspace --profile browser --target wasm32-unknown-unknown
        "${clean[@]}" --package cmtp-fuzz
        "${clean[@]}" --package cmtp-fuzz --release
        "${clean[@]}" --workspace --manifest-path tests/bench/Cargo.toml
        "${clean[@]}" --workspace --manifest-path tests/bench/Cargo.toml --release
    fi
    mkdir -p "$CARGO_TARGET_DIR"
    echo "$checkout" >"$owner"
}
claim_target

# Line tables and incremental data serve repeated runs. The test profile leaves them out, and so does `.ci/run`.
export CARGO_PROFILE_TEST_DEBUG="${CARGO_PROFILE_TEST_DEBUG:-line-tables-only}"
export CARGO_PROFILE_TEST_INCREMENTAL=true

# Where tests/install puts things, and where the tests look for them.
export CMTP_BIN="$CARGO_TARGET_DIR/debug"
export CMTP_VENV="$CARGO_TARGET_DIR/venv"
export CMTP_PARITY_VENV="$CARGO_TARGET_DIR/parity-venv"
export CMTP_PYTHON="$CMTP_PARITY_VENV/bin/python"
export CMTP_CONTRACTS="$CARGO_TARGET_DIR/contracts"
export CMTP_GO_AUDIT="$CARGO_TARGET_DIR/go-audit"
export CMTP_IRMA="$CARGO_TARGET_DIR/irma"
export CMTP_GRPC_TOOLS="$CARGO_TARGET_DIR/grpc-tools/bin"
export CMTP_APPS="$CARGO_TARGET_DIR/apps"
export CMTP_WEED="$CARGO_TARGET_DIR/s3/bin/weed"
export CMTP_MDBOOK="$CARGO_TARGET_DIR/mdbook/bin/mdbook"
export CMTP_H2SPEC="$CARGO_TARGET_DIR/h2spec/h2spec"
export CMTP_STANDARDS="$CARGO_TARGET_DIR/standards"
export CMTP_VERIFIER="$CARGO_TARGET_DIR/wasm32-unknown-unknown/browser/cmtp_browser.wasm"
export CMTP_LINTERS="$CARGO_TARGET_DIR/linters"
export NODE_PATH="$CARGO_TARGET_DIR/npm/node_modules"
export GOCACHE="$CARGO_TARGET_DIR/go-cache"
# Only once, though these scripts call each other: Cargo rebuilds PyO3 whenever PATH changes.
[[ :$PATH: = *":$CARGO_TARGET_DIR/nextest/bin:"* ]] ||
    export PATH="$CARGO_TARGET_DIR/nextest/bin:$CARGO_TARGET_DIR/deny/bin:$PATH"

# Packages are installed without bytecode. Python must cache it, or each process compiles all its imports.
unset PYTHONDONTWRITEBYTECODE

# Runs `cargo` for the default members, which have no wasmtime. It shares all compiled crates, and puts the programs
# and examples in a folder of their own, so that they do not replace those in $CMTP_BIN.
cargo_default() {
    local shared=$CARGO_TARGET_DIR
    CARGO_BUILD_BUILD_DIR=$shared CARGO_TARGET_DIR=$shared/default cargo "$@"
}

# Runs `go` for programs that take longer to optimize than to run. With equal flags, they share one standard library.
export CMTP_GOFLAGS="${GOFLAGS:-} '-gcflags=all=-N -l -dwarf=false' -ldflags=-s"
quick_go() {
    CGO_ENABLED=0 GOGC=400 GOFLAGS=$CMTP_GOFLAGS go "$@"
}
