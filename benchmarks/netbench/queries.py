"""Measures how many DNS queries per second a host's resolver answers, compared with a program that only echoes
packets.
"""

import subprocess
from collections import defaultdict, deque

import names
from servicebench.systems import Systems
from storebench.figures import log
from traffic import host_namespace

from netbench import tasks
from netbench.report import Comparison, Ratio

SECONDS = 3
OUTSTANDING = 32
RESOLVER, ENGINES_OWN, ECHO_PORT = "169.254.53.53", "127.0.0.11", 5353

#: Keeps this many questions for one name outstanding, and prints how many were answered each second.
_ASKER = """
import socket, struct, sys, time
addr, port, name, seconds, outstanding = sys.argv[1], int(sys.argv[2]), sys.argv[3], *map(float, sys.argv[4:6])
question = struct.pack("!6H", 7, 256, 1, 0, 0, 0) + b"".join(
    bytes([len(p)]) + p.encode() for p in name.split(".")) + b"\\0" + struct.pack("!2H", 1, 1)
s = socket.socket(socket.AF_INET, socket.SOCK_DGRAM); s.settimeout(1); s.connect((addr, port))
s.send(question)
first = s.recv(512)
if port == 53 and first[6:8] == b"\\0\\0":
    sys.exit(f"{addr} does not know {name}")
for _ in range(int(outstanding)):
    s.send(question)
count, began = 0, time.monotonic()
while time.monotonic() - began < seconds:
    try:
        s.recv(512)
    except TimeoutError:
        continue
    count += 1
    s.send(question)
print(count / (time.monotonic() - began))
"""
_ECHO = """
import asyncio, sys, uvloop
class Echo(asyncio.DatagramProtocol):
    def connection_made(self, transport): self.transport = transport
    def datagram_received(self, data, addr): self.transport.sendto(data, addr)
async def main():
    await asyncio.get_running_loop().create_datagram_endpoint(Echo, (sys.argv[1], int(sys.argv[2])))
    print("ready", flush=True)
    await asyncio.Event().wait()
uvloop.run(main())
"""


def bench_queries(systems: Systems, repeat: int) -> list[Comparison]:
    """Measures how many DNS queries per second a container gets answered for its own service.

    The queries go to the resolver's address on the host, to the resolver's socket in the container, to Docker
    Swarm's resolver, and to an echo server as the baseline.
    """
    ours, swarms = systems.pyswarm, systems.swarm
    container = tasks.netns(ours, tasks.run_on(ours, "h1", "asked"))
    other = tasks.netns(swarms, tasks.run_on(swarms, "h1", "asked"))
    ways = {
        "echo": (container, RESOLVER, ECHO_PORT),
        "resolver": (container, RESOLVER, 53),
        "in the container": (container, ENGINES_OWN, 53),
        "swarm": (other, ENGINES_OWN, 53),
    }
    rates: defaultdict[str, list[float]] = defaultdict(list)
    echo = names.start_in(host_namespace(ours, "h1"), _ECHO, RESOLVER, str(ECHO_PORT))
    try:
        for number in range(repeat):
            order = deque(ways.items())
            order.rotate(number)
            for way, (netns, addr, port) in order:
                rates[way].append(_rate(netns, addr, port))
                log(f"queries {number}, {way}: {rates[way][-1]:.0f}/s")
    finally:
        echo.kill()
        echo.wait()
    for cluster in (ours, swarms):
        tasks.remove(cluster, "asked")
    ratios = (Ratio("resolver", "echo"), Ratio("in the container", "swarm"))
    return [Comparison("queries", "1/s", dict(rates), ratios)]


def _rate(netns: str, addr: str, port: int) -> float:
    asked = (addr, str(port), "tasks.asked", str(SECONDS), str(OUTSTANDING))
    argv = names.inside(netns, _ASKER, *asked, core=names.CLIENT_CORE)
    return float(subprocess.run(argv, stdout=subprocess.PIPE, text=True, check=True).stdout)
