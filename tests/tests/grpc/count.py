"""Prints the response of `Count`:  count.py DIRECT_PORT"""

import sys

from common import SERVICE, TIMEOUT_SECONDS, connect

with connect(sys.argv[1]) as channel:
    print(channel.unary_unary(f"/{SERVICE}/Count")(b"", TIMEOUT_SECONDS).decode())
