"""The stock clients drive real services: the docker CLI attached, docker-py, dockerode, and a registry with
credentials."""

import json
import re
import signal
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import docker
import pytest
from docker import types
from support import conda_forge, dockerode
from support.bystanders import NOT_BYSTANDERS
from support.cluster import Cluster
from support.env import wait_until
from support.image_registry import ADDRESS, PASSWORD, client_folder, image_registries

from pyswarm.agent.network.networks import GRACE_S

pytestmark = pytest.mark.e2e

#: It ends on SIGTERM at once.
RUNS = ("sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")
IMAGE = "busybox:latest"
#: No registry is reachable, and what follows convergence is cut short.
SOON = ("--no-resolve-image", "--update-monitor", "300ms", "--rollback-monitor", "300ms")
#: On a busy machine it may take this long until a task that ends at once is known to have failed.
SEEN_TO_FAIL = ("--update-monitor", "5s")
SECOND_NS = 10**9
#: For a few tasks, on a machine that does other things as well.
TIMEOUT_S = 90.0


def side_by_side(cluster: Cluster, *commands: tuple[str, ...], code: int = 0) -> list[str]:
    """Runs several ``docker service`` commands at the same time, without ``--detach``; returns what each
    printed."""
    started = [cluster.lab.popen("h1", "docker", "service", *command) for command in commands]
    said = [process.communicate(timeout=TIMEOUT_S)[0] for process in started]
    assert [process.returncode for process in started] == [code] * len(commands), said
    return said


def listed(cluster: Cluster) -> list[str]:
    form = "{{.Name}}|{{.Mode}}|{{.Replicas}}"
    return sorted(cluster.lab.sh("h1", "docker", "service", "ls", "--format", form).stdout.splitlines())


@pytest.mark.long
def test_attached_docker_commands_wait_for_services_of_every_mode(cluster: Cluster) -> None:
    job = ("--no-resolve-image", "--mode", "replicated-job", "--replicas", "3", "--max-concurrent", "2")
    said = side_by_side(
        cluster,
        ("create", "--name", "web", "--replicas", "2", *SOON, IMAGE, *RUNS),
        ("create", "--name", "everywhere", "--mode", "global", *SOON, IMAGE, *RUNS),
        ("create", "--name", "batch", *job, IMAGE, "true"),
        ("create", "--name", "sweep", "--no-resolve-image", "--mode", "global-job", IMAGE, "true"),
    )
    assert "overall progress: 2 out of 2 tasks" in said[0]
    assert "overall progress: 4 out of 4 tasks" in said[1]
    assert all(re.search(r"verify: Service \w+ converged", text) for text in said[:2])
    assert all("job complete" in text for text in said[2:])
    rows = [
        "batch|replicated job|0/2 (3/3 completed)",
        "everywhere|global|4/4",
        "sweep|global job|0/0 (4/4 completed)",
        "web|replicated|2/2",
    ]
    assert listed(cluster) == rows
    before = cluster.starts_of("web")
    said = side_by_side(
        cluster,
        ("update", "--env-add", "A=1", "web"),
        ("update", "--env-add", "A=1", "--update-parallelism", "0", "everywhere"),
        ("update", "--force", "batch"),
        ("update", "--force", "sweep"),
    )
    # A client that connects late finds the update complete, and prints only that.
    assert all("overall progress: " in text for text in said[:2])
    assert all("job complete" in text for text in said[2:])
    assert not cluster.starts_of("web").items() & before.items()
    assert listed(cluster) == rows
    said = side_by_side(cluster, ("rollback", "web"), ("rollback", "everywhere"), ("scale", "batch=2"))
    for text in said[:2]:
        assert "rollback: manually requested rollback" in text
        assert "overall progress: rolling back update: " in text
        assert "converged" in text
    assert "job complete" in said[2]
    assert "overall progress: 4 out of 4 tasks" in side_by_side(cluster, ("scale", "web=4"))[0]
    assert side_by_side(cluster, ("rm", "web", "everywhere", "batch", "sweep"))[0].split() == [
        *("web", "everywhere", "batch", "sweep")
    ]
    wait_until(lambda: not any(cluster.containers(h) for h in cluster.hosts), TIMEOUT_S, "no container is left")


