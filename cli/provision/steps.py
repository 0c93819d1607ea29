"""What the commands do on one host. Each step can be repeated, and raises CliError."""

import json
import shlex
import time
from collections.abc import Callable
from typing import Any

from pyswarm.cli.api.client import Client
from pyswarm.cli.node.update import change_node
from pyswarm.cli.provision.checks import SSH_LABEL, Json, why_disconnected, why_unhealthy, why_unreached
from pyswarm.cli.provision.facts import CONFIG_FILE, INSTALL_LOCK, Facts
from pyswarm.cli.provision.hosts import report
from pyswarm.cli.provision.metrics_token import store_token
from pyswarm.cli.provision.release import Release
from pyswarm.cli.provision.ssh_host import SshHost
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon
from pyswarm.common.version import VERSION

DEFAULT_TIMEOUT_S = 120.0
_OVERLAY_TIMEOUT_S = 30.0
_POLL_S = 0.5
_INSTALL_LOG = "/var/log/pyswarm-install.log"
_SHOWN_LOG_LINES = 15
#: Restarts the daemon only for a new configuration, as it may be busy with the request of an interrupted run.
_START = f"""
[ ! -e {CONFIG_FILE} ] || [ /run/pyswarm/pyswarmd.pid -nt {CONFIG_FILE} ] || systemctl restart pyswarmd
systemctl start pyswarmd
"""


def install(host: SshHost, release: Release) -> None:
    """Installs the release in place of any other, which restarts the daemon."""

    def show_progress(line: str) -> None:
        if line.startswith("installing "):
            report(host, line)

    report(host, f"sending pyswarm {VERSION}")
    # With tee -p, a lost connection does not end the script between two of its steps.
    command = (
        f"bash install.sh --with-packages --upgrade --no-doctor {shlex.quote(release.wheel_name)} 2>&1"
        f" | tee -p {_INSTALL_LOG}"
    )
    script = f"flock --close {INSTALL_LOCK} bash -o pipefail -c {shlex.quote(command)}"
    files = {"install.sh": release.installer, release.wheel_name: release.wheel}
    code, lines = host.run(script, files, show_progress)
    if code:
        for line in lines[-_SHOWN_LOG_LINES:]:
            report(host, f"  {line}")
        raise CliError(f"the installation failed: {_INSTALL_LOG} there has its whole output")


def prepare(host: SshHost, facts: Facts, release: Release, metrics_token: str) -> None:
    """Makes a host that is in no swarm ready to join one."""
    if metrics_token:
        store_token(host, facts, metrics_token)
    if facts.has(release.checksum):
        report(host, f"pyswarm {VERSION} is installed already")
        host.check(_START)
    else:
        install(host, release)


class Doctor:
    """Runs ``pyswarm doctor``, and prints each finding of a host once."""

    def __init__(self) -> None:
        self._shown: set[tuple[str, str]] = set()

    def examine(self, host: SshHost) -> None:
        """Fails if something is broken."""
        report(host, "running doctor")
        code, lines = host.run("pyswarm doctor")
        findings = [line for line in lines if line.startswith(("broken: ", "warning: "))]
        for line in findings:
            # The commands choose among several addresses themselves.
            if (host.name, line) not in self._shown and "--advertise-addr" not in line:
                self._shown.add((host.name, line))
                report(host, line)
        if code:
            raise CliError("doctor found something broken" if findings else " ".join(lines[-2:]))


def has_joined(host: SshHost) -> bool:
    """Whether the host is in a swarm by now: its daemon completes the request of an interrupted run."""
    return bool(host.client.get("/info")["Swarm"]["NodeID"])


