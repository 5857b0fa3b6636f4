# shellcheck shell=bash
# The benchmarks, and other suites that --all leaves out. tests/run sources this file, and runs them only by name.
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

named_suite fleet-speed "the cost of an archive, CPU per call in fleets of 1 and 4 nodes, and an audit of 1,000,000 entries in S3; as root"
fleet_speed() {
    tests/install python fleet
    cargo build --release --workspace --locked --bins
    CMTP_BIN="$CARGO_TARGET_DIR/release" tests/interop/fleet/run speed.py 9>&-
}

named_suite claims-speed "the time to make and verify a claim, and the cost of a route's values and amounts settings"
claims_speed() {
    tests/install door-speed
    cargo build --release --workspace --locked --bins
    CMTP_BIN="$CARGO_TARGET_DIR/release" python3 -B tests/tests/claims/speed.py 9>&-
}

named_suite flood "the cost of bad tokens to a node on one core, and to another caller"
flood() {
    build_tool flood
    "$CMTP_BIN/flood" "$CMTP_BIN/cmtpd" "$CMTP_BIN/cmtp"
}

named_suite denials "the CPU time of a denied request with each header that the node interprets, compared with a plain one"
denials() {
    tests/install denials
    cargo build --release --workspace --locked --bins
    "$CMTP_APPS/denials-python/bin/python" -B tests/bench/denials.py "$CARGO_TARGET_DIR/release" ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"} 9>&-
}

named_suite greedy "the share of a node that other callers get while one caller overloads it for five minutes"
greedy() {
    build_tool greedy
    "$CMTP_BIN/greedy" ${seconds:+--seconds "$seconds"}
}

named_suite crowds "memory, and the calls to another API, beside 2,000 slow readers and a stalled API; needs 20,000 open files"
crowds() {
    cargo build --release --workspace --locked --bins
    CMTP_BIN="$CARGO_TARGET_DIR/release" cargo test --workspace --test all --locked -- guards::crowds:: --ignored --nocapture --test-threads 1
}

named_suite stalled "memory and write rate with 1,000 stalled subscribers"
stalled() {
    build_tool stalled
    "$CMTP_BIN/stalled"
}

named_suite engines "contract calls compared with bare wasmtime, and State writes while hostile modules run"
engines() {
    tests/install contracts
    build_tool engines
    "$CMTP_BIN/engines" bench
    build_tool hostile
    "$CMTP_BIN/hostile"
}

named_suite jetstream-loss "the acknowledged messages that JetStream loses in a power cut"
jetstream_loss() {
    tests/install python system
    build_tool jetstream_loss test
    "$CMTP_BIN/jetstream_loss"
}

named_suite cluster-bench "three members compared with one node and with etcd, and a new member's catch-up"
cluster_bench() {
    tests/install etcd
    cargo build --release --workspace --locked --bins
    cargo build --release --manifest-path tests/bench/Cargo.toml --locked
    python3 tests/bench/cluster.py "$CARGO_TARGET_DIR/release" "$CARGO_TARGET_DIR/etcd/etcd"
}

