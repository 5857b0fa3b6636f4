"""Watches keys with etcdctl while they change: etcd_client.py URL"""

import os
import subprocess
import sys
import threading

command = [f"{os.environ['CMTP_GRPC_TOOLS']}/etcdctl", "--dial-timeout=60s", "--command-timeout=60s"]
command += ["--endpoints", sys.argv[1]]
# etcdctl can't send an API key, so it is anonymous.
if certificate := os.environ.get("CERTIFICATE"):
    command += ["--cacert", certificate]


def etcdctl(*arguments):
    return subprocess.check_output([*command, *arguments], text=True)


# A watch from a known revision misses no change that precedes its start.
fields = etcdctl("put", "start", "now", "--write-out=fields")
revision = next(line.split()[-1] for line in fields.splitlines() if line.startswith('"Revision"'))
with subprocess.Popen([*command, "watch", "--interactive"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as watch:
    limit = threading.Timer(120, watch.kill)
    limit.start()
    try:
        # The second watch is a further request on the stream, after the first one's responses.
        for prefix in ["color/", "size/"]:
            print(f"watch --prefix --rev={revision} {prefix}", file=watch.stdin, flush=True)
            for change in [("put", f"{prefix}a", "one"), ("put", f"{prefix}a", "two"), ("del", f"{prefix}a")]:
                etcdctl(*change)
                # An event has its type, its key and its value.
                print([watch.stdout.readline().strip() for _ in range(3)])
        assert watch.poll() is None, "the watch has ended"
    finally:
        limit.cancel()
        watch.kill()
