"""A swarm in which an operator of the stack ``shop`` sends requests through the real gateway and manager.

The test places the tasks itself, so that two such swarms stay comparable. The engine is a fake that shows a
bridge for each network, and a volume is the set of the stacks whose tasks ever mounted it.
"""

import base64
import hashlib
import json
import re
import ssl
import time
from collections import defaultdict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
from msgspec.structs import replace

from pyswarm.common.docker.labels import NETWORK_LABEL, STACK_LABEL
from pyswarm.common.docker.secrets_configs import file_uses
from pyswarm.common.docker.templates import expand, template_values
from pyswarm.common.ids import new_id
from pyswarm.common.types import (
    ContainerStatus,
    NodeState,
    NodeStatus,
    Service,
    Task,
    TaskNetwork,
    TaskState,
    TaskStatus,
)
from pyswarm.manager.access.users.confined_stacks import confined_stacks
from pyswarm.manager.cluster.overlaymap.entries import endpoints_of, network_entry, service_entry
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.references import file_content
from pyswarm.manager.resources.fileversions.present import with_newest
from pyswarm.manager.resources.volume_records.claims import keep
from pyswarm.overlay.dns.answers import A, ClusterNames
from pyswarm.overlay.etcd.model import OverlayState
from support.user_api import UserApi, serving_users

MINE = "shop"
#: What stacks share by design, as it appears in responses: version numbers and times, addresses, chosen ports.
_SHARED = re.compile(
    r'"Index": ?\d+|\d{4}-\d\d-\d\dT[\d:.]+Z|\b10(?:\.\d+){3}\b|vxlanid_list": ?"\d+"|"PublishedPort": ?3\d{4}'
    r'|"(?:time|timeNano|Age|age_s)": ?\d+'
)
_ID = re.compile(r"\b[0-9a-z]{25}\b|(?<=operation cancel )[0-9a-z]{12}\b|(?<=backup )[0-9a-z]{12}\b")


class Response(NamedTuple):
    status: int
    text: str

    @property
    def json(self) -> Any:
        return json.loads(self.text)


def labels(stack: str) -> dict[str, str]:
    return {STACK_LABEL: stack}


def file_spec(name: str, stack: str, content: str) -> dict[str, Any]:
    return {"Name": name, "Labels": labels(stack), "Data": base64.b64encode(content.encode()).decode()}


def container_id(service: str, slot: int) -> str:
    """Returns a container ID that depends only on the service and the slot, and so is the same in every swarm."""
    return hashlib.sha256(f"{service}.{slot}".encode()).hexdigest()


def stack_of(service: Service) -> str:
    return service.spec.labels.get(STACK_LABEL, "")


