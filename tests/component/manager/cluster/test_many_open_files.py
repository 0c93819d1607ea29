"""A manager, with gRPC, aiohttp and PySyncObj, does not depend on select()."""

from pathlib import Path

from support.descriptors import low_descriptors_taken
from support.whole_manager import whole_manager


async def test_a_manager_leads_and_admits_a_node_above_the_limit_of_select(tmp_path: Path) -> None:
    with low_descriptors_taken():
        async with whole_manager(tmp_path) as manager:
            assert (await manager.join("worker")).cluster_id == manager.cluster.id
