"""The engine's client with an HTTP server that answers as no healthy engine would."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import nullcontext, suppress
from pathlib import Path

import msgspec
import pytest
from aiohttp import web
from support.agents import a_network, a_task
from support.container_labels import task_labels

from pyswarm.agent.engine import (
    Attachment,
    DockerEngine,
    EngineError,
    EngineUnavailable,
    NativeSwarmActive,
    NoSuchImage,
)
from pyswarm.agent.engine.api import NO_AUTH
from pyswarm.agent.engine.errors import ImageGone, PullQueued
from pyswarm.agent.engine.pulls import PullTimeouts
from pyswarm.agent.engine.shutdown import stop_containers
from pyswarm.agent.network.dataplane import local
from pyswarm.common.docker.ownership import DRILL_OBJECT_LABEL, DRILL_PREFIX
from pyswarm.common.errors import Unavailable
from pyswarm.common.types import RegistryAuth
from pyswarm.common.types.image_checks import TagLookup
from pyswarm.common.types.node import (
    DiscreteGenericResource,
    GenericResource,
    NamedGenericResource,
    PluginDescription,
)
from pyswarm.daemon.doctor import gather

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
LOG_PROBE = "pyswarm-log-settings"


class FakeHttpEngine:
    """Answers ``version``, ``info``, the list of images and the probe for its log settings; tests define the other
    answers. ``asked`` has every path."""

    def __init__(self) -> None:
        self.newest, self.oldest = "1.41", "1.12"
        self.swarm = "inactive"
        self.info: dict[str, object] = {}
        self.handlers: dict[str, Handler] = {}
        self.asked: list[str] = []

    async def answer(self, request: web.Request) -> web.StreamResponse:
        self.asked.append(request.path)
        version, _, rest = request.path.lstrip("/").partition("/")
        path = rest if version.startswith("v1.") else request.path.lstrip("/")
        if path == "images/json":
            return web.json_response([])
        if request.query.get("name") == LOG_PROBE or path.startswith(f"containers/{LOG_PROBE}"):
            return web.json_response({"Id": LOG_PROBE, "HostConfig": {"LogConfig": {"Type": "json-file"}}})
        for start, handler in self.handlers.items():
            if path.startswith(start):
                return await handler(request)
        if path == "version":
            return web.json_response({"ApiVersion": self.newest, "MinAPIVersion": self.oldest})
        if path == "info":
            info = {"Swarm": {"LocalNodeState": self.swarm}, "NCPU": 2, "Labels": ["a=b"], **self.info}
            return web.json_response(info)
        return web.json_response({"message": f"No such thing: {path}"}, status=404)


def refuses(status: int, message: str) -> Handler:
    async def handler(_request: web.Request) -> web.StreamResponse:
        return web.json_response({"message": message}, status=status)

    return handler


@pytest.fixture
async def fake(tmp_path: Path) -> AsyncIterator[FakeHttpEngine]:
    fake = FakeHttpEngine()
    app = web.Application()
    app.router.add_route("*", "/{path:.*}", fake.answer)
    runner = web.AppRunner(app, access_log=None, shutdown_timeout=0.1)
    await runner.setup()
    await web.UnixSite(runner, str(tmp_path / "engine.sock")).start()
    yield fake
    await runner.cleanup()


@pytest.fixture
async def engine(
    fake: FakeHttpEngine, tmp_path: Path, request: pytest.FixtureRequest
) -> AsyncIterator[DockerEngine]:
    """Its parameter is the timeouts with pulls."""
    engine = DockerEngine(f"unix://{tmp_path}/engine.sock", timeouts=getattr(request, "param", PullTimeouts()))
    yield engine
    await engine.close()


async def test_the_doctor_notes_dockers_own_swarm_and_goes_on(fake: FakeHttpEngine, tmp_path: Path) -> None:
    fake.swarm = "active"
    facts = await gather._engine(f"unix://{tmp_path}/engine.sock")
    assert "part of Docker's own swarm" in facts.error


async def test_dockers_own_swarm_is_noticed(engine: DockerEngine, fake: FakeHttpEngine) -> None:
    await engine.check_usable()
    fake.swarm = "active"
    with pytest.raises(NativeSwarmActive, match="pyswarm swarm create --move-in"):
        await engine.check_usable()


@pytest.mark.parametrize(
    ("newest", "oldest", "spoken"),
    [("1.41", "1.12", "v1.41"), ("1.50", "1.24", "v1.46"), ("1.60", "1.50", "v1.50")],
)
async def test_the_agent_uses_an_api_version_that_the_engine_supports(
    engine: DockerEngine, fake: FakeHttpEngine, newest: str, oldest: str, spoken: str
) -> None:
    fake.newest, fake.oldest = newest, oldest
    description = await engine.describe()
    assert fake.asked[-1] == f"/{spoken}/info"
    assert description.engine.labels == {"a": "b"}
    assert description.engine.api_version == spoken.removeprefix("v")


async def test_other_calls_keep_their_api_version_while_the_engine_is_asked_for_its_versions(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    fake.newest, fake.oldest = "1.50", "1.24"
    await engine.describe()
    asked, answered = asyncio.Event(), asyncio.Event()

    async def version(_request: web.Request) -> web.StreamResponse:
        asked.set()
        await answered.wait()
        return web.json_response({"ApiVersion": fake.newest, "MinAPIVersion": fake.oldest})

    fake.handlers = {"version": version}
    describing = asyncio.ensure_future(engine.describe())
    await asked.wait()
    async with asyncio.timeout(5):
        await engine.info()
    assert fake.asked[-1] == "/v1.46/info"
    answered.set()
    await describing


async def test_the_description_of_a_host_has_its_resources_and_plugins(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    fake.info = {
        "GenericResources": [
            {"NamedResourceSpec": {"Kind": "gpu", "Value": "g1"}},
            {"DiscreteResourceSpec": {"Kind": "slots", "Value": 4}},
            {},
        ],
        "Plugins": {"Volume": ["local"], "Network": None, "Authorization": ["x"], "Log": ["json-file"]},
        "LiveRestoreEnabled": True,
    }
    description = await engine.describe()
    assert description.resources.generic_resources == (
        GenericResource(named_resource_spec=NamedGenericResource(kind="gpu", value="g1")),
        GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="slots", value=4)),
    )
    assert description.engine.plugins == (
        PluginDescription(type="Volume", name="local"),
        PluginDescription(type="Log", name="json-file"),
    )
    assert description.engine.live_restore


@pytest.mark.parametrize("engine", [PullTimeouts(answer_s=0.2)], indirect=True)
async def test_a_pull_from_a_registry_that_does_not_answer_is_given_up(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    released = asyncio.Event()

    async def silent(_request: web.Request) -> web.StreamResponse:
        await released.wait()
        return web.Response()

    fake.handlers["images/create"] = silent
    async with asyncio.timeout(5):
        with pytest.raises(NoSuchImage) as caught:
            await engine.ensure_image("foo:latest")
    assert "foo:latest: no answer from the registry" in str(caught.value)
    released.set()


@pytest.mark.parametrize("engine", [PullTimeouts(2.0, 2.0, 2.0)], indirect=True)
async def test_a_slow_pull_that_progresses_is_not_given_up(engine: DockerEngine, fake: FakeHttpEngine) -> None:
    pulled = False

    async def slowly(request: web.Request) -> web.StreamResponse:
        nonlocal pulled
        response = web.StreamResponse()
        await response.prepare(request)
        for _ in range(25):  # longer than any of the limits
            await response.write(b'{"status": "downloading"}\n')
            await asyncio.sleep(0.1)
        pulled = True
        return response

    async def inspected(_request: web.Request) -> web.StreamResponse:
        return web.json_response({"Id": "i"} if pulled else {"message": "no"}, status=200 if pulled else 404)

    fake.handlers["images/create"] = slowly
    fake.handlers["images/"] = inspected
    await engine.ensure_image("foo:latest")
    assert pulled


@pytest.mark.parametrize("engine", [PullTimeouts(turn_s=0.6)], indirect=True)
async def test_a_pull_that_waited_too_long_for_its_turn_is_tried_again(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    released = asyncio.Event()

    async def waits(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        await response.write(
            b'{"id": "latest", "status": "Pulling from foo"}\n{"id": "a1", "status": "Waiting"}\n'
        )
        await released.wait()
        return response

    fake.handlers["images/create"] = waits
    async with asyncio.timeout(5):
        with pytest.raises(PullQueued, match="foo:latest waits to be pulled") as caught:
            await engine.ensure_image("foo:latest")
    assert caught.value.retryable
    released.set()


async def test_the_error_of_a_failed_pull_names_the_registrys_reason(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    async def breaks(_request: web.Request) -> web.StreamResponse:
        return web.Response(
            text='{"status": "pulling"}\n{"errorDetail": {"message": "denied"}, "error": "denied"}\n'
        )

    fake.handlers["images/create"] = breaks
    with pytest.raises(NoSuchImage) as caught:
        await engine.ensure_image("foo:latest")
    assert str(caught.value) == "No such image: foo:latest: denied"


async def test_registry_credentials_are_sent_to_the_registry_and_shown_nowhere_else(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    seen: list[tuple[str, str]] = []

    async def pull(request: web.Request) -> web.StreamResponse:
        seen.append((request.query["fromImage"], request.headers.get("X-Registry-Auth", "")))
        return web.Response(text='{"error": "denied"}\n')

    fake.handlers["images/create"] = pull
    auth = RegistryAuth(value="c2VjcmV0")
    digest = f"reg:5000/a@sha256:{'0' * 64}"
    for image, given in (("reg:5000/a", auth), ("a:1", NO_AUTH), (digest, auth)):
        with pytest.raises(NoSuchImage) as caught:
            await engine.ensure_image(image, given)
        assert "c2VjcmV0" not in str(caught.value)
    assert seen == [("reg:5000/a:latest", "c2VjcmV0"), ("a:1", ""), (digest, "c2VjcmV0")]


async def test_one_pull_serves_all_who_wait_for_it(engine: DockerEngine, fake: FakeHttpEngine) -> None:
    pulls = 0

    async def pull(_request: web.Request) -> web.StreamResponse:
        nonlocal pulls
        await asyncio.sleep(0.05)
        pulls += 1
        return web.Response(text='{"status": "done"}\n')

    async def inspected(_request: web.Request) -> web.StreamResponse:
        return web.json_response({"Id": "i"} if pulls else {"message": "no"}, status=200 if pulls else 404)

    fake.handlers["images/create"] = pull
    fake.handlers["images/"] = inspected
    await asyncio.gather(*(engine.ensure_image("foo:latest") for _ in range(5)))
    assert pulls == 1


async def test_an_engine_is_asked_only_for_what_can_be_an_image(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    async def inspected(_request: web.Request) -> web.StreamResponse:
        return web.json_response({"message": "no"}, status=404)

    fake.handlers["images/"] = inspected
    for name in ("a/../b", "a?b=c", f"sha256:{'0' * 64}"):
        assert await engine.image_store.find(name) is None
    assert len(set(fake.asked)) == 1


async def test_an_image_that_is_removed_meanwhile_is_pulled_again(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    """It is looked for once, not for every task."""
    there = True

    async def inspected(_request: web.Request) -> web.StreamResponse:
        return web.json_response({"Id": "i"} if there else {"message": "no"}, status=200 if there else 404)

    async def pull(_request: web.Request) -> web.StreamResponse:
        nonlocal there
        there = True
        return web.Response(text='{"status": "done"}\n')

    async def create(_request: web.Request) -> web.StreamResponse:
        found = web.json_response({"Id": "c1"}, status=201)
        return found if there else web.json_response({"message": "No such image: busybox"}, status=404)

    fake.handlers |= {"images/create": pull, "images/": inspected, "containers/create": create}
    task = a_task("n" * 25)
    image = task.spec.container_spec.image
    for _ in range(3):
        await engine.ensure_image(image)
    assert len(fake.asked) == 1

    there = False
    with pytest.raises(NoSuchImage):
        await engine.create(a_task("n" * 25, image="never:seen"), [], egress=True)
    await engine.ensure_image(image)
    with pytest.raises(ImageGone) as caught:
        await engine.create(task, [], egress=True)
    assert caught.value.retryable
    await engine.ensure_image(image)
    assert (await engine.create(task, [], egress=True)).id == "c1"


async def test_a_new_container_is_looked_at_only_for_options_that_the_kernel_may_lack(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    async def containers(request: web.Request) -> web.StreamResponse:
        if request.method == "POST":
            return web.json_response({"Id": "c1"}, status=201)
        name = task.container_name
        shown = {"Id": "c1", "Name": f"/{name}", "Config": {"Labels": task_labels(name)}}
        return web.json_response({**shown, "NetworkSettings": {"Networks": {}}})

    fake.handlers["containers/"] = containers
    task = a_task("n" * 25)
    await engine.create(a_task("m" * 25), [], egress=True)  # the first one also reads the engine's log settings
    fake.asked.clear()
    assert (await engine.create(task, [], egress=True)).id == "c1"
    assert len(fake.asked) == 1

    options = msgspec.structs.replace(task.spec.pyswarm, cpuset_cpus="0")
    task = msgspec.structs.replace(task, spec=msgspec.structs.replace(task.spec, pyswarm=options))
    with pytest.raises(EngineError, match="this node's kernel does not support cpuset-cpus"):
        await engine.create(task, [], egress=True)

    resources = msgspec.structs.replace(task.spec.resources, memory_swappiness=0)
    task = msgspec.structs.replace(task, spec=msgspec.structs.replace(a_task("n").spec, resources=resources))
    with pytest.raises(EngineError, match="cgroup v2 has no swappiness"):
        await engine.create(task, [], egress=True)
    fake.info["MemoryLimit"] = False
    assert (await engine.create(task, [], egress=True)).id == "c1"


@pytest.mark.parametrize(
    ("checks", "complaint"),
    [
        (
            [(0, "fine"), (1, "  0  0 --:--\r  0  0 --:--\ncurl: (7) Failed to connect\n")],
            "curl: (7) Failed to connect",
        ),
        ([(-1, "Health check exceeded timeout (1s)")], "Health check exceeded timeout (1s)"),
        ([(1, "refused"), (0, "fine")], ""),
        ([(1, " \n")], ""),
        ([], ""),
        (None, ""),
    ],
)
async def test_a_container_has_the_last_line_of_its_last_check_if_that_failed(
    engine: DockerEngine, fake: FakeHttpEngine, checks: list[tuple[int, str]] | None, complaint: str
) -> None:
    async def containers(_request: web.Request) -> web.StreamResponse:
        log = checks and [{"ExitCode": code, "Output": output} for code, output in checks]
        return web.json_response({"Id": "c1", "State": {"Health": {"Status": "unhealthy", "Log": log}}})

    fake.handlers["containers/"] = containers
    assert (await engine.inspect("web.1.x")).complaint == complaint


async def test_an_engine_that_shuts_down_counts_as_absent(engine: DockerEngine, fake: FakeHttpEngine) -> None:
    fake.handlers["containers/"] = refuses(503, "shutting down")
    with pytest.raises(EngineUnavailable):
        await engine.inspect("web.1.x")


async def test_a_pull_while_containerd_is_down_is_no_verdict_on_the_image(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    fake.handlers["images/create"] = refuses(
        503, 'connection error: desc = "transport: dial: timeout": unavailable'
    )
    with pytest.raises(EngineUnavailable):
        await engine.pull_image("web:1", NO_AUTH)


async def test_a_registry_that_shuts_down_is_no_outage_of_the_engine(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    fake.handlers["images/create"] = refuses(503, "error from registry: shutting down for maintenance")
    with pytest.raises(NoSuchImage):
        await engine.pull_image("web:1", NO_AUTH)


async def test_a_rate_limit_is_recognized_by_its_status(engine: DockerEngine, fake: FakeHttpEngine) -> None:
    for status, message in ((429, "error from registry: slow down"), (500, "asked again")):
        fake.handlers["images/create"] = refuses(status, message)
        with pytest.raises(NoSuchImage, match="slow down"):
            await engine.pull_image("web:1", NO_AUTH)


async def test_an_error_of_the_engine_is_passed_on_in_one_line(engine: DockerEngine, fake: FakeHttpEngine) -> None:
    fake.handlers["containers/"] = refuses(500, "OCI runtime\n create failed: why")
    with pytest.raises(EngineError, match=r"^OCI runtime create failed: why$") as caught:
        await engine.start("web.1.x")
    assert not caught.value.retryable


async def test_an_engine_whose_connection_breaks_counts_as_absent(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    async def cut(request: web.Request) -> web.StreamResponse:
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    fake.handlers["containers/"] = cut
    with pytest.raises(EngineUnavailable):
        await engine.create(a_task("n" * 25), [], egress=True)


async def test_a_container_whose_networks_cannot_be_connected_is_not_left_behind(
    engine: DockerEngine, fake: FakeHttpEngine
) -> None:
    task, removed = a_task("n" * 25), []

    async def containers(request: web.Request) -> web.StreamResponse:
        if request.method == "DELETE":
            removed.append(request.path)
            return web.Response(status=204)
        if request.method == "POST":
            return web.json_response({"Id": "c1"}, status=201)
        labels = {"com.docker.swarm.task.id": task.id}
        return web.json_response(
            {"Id": "c1", "Name": "/x", "Config": {"Labels": labels}, "NetworkSettings": {"Networks": {"app": {}}}}
        )

    fake.handlers["containers/"] = containers
    attachments = [Attachment(local(a_network(name)), "10.77.1.5") for name in ("app", "back")]
    with pytest.raises(EngineError, match="No such thing: networks/back"):
        await engine.create(task, attachments, egress=False)
    assert len(removed) == 1


async def test_the_network_that_leads_out_is_made_again_after_somebody_pruned_it(
    fake: FakeHttpEngine, engine: DockerEngine
) -> None:
    """A user's container is connected to it by the gateway, whose failure the agent does not see."""
    networks: list[dict[str, str]] = []

    async def create(request: web.Request) -> web.StreamResponse:
        networks.append({"Name": (await request.json())["Name"], "Id": "n1"})
        return web.json_response({"Id": "n1"}, status=201)

    async def listing(_request: web.Request) -> web.StreamResponse:
        return web.json_response(networks)

    fake.handlers = {"networks/create": create, "networks": listing}
    for _ in range(2):
        networks.clear()
        assert [await engine.ensure_egress()] == [network["Name"] for network in networks]