def test_the_newest_client_deploys_updates_and_inspects_a_stack(cluster: Cluster, tmp_path: Path) -> None:
    program, stack = str(conda_forge.program("docker")), tmp_path / "stack.yml"

    def newest(*argv: str) -> str:
        return cluster.lab.sh("h1", program, *argv, timeout_s=TIMEOUT_S).stdout

    soon = {"monitor": "300ms"}
    web = {
        "image": IMAGE,
        "command": RUNS,
        "ports": ["8087:80"],
        "dns": ["10.0.0.53"],
        "deploy": {"update_config": soon, "rollback_config": soon},
    }
    stack.write_text(json.dumps({"services": {"web": web}}))
    newest("stack", "deploy", "--detach=false", "--resolve-image", "never", "-c", str(stack), "new")
    # The client omits "converged" if it first sees the new task when the short monitor period is already over.
    newest("service", "update", "--env-add", "A=1", "new_web")
    assert cluster.get("/services/new_web")["UpdateStatus"]["State"] == "completed"
    (task,) = cluster.running("new_web")
    assert "A=1" in cluster.containers(task.node)[task.container]["Config"]["Env"]
    # Unlike earlier clients, it refuses a whole response in which an address or a subnet is malformed.
    (network,) = json.loads(newest("network", "inspect", "--verbose", "new_default"))
    (attachment,) = (
        each
        for each in json.loads(newest("inspect", task.id))[0]["NetworksAttachments"]
        if each["Network"]["ID"] == network["Id"]
    )
    assert attachment["Addresses"][0].startswith(network["Services"]["new_web"]["Tasks"][0]["EndpointIP"])
    assert "rollback: manually requested rollback" in newest("service", "update", "--rollback", "new_web")
    assert "Env" not in json.loads(newest("inspect", "new_web"))[0]["Spec"]["TaskTemplate"]["ContainerSpec"]
    newest("stack", "rm", "new")


def interrupt(process: subprocess.Popen[str], after: str) -> None:
    """Presses Ctrl-C once the client has printed something, which ends only the client, without an error."""
    assert process.stdout is not None
    assert any(after in line for line in process.stdout)
    process.send_signal(signal.SIGINT)
    said = process.communicate(timeout=TIMEOUT_S)[0]
    assert process.returncode == 0, said


@pytest.mark.long
def test_attached_docker_commands_report_failures_and_can_be_interrupted(cluster: Cluster) -> None:
    side_by_side(
        cluster,
        ("create", "--name", "back", *SOON, *SEEN_TO_FAIL, "--update-failure-action", "rollback", IMAGE, *RUNS),
        ("create", "--name", "stays", *SOON, *SEEN_TO_FAIL, IMAGE, *RUNS),
    )
    failing = cluster.lab.popen("h1", "docker", "service", "update", "--args", "false", "back")
    failed = "due to failure or early termination of task "
    assert (
        f"service update paused: update paused {failed}"
        in side_by_side(cluster, ("update", "--args", "false", "stays"), code=1)[0]
    )
    said = failing.communicate(timeout=TIMEOUT_S)[0]
    assert failing.returncode == 0, said
    assert f"rollback: update rolled back {failed}" in said
    assert "verify: Service back converged" in said
    shown = cluster.lab.sh("h1", "docker", "service", "inspect", "--pretty", "stays").stdout
    assert " State:\t\tpaused\n" in shown
    assert f" Message:\tupdate paused {failed}" in shown

    create = ("docker", "service", "create", "--no-resolve-image", "--restart-condition", "none")
    waits = cluster.lab.popen(
        "h1", *create, "--name", "waits", "--constraint", "node.hostname==nowhere", IMAGE, "true"
    )
    fails = cluster.lab.popen("h1", *create, "--name", "fails", "--mode", "replicated-job", IMAGE, "false")
    interrupt(waits, "no suitable node (scheduling constraints not satisfied on 4 nodes)")
    interrupt(fails, "task: non-zero exit (1)")
    assert [row.split("|")[0] for row in listed(cluster)] == ["back", "fails", "stays", "waits"]
    form = "{{.CurrentState}} {{.DesiredState}} {{.Error}}"
    shown = cluster.lab.sh("h1", "docker", "service", "ps", "--format", form, "fails").stdout
    assert re.fullmatch(r'Failed .* Shutdown "task: non-zero exit \(1\)"\n', shown)


