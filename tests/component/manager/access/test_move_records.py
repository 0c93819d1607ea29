"""Who may read and write the record of a project that has moved in, and ask for other containers."""

import json
from pathlib import Path

from support.stack_world import MINE, file_spec, stack_world

from pyswarm.common.docker.labels import MOVED_IN_LABEL, PROJECT_LABEL, STACK_LABEL


async def test_an_operator_reads_the_record_of_their_project_and_changes_none(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        await world.reset()
        for project in (MINE, "blog"):
            record = {**file_spec(f"{project}_record", project, "{}"), "Labels": {MOVED_IN_LABEL: project}}
            assert (await world.admin("POST", "/configs/create", record)).status == 201
        found = await world.operator("GET", f"/configs?filters={json.dumps({'label': [MOVED_IN_LABEL]})}")
        assert [config["Spec"]["Name"] for config in found.json] == [f"{MINE}_record"]
        assert (await world.operator("DELETE", f"/configs/{MINE}_record")).status == 403
        forged = file_spec(f"{MINE}_forged", MINE, "{}")
        forged["Labels"][MOVED_IN_LABEL] = MINE
        assert (await world.operator("POST", "/configs/create", forged)).status == 403
        for query, status in (({}, 403), ({"Project": "blog"}, 403), ({"Project": MINE}, 200)):
            assert (await world.operator("POST", "/pyswarm/stacks/foreign", query)).status == status


async def test_a_spec_from_before_the_move_is_refused(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        await world.reset()

        async def refusal(labels: dict[str, str]) -> str:
            spec = {"Name": f"{MINE}_new", "Labels": labels, "TaskTemplate": {"ContainerSpec": {"Image": "db"}}}
            answer = await world.operator("POST", "/pyswarm/stacks/check", {"Services": [spec]})
            assert answer.status == 200
            return str((answer.json or {}).get("Message", ""))

        labels = {STACK_LABEL: MINE, PROJECT_LABEL: MINE}
        assert not await refusal(labels)
        record = {**file_spec(f"{MINE}_record", MINE, "{}"), "Labels": {MOVED_IN_LABEL: MINE}}
        await world.admin("POST", "/configs/create", record)
        assert "has moved in, and would lack its data" in await refusal(labels)
        assert not await refusal({**labels, MOVED_IN_LABEL: MINE})
