"""A round without faults, in which the status must never report an error.

Beside the project's updates and backups, the round has all that makes a service lack a ready task on purpose.
"""

from injection.injector import injected_hosts
from injection.project import Books
from injection.verdicts import observed
from support.cluster import Cluster
from support.env import require_binary, wait_until
from support.volume_commands import pyswarm

#: Each wait is longer than a service may lack a task without an excuse.
_WAIT_S = 45
_TIMEOUT_S = 300.0
_HEALTH = ("--health-cmd=test -e /ready", "--health-interval=2s", "--health-start-period=5m")
#: The options and the script of each service. The shell of ``slow-stop`` is process 1, and so ignores SIGTERM.
_SERVICES = {
    "slow-start": (("--init", *_HEALTH), f"sleep {_WAIT_S + 25}; touch /ready; exec sleep 1d"),
    "slow-stop": ((f"--stop-grace-period={_WAIT_S}s",), "while sleep 1; do :; done"),
    "job": (("--mode=replicated-job",), f"sleep {_WAIT_S}"),
    "once": (("--restart-condition=none",), "sleep 1"),
    "periodic": ((f"--restart-delay={_WAIT_S}s",), "sleep 1"),
}


def run_calm_round(prefix: str) -> None:
    """Runs the round in a lab of its own, and prints its figures."""
    require_binary("restic", "btrfs", "rsync")
    with injected_hosts(prefix, hosts=2, managers=1) as swarm:
        swarm.create()
        swarm.wait_etcd()
        project = Books(swarm)
        project.deploy()
        with project.clients.running():
            project.wait_served()
            with observed(swarm, project, is_calm=True) as observer, project.in_use():
                _use_services(swarm)
        print(f"calm round: {observer.verdicts} verdicts", flush=True)


def _use_services(swarm: Cluster) -> None:
    for name, (options, script) in _SERVICES.items():
        command = ("busybox:latest", "sh", "-c", script)
        pyswarm(swarm, "service", "create", "--detach", "--no-resolve-image", f"--name={name}", *options, *command)
    swarm.wait_running("slow-stop", 1, _TIMEOUT_S)
    pyswarm(swarm, "service", "update", "--detach", "--force", "slow-stop")
    awaited = {("starting", "slow-start"), ("updating", "slow-stop"), ("awaiting restart", "periodic")}
    awaited |= {("finished", "job"), ("finished", "once")}

    def has_shown_all() -> bool:
        conditions = swarm.get("/pyswarm/status")["Conditions"]
        shown = {(condition, name) for condition, names in conditions.items() for name in names}
        awaited.difference_update(shown)
        return not awaited and shown.isdisjoint({("starting", "slow-start"), ("updating", "slow-stop")})

    wait_until(has_shown_all, _TIMEOUT_S, "the status has shown each condition, and the waits have ended", 2.0)
