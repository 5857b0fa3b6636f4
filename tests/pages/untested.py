"""The manual's commands and code that no test takes from their page."""

SOCKET = "A socket unit needs systemd as the first process."
# The page, a text of the command, and the reason. A test can still run the other commands of the block.
UNTESTED = [
    ("../README.md", "cargo build --release", "It is a release build from scratch."),
    ("../README.md", "install target/release", "It needs the release build."),
    ("../README.md", "cargo demo", "The console block of start/install.md runs it."),
    ("../README.md", "cargo test", "It is the tests."),
    ("../README.md", "tests/run", "It is the tests."),
    ("start/install.md", "cargo build --release", "It is a release build from scratch."),
    ("start/install.md", "install target/release", "It needs the release build."),
    ("start/install.md", "cargo install", "It is a release build of the last commit, from scratch."),
    ("gateway/certificates.md", "--acme", "It needs Let's Encrypt."),
    ("operations/console.md", "--acme", "It needs Let's Encrypt."),
    ("operations/deployment.md", "cmtp-server/packaging/build", "cmtp-server/packaging/build --try builds the packages, and then runs the block."),
    ("operations/deployment.md", "systemctl stop", SOCKET),
    ("operations/deployment.md", "cmtpd.socket", SOCKET),
    ("operations/deployment.md", "systemctl start", SOCKET),
    ("operations/deployment.md", "podman", "It needs a container engine and Docker Hub."),
    ("identity/irma.md", "go install", "It needs the internet. tests/install builds the same version."),
    ("identity/irma.md", "scheme download", "It needs the scheme's server on the internet."),
    ("quic/nodejs.md", "cmtp-server/packaging/build", "The suite packages builds the package, and then runs the block."),
    ("quic/rust-client.md", "Client::from_home", "It has no main function. The page runs the example `call`, which is like it."),
    ("quic/tunnel.md", "HTTPS_PROXY=", "It needs a proxy. The suite tunnel-proxies makes this call through Squid."),
    ("operations/nats.md", "nats stream edit", "The tests do not install the NATS command line."),
]
