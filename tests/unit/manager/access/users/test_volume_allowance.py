"""The space that a user who is limited to a stack may reserve."""

import pytest
from msgspec.structs import replace
from support.sized_volumes import sized_spec

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import PermissionDenied
from pyswarm.common.types import Node, Service, ServiceExtras, ServiceSpec, User, Volume, VolumeSpec, timestamp
from pyswarm.common.types.volume import VolumeSettings
from pyswarm.common.volumes.settings import GIB
from pyswarm.manager.access.users import check_object
from pyswarm.manager.consensus.state import Transaction
from pyswarm.manager.consensus.state.view import LiveView
from pyswarm.manager.resources.volume_records.managed import with_managed_mounts

ANN = User(name="ann", role="operator", stacks=("shop",), volume_allowance_bytes=10 * GIB)
PER_SLOT = "shop_data-{{.Task.Slot}}"


def check(spec: ServiceSpec, *volumes: tuple[str, int], before: ServiceSpec | None = None) -> None:
    """Checks a change of a service of the stack, in a swarm of three nodes that has these volumes, in GiB."""
    tx = Transaction(LiveView(), timestamp(0))
    for number in range(3):
        tx.create(Node(id=f"n{number}"))
    for name, size in volumes:
        settings = VolumeSettings(size_bytes=size * GIB)
        tx.create(Volume(id=name, spec=VolumeSpec(name=name), node_id="n0", settings=settings))

    def stored(given: ServiceSpec) -> Service:
        service = Service(id="s", spec=replace(given, labels={STACK_LABEL: "shop"}))
        return with_managed_mounts(service, None)

    tx.create(stored(spec))
    check_object(ANN, stored(before) if before is not None else None, stored(spec), tx.view)


@pytest.mark.parametrize(
    ("spec", "total"),
    [
        (sized_spec("shop_db", 1, "shop_data", size="11G"), "11GiB"),
        (sized_spec("shop_db", 1, "shop_data", size="6G", standby="1"), "12GiB"),
        (sized_spec("shop_db", 9, "shop_data", size="4G"), "12GiB"),
        (sized_spec("shop_db", 11, PER_SLOT, size="1G"), "11GiB"),
        (sized_spec("shop_db", 1024, PER_SLOT, size="1G"), "1TiB"),
        (replace(sized_spec("shop_db", 1, "shop_data", size="4G"), pyswarm=ServiceExtras(volume_placement="free")),
         "12GiB"),
    ],
)  # fmt: skip
def test_all_volumes_that_a_service_may_get_count(spec: ServiceSpec, total: str) -> None:
    with pytest.raises(PermissionDenied, match=f"stack shop would have {total}, and user ann has an allowance of"):
        check(spec)


def test_the_stacks_volumes_count_once_even_without_a_service() -> None:
    spec = sized_spec("shop_db", 1, "shop_data", size="6G")
    check(spec, ("shop_data", 6), ("shop_old", 4), ("blog_data", 50))
    with pytest.raises(PermissionDenied, match="would have 11GiB"):
        check(spec, ("shop_old", 5))


def test_a_service_above_the_allowance_can_change_but_not_grow() -> None:
    large = sized_spec("shop_db", 3, PER_SLOT, size="20G")
    check(sized_spec("shop_db", 2, PER_SLOT, size="20G"), before=large)
    with pytest.raises(PermissionDenied, match="would have 80GiB"):
        check(sized_spec("shop_db", 4, PER_SLOT, size="20G"), before=large)
