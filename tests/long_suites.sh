# shellcheck shell=bash
# The suites that take long or need heavy programs. tests/run sources this file, and runs them with --all or by name.
# shellcheck disable=SC2317,SC2034 # tests/run calls the functions by name, and reads `about`.

long=()
long_suite() {
    long+=("$1")
    about["$1"]="(with --all) $2"
}

long_suite cosmwasm "cw721-base and the Rust template on cosmwasm-std 3, both compiled and interpreted"
cosmwasm() {
    tests/install cosmwasm
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=warn cargo test --workspace --test all --locked -- contracts::cosmwasm:: --ignored
}

long_suite shared-door "h2spec, all parity scripts through a shared door, and a full-duplex gRPC call"
shared_door() {
    tests/install python javascript parity h2spec
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=warn cargo test --workspace --test all --locked -- shared_door:: grpc:: --ignored --show-output
}

long_suite https "the tests of the shared door, with h2spec, gRPC and the applications, against the node's gateway"
https() {
    tests/install nextest python javascript parity grpc h2spec apps
    cargo build --profile test --workspace --locked --bins --test all
    CMTP_DOOR=node cargo nextest run --cargo-profile test --workspace --test all --locked --run-ignored all \
        --filterset 'test(/shared_door|^apps::|^grpc::tools::grpcurl/)' 9>&-
}

long_suite https-proxies "clients and a node that reach the network only through Squid, and a node behind nginx, Caddy, HAProxy and Varnish; as root"
https_proxies() {
    tests/install parity javascript https-proxies
    cargo build --profile test --workspace --locked --lib --bins --test all
    tests/interop/proxies/run --ignore test_tunnel.py 9>&-
}

long_suite tcp "the default tests of the client, the door, the libraries and clusters, with every call in a tunnel"
tcp() {
    local modules='e2e|state|names|batch|watch|events|groups|cli|identity|service_accounts|session|teams|door|proofs|sdk|drain|cluster::clients'
    # These tests put a relay or a network for UDP before the node, or call a follower, which relays only UDP.
    local udp='^cli::links::|a_door_leaves_a_silent_address|a_waiting_subscriber_moves|a_pause_of_all_addresses|clients_ride_out'
    udp+='|a_cluster_keeps_its_team'
    tests/install nextest python javascript parity system
    cargo build --profile test --workspace --locked --lib --bins --test all
    CMTP_TRANSPORT=tcp cargo nextest run --cargo-profile test --workspace --test all --locked \
        --filterset "test(/^($modules)::/) - test(/$udp/)" 9>&-
}

long_suite tunnel-proxies "signed calls without UDP, through nginx, Squid and a TCP forward; as root"
tunnel_proxies() {
    tests/install python parity javascript https-proxies
    cargo build --profile test --workspace --locked --lib --bins --test all
    tests/interop/proxies/run test_tunnel.py 9>&-
}

long_suite web "the example page and the npm package in Chromium, under reloads, restarts and frozen tabs; as root"
web() {
    tests/install python javascript system browser web
    cargo build --profile test --workspace --locked --bins --test all
    # For any other target, this crate is empty, and the client is another.
    cargo clippy --package cmtp-web --target wasm32-unknown-unknown --locked -- -D warnings
    cmtp-client/sdk/web/build "$CARGO_TARGET_DIR/web-package"
    CMTP_WEB="$CARGO_TARGET_DIR/web-package" tests/interop/web/run 9>&-
}

long_suite mcp "MCP's Python and TypeScript SDKs, their OAuth login and its conformance suite, through the gateway and cmtp door"
mcp() {
    tests/install parity mcp
    cargo build --profile test --workspace --locked --bins --test all
    CMTP_MCP="$CARGO_TARGET_DIR/mcp" tests/interop/mcp/run 9>&-
}

long_suite apps "git, S3, Temporal, providers' SDKs and web applications in Chromium, called directly and through the gateways"
apps() {
    tests/install apps
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=warn cargo test --workspace --test all --locked -- apps:: --skip duplex_apps:: --ignored 9>&-
}

