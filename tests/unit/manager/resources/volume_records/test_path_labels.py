"""Which paths a service's label gives it, and that the label alone runs no job again."""

import pytest
from msgspec.structs import replace

from pyswarm.common.docker.labels import HOST_LABEL
from pyswarm.common.docker.recorded_paths import PATHS_LABEL, PathUse, encode_paths
from pyswarm.common.types import ServiceSpec, TaskSpec
from pyswarm.common.types.service import Placement
from pyswarm.common.volumes.names import on_host, split_ref
from pyswarm.manager.resources.volume_records.paths import recordable
from pyswarm.manager.resources.volume_records.pins import only_unpins

LABEL = encode_paths({"/srv/a": PathUse()})


@pytest.mark.parametrize(("host", "name"), [("h1", "data"), ("h1", "/srv/a:b"), ("", "/srv/a:/b"), ("", "data")])
def test_a_reference_is_split_as_it_was_joined(host: str, name: str) -> None:
    assert split_ref(on_host(host, name)) == (host, name)


@pytest.mark.parametrize(
    "label",
    [
        "",
        "[]",
        '{"/srv/a": 1}',
        '{"srv": {}}',
        '{"/srv/../etc": {}}',
        '{"/etc": {}}',
        '{"/mnt/a": {"share": "n:/"}}',
    ],
)
def test_a_label_records_nothing_malformed_or_left_out(label: str) -> None:
    assert recordable(label) == {}


@pytest.mark.parametrize("is_pinned", [False, True])
def test_naming_the_paths_of_a_job_is_no_update(is_pinned: bool) -> None:
    pin, new = "node.hostname==h1", ServiceSpec(labels={PATHS_LABEL: LABEL})
    pinned = ServiceSpec(labels={HOST_LABEL: pin}, task_template=TaskSpec(placement=Placement(constraints=(pin,))))
    present = pinned if is_pinned else ServiceSpec()
    assert only_unpins(new, present)
    assert not only_unpins(replace(new, task_template=TaskSpec(force_update=1)), present)