@pytest.mark.long
def test_docker_network_prune_keeps_the_bridges_of_cluster_networks(cluster: Cluster) -> None:
    def on_host() -> set[str]:
        return set(cluster.lab.docker("h1", "network", "ls", "--format", "{{.Name}}").stdout.split())

    prune = ("docker", "network", "prune", "-f", "--filter", NOT_BYSTANDERS)
    cluster.lab.sh("h1", *prune)  # what other tests left
    cluster.lab.sh("h1", "docker", "network", "create", "--driver", "overlay", "idle")
    # The network of the only task stays on its host without a container, as the next task may come at any time.
    side_by_side(
        cluster, ("create", "--name", "web", "--network", "idle", "--mode", "global", *SOON, IMAGE, *RUNS)
    )
    cluster.lab.sh("h1", "docker", "network", "create", "mine")
    assert on_host() >= {"idle", "docker_gwbridge", "mine"}
    began_s = time.monotonic()
    side_by_side(cluster, ("update", "--constraint-add", "node.hostname==nowhere", "-d", "web"))
    wait_until(lambda: not cluster.started_at("h1"), TIMEOUT_S, "no task runs")
    assert cluster.lab.sh("h1", *prune).stdout.split()[2:] == ["mine"]
    left = on_host()
    assert left & {"docker_gwbridge", "mine"} == {"docker_gwbridge"}
    # On a very busy machine the agent itself may have removed it by now.
    assert "idle" in left or time.monotonic() - began_s > GRACE_S
    side_by_side(cluster, ("rm", "web"))
    cluster.lab.sh("h1", "docker", "network", "rm", "idle")


@pytest.mark.long
def test_every_host_pulls_with_the_credentials_of_the_service(cluster: Cluster, tmp_path: Path) -> None:
    lab, image = cluster.lab, f"{ADDRESS}/team/app:1"
    folders = {
        "right": client_folder(tmp_path / "right", PASSWORD),
        "wrong": client_folder(tmp_path / "wrong", "guessed"),
        "none": str(tmp_path / "none"),
    }

    def client(who: str, *command: str, check: bool = True) -> str:
        said = lab.sh("h1", "env", f"DOCKER_CONFIG={folders[who]}", *command, check=check, timeout_s=TIMEOUT_S)
        return said.stdout + said.stderr

    with image_registries(lab, cluster.hosts, tmp_path):
        lab.docker("h1", "tag", IMAGE, image)
        assert "no basic auth credentials" in client("none", "docker", "push", image, check=False)
        found = re.search(r"digest: (sha256:\w+)", client("right", "docker", "push", image))
        assert found is not None
        lab.docker("h1", "rmi", image)

        create = ("service", "create", "--with-registry-auth", "--update-monitor", "300ms")
        said = client("right", "docker", *create, "--name", "app", "--mode", "global", image, *RUNS)
        assert "converged" in said
        assert "could not be accessed" not in said
        digest = f"{image}@{found[1]}"
        template = cluster.get("/services/app")["Spec"]["TaskTemplate"]
        assert template["ContainerSpec"]["Image"] == digest
        for host in cluster.hosts:
            assert [c["Config"]["Image"] for c in cluster.containers(host).values()] == [digest]
        # Hosts without the image get the stored credentials again, though no client sends them.
        client("none", "docker", "service", "update", "--image", image, "--no-resolve-image", "--detach", "app")
        wait_until(
            lambda: {c["Config"]["Image"] for h in cluster.hosts for c in cluster.containers(h).values()
                     if c["State"]["Running"]} == {image},
            TIMEOUT_S, "every host has pulled by the tag",
        )  # fmt: skip
        said = client("right", "pyswarm", *create, "--name", "ours", "--replicas", "4", image, *RUNS)
        assert "converged" in said
        assert "could not be accessed" not in said
        # Pushed again under its tag, which the hosts have already.
        lab.docker("h1", "commit", "--change", "LABEL version=2", next(iter(cluster.containers("h1"))), image)
        found = re.search(r"digest: (sha256:\w+)", client("right", "docker", "push", image))
        assert found is not None
        assert found[1] not in digest
        client("right", "pyswarm", "service", "update", "--with-registry-auth", "--image", image, "ours")
        images = [cluster.containers(t.node)[t.container]["Config"]["Image"] for t in cluster.running("ours")]
        assert images == [f"{image}@{found[1]}"] * 4
        for host in cluster.hosts:
            lab.docker(host, "rmi", "-f", image)

        create = (*create, "-d", "--no-resolve-image", "--restart-condition", "none")
        for who, why in (
            ("none", "no basic auth credentials"),
            ("wrong", "unauthorized"),
        ):
            for program in ("docker", "pyswarm"):
                name = f"{who}-{program}"
                client(who, program, *create, "--name", name, image, *RUNS)
                wait_until(
                    lambda name=name: [t.state for t in cluster.tasks(name)] == ["rejected"], 30, f"{name} ended"
                )
                shown = client(who, program, "service", "ps", "--no-trunc", name)
                assert f"No such image: {image}: " in shown
                assert why in shown.lower()
        assert PASSWORD not in str(cluster.get("/services")) + str(cluster.get("/tasks"))