long_suite duplex "websockets, ws, Socket.IO, Chromium, etcdctl and grpcio, called directly and through the gateway, cmtp door and a shared door"
duplex() {
    tests/install duplex browser grpc
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=warn cargo test --workspace --test all --locked -- duplex_apps:: --ignored 9>&-
}

long_suite duplex-limit "a duplex call is cut at the limit of 2^20 layers"
duplex_limit() {
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=warn cargo test --workspace --test all --locked -- api::duplex::pieces:: --ignored 9>&-
}

long_suite grpc-go "grpc-go sends 5,000 short messages on each of 30 new connections, directly and through the gateway, cmtp door and a shared door"
grpc_go() {
    tests/install grpc-go
    cargo build --profile test --workspace --locked --bins --test all
    python3 -B tests/bench/grpc_go.py "$CMTP_BIN" "$CARGO_TARGET_DIR/grpc-go/grpc-go" 9>&-
}

long_suite nats-micro "micro services in Python, Node.js and Go respond over QUIC and HTTPS, and appear in the console, as their guide says"
nats_micro() {
    tests/install python javascript nats-micro
    cargo build --profile test --workspace --locked --bins --test all
    # Each run has a network of its own, so the guide's ports are free.
    local language
    for language in python nodejs go; do
        tests/pages/run "test_nats_services.Micro.test_micro_$language" 9>&-
    done
}

long_suite standards "cosign, DSS and torchwood verify exports; SoftHSM2 signs one; litewitness cosigns"
standards() {
    tests/install python system standards
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=info cargo test --workspace --test all --locked -- standards:: --ignored 9>&-
}

long_suite traces "Phoenix shows one trace from a Python caller through the node to an API; jq and syslog-ng read the log; as root"
traces() {
    tests/install traces
    cargo build --profile test --workspace --locked --bins --test all
    CMTP_SYSLOG_NG="$CARGO_TARGET_DIR/syslog-ng-core" unshare --net sh -c 'ip link set lo up && exec "$@"' sh \
        "$CMTP_APPS/traces-python/bin/python" -B tests/interop/traces/test_traces.py 9>&-
}

long_suite withholding "Django and FastAPI leave no password or card in a journal, archive, log or span; as root"
withholding() {
    tests/install python parity fleet
    cargo build --profile test --workspace --locked --bins --test all
    tests/interop/fleet/all test_withholding 9>&-
}

long_suite kubernetes "the Helm chart with Kubernetes' API server and controllers; its pods run in namespaces, as root"
kubernetes() {
    tests/install system kubernetes s3
    cargo build --profile test --workspace --locked --bins --test all
    tests/interop/kubernetes/run 9>&-
}

long_suite fleet "archives and fleets, with SeaweedFS and HAProxy, under kills, lost volumes and outages; as root"
fleet() {
    tests/install python fleet
    cargo build --profile test --workspace --locked --lib --bins --test all
    tests/interop/fleet/all 9>&-
}

long_suite minio "archives and restores on MinIO, over TLS with a private certificate authority; as root"
minio() {
    tests/install python minio
    cargo build --profile test --workspace --locked --bins --test all
    CMTP_MINIO="$CARGO_TARGET_DIR/minio/bin/minio" tests/interop/fleet/all test_archive test_restore test_strays test_tls 9>&-
}

