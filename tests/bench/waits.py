"""Times each feature of waits_rows.py through each interface, beside a peer that does the same job.

It needs root, and runs in networks of its own. The exit code is 1 if a row fails or a target is missed.

A time is a median, and includes a new connection, except at a door. A command's time also includes the start of its
process, and a library's does not. `cmtp` stands for the Rust library, which it calls. The link delays IP packets, so
it treats TCP and UDP alike. All peers use TLS. curl calls the node's upstream directly. JetStream syncs each message,
its client is nats-py, and its consumer fetches one message and waits for the confirmation of its acknowledgment.
"""

import argparse
import itertools
import os
import re
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import lossy_link
import sdk
from cluster import retry
from door import Servers, run
from waits_rows import FAR, FEATURES, MB, NEAR, TARGETS, Feature

HERE = Path(__file__).resolve().parent
HOSTS = {NEAR: "127.0.0.1", FAR: lossy_link.NEAR}
RATIO_MAX = 3
# A slow command runs once, and so may be off by this factor.
GROWTH_MAX = 1.3
ROUNDS_MAX = 15
# A command is repeated until it has used this many seconds.
BUDGET, TARGET_BUDGET = 0.15, 3
NODE = """
    listen = "0.0.0.0:8443"
    data = "node"
    bus = "nats://127.0.0.1:4222"
    https = { listen = "0.0.0.0:8443", cert = "cert.pem", key = "key.pem", tunnel = true, rate = 1000000 }
    route = [
        { api = "web", to = "http://127.0.0.1:8080", public = ["*"] },
        { api = "shop", to = "nats:shop", public = ["shop.example"], calls = ["stock"], reads = ["/stream/*", "/paced/*"], streams = ["/stream/*", "/paced/*"] },
        { api = "stock", to = "nats:stock" },
    ]
"""
JETSTREAM = """
    listen: 0.0.0.0:4223
    tls { cert_file: cert.pem, key_file: key.pem }
    jetstream { store_dir: jetstream, sync_interval: always }
"""
ETCD = """etcd --data-dir etcd --max-txn-ops 1000 --cert-file cert.pem --key-file key.pem
    --listen-client-urls https://0.0.0.0:2379 --advertise-client-urls https://127.0.0.1:2379"""
CERTIFICATE = f"""openssl req -x509 -key key.pem -out cert.pem -subj /CN=waits -addext basicConstraints=critical,CA:false
    -addext subjectAltName=DNS:shop.example,IP:{HOSTS[NEAR]},IP:{HOSTS[FAR]}"""
DOOR = "cmtp door --for web --socket $DOOR --write 'web/**' --keep $DOOR.proofs"
READY = """until cmtp call shop/echo --data hi && etcdctl get any && curl --unix-socket $DOOR http://localhost/bytes/1 &&
    curl $SHOP/echo -d hi -H "authorization: Bearer $SHOP_KEY"; do sleep 0.1; done"""
# Without the last line, curl spends a round trip before a large upload.
CURLRC = 'silent\nshow-error\nfail\nheader = "Expect:"\n'


class Failed(Exception):
    """A command failed, was too slow, or printed a wrong result."""


class Shell:
    """Runs commands at either end of the link, in the current folder."""

    def __init__(self, link: lossy_link.LossyLink, limit: float) -> None:
        self.link = link
        self.limit = limit
        self.names = (f"n{it}" for it in itertools.count())

    def start(self, stack: ExitStack, command: str, place: str, variables: dict[str, str], **pipes) -> subprocess.Popen[bytes]:
        """The command and its children are killed when the stack closes."""
        host = HOSTS[place]
        addresses = {
            "CMTP_URL": f"cmtp://{os.environ['DID']}@{host}:8443",
            "WEB": f"https://{host}:8443",
            "SHOP": f"--resolve shop.example:8443:{host} https://shop.example:8443",
            "UPSTREAM": f"https://{host}:8444",
            "DOOR": f"doors/{host}",
            "JETSTREAM": f"tls://{host}:4223",
            "ETCDCTL_ENDPOINTS": f"https://{host}:2379",
        }
        words = [*(self.link.far if place == FAR else []), "sh", "-ec", command]
        environment = os.environ | addresses | variables
        process = stack.enter_context(subprocess.Popen(words, env=environment, stdin=subprocess.DEVNULL, start_new_session=True, **pipes))
        stack.callback(kill, process)
        return process

    @contextmanager
    def running(self, command: str, place: str, variables: dict[str, str], output) -> Iterator[subprocess.Popen[bytes]]:
        """Kills the command at the time limit, and explains its failure. A wait with a timeout would poll."""
        with ExitStack() as stack:
            errors = stack.enter_context(open("errors", "w+", errors="replace"))
            process = self.start(stack, command, place, variables, stdout=output, stderr=errors)
            timer = threading.Timer(self.limit, lambda: process.poll() is None and kill(process))
            timer.start()
            stack.callback(timer.cancel)
            yield process
            errors.seek(0)
            said = errors.read()[-200:]
            if process.poll() == -signal.SIGKILL:
                raise Failed(f"over {self.limit:g} s {said}")
            if process.returncode:
                raise Failed(f"exit code {process.returncode}: {said}")

    def time(self, feature: Feature, command: str, place: str, variables: dict[str, str]) -> float:
        variables = variables | {"NEW": next(self.names)}
        if feature.trigger:
            return self.time_watch(feature, command, place, variables)
        with open("output", "wb") as output:
            begun = time.perf_counter()
            with self.running(command, place, variables, output) as process:
                process.wait()
                seconds = time.perf_counter() - begun
        result = Path("output").read_bytes()
        if not feature.check(result, int(variables["N"])):
            raise Failed(f"wrong output: {result[:100]!r}")
        reported = re.search(rb"^took (\S+)$", Path("errors").read_bytes(), re.MULTILINE)
        return float(reported[1]) if reported else seconds

    def time_watch(self, feature: Feature, command: str, place: str, variables: dict[str, str]) -> float:
        with self.running(command, place, variables, subprocess.PIPE) as process, ExitStack() as stack:
            if any(b"caught-up" in it for it in process.stdout):
                begun = time.perf_counter()
                self.start(stack, feature.trigger, NEAR, variables, stdout=subprocess.DEVNULL)
                if any(b"the-end" in it for it in process.stdout):
                    return time.perf_counter() - begun
            process.wait()
        raise Failed("the watch ended early")


