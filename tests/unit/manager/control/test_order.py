"""Lists that a client sends back in another order."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from pyswarm.common.types import (
    ConfigReference,
    ContainerSpec,
    EndpointSpec,
    FileTarget,
    Mount,
    PortConfig,
    SecretReference,
    ServiceSpec,
    TaskSpec,
    Ulimit,
)
from pyswarm.manager.control.order import in_order_of


def mounts(*targets: str) -> tuple[Mount, ...]:
    return tuple(Mount(type="tmpfs", target=target) for target in targets)


def secrets(*names: str) -> tuple[SecretReference, ...]:
    return tuple(SecretReference(file=FileTarget(name=name), secret_id=f"id-{name}") for name in names)


def configs(*names: str) -> tuple[ConfigReference, ...]:
    return tuple(ConfigReference(file=FileTarget(name=name), config_id=f"id-{name}") for name in names)


def ulimits(*names: str) -> tuple[Ulimit, ...]:
    return tuple(Ulimit(name=name, soft=1, hard=2) for name in names)


def words(*names: str) -> tuple[str, ...]:
    return names


def containing(**fields: object) -> ServiceSpec:
    container = ContainerSpec(image="a", **fields)  # type: ignore[arg-type]
    return ServiceSpec(name="web", task_template=TaskSpec(container_spec=container))


@pytest.mark.parametrize(
    ("name", "make"),
    [
        ("mounts", mounts),
        ("secrets", secrets),
        ("configs", configs),
        ("ulimits", ulimits),
        ("capability_add", words),
        ("capability_drop", words),
        ("groups", words),
    ],
)
def test_a_list_that_is_only_sorted_differently_is_no_change(
    name: str, make: Callable[..., tuple[object, ...]]
) -> None:
    present = containing(**{name: make("/b", "/a", "/c")})
    labelled = replace(containing(**{name: make("/a", "/b", "/c")}), labels={"x": "y"})
    assert in_order_of(present, labelled) == replace(present, labels={"x": "y"})
    for entries in (("/a", "/b"), ("/a", "/b", "/d"), ("/a", "/b", "/c", "/d"), ("/a", "/a", "/b", "/c"), ()):
        other = containing(**{name: make(*entries)})
        assert in_order_of(present, other) == other


def test_every_field_of_an_entry_is_compared() -> None:
    present = containing(ulimits=(Ulimit(name="nofile", soft=1, hard=2), Ulimit(name="core", soft=1, hard=2)))
    other = containing(ulimits=(Ulimit(name="core", soft=1, hard=2), Ulimit(name="nofile", soft=1, hard=3)))
    assert in_order_of(present, other) == other


@pytest.mark.parametrize("name", ["env", "args", "hosts"])
def test_lists_whose_order_has_an_effect_are_not_sorted(name: str) -> None:
    other = containing(**{name: ("a", "b")})
    assert in_order_of(containing(**{name: ("b", "a")}), other) == other


def test_the_order_of_published_ports_has_no_effect() -> None:
    web, tls = PortConfig(target_port=80, published_port=80), PortConfig(target_port=443, published_port=443)

    def publishing(*ports: PortConfig) -> ServiceSpec:
        return ServiceSpec(name="web", endpoint_spec=EndpointSpec(ports=ports))

    assert in_order_of(publishing(web, tls), publishing(tls, web)) == publishing(web, tls)
    for other in (publishing(tls), publishing(tls, replace(web, published_port=81)), ServiceSpec(name="web")):
        assert in_order_of(publishing(web, tls), other) == other