class StackWorld:
    """A swarm for tests of the confinement of stacks. The method ``operator`` sends API requests as a user who is
    limited to one stack, and ``admin`` sends them as root.
    """

    def __init__(self, api: UserApi, operator: aiohttp.ClientSession, admin: aiohttp.ClientSession) -> None:
        self.api, self.store = api, api.cluster.store
        (self._node_id,) = (node.id for node in self.store.view.nodes.values())
        self._operator, self._admin = operator, admin
        self._volumes: dict[str, set[str]] = defaultdict(set)
        self._numbers: dict[str, int] = {}
        #: The time of the last ``reset``.
        self.since_s = 0.0

    async def operator(self, method: str, path: str, body: Any = None) -> Response:
        return await self._send(self._operator, method, path, body)

    async def admin(self, method: str, path: str, body: Any = None) -> Response:
        return await self._send(self._admin, method, path, body)

    async def _send(self, session: aiohttp.ClientSession, method: str, path: str, body: Any) -> Response:
        content = {"data": body} if isinstance(body, bytes) else {"json": body}
        async with session.request(method, f"/v1.41{path}", **content) as response:
            found = Response(response.status, await response.text())
        if method != "GET" and found.status < 300 and path.startswith("/services"):
            await self.store.update(self._run_tasks)
            self._show_bridges()
        return found

    async def reset(self) -> None:
        """Removes all but the nodes and the users, and creates the network ``shared``."""

        def remove(kind: str, tx: Transaction) -> None:
            for obj in reversed(list(getattr(tx.view, kind).values())):
                tx.delete(obj)

        for kind in ("operations", "backups", "tasks", "volumes", "services", "secrets", "configs", "networks"):
            await self.store.update(partial(remove, kind))
        self._volumes.clear()
        self._numbers.clear()
        for network in ({"Name": "ingress", "Ingress": True}, {"Name": "shared"}):
            assert (await self.admin("POST", "/networks/create", {**network, "Driver": "overlay"})).status == 201
        self.since_s = time.time()

    async def deploy(self, stack: str, services: list[dict[str, Any]]) -> Response:
        """Does what ``docker stack deploy`` does for an admin, with the network ``default``, the secret ``pw`` and
        the config ``conf``. Returns the first refusal, or the last response."""
        wanted = json.dumps({"label": [f"{STACK_LABEL}={stack}"]})
        if not (await self.admin("GET", f"/networks?filters={wanted}")).json:
            network = {"Name": f"{stack}_default", "Driver": "overlay", "Labels": labels(stack)}
            if (done := await self.admin("POST", "/networks/create", network)).status >= 300:
                return done
        files = {}
        for kind, name in (("Secret", f"{stack}_pw"), ("Config", f"{stack}_conf")):
            path, spec = f"/{kind.lower()}s", file_spec(name, stack, f"content of {stack}")
            found = await self.admin("GET", f"{path}/{name}")
            step = f"{name}/update?version={found.json['Version']['Index']}" if found.status == 200 else "create"
            if (done := await self.admin("POST", f"{path}/{step}", spec)).status >= 300:
                return done
            file_id = (found if found.status == 200 else done).json["ID"]
            files[f"{kind}s"] = [{f"{kind}ID": file_id, f"{kind}Name": name, "File": {"Name": name}}]
        present = {s["Spec"]["Name"]: s for s in (await self.admin("GET", f"/services?filters={wanted}")).json}
        for given in services:
            spec = json.loads(json.dumps({**given, "Labels": labels(stack)}))
            spec["TaskTemplate"]["ContainerSpec"] |= files
            old = present.get(spec["Name"])
            step = f"{old['ID']}/update?version={old['Version']['Index']}" if old else "create"
            if (done := await self.admin("POST", f"/services/{step}", spec)).status >= 300:
                return done
        return done

    def _run_tasks(self, tx: Transaction) -> None:
        """Gives each service two tasks of its present spec."""
        view = tx.view
        for task in list(view.tasks.values()):
            service = view.services.get(task.service_id)
            if service is None or (task.spec, task.service_labels) != (
                service.spec.task_template,
                service.spec.labels,
            ):
                tx.delete(task)
        for service in list(view.services.values()):
            for slot in () if view.tasks.by_service(service.id) else (1, 2):
                container = ContainerStatus(container_id=container_id(service.spec.name, slot))
                self.api.rig.engine.answers[f"/containers/{container.container_id}/stats"] = {
                    "name": f"{service.spec.name}.{slot}"
                }
                task = Task(
                    id=f"{slot}{new_id()[1:]}",
                    service_id=service.id,
                    service_name=service.spec.name,
                    service_labels=service.spec.labels,
                    slot=slot,
                    node_id=self._node_id,
                    spec=service.spec.task_template,
                    desired_state=TaskState.RUNNING,
                    status=TaskStatus(state=TaskState.RUNNING, container_status=container),
                )
                targets = [attached.target for attached in task.spec.networks]
                task = replace(task, networks=tuple(TaskNetwork(network_id=target) for target in targets))
                tx.create(task)
                keep(tx, task, self._node_id)
                for name in self._mounted(task):
                    self._volumes[name].add(stack_of(service))

    def _mounted(self, task: Task) -> list[str]:
        values = template_values(task, self.store.view.nodes.find(task.node_id).description)
        return [expand(mount.source, values, "a mount") for mount in task.spec.container_spec.mounts]

    def _show_bridges(self) -> None:
        view = self.store.view
        self.api.rig.engine.networks = [
            {
                "Name": network.spec.name,
                "Id": network.id.encode().hex(),
                "Labels": {NETWORK_LABEL: network.id},
                "Containers": {task.id: {"Name": task.container_name} for task in tasks},
            }
            for network in view.networks.values()
            if (tasks := sorted(view.tasks.by_network(network.id), key=lambda task: task.container_name))
        ]

    def readable(self) -> dict[str, Any]:
        """Returns, for each of the operator's services, what its tasks can read: their secrets and configs at the
        newest versions, the stacks that wrote to their volumes, their networks' labels, and the names by which
        they get requests of other stacks.
        """
        view, found, captured = self.store.view, {}, self._captured()
        for service in view.services.values():
            if stack_of(service) != MINE:
                continue
            template = with_newest(view, service.spec).task_template
            files = (file_content(view, use.kind, use.id) for use in file_uses(template.container_spec))
            tasks = sorted(view.tasks.by_service(service.id), key=lambda task: task.slot)
            found[service.spec.name] = {
                "files": [file.spec.data for file in files if file is not None],
                "volumes": [sorted(self._volumes[name]) for task in tasks for name in self._mounted(task)],
                "networks": [view.networks.find(attached.target).spec.labels for attached in template.networks],
                "requests for": captured[service.spec.name],
            }
        return found

    def _captured(self) -> dict[str, set[str]]:
        """Returns, by service, the DNS names that lead to it. Each service outside the operator's stack resolves
        the names of all such services and its own aliases, so an operator's service that appears here would get
        another stack's requests.
        """
        view, confined = self.store.view, confined_stacks(self.store.view)
        node = replace(view.nodes.find(self._node_id), status=NodeStatus(state=NodeState.READY))
        networks = {network.id: network_entry(network) for network in view.networks.values()}
        state, owners, addrs = OverlayState(networks=networks), {}, {}
        for service in view.services.values():
            entry = state.services[service.id] = service_entry(service, confined)
            owners |= {attached.vip: service for attached in entry.networks}
            for task in view.tasks.by_service(service.id):
                addr = addrs[service.id] = f"192.0.2.{len(owners)}"
                owners[addr] = service
                running = replace(task, networks=tuple(replace(one, addr=addr) for one in task.networks))
                state.endpoints.update(endpoints_of(running, node, networks, entry, confined))
        resolver, found = ClusterNames(state), defaultdict[str, set[str]](set)
        others = [service for service in view.services.values() if stack_of(service) != MINE]
        names = [form.format(service.spec.name) for service in others for form in ("{}", "{}.1", "tasks.{}")]
        for client in others:
            attached = client.spec.task_template.networks
            on = frozenset(one.target for one in attached)
            for name in (*names, *(alias for one in attached for alias in one.aliases)):
                answer = resolver.answer(name.split("."), A, on, [addrs[client.id]])
                for addr in answer.addrs if answer is not None else ():
                    found[owners[addr].spec.name].add(name)
        return found

    def normalised(self, response: Response) -> Response:
        """Returns the response with the values that stacks share masked, such as versions and times, and with IDs
        numbered in the order of their appearance.
        """
        text = _ID.sub(lambda m: f"id{self._numbers.setdefault(m[0][:12], len(self._numbers))}", response.text)
        text = text.replace(self._node_id[:12], "node")
        return Response(response.status, _SHARED.sub("#", text))


