"""Hosts and their daemons in memory, for the decisions of the commands that work over SSH."""

import base64
import json
from collections.abc import Mapping
from copy import deepcopy
from dataclasses import replace
from typing import Any

from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.ssh_host import Output
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.version import VERSION
from pyswarm.gateway.docker_json.specs import first_cluster_spec
from pyswarm.gateway.docker_json.views import swarm_spec
from support.provision import host, node


class FakeSwarm:
    """The swarm's state that all fake hosts share. ``spec`` is empty until a host has created the swarm."""

    def __init__(self) -> None:
        self.spec: dict[str, Any] = {}
        self.nodes: dict[str, dict[str, Any]] = {}
        self.notify_urls: dict[str, str] = {}
        #: What the hosts have beside the swarm, as the API shows it.
        self.foreign: list[dict[str, Any]] = []


class FakeHost:
    """A fake ``SshHost`` that answers scripts from memory, and also acts as the API client of its daemon."""

    sudo_user = ""
    is_closed = False

    def __init__(self, number: int, swarm: FakeSwarm) -> None:
        self.name, self.url = f"root@h{number}", f"ssh://root@h{number}"
        self.client, self.host = self, DaemonHost(DaemonEndpoint("unix:///nonexistent"))
        self.facts = host(number, can_encrypt=True)
        self.is_reachable = True
        self.is_locked = False
        self.installation_fails = False
        self.installations = 0
        self.token = ""
        #: What doctor prints once the host has joined.
        self.findings: list[str] = []
        self._number, self._swarm = number, swarm

    @property
    def role(self) -> str:
        """The host's role in the swarm, or an empty string if it is in no swarm."""
        return str(self._swarm.nodes.get(f"id{self._number}", {}).get("Spec", {}).get("Role", ""))

    def examine(self) -> ServerFacts:
        """Returns the facts that probing the host over SSH would find."""
        return replace(self.facts, swarm=self._info())

    def log_in(self) -> None:
        if not self.is_reachable:
            raise CliError("SSH failed")

    def close(self) -> None:
        """Does nothing, as there is no connection."""

    def run(self, script: str, _files: object = None, _on_line: object = None) -> Output:
        if "install.sh" in script:
            self.installations += 1
            self.is_locked = self.role == "manager" and self._swarm.spec["EncryptionConfig"]["AutoLockManagers"]
            return Output(int(self.installation_fails), [])
        if script.startswith("ip -j route"):
            return Output(0, [json.dumps([{"prefsrc": self.facts.addrs[0]}])])
        assert script == "pyswarm doctor"
        findings = self.findings if self.role else []
        return Output(int(bool(findings)), findings)

    def check(self, _script: str, files: Mapping[str, bytes] | None = None) -> list[str]:
        """Stores or reads the metrics token."""
        if files:
            self.token, self.facts = files["token"].decode().strip(), replace(self.facts, config=files["config"])
        return [base64.b64encode(self.token.encode()).decode()]

    def _info(self) -> dict[str, Any]:
        return {
            "NodeID": f"id{self._number}" if self.role else "",
            "NodeAddr": self.facts.addrs[0],
            "LocalNodeState": "locked" if self.is_locked else "active" if self.role else "inactive",
            "Connected": bool(self.role),
            "ControlAvailable": self.role == "manager",
            "RemoteManagers": [{"Addr": "192.0.2.1:2377"}],
            "Nodes": len(self._swarm.nodes),
            "Managers": sum("ManagerStatus" in each for each in self._swarm.nodes.values()),
            "Cluster": {"Spec": self._swarm.spec},
        }

    def get(self, path: str) -> Any:
        tokens = {"Worker": "worker", "Manager": "manager"}
        return {
            "/pyswarm/rebalance": [],
            "/pyswarm/volumes": {"Volumes": []},
            "/info": {"Swarm": self._info()},
            "/version": {"Components": [{"Name": "pyswarm", "Version": VERSION}]},
            "/swarm": {
                "Spec": self._swarm.spec,
                "JoinTokens": tokens,
                "DefaultAddrPool": ["10.0.0.0/8"],
                "DataPathPort": 4789,
            },
            "/swarm/unlockkey": {"UnlockKey": "key"},
            "/pyswarm/networks/check": {"Nodes": []},
            "/pyswarm/notify": {"Targets": [{"Name": name} for name in self._swarm.notify_urls]},
            "/pyswarm/recovery-key": {"RecoveryKey": "PYSWARM-RECOVERY-1-KEY"},
        }[path]

    def listed(self, _kind: str) -> list[Any]:
        return deepcopy(list(self._swarm.nodes.values()))

    def one(self, _kind: str, node_id: str) -> Any:
        return {**deepcopy(self._swarm.nodes[node_id]), "Version": {"Index": 1}}

    def post(self, path: str, body: dict[str, Any], **_query: str) -> Any:
        if path == "/pyswarm/stacks/foreign":
            return self._swarm.foreign
        if path == "/swarm/unlock":
            self.is_locked = body["UnlockKey"] != "key"
        elif path == "/pyswarm/notify/add":
            self._swarm.notify_urls[body["Name"]] = body["URL"]
        elif path == "/swarm/init":
            self._swarm.spec = swarm_spec(first_cluster_spec(body["Spec"]))
            self._set_node(self._number, {"Role": "manager"})
        elif path == "/swarm/join":
            self._set_node(self._number, {"Role": body["JoinToken"]})
        else:
            self._set_node(int(path.removeprefix("/nodes/id").removesuffix("/update")), body)
        return None

    def _set_node(self, number: int, spec: dict[str, Any]) -> None:
        made = node(number, manager="reachable" if spec["Role"] == "manager" else "")
        self._swarm.nodes[made["ID"]] = {**made, "Spec": spec}
