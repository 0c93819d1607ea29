"""A context outlives its first host: with real sshd and TLS, on three managers."""

import json
import os
import signal
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest
from support.cluster import Cluster
from support.env import wait_until
from support.laptop import Laptop, ssh_access
from support.steps import step

pytestmark = [pytest.mark.e2e, pytest.mark.long]

SOCKET = "/run/pyswarm/docker.sock"


@pytest.fixture(scope="module")
def lab_of_three() -> Iterator[Cluster]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYSWARM_LAB_DAEMON", f"pyswarmd --config {os.devnull} --api-addr 0.0.0.0:2376")
        with Cluster.on_a_new_lab("ctx", hosts=3, managers=3) as cluster:
            yield cluster


@pytest.fixture
def swarm(lab_of_three: Cluster) -> Cluster:
    """Three healthy managers, whatever the last test did to them."""
    cluster = lab_of_three
    cluster.lab.up(3)

    def is_whole(host: str) -> bool:
        found = cluster.lab.sh(host, "pyswarm", "status", check=False).stdout
        return "Nodes 3/3   Managers 3/3" in found and "stale" not in found

    wait_until(lambda: all(map(is_whole, cluster.hosts)), 120, "all managers are back", 0.5)
    cluster.wait_etcd()
    return cluster


@pytest.fixture
def laptop(swarm: Cluster, tmp_path: Path, request: pytest.FixtureRequest) -> Iterator[Laptop]:
    """Has the context ``far`` for h1, as docker makes it, and has used it once."""
    laptop = Laptop(swarm.lab, tmp_path / "laptop")
    with ExitStack() as stack:
        if getattr(request, "param", "ssh") == "ssh":
            for host in swarm.hosts:
                stack.enter_context(ssh_access(laptop, host, tmp_path / host, own_socket=True))
            endpoint = f"host=ssh://root@manager{SOCKET}"
        else:
            user, files = f"user{time.time_ns()}", laptop.home / "tls"
            swarm.lab.sh("h1", "pyswarm", "user", "create", user, "--role=admin", f"--output={files}")
            endpoint = f"host=tcp://{swarm.lab.ip('h1')}:2376,ca={files}/ca.pem"
            endpoint += f",cert={files}/cert.pem,key={files}/key.pem"
        laptop.run("docker", "context", "create", "far", "--docker", endpoint)
        laptop.run("pyswarm", "context", "use", "far")
        assert laptop.run("pyswarm", "service", "ls").stderr == ""
        assert managers(laptop) == "h1, h2, h3"
        yield laptop


over_both = pytest.mark.parametrize("laptop", ["ssh", "tls"], indirect=True)


def managers(laptop: Laptop) -> str:
    return laptop.run("pyswarm", "context", "ls", "--format={{.Managers}}").stdout.splitlines()[-1]


def answering(laptop: Laptop) -> str:
    """The host that commands go to."""
    return laptop.run("pyswarm", "info", "--format={{.Name}}").stdout.strip()


def status_after(laptop: Laptop, what: str) -> str:
    """Runs ``status``, which has to switch to another manager; returns its warning."""
    began_s = time.monotonic()
    done = laptop.run("pyswarm", "status", check=False)
    print(f"--- {what}: status took {time.monotonic() - began_s:.2f} s")
    assert done.stdout.startswith("The swarm is"), done.stderr
    assert (done.stderr.count("\n"), "Switching to" in done.stderr) == (1, True), done.stderr
    return done.stderr


@contextmanager
def running(laptop: Laptop, *argv: str) -> Iterator[Path]:
    """Runs a command until the end of the block; yields the file with its output."""
    output = laptop.home / f"{argv[0]}.out"
    output.touch()
    with laptop.start("sh", "-c", f'exec pyswarm "$@" >>{output} 2>&1', "sh", *argv) as process:
        try:
            yield output
            assert process.poll() is None, output.read_text()
        finally:
            process.send_signal(signal.SIGTERM)


@over_both
def test_commands_go_to_another_manager_when_the_first_host_is_off(swarm: Cluster, laptop: Laptop) -> None:
    for_docker = ("docker", "context", "inspect", "far", "--format={{.Endpoints.docker.Host}}")
    dockers_host = laptop.run(*for_docker).stdout
    swarm.have_lead("h1")
    swarm.lab.cut("h1")  # so that packets vanish, and nothing refuses them
    swarm.lab.off("h1")
    status_after(laptop, "the first host is off")
    assert all((left / "ctl").is_socket() for left in Path(laptop.env["TMPDIR"]).iterdir())
    other = answering(laptop)
    assert other != "h1"
    assert laptop.run(*for_docker).stdout == dockers_host, "'docker volume rm' must not go to another engine"
    created = laptop.run("pyswarm", "config", "create", f"c{time.time_ns()}", "-", stdin="x")
    assert swarm.lab.ip(other) in created.stderr
    assert laptop.run("pyswarm", "node", "inspect", "self", "--format={{.Description.Hostname}}").stdout == "h1\n"


