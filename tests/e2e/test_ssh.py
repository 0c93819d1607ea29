"""``pyswarm -H ssh://`` with the system's ssh and a real sshd."""

import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from support.cluster import Cluster
from support.laptop import Laptop, log_out, ssh_access
from support.steps import step

pytestmark = pytest.mark.e2e

#: More than the sessions that sshd allows on a connection.
REPLICAS = 11


@pytest.fixture
def single() -> Iterator[Cluster]:
    with Cluster.on_a_new_lab("ssh", hosts=1, managers=1) as cluster:
        yield cluster


def test_a_swarm_is_managed_over_ssh_with_one_login_for_all_commands(single: Cluster, tmp_path: Path) -> None:
    laptop = Laptop(single.lab, tmp_path / "laptop")
    url = f"ssh://root@manager{single.socket('h1')}"
    with ssh_access(laptop, "h1", tmp_path / "sshd") as log:

        @contextmanager
        def one_login(title: str, logins: int = 1) -> Iterator[None]:
            with step(title):
                yield
            assert log.read_text().count("Accepted publickey") == logins

        # A laptop's pyswarm would follow Docker's current context too, but this machine may have a daemon.
        laptop.run("docker", "context", "create", "far", "--docker", f"host={url}")
        laptop.run("pyswarm", "context", "use", "far")
        with one_login("create a service"):
            options = ("--name=web", f"--replicas={REPLICAS}", "--network=host", "--stop-signal=KILL")
            created = laptop.run(
                "pyswarm", "service", "create", *options, "busybox:latest", "sh", "-c", "echo up; sleep 9999"
            )
        assert f"Using the swarm at {url} (context far)\n" in created.stderr
        with one_login("logs"):
            assert laptop.run("pyswarm", "service", "logs", "web").stdout.count("| up\n") == REPLICAS
        with one_login("many requests at once"):
            assert laptop.run("pyswarm", "service", "top", "web").stdout.count("sleep 9999") >= REPLICAS

        with one_login("input and exit code"):
            text = "order\n" * 500_000
            done = laptop.run(
                "pyswarm", "service", "exec", "-i", "web", "sh", "-c", "cat; exit 3", stdin=text, check=False
            )
        assert (done.returncode, done.stdout == text, done.stderr) == (3, True, "")
        with one_login("copy"):
            (tmp_path / "orders").write_text(text)
            laptop.run("pyswarm", "service", "cp", str(tmp_path / "orders"), "web.1:/orders")
        script = "trap 'wc -l < /orders; exit 7' INT; echo ready; while sleep 0.1; do :; done"
        with one_login("Ctrl-C"), laptop.start("pyswarm", "service", "exec", "web.1", "sh", "-c", script) as shell:
            try:
                assert shell.stdout is not None
                assert shell.stdout.readline() == "ready\n"
                os.killpg(shell.pid, signal.SIGINT)  # as a terminal does, so ssh gets it too
                assert (shell.communicate(timeout=60), shell.returncode) == (("500000\n", ""), 7)
            finally:
                shell.kill()

        with one_login("the user's own shared connection", logins=2):
            config = laptop.home / "ssh_config"
            usual = config.read_text()
            config.write_text(
                f"{usual}ControlMaster auto\nControlPersist 60\nControlPath {single.lab.datadir}/s\n"
            )
            for _ in range(2):
                laptop.run("pyswarm", "node", "ls")
            laptop.run("ssh", "-O", "exit", "root@manager")
            config.write_text(usual)

        def error_of(*argv: str) -> str:
            done = laptop.run("pyswarm", *argv, "service", "rm", "web", check=False)
            assert (done.returncode, done.stderr.count("\n")) == (1, 1), done.stderr
            return done.stderr

        assert "is not pyswarm but Docker" in error_of("-H", f"ssh://root@manager{single.lab.engine('h1')}")
        odd = f"{tmp_path}/no socket;'$HOME"
        assert odd in error_of("-H", f"ssh://root@manager{odd}")
        log_out(laptop.env["TMPDIR"])
        (laptop.home / "known_hosts").write_text(f"{single.lab.ip('h1')} {(laptop.home / 'key.pub').read_text()}")
        assert "Host key verification failed" in error_of()
        for proxy in ("false", "sh -c 'echo SSH-x; cat >/dev/null'"):
            config.write_text(f"{usual}ProxyCommand {proxy}\n")
            assert "the jump host or ProxyCommand failed" in error_of()
        assert len(single.running("web")) == REPLICAS
