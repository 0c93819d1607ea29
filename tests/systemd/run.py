"""``make test-systemd``: the Vagrant lab's provisioning on two Debian hosts with systemd and cgroup v2, a volume
with a size, a reboot, and pyswarm's removal.

The hosts are namespaces on this machine's kernel.
"""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from support.steps import step
from systemd.checks import ADDRESSES, check_lab
from systemd.hosts import Container, switch


def main() -> None:
    """Starts the hosts, provisions and checks them, and removes them."""
    Container.ensure_folder()
    hosts: dict[str, Container] = {}

    def reboot_worker() -> None:
        with step("the worker shuts down"):
            hosts["w1"].shut_down()
        hosts["w1"].start()

    with switch():
        try:
            with step("the hosts start"):
                for name, address in ADDRESSES.items():
                    hosts[name] = Container(name, address)
                    hosts[name].power_on()
                for host in hosts.values():
                    host.wait_for_units()
            provision(hosts["m1"], hosts["w1"])
            check_lab(hosts["m1"], hosts["w1"], reboot_worker)
        except subprocess.CalledProcessError as failure:
            # The hosts are about to be removed.
            print(failure.output, flush=True)
            for host in hosts.values():
                print(host.name, host.sh("journalctl --no-pager -n 100 -u pyswarmd", check=False), flush=True)
            raise
        finally:
            for host in hosts.values():
                host.remove()


def provision(manager: Container, worker: Container) -> None:
    """Does on the hosts what Vagrant does on the lab's machines."""
    script = "/pyswarm/vagrant/provision.sh"
    on_manager = f"{script} manager {manager.address} {manager.address} 2>&1"
    with step("pyswarm is installed on both"), ThreadPoolExecutor() as both:
        list(both.map(lambda host: host.install(), (manager, worker)))
    with step("the manager creates the swarm and the monitoring stack"):
        print(manager.sh(on_manager), flush=True)
        assert len(manager.sh("pyswarm stack services --quiet monitoring").split()) == 4
        manager.sh("test -s /pyswarm/vagrant/tokens/grafana")
    # Without a registry, the stack's tasks would fail for the rest of the run.
    with step("the monitoring is turned off"):
        print(manager.sh(f"PYSWARM_MONITORING=off {on_manager}"), flush=True)
        assert "monitoring" not in manager.sh("pyswarm service ls")
    with step("the worker joins"):
        worker.sh("mkdir -m 700 /pyswarm/vagrant/tokens")
        for kind in ("manager", "worker", "metrics"):
            token = manager.sh(f"cat /pyswarm/vagrant/tokens/{kind}").strip()
            worker.sh(f"echo {token} >/pyswarm/vagrant/tokens/{kind}")
        print(worker.sh(f"{script} worker {worker.address} {manager.address} 2>&1"), flush=True)


if __name__ == "__main__":
    main()
