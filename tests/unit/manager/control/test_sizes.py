"""How much a service may have, and that a damaged or huge spec is refused quickly and in little memory."""

import json
import resource
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
from fuzz.samples import SERVICE
from msgspec.structs import replace

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import (
    ClusterSpec,
    ContainerSpec,
    NetworkAttachmentConfig,
    PlacementPreference,
    Policy,
    ServiceSpec,
    TaskSpec,
)
from pyswarm.common.types.container import Driver
from pyswarm.gateway.docker_json import fields, specs
from pyswarm.manager.control.validate import size
from pyswarm.manager.control.validate import specs as validate
from pyswarm.manager.control.validate.size import MAX_SPEC_BYTES, check_amounts

TESTS = Path(__file__).parents[3]
#: The largest body that the API takes.
BODY_BYTES = 4 * 1024 * 1024
#: Ten times what the worst takes on a quiet machine; what grows with the square of the size takes minutes.
LIMIT_S = 10.0
MEMORY_BYTES = 400 * 1024 * 1024


NGINX = ContainerSpec(image="nginx")


def spec(container: ContainerSpec = NGINX, **template: Any) -> ServiceSpec:
    return ServiceSpec(name="web", task_template=TaskSpec(container_spec=container, **template))


@pytest.mark.parametrize(
    ("given", "message"),
    [
        (spec(ContainerSpec(image="nginx", env=("A=" + "x" * MAX_SPEC_BYTES,))), "at most 655360 are allowed"),
        (
            spec(ContainerSpec(image="nginx", env=("A=1",) * 10_001)),
            "10001 environment variables are given, at most",
        ),
        (spec(ContainerSpec(image="nginx", args=("a",) * 10_001)), "10001 arguments are given, at most 10000"),
        (spec(networks=(NetworkAttachmentConfig(target="a"),) * 1001), "1001 networks are given, at most 1000"),
        (
            spec(networks=(NetworkAttachmentConfig(target="a", aliases=("b",) * 501),) * 2),
            "1002 network aliases are given, at most 1000",
        ),
    ],
)
def test_more_than_a_service_may_have_is_refused_with_the_limit(given: ServiceSpec, message: str) -> None:
    with pytest.raises(InvalidArgument, match=message):
        validate.check_service(given)


def test_a_service_may_have_far_more_than_people_use() -> None:
    env = tuple(f"VARIABLE_{number}={'x' * 100}" for number in range(3000))
    networks = tuple(NetworkAttachmentConfig(target=f"n{number}", aliases=("www",)) for number in range(500))
    validate.check_service(spec(ContainerSpec(image="nginx", env=env), networks=networks))


def test_a_spec_of_the_largest_size_can_also_be_changed() -> None:
    # The record of a change has two specs, and credentials for each.
    from pyswarm.manager.consensus.state.transaction import MAX_RECORD_BYTES
    from pyswarm.manager.control.service_credentials import MAX_AUTH_CHARS

    assert 2 * (MAX_SPEC_BYTES + MAX_AUTH_CHARS) + 50_000 < MAX_RECORD_BYTES


def test_the_swarms_log_driver_fits_into_each_task() -> None:
    driver = Driver(name="local", options={"tag": "x" * 64 * 1024})
    with pytest.raises(InvalidArgument, match="at most 65536 are allowed"):
        size.check_log_driver(ClusterSpec(log_driver=driver))


def test_preferences_and_constraints_of_a_policy_are_limited() -> None:
    preferences = (PlacementPreference(),) * (size.MAX_PREFERENCES + 1)
    with pytest.raises(InvalidArgument, match="101 placement preferences are given, at most 100"):
        check_amounts(spec(placement=replace(spec().task_template.placement, preferences=preferences)))
    with pytest.raises(InvalidArgument, match="101 constraints are given, at most 100"):
        validate._check_policy(Policy(nodes={"device": ("node.role==worker",) * 101}))


# -- the worst bodies ------------------------------------------------------------------------------------------


def body(**container: Any) -> bytes:
    """A service whose container has these settings."""
    return json.dumps({"Name": "a", "TaskTemplate": {"ContainerSpec": {"Image": "nginx", **container}}}).encode()


def filled(unit: str, around: tuple[str, str] = ('{"a":[', "]}")) -> bytes:
    """JSON of the largest size with the same value again and again."""
    count = (BODY_BYTES - 100) // (len(unit) + 1)
    return (around[0] + ",".join([unit] * count) + around[1]).encode()


WORST = {
    "empty-lists": filled("[]"),
    "empty-objects": filled("{}"),
    "nested": b'{"a":' + b"[" * 1000 + b"]" * 1000 + b"}",
    "numbers": filled("1"),
    "variables": body(Env=["A=1"] * 600_000),
    "templates": body(Env=["A={{.Node.ID}}"] * 9_999),
    "long-template": body(Env=["A=" + "{{.Node.ID}}" * 40_000]),
    "one-long-action": body(Env=["A={{print " + '"a" ' * 150_000 + "}}"]),
    "labels-in-templates": json.dumps(
        {
            **SERVICE,
            "Labels": {f"label{number}": "x" * 50 for number in range(1000)},
            "TaskTemplate": {"ContainerSpec": {"Image": "a", "Env": ["A={{.Service.Labels}}"] * 9_999}},
        }
    ).encode(),
    "loops": body(Env=["A={{range .Service.Labels}}x{{end}}"] * 9_999),
    "variables-in-templates": body(Env=["A=" + "{{$a := 1}}" * 4_000 + "{{$a}}" * 4_000] * 3),
    "mounts": body(Mounts=[{"Type": "tmpfs", "Target": f"/{number}"} for number in range(60_000)]),
    "secrets": body(
        Secrets=[{"File": {"Name": f"{n}"}, "SecretID": "a", "SecretName": "a"} for n in range(40_000)]
    ),
    "hosts": body(Hosts=["10.0.0.1 " + "a " * 300_000]),
    "image": body(Image="a/" * 300_000),
    "domains": body(DNSConfig={"Search": ["a" * 250 + "!"] * 2_500}),
}


def create(data: bytes) -> str:
    """The way of a body up to the store; returns the refusal."""
    try:
        validate.check_service(specs.service_spec(fields.decode_json(data)))
    except InvalidArgument as exc:
        return str(exc)
    return ""


@pytest.mark.parametrize("name", WORST)
def test_the_worst_bodies_are_judged_quickly(name: str) -> None:
    assert len(WORST[name]) <= BODY_BYTES + 1024 * 1024
    began_s = time.thread_time()
    refusal = create(WORST[name])
    assert time.thread_time() - began_s < LIMIT_S
    assert "\n" not in refusal
    assert len(refusal) < 1000


def test_the_worst_bodies_take_little_memory() -> None:
    code = (
        "import resource, sys; sys.path.insert(0, sys.argv[1])\n"
        "from unit.manager.control import test_sizes as t\n"
        "t.cap()\n"
        "for data in t.WORST.values(): t.create(data)\n"
    )
    subprocess.run([sys.executable, "-c", code, str(TESTS)], check=True, timeout=120)


def cap() -> None:
    """Limits the memory of this process to a little more than it has."""
    pages = int(Path("/proc/self/statm").read_text().split()[0])
    limit = pages * resource.getpagesize() + MEMORY_BYTES
    resource.setrlimit(resource.RLIMIT_AS, (limit, limit))