named_suite door-speed "a shared door compared with nginx, and a gRPC call through it compared with a direct one"
door_speed() {
    tests/install door-speed
    cargo build --release --workspace --locked --bins
    python3 -B tests/bench/door.py "$CARGO_TARGET_DIR/release" --nginx "$CARGO_TARGET_DIR/nginx/nginx" \
        ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite gateways "the node's gateway compared with nginx, Caddy and Traefik"
gateways() {
    tests/install gateways
    cargo build --release --workspace --locked --bins
    python3 -B tests/bench/gateways.py "$CARGO_TARGET_DIR/release" "$CARGO_TARGET_DIR/gateways/bin" \
        --nginx "$CARGO_TARGET_DIR/nginx/nginx" ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite inline-speed "HTTPS calls that return their proof, directly and through a door, compared with plain ones; and the bytes added"
inline_speed() {
    tests/install door-speed
    cargo build --release --workspace --locked --bins
    python3 -B tests/bench/inline.py "$CARGO_TARGET_DIR/release" --nginx "$CARGO_TARGET_DIR/nginx/nginx" \
        ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite callers "a thousand callers compared with one, over HTTPS and from QUIC to NATS"
callers() {
    tests/install python system gateways
    build_tool quic_callers
    go build -o "$CARGO_TARGET_DIR/callers" tests/bench/callers/main.go
    python3 -B tests/bench/callers.py "$CMTP_BIN" "$CARGO_TARGET_DIR/gateways/bin" "$CARGO_TARGET_DIR/callers" \
        --nats "$CMTP_VENV/bin/nats-server" ${CMTP_ONLY:+--only "$CMTP_ONLY"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite call-cost "the instructions, allocations, system calls and commits of one call, over HTTPS and from QUIC to NATS"
call_cost() {
    tests/install python system call-cost
    cargo build --release --workspace --locked --bins --config profile.release.package.cmtp-server.strip=false
    go build -o "$CARGO_TARGET_DIR/callers" tests/bench/callers/main.go
    python3 -B tests/bench/call_cost.py "$CARGO_TARGET_DIR/release" "$CARGO_TARGET_DIR/callers" \
        --nats "$CMTP_VENV/bin/nats-server" --nginx "$CARGO_TARGET_DIR/nginx/nginx" ${CMTP_SPANS:+--spans}
}

named_suite inner-speed "the time of an order with two inner calls, compared with one that makes direct NATS requests"
inner_speed() {
    tests/install python
    cargo build --release --workspace --locked --bins
    "$CMTP_VENV/bin/python" -B tests/bench/inner_calls.py "$CARGO_TARGET_DIR/release" --nats "$CMTP_VENV/bin/nats-server" \
        ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite console-speed "the console's lists and searches on a million calls"
console_speed() {
    tests/install system
    cargo build --release --workspace --locked --bins
    go build -o "$CARGO_TARGET_DIR/shop" tests/bench/shop/main.go
    python3 -B tests/bench/console.py "$CARGO_TARGET_DIR/release" "$CARGO_TARGET_DIR/shop"
}

named_suite segments "the number of segment files that a search, an erasure, a start and retention open, in journals of 100 to 10,000 segments"
segments() {
    tests/install python system
    cargo build --release --workspace --locked --bins
    python3 -B tests/bench/segments.py "$CARGO_TARGET_DIR/release" \
        "$CMTP_VENV"/lib/python*/site-packages/libfaketime/vendor/libfaketime/src/libfaketimeMT.so.1
}

named_suite screenshot "regenerates docs/images/console.png"
screenshot() {
    tests/install python javascript browser
    cargo build --profile test --workspace --locked --bins
    node tests/tests/page/console_picture.mjs "$CMTP_BIN" "$CMTP_VENV/bin" \
        "$CMTP_VENV"/lib/python*/site-packages/libfaketime/vendor/libfaketime/src/libfaketimeMT.so.1 docs/images/console.png
}

named_suite https-memory "the gateway's memory with 10,000 idle connections, and over a million calls"
https_memory() {
    tests/install door-speed
    cargo build --release --workspace --locked --bins
    python3 -B tests/bench/https_memory.py "$CARGO_TARGET_DIR/release" --nginx "$CARGO_TARGET_DIR/nginx/nginx"
}

named_suite upload "an upload of 5 GiB through the gateway and both doors: its digest, the memory of node and door, and its proof"
upload() {
    duplex_script upload.py
}

named_suite idle-websockets "1,000 WebSockets through the gateway and both doors stay open for ten minutes, and their memory"
idle_websockets() {
    duplex_script idle_websockets.py ${seconds:+--seconds "$seconds"}
}

named_suite duplex-speed "WebSocket round trips and an upload of 1 GiB compared with Caddy"
duplex_speed() {
    tests/install gateways
    duplex_script duplex.py "$CARGO_TARGET_DIR/gateways/bin" ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite mesh-speed "a forwarded call compared with a direct signed call"
mesh_speed() {
    cargo build --release --workspace --locked --bins
    python3 -B tests/bench/mesh.py "$CARGO_TARGET_DIR/release" ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite tunnel-speed "a tunnel compared with UDP, on loopback and on a slow link that loses packets; as root"
tunnel_speed() {
    tests/install python system
    cargo build --release --workspace --locked --bins
    go build -o "$CARGO_TARGET_DIR/callers" tests/bench/callers/main.go
    python3 -B tests/bench/tunnel.py "$CARGO_TARGET_DIR/release" "$CARGO_TARGET_DIR/callers" --nats "$CMTP_VENV/bin/nats-server" \
        ${CMTP_BASELINE:+--baseline "$CMTP_BASELINE"} ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"} 9>&-
}

named_suite sdk-speed "the Python and Node.js packages compared with grpcio and grpc-js"
sdk_speed() {
    tests/install parity javascript
    cargo build --release --workspace --locked --lib --bins
    cargo build --release --manifest-path tests/bench/Cargo.toml --locked
    "$CMTP_PYTHON" -B tests/bench/sdk.py "$CARGO_TARGET_DIR/release" ${seconds:+--seconds "$seconds"} ${CMTP_ROUNDS:+--rounds "$CMTP_ROUNDS"}
}

named_suite waits "each feature's time by interface, input size and round trip, compared with curl, etcd and JetStream; as root"
waits() {
    tests/install python javascript system grpc
    cargo build --release --workspace --locked --lib --bins
    "$CMTP_VENV/bin/python" -B tests/bench/waits.py "$CARGO_TARGET_DIR/release" --etcd "$CMTP_GRPC_TOOLS" \
        ${CMTP_ONLY:+--only "$CMTP_ONLY"} 9>&-
}

named_suite advisories "known vulnerabilities in the Rust dependencies; needs the network"
advisories() {
    tests/install deny
    cargo deny --workspace --locked check advisories
}

named_suite environment "installs the tests' Python packages"
environment() {
    tests/install python
}

# duplex_script SCRIPT [ARGUMENT…]: runs a script of tests/bench that uses listeners.py, on a release build.
duplex_script() {
    tests/install duplex
    cargo build --release --workspace --locked --bins
    NODE_PATH="$CMTP_APPS/duplex-npm/node_modules" python3 -B "tests/bench/$1" "$CARGO_TARGET_DIR/release" "${@:2}"
}

# build_tool NAME [PROFILE]: builds cmtp, cmtpd and a program of tests/src/bin.
# Every build selects the whole workspace, with a test. Another selection has other features, and rebuilds dependencies.
build_tool() {
    local profile=${2:-release}
    cargo build --profile "$profile" --workspace --locked --features cmtp-tests/tools \
        --bin cmtp --bin cmtpd --bin "$1" --test fuzz_replay
    CMTP_BIN="$CARGO_TARGET_DIR/${profile/test/debug}"
}
