"""An operator of one stack sees and cancels only that stack's long operations."""

import time
from functools import partial
from pathlib import Path

from support.stack_world import MINE, labels, stack_world

from pyswarm.common.types import Object
from pyswarm.common.types.operation import OperationSpec
from pyswarm.manager.volume_data.operations import steps


async def test_operations_of_other_stacks_do_not_exist_for_an_operator(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        await world.reset()
        paths = []
        for kind, stack in (("backup", MINE), ("move", MINE), ("backup", "blog")):
            spec = OperationSpec(kind=kind, name=f"h1/{stack}_data", labels=labels(stack))
            op = await world.store.update(partial(steps.begin, spec=spec, data=Object(), step="copying"))
            paths.append(f"/pyswarm/operations/{op.id[:12]}")
        listed = (await world.operator("GET", "/pyswarm/operations")).json
        assert [op["Name"] for op in listed] == [f"h1/{MINE}_data"] * 2
        assert [(await world.operator("GET", path)).status for path in paths] == [200, 200, 404]
        assert [(await world.operator("POST", f"{path}/cancel")).status for path in paths] == [200, 403, 404]
        assert (await world.operator("POST", f"/pyswarm/volumes/{MINE}_data/move?to=h2")).status == 403
        query = f'since={world.since_s}&until={time.time()}&filters={{"type":["operation"]}}'
        events = (await world.operator("GET", f"/events?{query}")).text
        assert (events.count('"Action":"create"'), "blog" in events) == (2, False)
