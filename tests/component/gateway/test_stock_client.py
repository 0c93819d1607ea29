"""The stock docker client, as a program, with the gateway: services of every mode with all their options."""

import json
import re
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
from support.clients import docker
from support.env import require_binary
from support.gateway_fakes import Rig, running_gateway

SERVER = ("busybox:latest", "httpd", "-f", "-p", "80", "-h", "/www")
#: Shortens the wait after convergence.
SOON = ("--update-monitor", "200ms")

pytestmark = [pytest.mark.usefixtures("each_stock_client"), pytest.mark.slow]


@pytest.fixture
async def rig(tmp_path: Path) -> AsyncIterator[Rig]:
    async with running_gateway(tmp_path) as rig:
        yield rig


@pytest.fixture
async def manager(rig: Rig) -> Rig:
    """The node is the only manager of a swarm with one worker."""
    rig.node.become("manager")
    rig.control.add_node("h2")
    return rig


async def inspect(rig: Rig, name: str) -> Any:
    return json.loads(await docker(rig, "service", "inspect", name))[0]


async def test_the_stock_client_manages_a_swarm_with_its_usual_commands(rig: Rig) -> None:
    require_binary("docker")
    out = await docker(rig, "swarm", "init", "--advertise-addr", "10.99.0.1")
    assert "docker swarm join --token SWMTKN-1-" in out
    rig.control.add_node("h2")
    assert {"h1", "h2", "Ready", "Leader"} <= set((await docker(rig, "node", "ls")).split())
    network_id = (await docker(rig, "network", "create", "-d", "overlay", "--attachable", "app")).strip()
    assert (await docker(rig, "network", "ls")).count(" app ") == 1
    assert json.loads(await docker(rig, "network", "inspect", "app"))[0]["Id"] == network_id
    create = ("service", "create", "--name", "web", "--replicas", "3", "--network", "app", "--limit-memory", "64m")
    out = await docker(rig, *create, *SOON, *SERVER)
    assert "overall progress: 3 out of 3 tasks" in out
    assert "converged" in out
    assert "3/3" in await docker(rig, "service", "ls")
    assert (await docker(rig, "service", "ps", "web")).count("Running") == 6
    spec = json.loads(await docker(rig, "service", "inspect", "web"))[0]["Spec"]
    assert spec["TaskTemplate"]["Networks"] == [{"Target": network_id}]
    # Client 29 prints the id whatever the server answers.
    assert re.search(f"Networks: (app|{network_id})", await docker(rig, "service", "inspect", "--pretty", "web"))
    before = {t.id for t in await rig.control.list_tasks()}
    await docker(rig, "service", "scale", "-d", "web=5")
    after = {t.id for t in await rig.control.list_tasks()}
    assert before < after, "scaling must replace nothing"
    await docker(rig, "service", "update", "-d", "--env-add", "A=1", "web")
    assert (await rig.control.get_service("web")).spec.task_template.container_spec.env == ("A=1",)
    assert "service web already exists" in await docker(rig, *create, *SERVER, code=1)
    assert "update out of sequence" not in await docker(rig, "service", "update", "-d", "--replicas", "1", "web")
    assert await docker(rig, "service", "rm", "web") == "web\n"
    assert await docker(rig, "network", "rm", "app") == "app\n"
    assert "Is Manager: true" in await docker(rig, "info")
    assert "pyswarm:" in await docker(rig, "version")
    await docker(rig, "node", "update", "--availability", "drain", "h2")
    assert "Rotated" in (await docker(rig, "swarm", "join-token", "--rotate", "worker")).replace(
        "rotated", "Rotated"
    )
    await docker(rig, "swarm", "update", "--task-history-limit", "3")
    assert rig.control.cluster.spec.task_history_limit == 3
    await docker(rig, "swarm", "leave", "--force")
    assert "not a swarm manager" in await docker(rig, "node", "ls", code=1)