@over_both
def test_a_host_that_answers_but_cannot_serve_is_passed_over(swarm: Cluster, laptop: Laptop) -> None:
    lab = swarm.lab
    lab.kill("h1", "daemon", "TERM")
    status_after(laptop, "pyswarmd is stopped")
    left = laptop.run("pyswarm", "swarm", "leave", "--force", check=False)
    assert (left.returncode, "is for one host" in left.stderr) == (1, True), left.stderr
    lab.start("h1", "daemon")

    frozen = swarm.processes(answering(laptop))["gateway"]
    os.kill(frozen, signal.SIGSTOP)
    try:
        assert "does not answer" in status_after(laptop, "pyswarmd hangs")
    finally:
        os.kill(frozen, signal.SIGCONT)

    swarm.wait_ready()
    host = answering(laptop)
    peers = ", ".join(lab.ip(each) for each in swarm.hosts if each != host)
    rules = f"table ip cut {{ chain c {{ type filter hook input priority -400; ip saddr {{ {peers} }} drop; }}; }}"
    lab.sh(host, "nft", rules)
    try:
        wait_until(
            lambda: not any(node["ManagerStatus"].get("Leader") for node in swarm.get("/nodes?stale=1", host)),
            30,
            f"{host} has lost its leader",
        )
        assert "it has no leader" in status_after(laptop, "the manager is cut off from the others")
        laptop.run("pyswarm", "service", "ls")
    finally:
        lab.sh(host, "nft", "delete table ip cut")


@pytest.mark.parametrize("laptop", ["tls"], indirect=True)
def test_managers_behind_nat_are_reached_at_their_public_addresses(swarm: Cluster, laptop: Laptop) -> None:
    lab, files = swarm.lab, laptop.home / "tls"
    public = {host: f"{lab.ip(host).rpartition('.')[0]}.10{host[1]}" for host in swarm.hosts}
    rules = "".join(f"ip daddr {addr} dnat to {lab.ip(host)}; " for host, addr in public.items())
    laptop.run("nft", f"table ip public {{ chain c {{ type nat hook output priority -100; {rules}}}; }}")
    try:
        for host, addr in public.items():
            lab.sh(host, "pyswarm", "node", "update", f"--label-add=pyswarm.public-addr={addr}", host)
        endpoint = f"host=tcp://{public['h1']}:2376,ca={files}/ca.pem,cert={files}/cert.pem,key={files}/key.pem"
        laptop.run("docker", "context", "update", "far", "--docker", endpoint)
        assert answering(laptop) == "h1"
        lab.cut("h1")
        warning = status_after(laptop, "behind NAT")
        assert f"Switching to tcp://{public[answering(laptop)]}:2376" in warning
    finally:
        laptop.run("nft", "delete table ip public")


def test_the_dashboard_carries_on(swarm: Cluster, laptop: Laptop) -> None:
    with running(laptop, "dashboard", "--no-open") as output:
        wait_until(lambda: "http://" in output.read_text(), 30, "the dashboard listens")
        url, _, token = output.read_text().split()[-1].partition("#token=")

        def get(path: str) -> Any:
            return json.loads(laptop.run("curl", "-sf", "-H", f"Authorization: Bearer {token}", url + path).stdout)

        assert len(get("api/nodes")) == 3
        swarm.lab.cut("h1")
        with step("the dashboard switches"):
            assert len(get("api/nodes")) == 3
        assert "Switching to" in output.read_text()


def test_without_a_quorum_the_last_manager_tells_the_status(swarm: Cluster, laptop: Laptop) -> None:
    swarm.lab.off("h1", "h2")
    status_after(laptop, "two of three are off")
    assert laptop.run("pyswarm", "node", "ls", "--stale", "-q").stdout.count("\n") == 3
    remedy = f"$ pyswarm -H ssh://root@{swarm.lab.ip('h3')}{SOCKET} swarm init --force-new-cluster"
    wait_until(lambda: remedy in laptop.run("pyswarm", "status", check=False).stdout, 60, "the remedy names h3")
    swarm.lab.off("h3")
    done = laptop.run("pyswarm", "status", check=False)
    assert (done.returncode, done.stderr.count("\n"), done.stderr.count("ssh://")) == (1, 1, 3), done.stderr