def endless(status: int) -> Handler:
    async def handler(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(status=status, headers={"Content-Type": "application/json"})
        await response.prepare(request)
        with suppress(ConnectionError):
            while True:
                await response.write(b" " * 1024**2)
        return response

    return handler


@pytest.mark.parametrize(("status", "message"), [(200, "larger than 64 MiB"), (500, "larger than 1 MiB")])
async def test_a_response_has_a_size_limit(
    engine: DockerEngine, fake: FakeHttpEngine, status: int, message: str
) -> None:
    fake.handlers["info"] = endless(status)
    with pytest.raises(EngineError, match=message):
        await engine.describe()


@pytest.mark.parametrize(("status", "message"), [(200, "line that is too long"), (500, "larger than 1 MiB")])
async def test_what_a_pull_quotes_of_a_registry_has_a_size_limit(
    engine: DockerEngine, fake: FakeHttpEngine, status: int, message: str
) -> None:
    fake.handlers["images/create"] = endless(status)
    with pytest.raises(EngineError, match=message):
        await engine.ensure_image("foo:latest")


@pytest.mark.parametrize("is_running", [False, True])
async def test_a_command_without_a_process_has_not_started(
    engine: DockerEngine, fake: FakeHttpEngine, is_running: bool
) -> None:
    async def inspect(_request: web.Request) -> web.StreamResponse:
        return web.json_response({"Running": is_running, "Pid": 0, "ExitCode": None, "ContainerID": "c"})

    fake.handlers["exec/"] = inspect
    with pytest.raises(Unavailable, match="has not started yet"):
        await engine.exec_process("e")


async def test_a_shutdown_stops_only_our_containers_and_all_at_once(fake: FakeHttpEngine, tmp_path: Path) -> None:
    names = [f"{DRILL_PREFIX}{number}" for number in range(101)]
    all_asked = asyncio.Barrier(len(names))

    async def listing(_request: web.Request) -> web.StreamResponse:
        listed = [*names, f"{DRILL_PREFIX}gone", "foreign"]
        labels = {DRILL_OBJECT_LABEL: ""}
        return web.json_response([{"Id": name, "Names": [f"/{name}"], "Labels": labels} for name in listed])

    async def stop(_request: web.Request) -> web.StreamResponse:
        await all_asked.wait()
        return web.Response(status=204)

    fake.handlers = {"containers/json": listing, **{f"containers/{name}/stop": stop for name in names}}
    async with asyncio.timeout(30):
        await stop_containers(f"unix://{tmp_path}/engine.sock")
    assert sum(path.endswith("/stop") for path in fake.asked) == len(names) + 1


@pytest.mark.parametrize("body", [b'{"error": "denied"}', b'{"message": null, "by": "denied"}', b'["denied\xff"]'])
async def test_an_error_in_another_form_is_a_refusal(
    engine: DockerEngine, fake: FakeHttpEngine, body: bytes
) -> None:
    async def denies(_request: web.Request) -> web.StreamResponse:
        return web.Response(body=body, status=403, content_type="application/json")

    fake.handlers["info"] = denies
    with pytest.raises(EngineError, match="denied") as refusal:
        await engine.check_usable()
    assert not refusal.value.retryable


@pytest.mark.parametrize(
    ("status", "answer", "lookup"),
    [
        (200, {"Descriptor": {"digest": "sha256:1"}}, TagLookup(digest="sha256:1")),
        (401, {"message": "unauthorized: no"}, TagLookup(error="unauthorized: no", is_refused=True)),
        (
            500,
            {"message": "toomanyrequests: wait"},
            TagLookup(error="toomanyrequests: wait", is_rate_limited=True),
        ),
        (429, {"message": "wait"}, TagLookup(error="wait", is_rate_limited=True)),
    ],
)
async def test_a_tag_is_looked_up_with_the_given_credentials(
    engine: DockerEngine, fake: FakeHttpEngine, status: int, answer: object, lookup: TagLookup
) -> None:
    async def distribution(request: web.Request) -> web.Response:
        assert request.headers["X-Registry-Auth"] == "password"
        return web.json_response(answer, status=status)

    fake.handlers["distribution/web:1/json"] = distribution
    assert await engine.look_up_tag("web:1", RegistryAuth("password")) == lookup


@pytest.mark.parametrize(
    ("error", "tried"),
    [
        ("unauthorized: authentication required", ["own", "swarm"]),
        ("denied: the token has expired", ["own", "swarm"]),
        ("manifest unknown", ["own"]),
        ("toomanyrequests: wait", ["own"]),
    ],
)
async def test_only_refused_credentials_are_followed_by_their_fallback(
    engine: DockerEngine, fake: FakeHttpEngine, error: str, tried: list[str]
) -> None:
    seen = []

    async def answer(request: web.Request) -> web.Response:
        seen.append(request.headers["X-Registry-Auth"])
        if seen[-1] == "own":
            return web.json_response({"message": error}, status=500)
        return web.json_response({"Descriptor": {"digest": "sha256:1"}})

    fake.handlers["distribution/web:1/json"] = fake.handlers["images/create"] = answer
    auth = RegistryAuth("own", fallback="swarm")
    assert bool((await engine.look_up_tag("web:1", auth)).digest) == ("swarm" in tried)
    with nullcontext() if "swarm" in tried else pytest.raises(NoSuchImage):
        await engine.pull_image("web:1", auth)
    assert seen == tried * 2
