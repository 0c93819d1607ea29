"""What a node reports of a container's image, and how that is stored."""

from pathlib import Path
from typing import Any

import msgspec
import pytest
from support.encodings import is_encoded_as

from pyswarm.agent.engine.container_info import info_of
from pyswarm.agent.tasks.traits import registry_digests, traits_of
from pyswarm.common.docker.labels import IMAGE_VOLUMES_LABEL
from pyswarm.common.types import ContainerSpec, Mount, Task, TaskSpec, TaskStatus
from pyswarm.common.types.task import ContainerTraits
from pyswarm.manager.consensus.state import entry

GOLDEN = Path(__file__).parents[3] / "golden" / "state" / "container_traits_v4.hex"
STORED = Task(id="t", status=TaskStatus(traits=ContainerTraits(has_checked_port=True, has_image_volume=True)))
PORT: dict[str, Any] = {"ExposedPorts": {"53/udp": {}}}
CHECK = {"Healthcheck": {"Test": ["CMD", "true"]}}


@pytest.mark.parametrize(
    ("config", "expected"),
    [(PORT | CHECK, True), (PORT, False), (CHECK, False), (PORT | {"Healthcheck": {"Test": ["NONE"]}}, False)],
)
def test_a_port_counts_together_with_a_health_check(config: dict[str, Any], expected: bool) -> None:
    assert traits_of(Task(id="t"), info_of({"Config": config})).has_checked_port is expected


def test_a_volume_is_the_images_unless_the_spec_names_it_or_calls_it_a_cache() -> None:
    container = info_of({"Mounts": [{"Destination": "/data", "Name": "abc"}]})
    mounted = TaskSpec(container_spec=ContainerSpec(mounts=(Mount(type="volume", target="/data/"),)))
    tasks = (Task(id="t"), Task(id="t", spec=mounted), Task(id="t", service_labels={IMAGE_VOLUMES_LABEL: "cache"}))
    assert [traits_of(task, container).has_image_volume for task in tasks] == [True, False, False]


def test_the_encoding_has_not_changed() -> None:
    golden = GOLDEN.read_text().strip()
    assert is_encoded_as(entry.encode_object(STORED), golden)
    assert entry.decode_object(entry.kind_of(STORED), msgspec.Raw(bytes.fromhex(golden))) == STORED


@pytest.mark.parametrize(("image_key", "digests"), [("", ("pulled", "own-id")), ("key", ("pulled",))])
def test_only_the_digests_of_the_tasks_repository_are_reported(image_key: str, digests: tuple[str, ...]) -> None:
    named = {"pulled": f"sha256:{'a' * 64}", "own-id": f"sha256:{'b' * 64}"}
    task = Task(id="t", spec=TaskSpec(container_spec=ContainerSpec(image="web:1")), image_key=image_key)
    references = [f"other@sha256:{'c' * 64}", *(f"docker.io/library/web@{digest}" for digest in named.values())]
    assert registry_digests(task, named["own-id"], references) == tuple(named[name] for name in digests)
