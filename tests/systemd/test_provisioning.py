"""The Vagrant lab's provisioning on two Debian hosts with systemd and cgroup v2: an installation from a clone, a
volume with a size, a reboot, and pyswarm's removal.
"""

import shutil
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest
from systemd.checks import ADDRESSES, check_lab
from systemd.hosts import DEBIAN_12, NOT_CLONED, ROOT, Container, running, switch

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]


@pytest.fixture
def hosts() -> Iterator[list[Container]]:
    """The hosts that become the lab's manager and its worker."""
    with switch(), running(Container(name, address, DEBIAN_12) for name, address in ADDRESSES.items()) as started:
        yield started


def install(host: Container) -> None:
    """Installs pyswarm from a copy of this clone in /pyswarm."""
    host.import_busybox()
    shutil.copytree(ROOT, host.path("/pyswarm"), ignore=NOT_CLONED)
    print(host.sh("/pyswarm/deploy/install.sh --with-packages 2>&1"))


def provision(manager: Container, worker: Container) -> None:
    """Does on the hosts what Vagrant does on the lab's machines."""
    script = "/pyswarm/vagrant/provision.sh"
    on_manager = f"{script} manager {manager.address} {manager.address} 2>&1"
    print(manager.sh(on_manager))
    assert len(manager.sh("pyswarm stack services --quiet monitoring").split()) == 4
    manager.sh("test -s /pyswarm/vagrant/tokens/grafana")

    # Without a registry, the stack's tasks would fail for the rest of the run.
    print(manager.sh(f"PYSWARM_MONITORING=off {on_manager}"))
    assert "monitoring" not in manager.sh("pyswarm service ls")

    worker.sh("mkdir -m 700 /pyswarm/vagrant/tokens")
    for kind in ("manager", "worker", "metrics"):
        token = manager.sh(f"cat /pyswarm/vagrant/tokens/{kind}").strip()
        worker.sh(f"echo {token} >/pyswarm/vagrant/tokens/{kind}")
    print(worker.sh(f"{script} worker {worker.address} {manager.address} 2>&1"))


def test_provisioned_hosts_work_within_their_units_and_survive_a_reboot(hosts: list[Container]) -> None:
    manager, worker = hosts

    def reboot_worker() -> None:
        worker.shut_down()
        worker.start()

    with ThreadPoolExecutor() as pool:
        list(pool.map(install, hosts))
    provision(manager, worker)
    check_lab(manager, worker, reboot_worker)