def kill(process: subprocess.Popen[bytes]) -> None:
    with suppress(ProcessLookupError):
        os.killpg(process.pid, signal.SIGKILL)


def start(servers: Servers, shell: Shell, programs: Path) -> None:
    # Without the libraries, only their rows fail.
    if (programs / "libcmtp_python.so").exists():
        sdk.install(programs, servers.folder)
    shutil.copytree(HERE / "waits", servers.folder, dirs_exist_ok=True)
    shutil.copy(HERE.parents[1] / "cmtp-server/demo/greeter.wasm", servers.folder)
    for name, text in {"cmtpd.toml": NODE, "jetstream.conf": JETSTREAM, ".curlrc": CURLRC}.items():
        Path(name).write_text(text)
    run(*CERTIFICATE.split())
    servers.start("upstream", "127.0.0.1:8444", "node", "upstream.mjs", "8080", "8444", "cert.pem", "key.pem")
    servers.start("nats", "127.0.0.1:4222", "nats-server", "--addr", "127.0.0.1")
    servers.start("jetstream", "127.0.0.1:4223", "nats-server", "--config", "jetstream.conf")
    servers.start("etcd", "127.0.0.1:2379", *ETCD.split())
    servers.start("node", "127.0.0.1:8443", "cmtpd", "serve", "--config", "cmtpd.toml")
    run("cmtp", "id", "new", "--no-passphrase")
    os.environ["ME"] = run("cmtp", "id", "show").strip()
    patterns = [f"--{right}=0x{code}:**" for right in ("read", "write") for code in "SEA"]
    grant = ["cmtpd", "grant", "--data", "node", "--to", os.environ["ME"], "--write=0xA:code:**", "--ttl", "15m", *patterns]
    retry(lambda: subprocess.run(grant, check=True, capture_output=True))
    os.environ.update(CMTP_TOKEN=run(*grant).strip(), DID=run("cmtpd", "did", "--data", "node").strip())
    for api in ("web", "shop"):
        os.environ[f"{api.upper()}_KEY"] = run("cmtpd", "api-key", "add", api, "--for", api, "--config", "cmtpd.toml").strip()
    shell.start(servers, "python service.py nats://127.0.0.1:4222", NEAR, {})
    Path("doors").mkdir(0o700)
    for place in HOSTS:
        shell.start(servers, DOOR, place, {}, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        with shell.running(READY, place, {}, subprocess.DEVNULL) as process:
            process.wait()


def measure(shell: Shell, feature: Feature, commands: Mapping[str, str], place: str, size: int) -> dict[str, float | Failed]:
    """Returns the seconds of each command. The commands take turns."""
    variables = {"N": str(size), "OLD": next(shell.names)}
    has_target = any(it[:3] == (feature.name, place, size) for it in TARGETS)
    budgets = {it: TARGET_BUDGET if has_target and it in ("cmtp", *feature.peer) else BUDGET for it in commands}
    samples: dict[str, list[float]] = {it: [] for it in commands}
    failures: dict[str, Failed] = {}
    try:
        with shell.running(feature.setup, NEAR, variables, subprocess.DEVNULL) as setup:
            for _ in range(ROUNDS_MAX if setup.wait() == 0 else 0):
                for name in [it for it in commands if budgets[it] > 0 and it not in failures]:
                    begun = time.monotonic()
                    try:
                        samples[name].append(shell.time(feature, commands[name], place, variables | {"INTERFACE": name}))
                    except Failed as error:
                        failures[name] = error
                    budgets[name] -= time.monotonic() - begun
    except Failed as error:
        return dict.fromkeys(commands, Failed(f"setup: {error}"))
    return {it: failures.get(it) or statistics.median(samples[it]) for it in commands}


def compare(shell: Shell, feature: Feature, place: str, only: str) -> Iterator[tuple[bool, str]]:
    """Prints the rows of a feature at one round trip. Yields a verdict on each target and on each failed row."""
    chosen = {name: it for name, it in feature.interfaces.items() if re.search(only, f"{feature.name} | {name} | {place}")}
    if not chosen:
        return
    sizes = feature.sizes[place]
    results = [measure(shell, feature, {**chosen, **feature.peer}, place, it) for it in sizes]
    peer = next(iter(feature.peer), "")
    theirs = [it[peer] for it in results] if peer else []
    for name in chosen:
        ours = [it[name] for it in results]
        marks = list(dict.fromkeys(f"failed: {' '.join(str(it).split())}" for it in ours + theirs if isinstance(it, Failed)))
        ratios, growth = [], ""
        if marks:
            yield False, f"{feature.name}, {name}, {place}: {marks[0]}"
        else:
            ratios = [a / b for a, b in zip(ours, theirs, strict=False)]
            growth = f"{ours[1] / ours[0]:.1f} for {sizes[1] / sizes[0]:,.0f}"
            marks += ["**slow**"] * any(it > RATIO_MAX for it in ratios)
            marks += ["**grows**"] * (ours[1] / ours[0] > GROWTH_MAX * sizes[1] / sizes[0])
        for size, ratio in zip(sizes, ratios, strict=False):
            for target in (it for it in TARGETS if name == "cmtp" and it[:3] == (feature.name, place, size)):
                yield ratio <= target.ratio, f"{feature.name}, {place}, {size:,} {feature.unit}: {ratio:.2f} times {peer}'s time, of at most {target.ratio}"
        inputs = f"{sizes[0]:,} / {sizes[1]:,} {feature.unit}"
        cells = [feature.name, name, place, inputs, in_ms(ours), f"{peer} {in_ms(theirs)}", " / ".join(f"{it:.2f}" for it in ratios), growth]
        print("|", " | ".join([*cells, ", ".join(marks).replace("|", "/")]), "|", flush=True)


def in_ms(times: list[float | Failed]) -> str:
    return " / ".join("–" if isinstance(it, Failed) else f"{it * 1000:,.0f}" for it in times)


def print_capacity(shell: Shell) -> None:
    """Shows that the link itself does not limit a transfer."""
    delay = shell.link.delay
    shell.link.delay = 0
    feature = next(it for it in FEATURES if it.name == "Download")
    took = in_ms(list(measure(shell, feature, feature.peer, FAR, 15 * MB).values()))
    shell.link.delay = delay
    control = Path("/proc/sys/net/ipv4/tcp_congestion_control").read_text().strip()
    print(f"Without its delay, the link carries curl's 15 MB in {took} ms. TCP uses {control}.\n")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("programs", type=Path, help="a folder with cmtp, cmtpd, libcmtp_python.so and libcmtp_node.so")
    parser.add_argument("--etcd", type=Path, required=True, help="a folder with etcd and etcdctl")
    parser.add_argument("--only", default="", metavar="REGEX", help="selects rows by their first three columns, such as 'Upload.*50 ms'")
    parser.add_argument("--limit", type=float, default=10, help="seconds after which a command fails")
    parser.add_argument("--isolated", action="store_true", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.isolated:
        os.execvp("unshare", ["unshare", "--net", sys.executable, "-B", *sys.argv, "--isolated"])
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    run("ip", "link", "set", "lo", "up")
    begun = time.monotonic()
    programs = arguments.programs.resolve()
    # This Python has nats-py, and its folder has nats-server.
    path = f"{programs}:{Path(sys.executable).parent}:{arguments.etcd.resolve()}:{os.environ['PATH']}"
    with tempfile.TemporaryDirectory() as folder, lossy_link.LossyLink(round_trip=0.05, loss=0) as link:
        os.chdir(folder)
        os.environ.clear()
        os.environ.update(dict.fromkeys(["SSL_CERT_FILE", "CURL_CA_BUNDLE", "ETCDCTL_CACERT"], f"{folder}/cert.pem"))
        os.environ.update(PATH=path, HOME=folder, RUST_LOG="error")
        shell = Shell(link, arguments.limit)
        with Servers(Path(folder), programs / "cmtpd", "") as servers:
            start(servers, shell, programs)
            print_capacity(shell)
            print("| Feature | Through | Round trip | Input | Time (ms) | Peer (ms) | Ratio | Growth | Marks |")
            print("|---|---|---|--:|--:|--:|--:|--:|---|")
            verdicts = [it for feature in FEATURES for place in feature.sizes for it in compare(shell, feature, place, arguments.only)]
    print(f"\n**slow** is over {RATIO_MAX} times the peer's time. **grows** is over {GROWTH_MAX} times the input's growth.")
    print(f"The run took {time.monotonic() - begun:.0f} s.\n")
    for is_met, text in verdicts:
        print(f"- {'met' if is_met else 'MISSED'}: {text}")
    sys.exit(not all(is_met for is_met, _ in verdicts))


if __name__ == "__main__":
    main()