def test_a_context_learns_its_own_changes_and_those_of_others(swarm: Cluster, laptop: Laptop) -> None:
    with step("demote the context's own host"):
        laptop.run("pyswarm", "node", "demote", "h1")
    assert managers(laptop) == "h2, h3"
    wait_until(lambda: not swarm.get("/info")["Swarm"]["ControlAvailable"], 60, "h1 is a worker")
    assert answering(laptop) != "h1"
    swarm.lab.sh("h2", "pyswarm", "node", "promote", "h1")
    laptop.run("pyswarm", "service", "ls")
    stored = json.loads(laptop.run("docker", "context", "inspect", "far").stdout)[0]["Metadata"]["pyswarm"]
    assert [each["Host"] for each in stored["Managers"]] == [
        f"ssh://root@{host}{SOCKET}" for host in ("manager", swarm.lab.ip("h2"), swarm.lab.ip("h3"))
    ]
    laptop.run("docker", "context", "update", "far", "--docker", f"host=ssh://elsewhere{SOCKET}")
    assert managers(laptop) == ""


def test_a_shared_connection_that_is_dead_is_passed_over(swarm: Cluster, laptop: Laptop) -> None:
    with (laptop.home / "ssh_config").open("a") as config:
        config.write(f"ControlMaster auto\nControlPersist 60\nControlPath {swarm.lab.datadir}/s-%h\n")
    try:
        assert answering(laptop) == "h1"
        swarm.lab.cut("h1")
        assert "does not answer" in status_after(laptop, "the shared connection is dead")
    finally:
        for host in swarm.hosts:
            laptop.run("ssh", "-O", "exit", swarm.lab.ip(host), check=False)


def test_host_keys_are_checked_and_one_passphrase_is_asked_for_at_a_time(swarm: Cluster, laptop: Laptop) -> None:
    home, lab = laptop.home, swarm.lab
    subprocess.run(["ssh-keygen", "-q", "-p", "-N", "sesame", "-f", home / "key"], check=True)
    config, known = home / "ssh_config", home / "known_hosts"
    config.write_text(config.read_text().replace("BatchMode yes", "StrictHostKeyChecking yes"))
    known.write_text("".join(line for line in known.read_text().splitlines(True) if lab.ip("h2") not in line))
    (home / "bin/ask").write_text(f"#!/bin/sh\necho asked >>{home}/asked\nsleep 2\necho sesame\n")
    (home / "bin/ask").chmod(0o755)
    laptop.env.update(SSH_ASKPASS=f"{home}/bin/ask", SSH_ASKPASS_REQUIRE="force")

    assert (answering(laptop), (home / "asked").read_text()) == ("h1", "asked\n")
    lab.cut("h1")
    assert f"Switching to ssh://root@{lab.ip('h3')}" in status_after(laptop, "with a passphrase")
    assert (home / "asked").read_text() == "asked\n" * 2


@over_both
def test_commands_that_keep_running_carry_on(swarm: Cluster, laptop: Laptop) -> None:
    lab, name = swarm.lab, f"c{time.time_ns()}"

    def create(suffix: str) -> bool:
        script = f"echo x | pyswarm config create {name}-{suffix} -"
        return not lab.sh("h2", "sh", "-c", script, check=False).returncode

    options = ("--network=host", "--stop-signal=KILL", "--constraint=node.labels.late==" + name)
    with (
        running(laptop, "events", "--filter=type=config", "--since=1s") as events,
        running(laptop, "status", "--watch") as watch,
        laptop.start("pyswarm", "service", "create", f"--name={name}", *options, "busybox:latest", "sleep", "999")
        as waiting,
    ):  # fmt: skip
        try:
            assert create("before")
            wait_until(lambda: f"{name}-before" in events.read_text(), 30, "the first event is shown")
            wait_until(lambda: "Managers 3/3" in watch.read_text(), 30, "the status is shown")
            wait_until(lambda: swarm.request("GET", f"/services/{name}")[0] == 200, 30, "the service exists")
            wait_until(lambda: swarm.tasks(name), 30, "its task waits")
            lab.cut("h1")
            with step("the commands switch"):
                wait_until(lambda: create("during"), 30, "the others have a leader")
                wait_until(lambda: f"{name}-during" in events.read_text(), 60, "the missed event is shown")
                wait_until(lambda: "Managers 2/3" in watch.read_text(), 60, "the status shows the loss")
            lab.sh("h2", "pyswarm", "node", "update", f"--label-add=late={name}", "h2")
            out, err = waiting.communicate(timeout=90)
            assert waiting.returncode == 0, out + err
            assert [events.read_text().count(f"{name}-{each}") for each in ("before", "during")] == [1, 1]
        finally:
            waiting.kill()
            lab.sh("h2", "pyswarm", "service", "rm", name, check=False)