long_suite mirror "cmtp-mirror with a real node and Hypercore peers, under kills, forked logs and a restore"
mirror() {
    tests/install mirror
    cargo build --profile test --workspace --locked --bins --test all
    # Node.js looks for a module's packages in the directories above it.
    local folder="$CARGO_TARGET_DIR/mirror"
    rm -rf "$folder/src" "$folder/test"
    cp --recursive cmtp-client/mirror/{src,test} "$folder"
    PATH="$CMTP_BIN:$PATH" node --test --test-reporter spec "$folder"/test/*.test.js 9>&-
}

long_suite cluster-upgrade "a cluster of the last release is upgraded, one member at a time; that release rejects the new data"
cluster_upgrade() {
    tests/install python
    [ -n "${CMTP_RELEASED:-}" ] || tests/install released
    cargo build --profile test --workspace --locked --bins --test all
    CMTP_RELEASED="${CMTP_RELEASED:-$CARGO_TARGET_DIR/released/debug}" \
        cargo test --workspace --test all --locked -- cluster::upgrade:: --ignored 9>&-
}

long_suite verifier-bytes "verifier.wasm has the bytes of a rebuild in another directory, with the pinned compiler"
verifier_bytes() {
    # The copy and the empty build directory show that the bytes do not depend on either path.
    copy=$(mktemp -d)
    trap 'rm -rf "$copy"' EXIT
    git ls-files --cached --others --exclude-standard | tar --create --files-from - | tar --extract --directory "$copy"
    CARGO_TARGET_DIR=$copy/target "$copy/cmtp-client/browser/build" --check
}

long_suite macos "the programs and the tests of cargo test compile for macOS; its fallbacks survive kills and power cuts on Linux"
macos() {
    local target=aarch64-apple-darwin tools=$CARGO_TARGET_DIR/zig/bin
    tests/install zig
    [ -d "$(rustc --print target-libdir --target $target)" ] || rustup target add $target
    # Zig compiles the C libraries. Linking would need Apple's SDK.
    CARGO_ZIGBUILD_PYTHON_PATH=$tools/python \
        "$tools/cargo-zigbuild" clippy --locked --target $target --lib --bins --tests -- -D warnings
    CMTP_TEST_PORTABLE=1 tests/run crash:: crash_log:: disk:: restore:: api::proofs::
}

long_suite delays "the default tests, while the node delays its log, async commits, checkpoints and reloads"
delays() {
    CMTP_TEST_DELAY_MS=150 tests/run
}

long_suite fuel "10,000 calls use the same fuel with the previous wasmtime release"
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

long_suite packages "the wheel, a Git URL and the npm package, installed in empty environments, with a node and a cluster"
packages() {
    tests/install javascript web
    cargo build --profile test --workspace --locked --lib --bins --test all
    CMTP_INSTALLED=$(mktemp -d) && export CMTP_INSTALLED
    trap 'rm -rf "$CMTP_INSTALLED"' EXIT
    # pip builds a clone with other features, so it gets a build directory of its own.
    local for_pip=(CARGO_TARGET_DIR="$CARGO_TARGET_DIR/pip")
    if [ "${CMTP_PROFILE:-}" = dev ]; then
        cmtp-client/sdk/web/build "$CMTP_BIN/web"
        cmtp-server/packaging/build --binaries "$CMTP_BIN" wheel npm
        install --strip "$CMTP_BIN/libcmtp_python.so" "$CMTP_INSTALLED"
        for_pip+=(CARGO="$PWD/cmtp-server/packaging/prebuilt" LIBRARY="$CMTP_INSTALLED/libcmtp_python.so")
    else
        cmtp-server/packaging/build wheel npm
    fi
    env "${for_pip[@]}" tests/packaging/install "$CARGO_TARGET_DIR/package" "$CMTP_INSTALLED"
    RUST_LOG=error cargo test --workspace --test all --locked -- sdk::installed --ignored 9>&-
}

long_suite mesh-soak "10,000 forwarded writes, while each node is killed 20 times and the link is cut 20 times"
mesh_soak() {
    cargo build --profile test --workspace --locked --bins --test all
    RUST_LOG=error cargo test --workspace --test all --locked -- mesh::soak:: --ignored --nocapture
}

long_suite failover "1,000 seeds of the cluster simulation, and 100 leader kills with real processes"
failover() {
    CMTP_SEEDS=1000 tests/run --rounds 100 invariants_hold_under_random_faults cluster::faults
}

long_suite years "three years of pruning on a volume of 64 MiB, with kills and a restore: disk, files and memory level off; as root"
years() {
    tests/install python system
    cargo build --profile test --workspace --locked --bins --test all
    tests/interop/fleet/run years.py 9>&-
}

long_suite unrest "a soak test: an hour of injected failures of NATS, clock, disk, log and identity provider"
unrest() {
    tests/install python system
    build_tool unrest test
    "$CMTP_BIN/unrest" ${seconds:+--seconds "$seconds"}
}
