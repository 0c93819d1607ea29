"""The checks that ``test_provisioning.py`` and ``make test-vagrant`` run on a provisioned manager and worker."""

import json
from collections.abc import Callable
from itertools import product
from typing import Protocol

from support.env import wait_until
from support.steps import step

ADDRESSES = {"m1": "192.168.56.11", "w1": "192.168.56.21"}
#: Prints a line for each response. It makes many requests, as Python is slow to start on an emulated processor.
ASK = """
import sys, urllib.request as u
for _ in range(20): print(*u.urlopen('http://' + sys.argv[1] + ':8080/', timeout=5).read().decode().split())
"""
#: Prints the status of a request for a host's metrics with each token.
SCRAPE = """
import sys, http.client as h
for token in sys.argv[2:]:
    c = h.HTTPConnection(sys.argv[1], 9323)
    c.request('GET', '/metrics', headers={'Authorization': 'Bearer ' + token})
    print(c.getresponse().status)
"""
#: Prints the body of a response of the API.
GET = """
import socket, sys, http.client as h
c = h.HTTPConnection('localhost')
c.sock = socket.socket(socket.AF_UNIX)
c.sock.connect('/run/pyswarm/docker.sock')
c.request('GET', sys.argv[1])
print(c.getresponse().read().decode())
"""
#: Notes how the daemon runs restic.
RECORDING_RESTIC = """#!/bin/sh
cat /proc/self/oom_score_adj /proc/self/cgroup >>/tmp/restic
exec /usr/bin/restic "$@"
"""
HELD_MIB = 32
VOLUME_DIRECTORY = "/var/lib/pyswarm-volumes"
MOUNT = "source=data,target=/data,volume-opt=size=256M"
#: Where pyswarm leaves something on a host while it is installed.
LIST_TRACES = """
nft list tables; iptables-save; ip link; ip rule; ip route show table all; mount; docker ps -a; docker network ls
systemctl list-unit-files; ls -d /opt/* /etc/* /run/* /var/lib/* /usr/local/bin/*
"""


class Machine(Protocol):
    """A machine of the Vagrant lab, or a host that stands for such a machine."""

    name: str
    #: How long a step on the machine may take.
    limit_s: float

    def sh(self, command: str, check: bool = True) -> str:
        """Returns what a command prints when root runs it on the machine."""


def check_lab(manager: Machine, worker: Machine, reboot: Callable[[], None]) -> None:
    """Uses the lab as a user does, and removes pyswarm from the worker. ``reboot`` reboots at least the worker."""
    with step("the sample stack answers on both"):
        wait_until_all_answer(manager, worker)
    with step("the metrics of both need the same token"):
        token = manager.sh("cat /pyswarm/vagrant/tokens/metrics").strip()
        for address in ADDRESSES.values():
            assert manager.sh(f'python3 -c "{SCRAPE}" {address} wrong {token}').split() == ["401", "200"]
    with step("network capture works without a further installation"):
        check_capture(worker)
    with step("the usage of a service is that of its container's cgroup"):
        check_usage(manager, worker)
    with step("the daily backup is made, on the manager alone"):
        for host in (manager, worker):
            host.sh("systemctl is-active pyswarm-backup.timer && systemctl start pyswarm-backup.service")
        made = [
            host.sh("ls /var/backups/pyswarm 2>&1", check=False).count(".backup") for host in (manager, worker)
        ]
        assert made == [1, 0], made
    with step("a volume with a size is backed up, restored and moved within the limits of the unit"):
        use_volume(manager, worker)
    with step("the daemon has priority over containers, and its backups do not"):
        check_priority(manager, worker)
    with step("with live-restore, a restart of the unit for shutdowns stops no container"):
        start_task_that_notes_its_stop(manager, worker)
        worker.sh("systemctl restart pyswarm-shutdown && test ! -e /srv/stops/noted")
    with step("the lab comes back from a reboot, with a saved ruleset that only the boot cleans up"):
        worker.sh("echo 'table ip pyswarm_saved {}' >/etc/nftables.conf && systemctl enable -q nftables")
        reboot()
        assert worker.sh("systemctl is-active pyswarm-ruleset", check=False) == "active\n"
        wait_until_all_answer(manager, worker)
        wait_until(lambda: in_db(worker, "cat /data/order") == "42\n", worker.limit_s, "the data is back")
    with step("the shutdown has sent a task its stop signal, and the task runs again although it exited with 0"):
        assert worker.sh("cat /srv/stops/noted") == "stopped\n"
        wait_until(lambda: worker.sh("docker ps -qf name=noting"), worker.limit_s, "the task runs again")
        manager.sh("pyswarm service rm noting")
    with step("a restart of the daemon waits for no other unit"):
        manager.sh("systemctl restart pyswarmd")
        assert manager.sh("systemctl show --value -p ExecMainStartTimestampMonotonic pyswarm-ruleset") == "0\n"
    with step("the daemon ends amid its work, and systemd starts it again"):
        manager.sh("kill -9 $(cat /run/pyswarm/pyswarmd.pid)")
        wait_until(
            lambda: "sample_front" in manager.sh("pyswarm service ls", check=False),
            worker.limit_s,
            "it answers again",
        )
        wait_until_all_answer(manager, worker)
    with step("pyswarm is removed from the worker, and only the volumes stay"):
        worker.sh("/pyswarm/deploy/install.sh --uninstall 2>&1")
        traces = [
            line for line in worker.sh(LIST_TRACES, check=False).splitlines() if "psw" in line or "pyswarm" in line
        ]
        assert all(VOLUME_DIRECTORY in line for line in traces), traces
        assert ":8080" not in worker.sh("ss -Hlnt")
        by_hand = "(mountpoint -q mnt || mount -o loop,nodiscard disk.img mnt) && cat mnt/live/order"
        assert worker.sh(f"cd {VOLUME_DIRECTORY}/volumes/data && {by_hand}") == "42\n"