@asynccontextmanager
async def stack_world(folder: Path) -> AsyncIterator[StackWorld]:
    """Yields a swarm with the network ``shared`` and the operator ``ann``, who is limited to the stack
    ``shop``.
    """
    folder.mkdir(exist_ok=True)
    async with serving_users(folder) as api:
        # No agent runs, so the manager shall not wait for its answers.
        (node,) = api.cluster.store.view.nodes.values()
        await api.cluster.store.update(
            lambda tx: tx.update(replace(node, status=NodeStatus(state=NodeState.DOWN)))
        )
        files = await api.new_user("ann", "operator", "--stack", MINE, "--allow", "exec")
        api.rig.node.state = replace(api.rig.node.state, node_id=node.id)
        api.cluster.owner.spawn(api.cluster.managers[0].events.run(), "events")
        tls = ssl.create_default_context(cafile=files / "ca.pem")
        tls.load_cert_chain(files / "cert.pem", files / "key.pem")
        async with (
            aiohttp.ClientSession(f"https://127.0.0.1:{api.port}", connector=aiohttp.TCPConnector(ssl=tls)) as ann,
            aiohttp.ClientSession("http://docker", connector=aiohttp.UnixConnector(str(api.rig.socket))) as root,
        ):
            world = StackWorld(api, ann, root)
            await world.reset()
            yield world