def join(host: SshHost, facts: Facts, manager: Client, role: str, advertise_addr: str = "") -> None:
    """Joins the manager's swarm. By default, the host advertises the address from which it reaches the manager."""
    swarm = manager.get("/info")["Swarm"]
    addrs = [each["Addr"] for each in swarm["RemoteManagers"]]
    addrs.sort(key=lambda addr: addr.rpartition(":")[0] != swarm["NodeAddr"])
    advertise_addr = advertise_addr or facts.configured_addr or _source_addr(host, addrs[0])
    report(host, f"joining as a {role}, at {advertise_addr}")
    token = manager.get("/swarm")["JoinTokens"][role.capitalize()]
    host.client.post("/swarm/join", {"RemoteAddrs": addrs, "JoinToken": token, "AdvertiseAddr": advertise_addr})


def _source_addr(host: SshHost, manager_addr: str) -> str:
    addr = manager_addr.rpartition(":")[0]
    code, lines = host.run(f"ip -j route get {shlex.quote(addr)}")
    if code:
        raise CliError(f"it has no route to the manager at {addr}")
    return str(json.loads(lines[0])[0].get("prefsrc", ""))


def complete(host: SshHost, manager: Client, role: str) -> None:
    """Labels a host that has joined, promotes it if need be, and waits until it is healthy."""
    node_id = host.client.get("/info")["Swarm"]["NodeID"]
    label_node(manager, node_id, host, promote=role == "manager")
    node = wait_until_healthy(host, manager, node_id, DEFAULT_TIMEOUT_S)
    if role == "manager":
        _grant_access(host)
    report(host, f"ready, as the {node['Spec']['Role']} {node['Description']['Hostname']}")


def label_node(manager: Client, node_id: str, host: SshHost, *, promote: bool = False) -> None:
    """Records the host's SSH destination on its node."""

    def change(spec: dict[str, Any]) -> bool:
        before = dict(spec)
        spec["Labels"] = {**(spec.get("Labels") or {}), SSH_LABEL: host.name}
        if promote:
            spec["Role"] = "manager"
        return spec != before

    change_node(manager, node_id, change)


def wait_until_healthy(host: SshHost, manager: Client, node_id: str, timeout_s: float) -> Json:
    """Waits until both the host and the managers say so. Returns the node."""
    node: dict[str, Any] = {}

    def problem() -> str:
        if reason := why_disconnected(host.client.get("/info")["Swarm"]):
            return reason
        node.update(manager.one("nodes", node_id))
        return why_unhealthy(node)

    if reason := wait_while(problem, timeout_s):
        raise CliError(f"not healthy after {timeout_s:g} s: {reason}")
    return node


def wait_while(problem: Callable[[], str], timeout_s: float) -> str:
    """Waits until there is no problem, which includes daemons that restart. Returns the one that remains."""
    deadline = time.monotonic() + timeout_s
    while True:
        try:
            reason = problem()
        except (DaemonError, NoDaemon) as exc:
            reason = str(exc)
        if not reason or time.monotonic() >= deadline:
            return reason
        time.sleep(_POLL_S)


def check_overlay(manager: Client, node_id: str = "") -> None:
    """Fails unless containers' traffic gets from a node, or from all, to the others. Joining proves only TCP."""

    def problem() -> str:
        return why_unreached(manager.get("/pyswarm/networks/check"), node_id)

    if reason := wait_while(problem, _OVERLAY_TIMEOUT_S):
        port = manager.get("/swarm")["DataPathPort"]
        raise CliError(f"{reason}: open the UDP ports {port} and {port + 1} between the hosts")


def running_release(client: Client) -> str:
    """The release of the client's daemon."""
    return str(next(part["Version"] for part in client.get("/version")["Components"] if part["Name"] == "pyswarm"))


def _grant_access(host: SshHost) -> None:
    """Lets a user who is not root use the daemon's socket, as a context cannot use sudo."""
    user = shlex.quote(host.sudo_user)
    if host.sudo_user and "docker" not in host.check(f"id -nG -- {user}")[0].split():
        report(host, f"adding {host.sudo_user} to the group docker, whose members are effectively root")
        host.check(f"usermod -aG docker -- {user}")
        host.stop_sharing()
