"""``network check`` and ``network capture`` between real hosts: repairs are reported, and frames are shown with
names."""

import re
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import wait_until

pytestmark = pytest.mark.e2e

SERVER = ("sh", "-c", "hostname > /www/index.html; trap 'kill $!; exit 0' TERM; httpd -f -p 80 -h /www & wait $!")
ALL_WAYS = "12 of 12 ways between 4 hosts work"


@pytest.fixture
def network(cluster: Cluster) -> Iterator[str]:
    """A network with a task on each host, published."""
    cluster.lab.sh("h1", "pyswarm", "network", "create", "-d", "overlay", "checked")
    cluster.lab.sh(
        "h1",
        *(
            "pyswarm",
            "service",
            "create",
            "-d",
            "--name",
            "everywhere",
            "--mode",
            "global",
            "--network",
            "checked",
        ),
        *("-p", "8099:80", "busybox:latest", *SERVER),
    )
    cluster.wait_running("everywhere", 4)
    yield "checked"
    cluster.lab.sh("h1", "pyswarm", "service", "rm", "everywhere")
    cluster.lab.sh("h1", "pyswarm", "network", "rm", "checked")


def check(cluster: Cluster, *argv: str) -> tuple[int, str, str]:
    done = cluster.lab.sh("h1", "pyswarm", "network", "check", *argv, check=False)
    return done.returncode, done.stdout, done.stderr


def test_network_check_reports_repaired_damage_and_a_host_that_is_cut_off(cluster: Cluster, network: str) -> None:
    def well() -> bool:
        return check(cluster, network)[0] == 0

    wait_until(well, 20, "the data plane is in order")
    refused = cluster.lab.sh("h4", "pyswarm", "network", "check", check=False)
    assert (refused.returncode, "This node is not a swarm manager" in refused.stderr) == (1, True)
    vni = cluster.get(f"/networks/{network}")["Options"]["com.docker.network.driver.overlay.vxlanid_list"]
    device = f"pswv{vni}"
    fdb = cluster.lab.sh("h2", "bridge", "fdb", "show", "dev", device).stdout
    mac, host = re.findall(r"^(\S+) dst (\S+) self", fdb, re.MULTILINE)[0]
    cluster.lab.sh("h2", "bridge", "fdb", "del", mac, "dev", device, "self")
    cluster.lab.sh("h3", "nft", "flush", "chain", "ip", "pyswarm_mesh", "lead_in")
    (task,) = [t for t in cluster.running("everywhere") if t.node == "h3"]
    pid = cluster.containers("h3")[task.container]["State"]["Pid"]
    cluster.lab.sh("h3", "nsenter", f"--net=/proc/{pid}/ns/net", "nft", "delete", "table", "ip", "pswarm")
    status, out, err = check(cluster, network)
    assert (status, err) == (0, ""), out
    assert ALL_WAYS in out
    told = out.partition("\nh2:\n")[2]
    assert re.search(rf"repaired .*: fdb missing \({network}\): {mac} behind {host} on {device}", told)
    flushed = r"repaired .*: table missing: pyswarm_mesh chain lead_in: .*@published"
    assert re.search(flushed, told.partition("\nh3:")[2])
    assert f"vip missing: the table of everywhere.{task.id}" in told.partition("\nh3:")[2]
    assert mac in cluster.lab.sh("h2", "bridge", "fdb", "show", "dev", device).stdout
    metrics = cluster.metrics("h2")
    assert float(re.findall(r'pyswarm_overlay_repaired_total\{kind="fdb"\} (\S+)', metrics)[0]) >= 1
    assert float(re.findall(r"^pyswarm_overlay_check_age_seconds (\S+)", metrics, re.MULTILINE)[0]) < 60

    # As ufw does by default, on the egress bridge only.
    drop = ("INPUT", "-i", "pswgw", "-j", "DROP")
    cluster.lab.sh("h4", "iptables", "-A", *drop)
    try:
        assert well(), "the daemon lets the queries through"
        cluster.lab.sh("h4", "iptables", "-I", *drop)
        with cluster.lab.popen("h4", "pyswarm", "doctor") as doctor:
            status, out, _ = check(cluster, network)
            advice = doctor.communicate(timeout=60)[0]
    finally:
        cluster.lab.sh("h4", "iptables", "-F", "INPUT")
    assert status == 1
    assert "\nh4:\n  BROKEN: rule failed: the chain INPUT of iptables drops containers' DNS queries" in out
    assert re.search(r"\n  BROKEN: names failed: everywhere\S+ cannot resolve names", out), out
    assert re.search(r"broken: everywhere\S+ cannot resolve names .* 169.254.53.53 port 253", advice), advice

    cluster.lab.cut("h4")
    status, out, err = check(cluster)
    assert status == 1
    assert err == (
        "Error: the data plane is unhealthy: no answer from h4; "
        "nothing comes through from h1 to h4, h2 to h4, h3 to h4\n"
    )
    assert len(re.findall("no answer$", out, re.MULTILINE)) == 3, "in the column of h4"
    assert 'pyswarm_overlay_peer_unreachable{host="h4"} 1.0' in cluster.metrics("h1")
    cluster.lab.heal("h4")
    # A regular probe that began during the cut may set the metric after a check has; the next check corrects it.
    none_lost = "pyswarm_overlay_peers_unreachable 0.0"
    wait_until(lambda: well() and none_lost in cluster.metrics("h1"), 30, "the data plane is in order again")


