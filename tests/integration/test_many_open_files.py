"""The clients of the kernel work in a process with more open files than select() allows."""

import subprocess
import sys
from pathlib import Path

import pytest
from support.env import require_binary, require_root

pytestmark = pytest.mark.integration_netns

#: In a process of its own, which a fault in libnftables would end.
SCRIPT = """
import subprocess
from concurrent.futures import ThreadPoolExecutor
import pytest
from pyroute2 import IPRoute
from support.descriptors import low_descriptors_taken
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.netns import entered
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.ping import ping
from pyswarm.overlay.linux.sandboxes import Sandboxes

def read():
    with Nft() as nft:
        assert nft.listing("table", "ip", "none") == nft.listing("chain", "ip", "t", "none") == []
        table = "list table ip t"
        return nft.tables(), nft.run(table), nft.with_handles(table), nft.listing("table", "ip", "t")

with low_descriptors_taken():
    with Nft() as nft:
        elements = ",".join(f"10.0.{n // 250}.{n % 250}" for n in range(500))
        nft.run("add table ip t\\nadd chain ip t c { type filter hook input priority filter; }\\n"
                "add rule ip t c tcp dport ssh ct state new accept\\n"
                f"add set ip t s {{ type ipv4_addr; elements = {{ {elements} }} }}")
        with pytest.raises(OverlayError, match="nftables refused"):
            nft.run("add table ip half\\nadd rule ip none c accept")
    by_program = read()
    with IPRoute() as route:
        route.link("set", index=1, state="up")
    assert not ping({"self": "127.0.0.1"}, "lo", 5)["self"].error
    sandboxes = Sandboxes()
    sandboxes.close()
    assert not list(sandboxes.given())

    subprocess.run(["ip", "netns", "add", "other"], check=True)
    def tables_of_other():
        with entered("/run/netns/other"), Nft() as nft:
            return nft.tables()
    assert ThreadPoolExecutor().submit(tables_of_other).result() == []
assert by_program[0] == [("ip", "t")]
assert by_program == read(), "as the library answers"
"""


def test_nftables_netlink_and_ping_work_above_the_limit_of_select() -> None:
    require_root()
    require_binary("unshare", "ip", "nft")
    shell = 'mount -t tmpfs none /run; exec "$0" -c "$1"'
    done = subprocess.run(
        ["unshare", "--net", "--mount", "sh", "-ec", shell, sys.executable, SCRIPT],
        cwd=Path(__file__).parents[1],
        capture_output=True,
        text=True,
        check=False,
        timeout=120,
    )
    assert (done.returncode, done.stderr) == (0, "")
