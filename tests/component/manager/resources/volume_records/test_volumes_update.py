"""``volume update`` through real managers and agents over loopback."""

import asyncio

import pytest
from msgspec.structs import replace
from support.managers import TestCluster
from support.sized_volumes import sized_spec
from support.virtual_clock import VirtualClock
from support.volume_hosts import running

from pyswarm.common.compatibility.formats import NEWEST_FORMAT
from pyswarm.common.compatibility.node_formats import with_format
from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied
from pyswarm.common.security.csr import new_key_and_request
from pyswarm.common.security.origin import ORIGIN, Origin
from pyswarm.common.types import User
from pyswarm.manager.access.users import UserActions
from pyswarm.proto.control import calls
from pyswarm.proto.v1 import control_pb2 as pb


async def update(cluster: TestCluster, ref: str, **settings: str) -> None:
    await cluster.client().call(calls.UPDATE_VOLUME, pb.UpdateVolumeRequest(ref=ref, settings=settings))


async def test_what_cannot_get_a_size_is_refused() -> None:
    async with running(2) as (cluster, (one, two)):
        one.has("data")
        two.has("data")
        one.has("share", options={"type": "nfs", "device": ":/export"})
        with pytest.raises(InvalidArgument, match=r"^volume data is on 2 nodes \(h1, h2\): name one as h1/data$"):
            await update(cluster, "data", size="1G")
        with pytest.raises(InvalidArgument, match="kept by its driver"):
            await update(cluster, "share", size="1G")
        with pytest.raises(InvalidArgument, match='a volume has no setting "colour"'):
            await update(cluster, "h1/data", colour="red")
        with pytest.raises(
            InvalidArgument, match=r"without a size: .* 'pyswarm volume update h\d/data --size 1G'"
        ):
            await cluster.client().create_service(sized_spec("new", size="1G"))


async def test_an_update_with_the_present_settings_is_not_audited() -> None:
    async with running(1) as (cluster, (host,)):
        host.has("data")
        await update(cluster, "data", fs="btrfs")
        audited = await cluster.client().read_audit({"type": ["volume"]})
        await update(cluster, "data", fs="btrfs")
        assert await cluster.client().read_audit({"type": ["volume"]}) == audited != []


async def test_a_volume_that_its_node_has_lost_is_listed_until_it_is_given_up() -> None:
    async with running(1) as (cluster, (host,)):
        host.has("data")
        await update(cluster, "data", fs="btrfs")
        host.engine.stored.clear()
        (lost,) = await cluster.client().list_volumes()
        assert lost.usage is not None
        assert lost.usage.problem.startswith("volume data is missing on h1: it has no standby or backup")
        (record,) = cluster.store.view.volumes.values()
        await cluster.store.update(lambda tx: tx.update(replace(record, is_missing=True)))
        with pytest.raises(FailedPrecondition, match=r"cannot get a size, .* 'pyswarm volume rm h1/data'"):
            await update(cluster, "data", size="1G")
        await cluster.client().remove_volume("data")
        assert not await cluster.client().list_volumes()


async def test_a_limited_user_reaches_only_the_stacks_volumes_up_to_the_allowance() -> None:
    async with running(1) as (cluster, (host,)):
        host.has("shop_eu_data", labels={STACK_LABEL: "shop_eu"})
        host.has("shop_data", labels={STACK_LABEL: "shop"})
        ann = User(name="ann", role="operator", stacks=("shop",))
        made = await UserActions(cluster.store, VirtualClock()).create(ann, new_key_and_request()[1])
        assert made.user is not None
        token = ORIGIN.set(Origin("user ann", "", made.user.certificate))
        try:
            assert [volume.name for volume in await cluster.client().list_volumes()] == ["shop_data"]
            with pytest.raises(NotFound, match=r"^get h1/shop_eu_data: no such volume$"):
                await update(cluster, "h1/shop_eu_data", size="1G")
            with pytest.raises(PermissionDenied, match="would have 11GiB, and user ann has an allowance of 10GiB"):
                await update(cluster, "shop_data", size="11G")
        finally:
            ORIGIN.reset(token)


async def test_a_running_conversion_counts_towards_the_allowance_and_keeps_its_settings() -> None:
    async with running(1) as (cluster, (host,)):
        host.has("shop_a", "shop_b", labels={STACK_LABEL: "shop"})
        (node,) = cluster.store.view.nodes.values()
        upgraded = replace(node, description=with_format(node.description, NEWEST_FORMAT))
        await cluster.store.update(lambda tx: tx.update(upgraded))
        ann = User(name="ann", role="operator", stacks=("shop",))
        made = await UserActions(cluster.store, VirtualClock()).create(ann, new_key_and_request()[1])
        assert made.user is not None
        token = ORIGIN.set(Origin("user ann", "", made.user.certificate))
        try:
            both = (update(cluster, name, size="6G") for name in ("shop_a", "shop_b"))
            (refusal,) = filter(None, await asyncio.gather(*both, return_exceptions=True))
        finally:
            ORIGIN.reset(token)
        assert "would have 12GiB" in str(refusal)
        (conversion,) = cluster.store.view.operations.values()
        with pytest.raises(FailedPrecondition, match=r"the conversion of h1/shop_. is in progress"):
            await update(cluster, conversion.spec.name, **{"backup-keep": "3"})
