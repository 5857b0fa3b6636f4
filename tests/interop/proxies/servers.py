"""Squid, and the operator's nodes and proxies, in the networks of tests/interop/proxies/run."""

import os
import shutil
from pathlib import Path
from typing import NamedTuple

from authority import PrivateAuthority
from world import BIN, until

TOOLS = Path(os.environ["CARGO_TARGET_DIR"])
SQUID = "10.0.1.1", 3128
# This port of Squid requires the user `ada` and her password.
SQUID_WITH_LOGIN = "10.0.1.1", 3129
SQUID_PASSWORD = "s3cret@home"
DOMAIN = "shop.test"
# Only Squid knows these names. Each also has the prefix `open-`, for an API that checks no credentials.
ADDRESSES = {name: f"10.0.2.{number}" for number, name in enumerate(["api", "nginx", "haproxy", "varnish", "shared", "outside", "direct", "front"], 10)}
FRONTS = ["nginx", "haproxy", "varnish"]
BACKEND = "127.0.0.1:8080"


class Site(NamedTuple):
    """An API, as its customer knows it."""

    host: str
    api: str
    did: str
    key: str | None = None

    @property
    def url(self):
        return f"https://{self.host}"

    @property
    def web_did(self):
        return f"did:web:{self.host.replace(':', '%3A')}:.cmtp"