def check_capture(host: Machine) -> None:
    """Captures the sample stack's packets while the host sends requests to the stack."""
    capture = "pyswarm network capture sample_default --count 40 --timeout 60"
    requests = f'while kill -0 $! 2>/dev/null; do python3 -c "{ASK}" {ADDRESSES[host.name]} >/dev/null; done'
    captured = host.sh(f"{capture} 2>&1 & {requests}; wait $!")
    assert "sample_back" in captured, captured


def check_usage(manager: Machine, worker: Machine) -> None:
    """The other labs have the cgroups of this machine, which may be of version 1."""
    script = f"dd if=/dev/zero of=/dev/shm/held bs=1M count={HELD_MIB}; while sleep 1; do :; done"
    create = "pyswarm service create -q --no-resolve-image --name held --constraint node.role==worker --init"
    service_id = manager.sh(f"{create} busybox sh -c '{script}'").split()[0]
    # A controller that this machine uses in version 1 is missing from version 2.
    has_memory = "memory" in worker.sh("cat /sys/fs/cgroup/cgroup.controllers").split()
    least_mib = HELD_MIB if has_memory else 0

    def is_reported() -> bool:
        used = json.loads(manager.sh(f'python3 -c "{GET}" /pyswarm/usage'))["Services"].get(service_id)
        print(used, flush=True)
        return bool(used) and 0 < used["CPU"] < 0.5 and least_mib <= used["MemoryBytes"] / 2**20 < least_mib + 8

    wait_until(is_reported, worker.limit_s, "the leader has its processor time and memory", interval_s=5.0)
    manager.sh("pyswarm service rm held")


def use_volume(manager: Machine, worker: Machine) -> None:
    """Runs each program that the daemon confines: the unit's restrictions must allow that."""
    create = f"pyswarm service create -q --name db --constraint node.role==worker --mount {MOUNT} --init"
    manager.sh(f"{create} busybox sleep 99999")
    assert in_db(worker, "echo 42 >/data/order && sync && echo written") == "written\n"
    backup = manager.sh("pyswarm volume backup data").split()[-1]
    manager.sh(f"pyswarm volume restore --node {manager.name} {backup} restored")
    assert manager.sh(f"cat {VOLUME_DIRECTORY}/volumes/restored/mnt/live/order") == "42\n"
    manager.sh(f"pyswarm volume move restored {worker.name}")
    assert worker.sh(f"cat {VOLUME_DIRECTORY}/volumes/restored/mnt/live/order") == "42\n"


def start_task_that_notes_its_stop(manager: Machine, worker: Machine) -> None:
    """Turns on the worker's live-restore, and starts a task there that ignores SIGTERM and ends on SIGINT."""
    worker.sh("""echo '{"live-restore": true}' >/etc/docker/daemon.json && systemctl reload docker""")
    worker.sh("mkdir -p /srv/stops")
    script = 'trap "echo stopped >/stops/noted; exit 0" INT; while :; do sleep 1; done'
    manager.sh(
        "pyswarm service create -q --name noting --constraint node.role==worker --restart-condition on-failure "
        f"--stop-signal INT --mount type=bind,source=/srv/stops,target=/stops busybox sh -c '{script}'"
    )
    assert worker.sh("docker info -f '{{.LiveRestoreEnabled}}'") == "true\n"


def check_priority(manager: Machine, worker: Machine) -> None:
    """Checks the control groups, not their effect: the controllers may be in use by this machine in version 1."""
    shown = worker.sh("systemctl show -p ControlGroup -p CPUWeight -p IOWeight pyswarmd").split()
    assert sorted(shown) == ["CPUWeight=500", "ControlGroup=/pyswarmd.service", "IOWeight=500"], shown
    shown = worker.sh("systemctl show -p ControlGroup -p CPUWeight -p IOWeight pyswarm-large-jobs").split()
    assert sorted(shown) == ["CPUWeight=5", "ControlGroup=/pyswarm-large-jobs.service", "IOWeight=5"], shown
    shown = worker.sh("systemctl show --value -p MemorySwapMax pyswarmd pyswarm-jobs pyswarm-large-jobs").split()
    assert shown == ["0", "0", "0"], shown
    worker.sh(f"printf '%s' '{RECORDING_RESTIC}' >/usr/local/bin/restic && chmod +x /usr/local/bin/restic")
    manager.sh("pyswarm volume backup data")
    seen = worker.sh("rm /usr/local/bin/restic && grep -v '^[1-9]' /tmp/restic | sort -u").split()
    assert seen == ["0", "0::/system.slice/pyswarm-jobs.service"], seen


def in_db(host: Machine, command: str) -> str:
    """Returns what a command prints in the task that mounts the volume; nothing if it does not run."""
    return host.sh(f"docker exec $(docker ps -q --filter name=db.1) sh -c '{command}' 2>/dev/null", check=False)


def wait_until_all_answer(*hosts: Machine) -> None:
    """Waits until the port on each host reaches the front ends on both, and these the back ends on both.

    The IPv6 address shows that the relays work within the limits of the unit.
    """
    every = {f"front on {front} back on {back}" for front, back in product(ADDRESSES, repeat=2)}
    for host, address in product(hosts, (*ADDRESSES.values(), "[::1]")):
        answers: set[str] = set()

        def all_seen(host: Machine = host, address: str = address, answers: set[str] = answers) -> bool:
            answers.update(host.sh(f'python3 -c "{ASK}" "{address}"', check=False).splitlines())
            return answers >= every

        wait_until(all_seen, host.limit_s, f"{address}, asked on {host.name}, leads to everybody: {answers}")
