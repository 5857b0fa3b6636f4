"""Compares the node's gateway with nginx, Caddy and Traefik, each with TLS in front of the same service.

The others write an access log. The node writes its journal in mode wal, from which it serves the proofs.
"""

import argparse
import os
import re
import signal
import statistics
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from cluster import free_address, retry
from door import BODY_BYTES, IN_FLIGHT, Servers, fetch, run

LARGE_BYTES = 1_000_000
# After a body that might be the start of a request, such as one word, the node closes its connection to the API.
SMALL_BODY = b'{"note":"'.ljust(BODY_BYTES - 2, b"x") + b'"}'
TICKS_PER_SECOND = os.sysconf("SC_CLK_TCK")


@dataclass
class Gateway:
    name: str
    address: str
    process: int
    metrics: str = ""

    def cpu_seconds(self) -> float:
        fields = Path(f"/proc/{self.process}/stat").read_text().rsplit(")", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / TICKS_PER_SECOND


@dataclass
class Case:
    """One kind of load, and each gateway's rate and microseconds of CPU per call in each round."""

    name: str
    path: str
    options: list[str]
    rates: dict[str, list[float]] = field(default_factory=dict)
    cpu: dict[str, list[float]] = field(default_factory=dict)

    def measure(self, gateway: Gateway, key: str, seconds: float) -> None:
        url = f"https://localhost:{gateway.address.split(':')[1]}{self.path}"
        options = [f"--duration={round(seconds * 1000)}ms", f"--header=authorization: Bearer {key}", *self.options]
        before = gateway.cpu_seconds()
        report = run("h2load", "--h1", f"--connect-to={gateway.address}", *options, url)
        match = re.search(r"status codes: ([1-9]\d*) 2xx, 0 3xx, 0 4xx, 0 5xx", report)
        if not match:
            sys.exit(f"{self.name} through {gateway.name}: not every call succeeded\n{report}")
        self.rates.setdefault(gateway.name, []).append(int(match[1]) / seconds)
        self.cpu.setdefault(gateway.name, []).append((gateway.cpu_seconds() - before) / int(match[1]) * 1e6)


def start_service(servers: Servers) -> str:
    address = free_address()
    (servers.folder / "large").write_bytes(os.urandom(LARGE_BYTES))
    # A POST to a file gets that file too.
    files = f"location ~ ^/(large|.*json)$ {{ root {servers.folder}; error_page 405 =200 $uri; }}"
    locations = f"{files} location / {{ return 200 {'x' * BODY_BYTES}; }}"
    servers.nginx("service", address, "1", f"server {{ listen {address}; {locations} }}")
    return address


def start_nginx(servers: Servers, service: str) -> Gateway:
    address = free_address()
    config = f"""
        upstream service {{ server {service}; keepalive 128; keepalive_requests 1000000000; }}
        server {{
            listen {address} ssl; ssl_certificate {servers.cert}; ssl_certificate_key {servers.key};
            access_log nginx.access;
            location / {{ proxy_pass http://service; proxy_http_version 1.1; proxy_set_header Connection ""; }}
        }}
    """
    return Gateway("nginx", address, servers.nginx("nginx", address, "1; master_process off", config))


def start_caddy(servers: Servers, service: str, program: Path) -> Gateway:
    address, config = free_address(), servers.folder / "Caddyfile"
    config.write_text(f"""{{
        admin off
        auto_https off
        default_bind 127.0.0.1
    }}
    https://localhost:{address.split(":")[1]} {{
        tls {servers.cert} {servers.key}
        log {{
            output file {servers.folder}/caddy.access
        }}
        reverse_proxy {service} {{
            transport http {{
                keepalive_idle_conns_per_host 128
                {"tls_insecure_skip_verify" if service.startswith("https:") else ""}
            }}
        }}
    }}
    """)
    homes = [f"{name}={servers.folder}" for name in ("HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME")]
    return Gateway("Caddy", address, servers.start("caddy", address, "env", *homes, program, "run", "--config", config))


def start_traefik(servers: Servers, service: str, program: Path) -> Gateway:
    address, config = free_address(), servers.folder / "routes.yml"
    config.write_text(f"""
        http:
          routers: {{api: {{rule: "PathPrefix(`/`)", service: api, tls: {{}}}}}}
          services: {{api: {{loadBalancer: {{servers: [{{url: "http://{service}"}}]}}}}}}
        tls: {{certificates: [{{certFile: {servers.cert}, keyFile: {servers.key}}}]}}
    """)
    options = [
        "--global.checknewversion=false",
        "--global.sendanonymoususage=false",
        f"--entrypoints.web.address={address}",
        f"--providers.file.filename={config}",
        f"--accesslog.filepath={servers.folder}/traefik.access",
    ]
    return Gateway("Traefik", address, servers.start("traefik", address, program, *options))


def start_node(
    servers: Servers, service: str, settings: str = "", wrapper: Sequence[str] = (), route: str = ""
) -> tuple[Gateway, str]:
    """Returns the node, and an API key. Only the limits of users are raised. `service` is a URL or an address."""
    url = service if "://" in service else f"http://{service}"
    address, config, data = free_address(), servers.folder / "cmtpd.toml", servers.folder / "node"
    monitoring = free_address()
    config.write_text(f"""
        listen = "127.0.0.1:0"
        http.listen = "{monitoring}"
        data = "{data}"
        limits.address-journal-max = {1 << 40}
        route = [{{ api = "bench", to = "{url}", public = ["localhost"]{route} }}]
        {settings}
        [https]
        listen = "{address}"
        cert = "{servers.cert}"
        key = "{servers.key}"
        rate = 1000000
        concurrency = 1024
        daily-bytes = {1 << 40}
    """)
    process = servers.start("node", address, *wrapper, servers.cmtpd, "serve", "--config", config)
    # The port opens before the node is ready.
    retry(lambda: fetch(f"http://{monitoring}/healthz"))
    return Gateway("cmtpd", address, process, f"http://{monitoring}/metrics"), add_key(servers, "bench")


def add_key(servers: Servers, name: str) -> str:
    return run(servers.cmtpd, "api-key", "add", name, "--config", servers.folder / "cmtpd.toml").strip()


def make_cases(folder: Path) -> list[Case]:
    (folder / "small").write_bytes(SMALL_BODY)
    small, large, busy = f"--data={folder}/small", f"--data={folder}/large", f"--clients={IN_FLIGHT}"
    return [
        Case("GET", "/v1/orders/7", [busy]),
        Case("POST", "/v1/orders/7", [busy, small]),
        Case("GET, one in flight", "/v1/orders/7", []),
        Case("POST, one in flight", "/v1/orders/7", [small]),
        Case("GET of 1 MB, 8 in flight", "/large", ["--clients=8"]),
        Case("POST of 1 MB, 8 in flight", "/v1/orders/7", ["--clients=8", large]),
    ]


def print_table(cases: list[Case]) -> None:
    print("| Call | Gateway | Requests/s | Range | CPU per call, µs | cmtpd's rate, relative |")
    print("|---|---|--:|--:|--:|--:|")
    for case in cases:
        for name, rates in case.rates.items():
            ratio = statistics.median(own / rate for own, rate in zip(case.rates["cmtpd"], rates, strict=True))
            print(
                f"| {case.name} | {name} | {statistics.median(rates):.0f} | {min(rates):.0f}–{max(rates):.0f}"
                f" | {statistics.median(case.cpu[name]):.0f} | {ratio:.2f} |"
            )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, epilog="Needs h2load and openssl.")
    parser.add_argument("binaries", type=Path, help="directory with cmtpd")
    parser.add_argument("peers", type=Path, help="directory with caddy and traefik")
    parser.add_argument("--nginx", default="nginx", help="the nginx program")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=float, default=2, help="duration of each load in a round")
    parser.add_argument("--calls", default="", help="run only the calls whose name matches this regular expression")
    options = parser.parse_args()
    # Unwinding stops the servers and removes their files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    cmtpd = options.binaries.resolve() / "cmtpd"
    with tempfile.TemporaryDirectory() as folder, Servers(Path(folder), cmtpd, options.nginx) as servers:
        # The service's worker reads a file here, as another user.
        Path(folder).chmod(0o755)
        service = start_service(servers)
        gateways = [
            start_nginx(servers, service),
            start_caddy(servers, service, options.peers / "caddy"),
            start_traefik(servers, service, options.peers / "traefik"),
        ]
        node, key = start_node(servers, service)
        gateways.append(node)
        cases = [case for case in make_cases(Path(folder)) if re.search(options.calls, case.name)]
        for gateway in gateways:
            make_cases(Path(folder))[0].measure(gateway, key, 1)
        # A round of large bodies leaves the disk busy, so each case has all of its rounds in turn.
        for case in cases:
            for _ in range(options.rounds):
                for gateway in gateways:
                    case.measure(gateway, key, options.seconds)
        print(f"Medians of {options.rounds} × {options.seconds:g} s, over HTTP/1.1 with TLS\n")
        print_table(cases)


if __name__ == "__main__":
    main()
