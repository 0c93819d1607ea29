"""The limits of size and count in the manual are true.

Each number is read from the manual. A real client, gateway and manager accept an input of that size, and refuse
the next larger one in a short line. A limit that this small swarm without an engine cannot reach, or whose unit
is not the input's size, is compared with its constant.
"""

import asyncio
import base64
import json
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import aiohttp
import pytest
from click.testing import CliRunner
from msgspec.structs import replace
from support.repository import ROOT
from support.requests import Api
from support.user_api import UserApi, serving_users

from pyswarm.cli.composefile.convert.contents import MAX_CONTENTS_BYTES
from pyswarm.cli.deploy.builds import sources
from pyswarm.cli.main import root
from pyswarm.cli.shared import input_files
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.backups.swarm_file import MAX_BACKUP_BYTES
from pyswarm.common.docker import recorded_paths, secret_archives
from pyswarm.common.errors import PyswarmError
from pyswarm.common.ids import new_id
from pyswarm.common.runtime import quotas
from pyswarm.common.types import Network, NetworkSpec
from pyswarm.common.types.notify import NotifyTarget
from pyswarm.common.types.user import User
from pyswarm.gateway.header_limit import MAX_HEADER_BYTES
from pyswarm.gateway.streams.logs import MAX_UNFINISHED_BYTES
from pyswarm.manager.consensus.state import MAX_CHANGES
from pyswarm.manager.control.backup_stores import MAX_STORES
from pyswarm.manager.tasks.orchestrator.plan_reaper import MAX_COUNTED
from pyswarm.manager.volume_data.drills.operation import MAX_FILES_BYTES
from pyswarm.manager.volume_data.operations.steps import MAX_RUNNING
from pyswarm.overlay.dns import open_queries
from pyswarm.overlay.etcd.model import MAX_MESH_INDEX
from pyswarm.overlay.ipv6 import tcp_relay, udp_relay
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb

#: The manual's tables of maximums and of concurrent requests, without the targets of their links.
MANUAL = re.sub(r"\]\(.*?\)|\[", "", (ROOT / "docs/reference/limits.md").read_text()).partition("## Idle")[0]
UNITS = {None: 1, "KiB": 1024, "MiB": 1024**2, "GiB": 1024**3}
WEB = "services: {web: {image: a}}\n"


def stated(wording: str) -> int:
    """Returns the number that stands in the manual where the wording has ``#``. ``*`` skips a part of a row."""
    number = r"(?<![\d,])(\d[\d,]*\d|\d)(?: (KiB|MiB|GiB))?"
    found = re.search(re.escape(wording).replace(r"\#", number).replace(r"\*", ".*?"), MANUAL)
    assert found, f"the manual does not say: {wording}"
    return int(found[1].replace(",", "")) * UNITS[found[2]]


class Refused(Exception):
    """The API has answered with an error."""


class Host:
    """A manager's host. The manager runs no loops, so its services get no tasks."""

    def __init__(self, users: UserApi, session: aiohttp.ClientSession) -> None:
        self.store, self.control = users.cluster.store, users.cluster.client()
        self.session, self._api = session, Api(users.rig, session)

    async def ask(self, method: str, path: str, body: Any = None) -> Any:
        status, answer = await self._api(method, path, body)
        if status >= 400:
            raise Refused(answer["message"])
        return answer

    async def pyswarm(self, *argv: str) -> None:
        result = await asyncio.to_thread(CliRunner().invoke, root, ["-H", self._api.rig.host, *argv])
        if result.exception is not None:
            raise result.exception

    async def service(self, task: Any = None, container: Any = None, **more: Any) -> None:
        template = {"ContainerSpec": {"Image": "a", **(container or {})}, **(task or {})}
        await self.ask("POST", "/services/create", {"Name": new_id(), "TaskTemplate": template, **more})

    async def compose(self, text: str, *options: str) -> None:
        write("compose.yaml", text)
        await self.pyswarm("compose", *options, "config", "-q")

    async def stack(self, text: str) -> None:
        await self.pyswarm("stack", "config", "-c", write("stack.yaml", text))

    async def user(self, **fields: Any) -> None:
        await self.ask("POST", "/pyswarm/users/create", {"Name": new_id(), "Role": "operator", **fields})

    async def file(self, kind: str, size: int = 1) -> dict[str, str]:
        """Creates a secret or config, and returns the fields by which a service refers to it."""
        spec = {"Name": new_id(), "Data": base64.b64encode(b"x" * size).decode()}
        created = await self.ask("POST", f"/{kind.lower()}s/create", spec)
        return {f"{kind}ID": created["ID"], f"{kind}Name": spec["Name"]}

    async def network(self, name: str) -> None:
        await self.ask("POST", "/networks/create", {"Name": name, "Driver": "overlay"})

    async def login(self, auth: str) -> None:
        await self.control.call(calls.LOGIN_REGISTRY, pb.LoginRegistryRequest(ref=f"{new_id()}.test", auth=auth))