def test_network_capture_shows_a_request_between_hosts_with_names(
    cluster: Cluster, network: str, tmp_path: Path
) -> None:
    tasks = {task.node: task for task in cluster.wait_running("everywhere", 4)}
    inspected = cluster.get(f"/tasks/{tasks['h4'].id}")
    addr = next(
        a["Addresses"][0].partition("/")[0]
        for a in inspected["NetworksAttachments"]
        if a["Network"]["Spec"]["Name"] == network
    )
    names = {host: f"everywhere.{task.id}" for host, task in tasks.items()}
    # On a worker, which cannot read names from a store of its own.
    process = cluster.lab.popen("h4", "pyswarm", "network", "capture", network, "--timeout", "30", "--count", "30")
    assert process.stdout is not None
    assert process.stdout.readline().startswith("listening on ")
    while process.poll() is None:
        assert cluster.fetch("h2", tasks["h2"].container, addr)
    # The hosts probe each other's tasks by ARP, which takes 12 of these frames if all do so at once.
    lines = [line for line in process.stdout.readlines() if "ARP" not in line]
    assert process.wait(timeout=20) == 0
    assert re.fullmatch(rf"\S+ h2 > h4  {names['h2']}:\d+ > {names['h4']}:80  TCP S, 0 bytes\n", lines[0]), lines
    assert re.fullmatch(rf"\S+ h4 > h2  {names['h4']}:80 > {names['h2']}:\d+  TCP SA, 0 bytes\n", lines[1]), lines
    assert re.fullmatch(r"30 frames, \d+ bytes in \S+ s\n", lines[-1])

    path = tmp_path / "frames.pcap"
    process = cluster.lab.popen("h2", "pyswarm", "network", "capture", network, "-w", str(path))
    assert process.stdout is not None
    assert process.stdout.readline().startswith("listening on ")
    assert cluster.fetch("h2", tasks["h2"].container, addr)
    wait_until(lambda: path.stat().st_size > 500, 5, "frames are in the file")
    process.send_signal(signal.SIGINT)
    assert re.fullmatch(r"[1-9]\d* frames, \d+ bytes in \S+ s\n", process.stdout.readlines()[-1])
    assert process.wait(timeout=10) == 0
    assert path.read_bytes()[:4] == bytes.fromhex("d4c3b2a1")