async def test_every_option_of_create_is_stored_and_survives_an_update(manager: Rig) -> None:
    options = (
        *("--name", "web", "--replicas", "2", "--with-registry-auth", "--replicas-max-per-node", "2"),
        # Sorted, as the client does that at each update.
        *("--mount", "type=tmpfs,target=/tmp,tmpfs-size=1m,tmpfs-mode=1770"),
        *("--mount", "type=bind,source=/srv,target=/srv,readonly,bind-propagation=rslave"),
        *("--mount", "type=volume,source=data,target=/data,volume-driver=local,volume-opt=type=tmpfs"),
        *("--host", "db:10.0.0.9", "--dns", "10.0.0.53", "--dns-search", "a.example", "--dns-option", "ndots:2"),
        *("--health-cmd", "true", "--health-interval", "2s", "--health-retries", "3", "--health-timeout", "1s"),
        *(
            "--cap-add",
            "NET_ADMIN",
            "--cap-drop",
            "MKNOD",
            "--ulimit",
            "nofile=64:128",
            "--sysctl",
            "net.core.somaxconn=9",
        ),
        *("--log-driver", "json-file", "--log-opt", "max-size=1m", "--generic-resource", "gpu=1"),
        *("--constraint", "node.role == worker", "--placement-pref", "spread=node.labels.zone"),
        *(
            "--rollback-parallelism",
            "2",
            "--rollback-failure-action",
            "continue",
            "--rollback-order",
            "start-first",
        ),
        *("--update-failure-action", "rollback", "--hostname", "{{.Service.Name}}-{{.Task.Slot}}"),
        *(
            "--reserve-memory",
            "16m",
            "--limit-memory",
            "32m",
            "--limit-pids",
            "9",
            "--env",
            "N={{.Node.Hostname}}",
        ),
    )
    await docker(manager, "service", "create", "-d", *options, *SERVER)
    created = (await inspect(manager, "web"))["Spec"]
    template, container = created["TaskTemplate"], created["TaskTemplate"]["ContainerSpec"]
    assert [mount["Type"] for mount in container["Mounts"]] == ["tmpfs", "bind", "volume"]
    assert container["Mounts"][0]["TmpfsOptions"] == {"SizeBytes": 2**20, "Mode": 0o1770}
    assert container["Hosts"] == ["10.0.0.9 db"]
    assert container["DNSConfig"] == {
        "Nameservers": ["10.0.0.53"],
        "Search": ["a.example"],
        "Options": ["ndots:2"],
    }
    assert container["Healthcheck"]["Test"] == ["CMD-SHELL", "true"]
    assert container["CapabilityAdd"] == ["CAP_NET_ADMIN"]
    assert container["Ulimits"] == [{"Name": "nofile", "Soft": 64, "Hard": 128}]
    assert container["Sysctls"] == {"net.core.somaxconn": "9"}
    assert template["LogDriver"] == {"Name": "json-file", "Options": {"max-size": "1m"}}
    assert template["Placement"]["Constraints"] == ["node.role == worker"]
    assert template["Placement"]["MaxReplicas"] == 2
    assert template["Resources"]["Reservations"]["GenericResources"] == [
        {"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}
    ]
    assert created["UpdateConfig"]["FailureAction"] == "rollback"
    assert created["RollbackConfig"]["Parallelism"] == 2
    before = {task.id for task in await manager.control.list_tasks()}
    await docker(manager, "service", "update", "-d", "--label-add", "a=b", "web")
    updated = (await inspect(manager, "web"))["Spec"]
    assert updated == {**created, "Labels": {"a": "b"}}
    assert {task.id for task in await manager.control.list_tasks()} == before
    changes = (
        *("--mount-rm", "/tmp", "--mount-add", "type=tmpfs,target=/scratch", "--host-rm", "db:10.0.0.9"),
        *("--constraint-rm", "node.role == worker", "--constraint-add", "node.labels.zone!=a"),
        *(
            "--cap-drop",
            "NET_ADMIN",
            "--no-healthcheck",
            "--ulimit-rm",
            "nofile",
            "--sysctl-rm",
            "net.core.somaxconn",
        ),
        *(
            "--dns-rm",
            "10.0.0.53",
            "--generic-resource-rm",
            "gpu",
            "--placement-pref-rm",
            "spread=node.labels.zone",
        ),
    )
    await docker(manager, "service", "update", "-d", *changes, "web")
    changed = (await inspect(manager, "web"))["Spec"]["TaskTemplate"]
    assert changed["Placement"]["Constraints"] == ["node.labels.zone!=a"]
    assert "Preferences" not in changed["Placement"]
    assert [mount["Target"] for mount in changed["ContainerSpec"]["Mounts"]] == ["/scratch", "/srv", "/data"]
    assert changed["ContainerSpec"]["Healthcheck"] == {"Test": ["NONE"]}
    assert "Ulimits" not in changed["ContainerSpec"]
    await docker(manager, "service", "rollback", "-d", "web")
    assert (await inspect(manager, "web"))["Spec"] == updated
    pretty = await docker(manager, "service", "inspect", "--pretty", "web")
    assert "Constraints:" in pretty
    assert "RollbackConfig:" in pretty


async def test_the_stock_client_creates_services_of_every_mode(manager: Rig) -> None:
    out = await docker(manager, "service", "create", "--name", "everywhere", "--mode", "global", *SERVER)
    assert "overall progress: 2 out of 2 tasks" in out
    job = ("--mode", "replicated-job", "--replicas", "3", "--max-concurrent", "2")
    out = await docker(manager, "service", "create", "--name", "batch", *job, *SERVER)
    assert "job complete" in out
    out = await docker(manager, "service", "create", "--name", "sweep", "--mode", "global-job", *SERVER)
    assert "job complete" in out
    rows = (await docker(manager, "service", "ls", "--format", "{{.Name}}|{{.Mode}}|{{.Replicas}}")).splitlines()
    assert sorted(rows) == [
        "batch|replicated job|0/2 (3/3 completed)",
        "everywhere|global|2/2",
        "sweep|global job|0/0 (2/2 completed)",
    ]
    assert "Service Mode:\tGlobal" in await docker(manager, "service", "inspect", "--pretty", "everywhere")
    assert (await docker(manager, "service", "ps", "batch")).count(
        "Complete"
    ) == 6  # as desired and as current state
    before = (await inspect(manager, "batch"))["JobStatus"]["JobIteration"]
    await docker(manager, "service", "update", "-d", "--force", "batch")
    assert (before, (await inspect(manager, "batch"))["JobStatus"]["JobIteration"]) == ({}, {"Index": 1})
    said = await docker(manager, "service", "scale", "everywhere=3", code=1)
    assert said.endswith("scale can only be used with replicated or replicated-job mode")
    said = await docker(manager, "service", "update", "--replicas", "3", "everywhere", code=1)
    assert said == "replicas can only be used with replicated mode"


async def test_a_service_on_the_host_network_is_created_despite_a_warning(manager: Rig) -> None:
    manager.control.warnings = ["no node has 64GiB of memory: tasks will wait"]
    out = await docker(manager, "service", "create", "-d", "--name", "bare", "--network", "host", *SERVER)
    assert out.strip()
    assert (await inspect(manager, "bare"))["Spec"]["TaskTemplate"]["Networks"] == [{"Target": "host"}]


@pytest.mark.parametrize(
    ("argv", "text"),
    [
        (("--constraint", "node.foo==x"), "there is no key node.foo"),
        (
            ("--mode", "global", "--replicas", "2"),
            "replicas can only be used with replicated or replicated-job mode",
        ),
        (("--mode", "global", "--replicas-max-per-node", "1"), "can only be used with replicated"),
        (
            ("--mode", "replicated-job", "--update-delay", "1s"),
            "update and rollback configuration is not supported",
        ),
        (("--no-healthcheck", "--health-cmd", "x"), "--no-healthcheck conflicts with --health-* options"),
        (("--label", "x=" + "v" * 10_000), 'the value of label "x" has 10000 characters'),
        (("--replicas", "100001"), "at most 100000 are supported"),
        (("--mount", "type=bind,source=/x,target=x"), "invalid mount target, must be an absolute path: x"),
        (("--endpoint-mode", "dnsrr", "--network", "host"), "cannot be combined with endpoint mode dnsrr"),
        (("--rollback-failure-action", "panic"), "unrecognized rollback failure action panic"),
        (("--env", "A={{.Nope}}"), "invalid template {{.Nope}} in env A"),
    ],
)
async def test_invalid_input_is_refused_in_one_line_and_creates_nothing(
    manager: Rig, argv: tuple[str, ...], text: str
) -> None:
    said = await docker(manager, "service", "create", "-d", "--name", "bad", *argv, *SERVER, code=1)
    assert text in said
    assert "\n" not in said
    assert manager.control.services == {}
