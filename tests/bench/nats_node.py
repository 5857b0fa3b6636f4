"""A node in front of a NATS service, for the benchmarks of calls over QUIC."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from cluster import free_address, retry
from door import Servers, fetch
from gateways import Gateway


def start_nats_node(
    servers: Servers, nats: str, service: Path, settings: str = "", wrapper: Sequence[str] = ()
) -> Gateway:
    """Starts NATS, the program of tests/bench/callers as the service, and a node with the API `shop`."""
    bus, address, monitoring = free_address(), free_address(), free_address()
    servers.start("nats", bus, nats, "--addr", "127.0.0.1", "--port", bus.split(":")[1])
    servers.callback(servers.enter_context(subprocess.Popen([service, f"-nats={bus}"])).terminate)
    config = servers.folder / "cmtpd.toml"
    config.write_text(f"""
        listen = "{address}"
        http.listen = "{monitoring}"
        data = "{servers.folder}/node"
        bus = "nats://{bus}"
        limits.connections-per-address-max = 8192
        route = [{{ api = "shop", to = "nats:shop", reads = ["/*"] }}]
        {settings}
    """)
    process = servers.start("node", monitoring, *wrapper, servers.cmtpd, "serve", "--config", config)
    retry(lambda: fetch(f"http://{monitoring}/healthz"))
    return Gateway("cmtpd", address, process, f"http://{monitoring}/metrics")
