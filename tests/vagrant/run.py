"""``make test-vagrant``: the real ``vagrant up`` of a manager and a worker, on emulated processors."""

import json
import subprocess
import sys
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import pytest
from support.env import wait_until
from support.steps import step
from systemd.checks import ADDRESSES, check_lab
from systemd.hosts import run
from vagrant.machines import HERE, Vagrant, VagrantMachine

SMALL_LAB = {"PYSWARM_MANAGERS": "1", "PYSWARM_WORKERS": "1", "PYSWARM_MONITORING": "off"}
#: Each task of this service answers with the name of its machine.
CREATE_SERVICE = (
    "pyswarm service create --quiet --name web --replicas 2 --replicas-max-per-node 1 --network app -p 8081:80 "
    "--init --hostname '{{.Node.Hostname}}' busybox httpd -f -h /etc"
)
PROMETHEUS = "127.0.0.1:9090"


def main() -> int:
    """Prepares the box, and then runs this file again in the namespaces of a new libvirtd."""
    with TemporaryDirectory(dir="/var/tmp", prefix="vagrant-") as folder:
        with step("pyswarm and its packages are installed in a copy of the box"):
            Vagrant(Path(folder)).prepare()
        command = [HERE / "with-libvirt.sh", f"{folder}/libvirt", sys.executable, __file__, folder]
        return subprocess.run(command, check=False).returncode


def run_lab(vagrant: Vagrant) -> None:
    """Uses the lab, and shows the daemons' logs if that fails."""
    manager, worker = (VagrantMachine(vagrant, name, address) for name, address in ADDRESSES.items())
    try:
        bring_up(vagrant, manager, worker)
        use(vagrant, manager, worker)
    except (Exception, pytest.fail.Exception):
        for machine in (manager, worker):
            print(machine.name, machine.sh("journalctl --no-pager -n 100 -u pyswarmd", check=False), flush=True)
        raise


def bring_up(vagrant: Vagrant, manager: VagrantMachine, worker: VagrantMachine) -> None:
    """Runs ``vagrant up`` without the box and with it, and checks the machines."""
    with step("without the box, vagrant up names the command that makes it"):
        boxes = vagrant.clone / ".lab"
        hidden = boxes.rename(vagrant.folder / "hidden")
        with pytest.raises(subprocess.CalledProcessError) as refusal:
            vagrant.run("up")
        hidden.rename(boxes)
        assert "'sudo make -C .. box'" in refusal.value.output.splitlines()[-1]
    with step("vagrant up"):
        vagrant.run("up", **SMALL_LAB)
        nodes = manager.sh("pyswarm node ls --format '{{.Hostname}} {{.Status}} {{.ManagerStatus}}'")
        assert nodes.split() == ["m1", "Ready", "Leader", "w1", "Ready"], nodes
    with step("each machine has its own ID and keys"):
        identity = "cat /etc/machine-id; cut -d' ' -f2 /etc/ssh/ssh_host_*.pub ~vagrant/.ssh/authorized_keys"
        of_manager, of_worker = (set(machine.sh(identity).split()) for machine in (manager, worker))
        assert len(of_manager) == len(of_worker) == 5
        assert not of_manager & of_worker


def use(vagrant: Vagrant, manager: VagrantMachine, worker: VagrantMachine) -> None:
    """Runs a service and the checks of ``systemd/checks.py``, whose reboot is one of the whole lab here."""

    def halt_and_resume() -> None:
        manager.log_out()
        worker.log_out()
        vagrant.run("halt")
        # The variables are left out, because the lab has to remember them.
        vagrant.run("up")
        check_service(manager, worker)

    with step("the tasks of a new service reach each other, and its port answers on both machines"):
        manager.sh(f"pyswarm network create --driver overlay app && {CREATE_SERVICE}")
        check_service(manager, worker)
    with step("Prometheus scrapes both machines"):
        check_scrapes(vagrant)
    check_lab(manager, worker, halt_and_resume)
    with step("vagrant destroy"):
        vagrant.run("destroy", "--force")
        assert not list(vagrant.clone.glob("vagrant/.vagrant/machines/*/*/id"))


def check_service(*machines: VagrantMachine) -> None:
    """Waits until each machine's port, and the service's name in each task, lead to the tasks on all machines."""
    for machine, name in product(machines, ADDRESSES):
        wait_for_answer(machine, name)


def wait_for_answer(machine: VagrantMachine, name: str) -> None:
    """Waits until the task on the machine with that name answers at another machine's port, and to its task."""
    curl = ("curl", "--silent", "--noproxy", "*", "--max-time", "30", f"http://{machine.address}:8081/hostname")
    wait_until(lambda: run(*curl, check=False).strip() == name, machine.limit_s, f"{name} answers {curl}", 2.0)
    requests = "for _ in $(seq 10); do timeout 10 wget -qO- http://web/hostname; done"
    in_task = f"docker exec $(docker ps -q --filter name=web.) sh -c '{requests}'"
    wait_until(
        lambda: name in machine.sh(in_task, check=False).split(),
        machine.limit_s,
        f"the task on {machine.name} reaches the task on {name}",
    )


def check_scrapes(vagrant: Vagrant) -> None:
    """Runs Prometheus with the token that the lab has kept, until it has the metrics of both machines."""
    job = {
        "job_name": "pyswarm",
        "scrape_interval": "20s",
        "scrape_timeout": "20s",
        "authorization": {"credentials_file": str(vagrant.clone / "vagrant/tokens/metrics")},
        "static_configs": [{"targets": [f"{address}:9323" for address in ADDRESSES.values()]}],
    }
    config = vagrant.folder / "prometheus.yml"
    config.write_text(json.dumps({"scrape_configs": [job]}))
    command = ["prometheus", f"--config.file={config}", f"--web.listen-address={PROMETHEUS}", "--log.level=warn"]
    # Each machine runs a task of `web`, and two tasks of the sample stack.
    query = 'sum(up) == 2 and sum(pyswarm_tasks{state="running"}) == 6'
    ask = ("promtool", "query", "instant", f"http://{PROMETHEUS}", query)
    with subprocess.Popen([*command, f"--storage.tsdb.path={vagrant.folder}/prometheus"]) as prometheus:
        try:
            wait_until(lambda: "=> 2" in run(*ask, check=False), VagrantMachine.limit_s, query, 5.0)
        finally:
            prometheus.terminate()


if __name__ == "__main__":
    if sys.argv[1:]:
        run_lab(Vagrant(Path(sys.argv[1])))
    else:
        sys.exit(main())