def differences(given: Any, read: Any, path: str = "") -> list[str]:
    """What is not read as it was given; names match whatever their case, and nothing is as good as empty."""
    if isinstance(given, dict) and isinstance(read, dict):
        found = {name.lower(): value for name, value in read.items()}
        pairs = ((f"{path}.{name}", value, found.get(name.lower())) for name, value in given.items())
        return [line for here, left, right in pairs for line in differences(left, right, here)]
    if isinstance(given, list) and isinstance(read, list) and len(given) == len(read):
        both = enumerate(zip(given, read, strict=True))
        return [line for at, (left, right) in both for line in differences(left, right, f"{path}[{at}]")]
    return [] if given == read or not (given or read) else [f"{path}: {given!r} is read as {read!r}"]


@pytest.fixture
def client(cluster: Cluster) -> Iterator[docker.DockerClient]:
    client = docker.DockerClient(base_url=f"unix://{cluster.lab.socket('h1')}")
    yield client
    for kind in (client.services, client.configs, client.secrets):
        for each in kind.list(filters={"label": "docker-py"}):
            each.remove()
    client.close()


def full_spec(client: docker.DockerClient) -> dict[str, Any]:
    """The parameters of ``create_service``, with every option that docker-py has for Linux."""
    labels = {"docker-py": "1"}
    secret = client.secrets.create(name="word", data=b"x", labels=labels)
    config = client.configs.create(name="setting", data=b"y", labels=labels)
    container = types.ContainerSpec(
        IMAGE, command=list(RUNS[:2]), args=[RUNS[2]], env=["A=1", "N={{.Node.Hostname}}"],
        hostname="{{.Service.Name}}-{{.Task.Slot}}", workdir="/tmp", user="root", groups=["10"], labels={"c": "1"},
        open_stdin=True, read_only=True, init=True, stop_signal="SIGTERM", stop_grace_period=3 * SECOND_NS,
        hosts={"db": "10.0.0.9"}, cap_add=["CAP_NET_ADMIN"], cap_drop=["CAP_MKNOD"],
        sysctls={"net.core.somaxconn": "9"},
        dns_config=types.DNSConfig(nameservers=["10.0.0.53"], search=["a.example"], options=["ndots:2"]),
        healthcheck=types.Healthcheck(
            test=["CMD", "true"], interval=SECOND_NS // 5, timeout=SECOND_NS, retries=3, start_period=SECOND_NS
        ),
        mounts=[
            types.Mount("/host", "/tmp", type="bind", read_only=True, propagation="rprivate"),
            types.Mount(
                "/data", "of-docker-py", no_copy=True, labels={"v": "1"},
                driver_config=types.DriverConfig("local", {"type": "tmpfs", "device": "tmpfs", "o": "size=1m"}),
            ),
            types.Mount("/scratch", None, type="tmpfs", tmpfs_size="1m", tmpfs_mode=0o1770),
            types.Mount("/unnamed", None),
        ],
        secrets=[types.SecretReference(secret.id, secret.name, filename="w", mode=0o400)],
        configs=[types.ConfigReference(config.id, config.name, filename="/setting")],
    )  # fmt: skip
    template = types.TaskTemplate(
        container,
        resources=types.Resources(
            cpu_limit=SECOND_NS // 2, mem_limit=64 << 20, cpu_reservation=SECOND_NS // 10,
            mem_reservation=16 << 20, generic_resources={"gpu": 1, "slots": 1},
        ),
        restart_policy=types.RestartPolicy("on-failure", delay=SECOND_NS, max_attempts=3, window=5 * SECOND_NS),
        placement=types.Placement(
            constraints=["node.hostname!=h2"], preferences=[("spread", "engine.labels.zone")],
            platforms=[("x86_64", "linux")], maxreplicas=1,
        ),
        log_driver=types.DriverConfig("json-file", {"max-size": "1m"}),
    )  # fmt: skip
    return {
        "task_template": template,
        "labels": labels,
        "mode": types.ServiceMode("replicated", replicas=2),
        "update_config": types.UpdateConfig(0, SECOND_NS, "rollback", SECOND_NS // 5, 0.25, "stop-first"),
        "rollback_config": types.RollbackConfig(3, SECOND_NS, "continue", SECOND_NS, 0.5, "start-first"),
        "endpoint_spec": types.EndpointSpec("vip", ports={18080: (80, "tcp"), 18081: (81, "udp", "host")}),
    }


def test_docker_py_reads_a_service_as_it_created_it(cluster: Cluster, client: docker.DockerClient) -> None:
    given = full_spec(client)
    found = client.api.create_service(name="full", **given)
    service = client.services.get(found["ID"])
    names = {
        "labels": "Labels", "mode": "Mode", "task_template": "TaskTemplate", "update_config": "UpdateConfig",
        "rollback_config": "RollbackConfig", "endpoint_spec": "EndpointSpec",
    }  # fmt: skip
    wanted = {names[key]: value for key, value in given.items()}
    assert differences(wanted, service.attrs["Spec"]) == []
    cluster.wait_running("full", 2)

    service.scale(3)
    cluster.wait_running("full", 3)
    service.reload()
    before = cluster.starts_of("full")
    service.force_update()

    def completed() -> bool:
        service.reload()
        return bool(service.attrs.get("UpdateStatus", {}).get("State") == "completed")

    wait_until(completed, TIMEOUT_S, "all tasks are new", 0.2)
    assert not cluster.starts_of("full").items() & before.items()
    wanted["Mode"] = types.ServiceMode("replicated", replicas=3)
    wanted["TaskTemplate"]["ForceUpdate"] = 1
    assert differences(wanted, service.attrs["Spec"]) == []
    tasks = service.tasks(filters={"desired-state": "running"})
    assert sorted(task["Slot"] for task in tasks) == [1, 2, 3]
    assert {len(service.tasks(filters={"desired-state": "running", "node": h})) for h in ("h1", "h3", "h4")} == {1}
    assert [t["ID"] for t in service.tasks(filters={"id": tasks[0]["ID"][:12]})] == [tasks[0]["ID"]]
    with pytest.raises(docker.errors.APIError, match="update out of sequence"):
        client.api.update_service(service.id, 1, name="full", task_template=given["task_template"])
    client.services.create(IMAGE, name="loose", privileges=types.Privileges(selinux_disable=True)).remove()
    mode = types.ServiceMode("replicated-job", replicas=2, concurrency=2)
    once = types.RestartPolicy("none")
    job = client.services.create(IMAGE, command="echo done", name="job", mode=mode, restart_policy=once)
    ended = ["complete"] * 2
    wait_until(lambda: [t["Status"]["State"] for t in job.tasks()] == ended, TIMEOUT_S, "the job is done")
    job.reload()
    assert differences(mode, job.attrs["Spec"]["Mode"]) == []
    assert list(job.logs(stdout=True)) == [b"done\n"] * 2
    assert [s.name for s in client.services.list(filters={"mode": "replicated-job"})] == ["job"]


def test_docker_py_manages_nodes_and_volumes(cluster: Cluster, client: docker.DockerClient) -> None:
    (worker,) = client.nodes.list(filters={"role": "worker"})
    spec = worker.attrs["Spec"]
    try:
        worker.update({**spec, "Availability": "pause", "Labels": {"disk": "ssd"}})
        worker.reload()
        assert worker.attrs["Spec"] == {**spec, "Availability": "pause", "Labels": {"disk": "ssd"}}
        assert [n.id for n in client.nodes.list(filters={"node.label": "disk=ssd"})] == [worker.id]
    finally:
        worker.reload()
        worker.update(spec)
    options = {"type": "tmpfs", "device": "tmpfs"}
    made = client.volumes.create("made", driver="local", driver_opts=options, labels={"k": "v"})
    assert (made.attrs["Options"], made.attrs["Labels"]) == (options, {"k": "v"})
    assert [v.name for v in client.volumes.list(filters={"label": "k=v"})] == ["made"]
    read = client.volumes.get("made").attrs
    assert (read["Name"], read["Driver"], read["Options"]) == ("made", "local", options)
    client.volumes.create("plain", labels={"k": "v"})
    # As the engine does, which leaves those with options alone.
    assert client.volumes.prune(filters={"label": "k=v"})["VolumesDeleted"] == ["plain"]
    made.remove()
    with pytest.raises(docker.errors.NotFound, match="no such volume"):
        client.volumes.get("made")


def test_dockerode_creates_updates_rolls_back_and_drains(cluster: Cluster, tmp_path: Path) -> None:
    dockerode.run_story(tmp_path, cluster.lab.socket("h1"))
    assert cluster.get("/services") == []