class Servers:
    def __init__(self, world, shop):
        self.world, self.shop, self.folder = world, shop, world.folder
        self.authority = PrivateAuthority(self.folder / "tls", f"*.{DOMAIN}")
        self.tls_options = ["--cert", self.authority.certificate, "--key", self.authority.key]

    def start(self, network, *command):
        return self.world.start(shutil.which("ip"), "netns", "exec", network, *command)

    def start_listening(self, network, address, *command):
        process = self.start(network, *command)
        listeners = [shutil.which("ss"), "--net", network, "--no-header", "--listening", "--tcp", "src", address]
        until(lambda: process.poll() is not None or self.world.run(*listeners))
        assert process.poll() is None, process.log.read_text()

    def write(self, name, text):
        (self.folder / name).write_text(text)
        return self.folder / name

    def start_squid(self):
        """Returns its access log. Like Debian's default, it opens tunnels only to the ports of HTTPS."""
        # Squid does not run as root, so it can't reach the tests' folder.
        folder = Path("/run/squid")
        folder.mkdir()
        shutil.chown(folder, "proxy")
        (folder / "hosts").write_text("".join(f"{at} {name}.{DOMAIN} open-{name}.{DOMAIN}\n" for name, at in ADDRESSES.items()))
        check = f'while read -r login; do [ "$login" = "ada {SQUID_PASSWORD}" ] && echo OK || echo ERR; done'
        (folder / "check-login").write_text(check)
        (folder / "squid.conf").write_text(f"""
            http_port {SQUID[0]}:{SQUID[1]}
            http_port {SQUID_WITH_LOGIN[0]}:{SQUID_WITH_LOGIN[1]} name=login
            auth_param basic program /bin/sh {folder}/check-login
            acl login_port myportname login
            acl users proxy_auth REQUIRED
            http_access deny login_port !users
            acl SSL_ports port 443 8443 9443
            http_access allow CONNECT SSL_ports
            acl Safe_ports port 80
            http_access allow !CONNECT Safe_ports
            http_access deny all
            hosts_file {folder}/hosts
            dns_nameservers 127.0.0.1
            visible_hostname squid.test
            access_log stdio:{folder}/access.log
            cache_log {folder}/cache.log
            pid_filename none
            # Only the program is unpacked, without its helpers, icons and error pages.
            pinger_enable off
            unlinkd_program /bin/true
            logfile_daemon /bin/true
            mime_table /dev/null
            icon_directory {folder}
            error_directory {folder}
            err_page_stylesheet /dev/null
        """)
        self.start_listening("squid", "{}:{}".format(*SQUID), TOOLS / "squid/squid", "-N", "-f", folder / "squid.conf")
        return folder / "access.log"

    def start_node(self, name, *options):
        """Returns its DID."""
        process = self.start("operator", BIN / "cmtpd", "serve", "--data", name, *options)
        return process.says(r"cmtpd listens on \S+ as (did:key:\w+)\s")[1]

    def add_key(self, name):
        return self.world.run("cmtpd", "api-key", "add", "ada", "--for", "orders", "--data", name, "--config", f"{name}.toml")

    def start_listener(self):
        """Its QUIC port is open too."""
        config = self.write("listener.toml", f"""
            listen = "{ADDRESSES["api"]}:4433"
            route = [{{ api = "orders", to = "{self.shop.url}", public = ["api.{DOMAIN}"] }}]
            https = {{ listen = "{ADDRESSES["api"]}:443", cert = "{self.authority.certificate}", key = "{self.authority.key}" }}
        """)
        return Site(f"api.{DOMAIN}", "orders", self.start_node("listener", "--config", config), self.add_key("listener"))

    def start_listener_without_keys(self):
        """It listens on every address, so it needs a port of its own."""
        host = f"open-api.{DOMAIN}:9443"
        options = ["--listen", "127.0.0.1:0", "--api", f"llm={self.shop.url}", "--https", host, "--auth", "api"]
        return Site(host, "llm", self.start_node("open", *options, *self.tls_options))

    def start_shared_door(self, name):
        """Starts a node and a shared door."""
        did = self.start_node(name, "--listen", "127.0.0.1:0", "--api", f"orders={self.shop.url}")
        options = ["--for", "orders", "--data", name, "--state", f"{name}-door", "--listen", f"{ADDRESSES[name]}:443"]
        door = self.start("operator", BIN / "cmtpd", "door", *options, *self.tls_options)
        door.says("listens on https")
        key = self.world.run("cmtpd", "api-key", "add", "ada", "--for", "orders", "--state", f"{name}-door")
        return Site(f"{name}.{DOMAIN}", "orders", did, key)

    def start_fronts(self):
        """Starts one node behind all three proxies. Returns its sites, by the first part of their host names."""
        hosts = {prefix: [f"{prefix}{name}.{DOMAIN}" for name in FRONTS] for prefix in ("", "open-")}
        config = self.write("backend.toml", f"""
            listen = "127.0.0.1:0"
            route = [
                {{ api = "orders", to = "{self.shop.url}", public = {hosts[""]} }},
                {{ api = "open", to = "{self.shop.url}", public = {hosts["open-"]}, auth = "api" }},
            ]
            https = {{ listen = "{BACKEND}", plain = true, proxies = ["127.0.0.1"] }}
        """)
        did, key = self.start_node("backend", "--config", config), self.add_key("backend")
        self.start_nginx()
        self.start_varnish_and_haproxy()
        sites = [Site(host, "orders", did, key) for host in hosts[""]] + [Site(host, "open", did) for host in hosts["open-"]]
        return {site.host.split(".")[0]: site for site in sites}

    def start_nginx(self):
        """It caches and compresses all that it may."""
        address = f"{ADDRESSES['nginx']}:443"
        command = self.nginx("nginx", f"""
            proxy_cache_path nginx-cache keys_zone=api:1m;
            gzip on; gzip_types *; gzip_proxied any;
            server {{
                listen {address} ssl; ssl_certificate {self.authority.certificate}; ssl_certificate_key {self.authority.key};
                location / {{
                    proxy_pass http://{BACKEND}; proxy_set_header Host $host;
                    proxy_cache api; proxy_cache_key $host$request_uri; proxy_cache_valid any 10m;
                }}
            }}
        """)
        self.start_listening("operator", address, *command)

    def nginx(self, name, http):
        """Returns the command for an nginx with this content of its `http` block."""
        temporary = "".join(f"{kind}_temp_path {name}-{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        main = f"daemon off; user root; pid {name}.pid; error_log stderr; events {{}}"
        config = self.write(f"{name}.conf", f"{main} http {{ access_log off; {temporary} {http} }}")
        return [TOOLS / "nginx/nginx", "-e", "stderr", "-p", self.folder, "-c", config]

    def start_varnish_and_haproxy(self):
        """Varnish has its built-in rules. It has no TLS, so HAProxy decrypts for it, without reading the HTTP."""
        plain, address = "127.0.0.1:6081", f"{ADDRESSES['haproxy']}:443"
        options = ["-F", "-j", "none", "-T", "none", "-n", self.folder / "varnish", "-a", plain, "-b", BACKEND]
        self.start_listening("operator", plain, TOOLS / "varnish/varnishd", *options)
        pem = self.write("haproxy.pem", self.authority.certificate.read_text() + self.authority.key.read_text())
        config = self.write("haproxy.cfg", f"""
            defaults
                timeout connect 5s
                timeout client 10m
                timeout server 10m
            listen varnish
                mode tcp
                bind {ADDRESSES["varnish"]}:443 ssl crt {pem}
                server varnish {plain}
            listen api
                mode http
                bind {address} ssl crt {pem} alpn h2,http/1.1
                server node {BACKEND}
        """.rstrip(" "))
        self.start_listening("operator", address, TOOLS / "haproxy/haproxy", "-db", "-f", config)