@pytest.fixture
async def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Host]:
    (tmp_path / "app").mkdir()
    monkeypatch.chdir(tmp_path / "app")
    async with (
        serving_users(tmp_path) as users,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(users.rig.socket))) as session,
    ):
        yield Host(users, session)


def write(name: str, text: str) -> str:
    Path(name).write_text(text)
    return name


def each(pattern: str, count: int) -> list[str]:
    return [pattern.format(number) for number in range(count)]


def padded(text: str, size: int) -> str:
    """Returns YAML or an environment file with a comment that brings it to a size."""
    return f"{text}#".ljust(size, "x")


async def spec_bytes(host: Host, size: int) -> None:
    # Only a refusal tells how many bytes a spec has beside its argument.
    with pytest.raises(Refused) as refused:
        await host.service(container={"Args": ["x" * size]})
    other_bytes = int(re.findall(r"has (\d+) bytes", str(refused.value))[0]) - size
    await host.service(container={"Args": ["x" * (size - other_bytes)]})


async def log_driver_bytes(host: Host, size: int) -> None:
    async def update(option_bytes: int) -> None:
        swarm = await host.ask("GET", "/swarm")
        driver = {"Name": "json-file", "Options": {"tag": "x" * option_bytes}}
        spec = swarm["Spec"] | {"TaskDefaults": {"LogDriver": driver}}
        await host.ask("POST", f"/swarm/update?version={swarm['Version']['Index']}", spec)

    # A text of this length has the same prefix in MessagePack as the text that is tried.
    probe_bytes = 2**16 - 1
    with pytest.raises(Refused) as refused:
        await update(probe_bytes)
    other_bytes = int(re.findall(r"have (\d+) bytes", str(refused.value))[0]) - probe_bytes
    await update(size - other_bytes)


async def networks(host: Host, count: int) -> None:
    names = each("n{}", count)
    absent = [name for name in names if host.store.view.networks.by_name(name) is None]
    for start in range(0, len(absent), MAX_CHANGES):
        new = [Network(id=new_id(), spec=NetworkSpec(name=name)) for name in absent[start : start + MAX_CHANGES]]
        await host.store.update(lambda tx, new=new: [tx.create(network) for network in new])
    await host.service({"Networks": [{"Target": name} for name in names]})


async def aliases(host: Host, count: int) -> None:
    await host.network(f"n{count}")
    await host.service({"Networks": [{"Target": f"n{count}", "Aliases": each("a{}", count)}]})


async def secrets_and_configs(host: Host, count: int) -> None:
    secret, config = await host.file("Secret"), await host.file("Config")
    first, *others = ({"File": {"Name": name, "UID": "0", "GID": "0"}} for name in each("f{}", count))
    await host.service(container={"Configs": [config | first], "Secrets": [secret | file for file in others]})


