# shellcheck shell=bash
# The suites that measure or take long. tests/run sources this file, and runs a suite's function only when it is named.
# shellcheck disable=SC2317,SC2034 # tests/run calls the functions by name, and reads `about`.

named=()
named_suite() {
    named+=("$1")
    about["$1"]="(only when named) $2"
}

named_suite memory "a node's memory with 1,000 and 10,000 idle connections, and with idle streams"
memory() {
    build_tool idle
    "$CMTP_BIN/idle" "$CMTP_BIN/cmtpd" 1000 0
    "$CMTP_BIN/idle" "$CMTP_BIN/cmtpd" 10000 0
    "$CMTP_BIN/idle" "$CMTP_BIN/cmtpd" 10 100
}

named_suite growth "restart time and memory after 100,000 and 1,000,000 writes or reads"
growth() {
    build_tool growth
    export RUST_LOG=warn
    "$CMTP_BIN/growth" 100000 1000000
    "$CMTP_BIN/growth" --alone 100000
    "$CMTP_BIN/growth" --reads 100000 1000000
}

named_suite audit-search "time and memory of cmtp audit search in 100,000 and 1,000,000 entries"
audit_search() {
    tests/install python
    cargo build --release --workspace --locked --bins
    CMTP_BIN="$CARGO_TARGET_DIR/release" cargo test --workspace --test all --locked -- audit::search:: --ignored --nocapture
}

named_suite flood "the cost of bad tokens to a node on one core, and to another caller"
flood() {
    build_tool flood
    "$CMTP_BIN/flood" "$CMTP_BIN/cmtpd" "$CMTP_BIN/cmtp"
}

named_suite greedy "the share that one greedy caller leaves to others, for five minutes"
greedy() {
    build_tool greedy
    "$CMTP_BIN/greedy" ${seconds:+--seconds "$seconds"}
}

named_suite stalled "memory and write rate beside 1,000 stalled subscribers"
stalled() {
    build_tool stalled
    "$CMTP_BIN/stalled"
}

named_suite unrest "an hour of failures of NATS, clock, disk, log and identity provider"
unrest() {
    tests/install python system
    build_tool unrest test
    "$CMTP_BIN/unrest" ${seconds:+--seconds "$seconds"}
}

named_suite engines "contract calls compared with bare wasmtime, and State writes beside hostile modules"
engines() {
    tests/install contracts
    build_tool engines
    "$CMTP_BIN/engines" bench
    build_tool hostile
    "$CMTP_BIN/hostile"
}

named_suite cosmwasm "cw721-base and the Rust template on cosmwasm-std 3, in both engines"
cosmwasm() {
    tests/install cosmwasm
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=warn cargo test --workspace --test all --locked -- contracts::cosmwasm:: --ignored
}

named_suite shared-door "h2spec, all parity scripts through a shared door, and a full-duplex gRPC call"
shared_door() {
    tests/install python javascript parity h2spec
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=warn cargo test --workspace --test all --locked -- shared_door:: grpc:: --ignored --show-output
}

named_suite fuel "10,000 calls use the same fuel with the previous wasmtime release"
fuel() {
    tests/install contracts
    build_tool engines test
    local before="$CARGO_TARGET_DIR/before" ours
    ours=$(sed -n 's/^wasmtime = { version = "\([0-9]*\).*/\1/p' Cargo.toml)
    rm -rf "$before" && mkdir "$before"
    "$CMTP_BIN/engines" fuel >"$before/ours"
    git ls-files | tar --create --files-from - | tar --extract --touch --directory "$before"
    sed -i "/^wasmtime = /s/\"${ours}[0-9.]*\"/\"$((ours - 1))\"/" "$before/Cargo.toml"
    cargo run --manifest-path "$before/tests/Cargo.toml" --target-dir "$before-target" --bin engines fuel | diff "$before/ours" -
    echo "$(wc -l <"$before/ours") requests: equal with wasmtime $ours and $((ours - 1))"
}

named_suite jetstream-loss "the acknowledged messages that JetStream loses in a power cut"
jetstream_loss() {
    tests/install python system
    build_tool jetstream_loss test
    "$CMTP_BIN/jetstream_loss"
}

named_suite failover "1,000 seeds of the cluster simulation, and 100 leader kills with real processes"
failover() {
    CMTP_SEEDS=1000 tests/run --rounds 100 invariants_hold_under_random_faults cluster::faults
}

