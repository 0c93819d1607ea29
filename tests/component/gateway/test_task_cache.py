"""All users' lists of tasks share one cache, and each user still sees only that user's part."""

import asyncio
from pathlib import Path
from typing import Any

import pytest
from docker.types import ContainerSpec, TaskTemplate
from requests import RequestException
from support.control import put_task
from support.user_api import serving_users

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.ids import new_id
from pyswarm.common.types import Task, TaskNetwork


async def networks_by_task(client: Any) -> dict[str, list[str]]:
    return {
        task["Pyswarm"]["Name"]: [entry["Network"]["Spec"]["Name"] for entry in task["NetworksAttachments"]]
        for task in await asyncio.to_thread(client.tasks)
    }


async def test_what_an_admin_has_listed_is_not_shown_to_other_users(tmp_path: Path) -> None:
    async with serving_users(tmp_path) as api:
        root = api.client(await api.new_user("root", "admin"))
        ann = api.client(await api.new_user("ann", "viewer", "--stack", "shop"))
        networks = []
        for stack in ("shop", "blog"):
            made = await asyncio.to_thread(root.create_network, stack, "overlay", labels={STACK_LABEL: stack})
            networks.append(TaskNetwork(network_id=made["Id"]))
        for stack in ("shop", "blog"):
            template, labels = TaskTemplate(ContainerSpec("busybox")), {STACK_LABEL: stack}
            made = await asyncio.to_thread(root.create_service, template, name=stack, labels=labels)
            task = Task(id=new_id(), service_id=made["ID"], service_name=stack, slot=1, networks=tuple(networks))
            await put_task(api.cluster, task)

        for _ in range(2):
            assert await networks_by_task(root) == {"shop.1": ["shop", "blog"], "blog.1": ["shop", "blog"]}
            assert await networks_by_task(ann) == {"shop.1": ["shop"]}

        assert (await api.pyswarm("user", "rm", "ann"))[0] == 0
        with pytest.raises(RequestException):
            await networks_by_task(ann)
