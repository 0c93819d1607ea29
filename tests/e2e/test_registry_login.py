"""The swarm logs in to real registries, and every host pulls with these credentials."""

import json
import re
import shutil
from contextlib import suppress
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.image_registry import (
    ADDRESS,
    NEXT_PASSWORD,
    PASSWORD,
    USER,
    client_folder,
    image_registries,
    registry_with_tls,
    set_password,
)

pytestmark = pytest.mark.e2e

IMAGE = "busybox:latest"
RUNS = ("sh", "-c", "trap 'exit 0' TERM; sleep 3600 & wait")
TIMEOUT_S = 90.0


def log_in(cluster: Cluster, registry: str, password: str) -> tuple[int, str]:
    """Returns the exit code, and what the command said after its warning about the password."""
    done = cluster.lab.sh("h1", "pyswarm", "login", "-u", USER, "-p", password, registry, check=False)
    return done.returncode, done.stdout + done.stderr.partition("--password-stdin.\n")[2]


def test_a_new_password_reaches_tasks_that_start_later_and_no_service_is_touched(
    cluster: Cluster, tmp_path: Path
) -> None:
    lab, image = cluster.lab, f"{ADDRESS}/team/app:1"
    configuration = f"DOCKER_CONFIG={client_folder(tmp_path / 'client', PASSWORD)}"

    def push() -> str:
        found = re.search(
            r"digest: (sha256:\w+)", lab.sh("h1", "env", configuration, "docker", "push", image).stdout
        )
        assert found is not None
        return f"{image}@{found[1]}"

    def images(service: str) -> set[str]:
        running = cluster.running(service)
        return {cluster.containers(t.node)[t.container]["Config"]["Image"] for t in running}

    with image_registries(lab, cluster.hosts, tmp_path):
        lab.docker("h1", "tag", IMAGE, image)
        first = push()
        lab.docker("h1", "rmi", image)
        code, said = log_in(cluster, ADDRESS, "guessed")
        assert (code, said.count("\n")) == (1, 1)
        assert "401 Unauthorized" in said
        assert log_in(cluster, ADDRESS, PASSWORD) == (0, "Login Succeeded\n")
        # Neither client has credentials, and both find the digest.
        for program in ("docker", "pyswarm"):
            spread = ("--replicas", "3", "--replicas-max-per-node", "1", "--update-monitor", "300ms")
            said = lab.sh("h1", program, "service", "create", "--name", program, *spread, image, *RUNS).stdout
            assert "converged" in said
            assert images(program) == {first}
        # Pushed again under its tag.
        lab.docker("h1", "commit", "--change", "LABEL version=2", next(iter(cluster.containers("h1"))), image)
        second = push()
        assert second != first
        for program in ("docker", "pyswarm"):
            lab.sh("h1", program, "service", "update", "--image", image, program, timeout_s=TIMEOUT_S)
            assert images(program) == {second}

        # An image that no host has any more, or the swarm would bring it.
        lab.docker("h1", "commit", "--change", "LABEL version=3", next(iter(cluster.containers("h1"))), image)
        third = push()
        for each in (image, third):
            lab.docker("h1", "rmi", "-f", each, check=False)
        set_password(tmp_path, NEXT_PASSWORD)
        before = {task.id for task in cluster.running("pyswarm")}
        refused = lab.sh("h1", "pyswarm", "service", "update", "-q", "--image", third, "pyswarm", check=False)
        assert "update paused" in refused.stderr
        # An engine with containerd's image store says "401 Unauthorized", and the others "unauthorized".
        assert "unauthorized" in refused.stderr.lower()
        assert {task.id for task in cluster.running("pyswarm")} == before
        lab.sh("h1", "pyswarm", "service", "create", "-d", "--name", "late", third, *RUNS)
        wait_until(
            lambda: any("unauthorized" in task.err.lower() for task in cluster.tasks("late")),
            TIMEOUT_S,
            "a task says that the password is wrong",
        )
        version = cluster.get("/services/late")["Version"]
        assert log_in(cluster, ADDRESS, NEXT_PASSWORD)[0] == 0
        cluster.wait_running("late", 1, TIMEOUT_S)
        assert cluster.get("/services/late")["Version"] == version
        lab.sh("h1", "pyswarm", "logout", ADDRESS)


@pytest.mark.long
def test_a_registry_with_tls_is_trusted_once_hosts_have_its_ca(cluster: Cluster, tmp_path: Path) -> None:
    lab, spread = cluster.lab, ("--mode", "global", "--restart-condition", "none")
    with registry_with_tls(lab, "h2", tmp_path) as (registry, ca):
        folder, image = Path("/etc/docker/certs.d") / registry, f"{registry}/app:1"
        code, said = log_in(cluster, registry, PASSWORD)
        assert (code, said.count("\n")) == (1, 1)
        assert f"every host needs the registry's CA in {folder}/ca.crt" in said
        lab.sh("h1", "pyswarm", "service", "create", "-d", "--name", "early", *spread, image, *RUNS)
        wait_until(
            lambda: [" x509: " in task.err for task in cluster.tasks("early")] == [True] * len(cluster.hosts),
            TIMEOUT_S,
            "each task says that its host does not know the CA",
        )
        folder.mkdir(parents=True)
        try:
            (folder / "ca.crt").write_bytes(ca)
            assert log_in(cluster, registry, PASSWORD) == (0, "Login Succeeded\n")
            lab.docker("h1", "tag", IMAGE, image)
            configuration = f"DOCKER_CONFIG={client_folder(tmp_path / 'client', PASSWORD, registry)}"
            lab.sh("h1", "env", configuration, "docker", "push", image)
            said = lab.sh("h1", "pyswarm", "service", "create", "--name", "late", *spread, image, *RUNS).stdout
            assert "converged" in said
        finally:
            shutil.rmtree(folder)
            with suppress(OSError):  # others may need it
                folder.parent.rmdir()
        lab.sh("h1", "pyswarm", "logout", registry)


@pytest.mark.long
def test_pull_always_fails_once_the_registry_refuses_the_login(cluster: Cluster, tmp_path: Path) -> None:
    lab, image, file = cluster.lab, f"{ADDRESS}/team/refused:1", tmp_path / "compose.yaml"
    file.write_text(json.dumps({"services": {"web": {"image": image, "command": RUNS}}}))
    compose = ("pyswarm", "compose", "-p", "refused", "-f", str(file))
    with image_registries(lab, cluster.hosts, tmp_path):
        lab.docker("h1", "tag", IMAGE, image)
        lab.sh("h1", "env", f"DOCKER_CONFIG={client_folder(tmp_path / 'c', PASSWORD)}", "docker", "push", image)
        lab.docker("h1", "rmi", image)
        assert log_in(cluster, ADDRESS, PASSWORD)[0] == 0

        def require_refusal(reason: str) -> None:
            for manager in ("h1", "h2", "h3"):  # Each has another release of the engine.
                done = lab.sh(manager, *compose, "up", "--pull", "always", check=False)
                assert (done.returncode, reason in done.stderr) == (1, True), done.stderr

        try:
            lab.sh("h1", *compose, "up", "--pull", "always", timeout_s=TIMEOUT_S)
            set_password(tmp_path, NEXT_PASSWORD)
            require_refusal("unauthorized: authentication required")
            lab.sh("h1", "pyswarm", "logout", ADDRESS)
            require_refusal("no basic auth credentials")
        finally:
            lab.sh("h1", "pyswarm", "logout", ADDRESS, check=False)
            lab.sh("h1", *compose, "down", check=False)
            lab.sh("h1", "pyswarm", "stack", "rm", "refused", check=False)