named_suite cluster-bench "three members beside one node and beside etcd, and a new member's catch-up"
cluster_bench() {
    tests/install etcd
    cargo build --release --workspace --locked --bins
    cargo build --release --manifest-path tests/bench/Cargo.toml --locked
    python3 tests/bench/cluster.py "$CARGO_TARGET_DIR/release" "$CARGO_TARGET_DIR/etcd/etcd"
}

named_suite door-speed "a shared door beside nginx, and a gRPC call through it beside a direct one"
door_speed() {
    tests/install door-speed
    cargo build --release --workspace --locked --bins
    python3 -B tests/bench/door.py "$CARGO_TARGET_DIR/release" --nginx "$CARGO_TARGET_DIR/nginx/nginx" \
        ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite mesh-soak "10,000 forwarded writes, while each node is killed 20 times and the link is cut 20 times"
mesh_soak() {
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=error cargo test --workspace --test all --locked -- mesh::soak:: --ignored --nocapture
}

named_suite mesh-release "the cmtp of the last release without forwarding calls a peer, and verifies each shape of proof"
mesh_release() {
    local before="$CARGO_TARGET_DIR/before-mesh"
    rm -rf "$before" && mkdir "$before"
    git archive f2803731 | tar --extract --touch --directory "$before"
    cargo build --manifest-path "$before/Cargo.toml" --target-dir "$before-target" --locked --package cmtp-client --bin cmtp
    cargo build --profile test --workspace --locked --bins --test all
    CMTP_EARLIER="$before-target/debug/cmtp" cargo test --workspace --test all --locked -- mesh::calls:: --ignored
}

named_suite mesh-speed "a forwarded call beside a direct signed call"
mesh_speed() {
    cargo build --release --workspace --locked --bins
    python3 -B tests/bench/mesh.py "$CARGO_TARGET_DIR/release" ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite mirror "cmtp-mirror with a real node and Hypercore peers, under kills, forked logs and a restore"
mirror() {
    tests/install mirror
    cargo build --profile test --workspace --locked --bins --test all
    # Node.js looks for a module's packages in the directories above it.
    local folder="$CARGO_TARGET_DIR/mirror"
    rm -rf "$folder/src" "$folder/test"
    cp --recursive cmtp-client/mirror/{src,test} "$folder"
    PATH="$CMTP_BIN:$PATH" node --test --test-reporter spec "$folder"/test/*.test.js 9>&-
}

named_suite packages "the wheel, a Git URL and the npm package, installed in empty environments, with a node and a cluster"
packages() {
    tests/install javascript
    cargo build --profile test --workspace --locked --lib --bins --test all
    CMTP_INSTALLED=$(mktemp -d) && export CMTP_INSTALLED
    trap 'rm -rf "$CMTP_INSTALLED"' EXIT
    # pip builds a clone with other features, so it gets a build directory of its own.
    local for_pip=(CARGO_TARGET_DIR="$CARGO_TARGET_DIR/pip")
    if [ "${CMTP_PROFILE:-}" = dev ]; then
        tests/package --binaries "$CMTP_BIN" wheel npm
        install --strip "$CMTP_BIN/libcmtp_python.so" "$CMTP_INSTALLED"
        for_pip+=(CARGO="$PWD/tests/packaging/prebuilt" LIBRARY="$CMTP_INSTALLED/libcmtp_python.so")
    else
        tests/package wheel npm
    fi
    env "${for_pip[@]}" tests/packaging/install "$CARGO_TARGET_DIR/package" "$CMTP_INSTALLED"
    RUST_LOG=error cargo test --workspace --test all --locked -- sdk::installed --ignored 9>&-
}

named_suite sdk-speed "the Python and Node.js packages beside grpcio and grpc-js"
sdk_speed() {
    tests/install parity javascript
    cargo build --release --workspace --locked --lib --bins
    cargo build --release --manifest-path tests/bench/Cargo.toml --locked
    "$CMTP_PYTHON" -B tests/bench/sdk.py "$CARGO_TARGET_DIR/release" ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite environment "installs the tests' Python packages"
environment() {
    tests/install python
}

# build_tool NAME [PROFILE]: builds cmtp, cmtpd and a program of tests/src/bin.
# Every build selects the whole workspace, with a test. Another selection has other features, and rebuilds dependencies.
build_tool() {
    local profile=${2:-release}
    cargo build --profile "$profile" --workspace --locked --features cmtp-tests/tools \
        --bin cmtp --bin cmtpd --bin "$1" --test layout
    CMTP_BIN="$CARGO_TARGET_DIR/${profile/test/debug}"
}
