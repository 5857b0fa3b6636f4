"""A network link with a delay and packet loss, for kernels without netem. It needs root."""

import fcntl
import os
import random
import select
import struct
import subprocess
import threading
import time
from collections import deque
from contextlib import ExitStack

from door import run

NEAR, FAR = "10.9.0.1", "10.9.0.2"
TUNSETIFF, IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x400454CA, 0x0001, 0x1000, 0x4000
TUNSETOFFLOAD, TUN_F_CSUM, TUN_F_TSO4, TUN_F_USO4, TUN_F_USO6 = 0x400454D0, 0x01, 0x02, 0x20, 0x40


class LossyLink(ExitStack):
    """Joins this process's network, at `NEAR`, to a new one. A command that begins with `far` runs in the new one.

    The link drops each IP packet, in either direction, with the probability `loss`. A link without loss needs
    Linux 6.2. It carries each burst of TCP or UDP segments in one piece, which makes it many times faster.
    """

    def __init__(self, round_trip: float, loss: float) -> None:
        super().__init__()
        self.delay, self.loss = round_trip / 2, loss
        self.packets = self.dropped = 0
        # The network exists until this process's input ends.
        command = ["unshare", "--net", "sh", "-c", "echo; exec cat"]
        holder = self.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
        assert holder.stdout and holder.stdout.readline(), "unshare failed"
        self.far = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        self.ends = self.open_device("near"), self.open_device("far")
        run("ip", "link", "set", "far", "netns", str(holder.pid))
        for prefix, device, address in ([], "near", NEAR), (self.far, "far", FAR):
            run(*prefix, "ip", "address", "add", f"{address}/24", "dev", device)
            run(*prefix, "ip", "link", "set", device, "up", "txqueuelen", "10000")
        self.stopped = threading.Event()
        thread = threading.Thread(target=self.carry)
        thread.start()
        self.callback(thread.join)
        self.callback(self.stopped.set)

    def open_device(self, name: str) -> int:
        device = os.open("/dev/net/tun", os.O_RDWR)
        self.callback(os.close, device)
        fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR))
        if not self.loss:
            fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4 | TUN_F_USO4 | TUN_F_USO6)
        return device

    def carry(self) -> None:
        chance = random.Random(1)
        other = dict(zip(self.ends, reversed(self.ends), strict=True))
        queue: deque[tuple[float, int, bytes]] = deque()
        while not self.stopped.is_set():
            wait = max(queue[0][0] - time.monotonic(), 0) if queue else 0.1
            for end in select.select(self.ends, [], [], wait)[0]:
                packet = os.read(end, 1 << 17)
                self.packets += 1
                if chance.random() < self.loss:
                    self.dropped += 1
                else:
                    queue.append((time.monotonic() + self.delay, other[end], packet))
            while queue and queue[0][0] <= time.monotonic():
                _, end, packet = queue.popleft()
                os.write(end, packet)