async def label_bytes(host: Host, size: int) -> None:
    await host.service(Labels={f"{n:04}": "x" * (996 + (0 if n else size % 1000)) for n in range(size // 1000)})


async def users(host: Host, count: int) -> None:
    cluster = host.store.view.cluster
    access = replace(cluster.access, users=tuple(User(name=name) for name in each("u{}", count - 1)))
    await host.store.update(lambda tx: tx.update(replace(tx.view.cluster, access=access)))
    await host.user()


async def notification_urls(host: Host, count: int) -> None:
    url = "https://hooks.test/"  # to which nothing is sent
    targets = tuple(NotifyTarget(name=name, url=url) for name in each("t{}", count - 1))
    stored = replace(host.store.view.cluster.notifications, targets=targets)
    await host.store.update(lambda tx: tx.update(replace(tx.view.cluster, notifications=stored)))
    await host.ask("POST", "/pyswarm/notify/add", {"Name": "last", "Url": url})


async def logins(host: Host, count: int) -> None:
    for _ in range(count - len(host.store.view.cluster.registries)):
        await host.login("x" * stated("Registry logins * with #"))


async def body_bytes(host: Host, size: int) -> None:
    body = json.dumps({"Name": f"n{size}", "Driver": "overlay"}).ljust(size)
    async with host.session.post("http://x/networks/create", data=body) as reply:
        if not reply.ok:
            raise Refused((await reply.json())["message"])


async def included_files(host: Host, count: int) -> None:
    names = [write(name, "services: {}") for name in each("{}.yaml", count - 1)]
    await host.compose(f"{WEB}include: {names}")


async def nested_includes(host: Host, levels: int) -> None:
    for level in range(1, levels + 1):
        write(f"{level}.yaml", WEB if level == levels else f"include: [{level + 1}.yaml]")
    await host.compose("include: [1.yaml]")


async def nested_extends(host: Host, levels: int) -> None:
    services = {f"s{level}": {"extends": f"s{level + 1}"} for level in range(levels)}
    await host.compose(json.dumps({"services": {**services, f"s{levels}": {"image": "a"}}}))


async def stack_chars(host: Host, count: int) -> None:
    copies, rest = divmod(count - len("services web image a x-a x-b app_default".replace(" ", "")), 100_000)
    await host.compose(f"{WEB}x-a: [&a {'x' * 100_000}{', *a' * (copies - 1)}]\nx-b: '{'x' * rest}'")


async def stack_values(host: Host, count: int) -> None:
    # Six values are the mappings of WEB, its image, and the two lists.
    copies, rest = divmod(count - 6, 1000)
    await host.compose(f"{WEB}x-a: [&a {[0] * 999}{', *a' * (copies - 1)}]\nx-b: {[0] * rest}")


#: For the manual's wording of a limit, an attempt with an input of a given size.
ATTEMPTS: dict[str, Callable[[Host, int], Awaitable[Any]]] = {
    "Replicas of a service | #": lambda host, n: host.service(Mode={"Replicated": {"Replicas": n}}),
    "A service's whole spec | #": spec_bytes,
    "A service's name | #": lambda host, n: host.service(Name="s" * n),
    "A service's name * in the file can have #": lambda host, n: host.compose(
        WEB.replace("web", "s" * n), "-p", "p" * stated("the project's name another #")
    ),
    "A service's name * the project's name another #": lambda host, n: host.compose(WEB, "-p", "p" * n),
    "A network's name | #": lambda host, n: host.network("n" * n),
    "A service's published ports* | #": lambda host, n: host.service(
        EndpointSpec={"Ports": [{"TargetPort": 80, "PublishedPort": 10 * n + port} for port in range(n)]}
    ),
    "A service's *mounts* | #": lambda host, n: host.service(
        container={"Mounts": [{"Type": "tmpfs", "Target": path} for path in each("/m{}", n)]}
    ),
    "A service's *networks* | #": networks,
    "A service's *network aliases | #": aliases,
    "A service's secrets and configs | #": secrets_and_configs,
    "Environment variables* | #": lambda host, n: host.service(container={"Env": each("V{}=1", n)}),
    "Environment variables, arguments* | #": lambda host, n: host.service(container={"Args": each("{}", n)}),
    "Environment variables* lines | #": lambda host, n: host.service(
        container={"Hosts": each("192.0.2.1 h{}", n)}
    ),
    "Constraints* | #": lambda host, n: host.service({"Placement": {"Constraints": each("node.id!=n{}", n)}}),
    "Constraints, placement preferences | #": lambda host, n: host.service(
        {
            "Placement": {
                "Preferences": [{"Spread": {"SpreadDescriptor": key}} for key in each("node.labels.l{}", n)]
            }
        }
    ),
    "Constraints* can list # values": lambda host, n: host.service(
        {"Placement": {"Constraints": [f"node.hostname in ({','.join(each('h{}', n))})"]}}
    ),
    "A secret | #": lambda host, n: host.file("Secret", n),
    "A config | #": lambda host, n: host.file("Config", n),
    "Users | #": users,
    "Users * given # stacks": lambda host, n: host.user(Stacks=each("s{}", n)),
    "Domains that are granted to one user | #": lambda host, n: host.user(
        Stacks=["s"], Domains=each("d{}.test", n)
    ),
    "Trusted load balancers * | #": lambda host, n: host.pyswarm(
        "swarm", "update", *(f"--trusted-proxy=10.0.{number // 100}.{number % 100}" for number in range(n))
    ),
    "Notification URLs | #": notification_urls,
    "Registry logins | #": logins,
    "Registry logins * with #": lambda host, n: host.login("x" * n),
    "The default log driver * | #": log_driver_bytes,
    "The options of a network | #": lambda host, n: host.ask(
        "POST", "/networks/create", {"Name": new_id(), "Driver": "overlay", "Options": {"k": "x" * (n - 1)}}
    ),
    "The options of a secret's or config's template driver | #": lambda host, n: host.ask(
        "POST",
        "/configs/create",
        {"Name": new_id(), "Data": "eA==", "Templating": {"Name": "golang", "Options": {"k": "x" * (n - 1)}}},
    ),
    "An object's labels | #": label_bytes,
    "An object's labels * name can have #": lambda host, n: host.service(Labels={"k" * n: ""}),
    "An object's labels * its value #": lambda host, n: host.service(Labels={"k": "x" * n}),
    "An API request's body | #": body_bytes,
    "Values in a filter | #": lambda host, n: host.ask(
        "GET", "/services?filters=" + quote(json.dumps({"name": each("s{}", n)}))
    ),
    "A stack file | #": lambda host, n: host.stack(padded(WEB, n)),
    "A stack file * nested # levels": lambda host, n: host.stack(f"{WEB}x-a: {'[' * n}{']' * n}"),
    "A Compose project | # files": included_files,
    "A Compose project * files of # each": lambda host, n: host.compose(padded(WEB, n)),
    "A Compose project * # levels of `include`": nested_includes,
    "A Compose project * # levels of `include` or `extends`": nested_extends,
    "A Compose project * # levels of nested variables": lambda host, n: host.compose(
        f"{WEB}x-a: {'${UNSET:-' * n}a{'}' * n}"
    ),
    "All files of a stack | #": stack_values,
    "All files of a stack * and # characters": stack_chars,
    "An environment file* | #": lambda host, n: host.compose(WEB, "--env-file", write("env", padded("A=1\n", n))),
}

#: For the manual's wording of a limit that takes too long to reach, the value in the code.
CONSTANTS = {
    "Hosts | #": MAX_MESH_INDEX,
    "An API request's body * # for a backup": MAX_BACKUP_BYTES,
    "An API request's headers and path | #": MAX_HEADER_BYTES,  # tried in gateway/test_limits.py
    "A Dockerfile | #": sources._MAX_DOCKERFILE_BYTES,
    "Host paths * | # paths": recorded_paths.MAX_PATHS,
    "Host paths * # services": recorded_paths.MAX_PATHS,
    "Files that * | #": secret_archives.MAX_BYTES,
    "Files that * # files": secret_archives.MAX_ENTRIES,
    "Backup stores | #": MAX_STORES,
    "UDP queries * | #, as in Docker": open_queries.MAX_OPEN_EACH,
    "UDP queries * as in Docker | #": open_queries.MAX_OPEN,
    "TCP connections to the resolver | #": open_queries.MAX_OPEN_EACH,
    "TCP connections to the resolver | * | #": open_queries.MAX_OPEN,
    "Running operations* | #": MAX_RUNNING,
    "The secrets, * drill | #": MAX_FILES_BYTES,
    "All secrets and configs of a stack | #": MAX_CONTENTS_BYTES,
    "An environment file* `config.json` | #": input_files.MAX_SETTINGS_BYTES,
    "A password* | #": input_files.MAX_CREDENTIAL_BYTES,
    "A log line | #": MAX_UNFINISHED_BYTES,
    "UDP flows * | #": udp_relay.MAX_FLOWS,
    "TCP connections from * | #": tcp_relay.MAX_CONNECTIONS,
    "Restarts of one replica * | #": MAX_COUNTED,
    **{
        f"{row} {'| * ' * column}| # |": value
        for row, quota in (
            ("Requests per host", quotas.REQUESTS),
            ("Event streams per manager", quotas.EVENT_WATCHERS),
            ("Log streams in the swarm", quotas.LOG_READERS),
        )
        for column, value in enumerate((quota.total, quota.per_user))
    },
}
#: The rows that state no fixed size or count.
OTHER_ROWS = ("Addresses in a network",)


@pytest.mark.parametrize("wording", ATTEMPTS)
async def test_an_input_at_the_limit_is_accepted_and_one_beyond_it_is_refused(host: Host, wording: str) -> None:
    limit = stated(wording)
    await ATTEMPTS[wording](host, limit)
    with pytest.raises((Refused, CliError, PyswarmError)) as refused:
        await ATTEMPTS[wording](host, limit + 1)
    message = str(refused.value)
    assert re.search(rf"\b({limit}|{limit // UNITS['MiB']} MiB)\b", message)
    assert len(message) < 400
    assert "\n" not in message


@pytest.mark.parametrize(
    "value",
    ["x" * 5000, "a line\n" * 1000, '{"a": "b"} ' * 500, 'x = "1"; y = "2"; z();\n' * 200],
    ids=["word", "lines", "json", "program"],
)
async def test_an_error_quotes_only_a_part_of_a_long_value(host: Host, value: str) -> None:
    for attempt, reason in (
        (lambda: host.pyswarm("service", "create", "--limit-cpu", value, "a"), "as a rational number"),
        (lambda: host.compose(json.dumps({"services": {"a": {"image": "a", "init": value}}})), "invalid boolean"),
        (lambda: host.ask("GET", f"/services/{quote(value)}"), "not found"),
        (lambda: host.control.get_service(value), "not found"),
    ):
        with pytest.raises((Refused, CliError, PyswarmError), match=reason) as refused:
            await attempt()
        assert len(str(refused.value)) < 700


def test_the_other_limits_are_those_of_the_code() -> None:
    assert {wording: stated(wording) for wording in CONSTANTS} == CONSTANTS


def test_no_row_of_the_manual_is_left_out() -> None:
    rows = re.findall(r"^\| (?!Item |Open at once )(.*)", MANUAL, re.MULTILINE)
    wordings = [
        re.escape(wording).replace(r"\#", r"\d.*").replace(r"\*", ".*") for wording in ATTEMPTS | CONSTANTS
    ]
    assert [row for row in rows if not re.match("|".join([*wordings, *OTHER_ROWS]), row)] == []
