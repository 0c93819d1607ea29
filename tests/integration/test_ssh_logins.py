"""The system's ssh and a real sshd, behind the rules that ``ufw limit ssh`` makes."""

import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from support.env import require_binary, require_root, wait_until
from support.laptop import log_out
from support.names import own
from support.overlay_net import Space, run

from pyswarm.cli.api.endpoint import KnownManager
from pyswarm.cli.api.http import ConnectionFailed
from pyswarm.cli.api.remote.race import Attempt, AttemptOutcome, Prompts, Race
from pyswarm.cli.api.remote.ssh import SshTransport
from pyswarm.cli.api.ssh_host import SshHost
from pyswarm.cli.provision.create import _reached_addrs
from pyswarm.cli.provision.facts import ServerFacts
from pyswarm.cli.provision.health import wait_while

pytestmark = [pytest.mark.integration_netns, pytest.mark.slow]

URL = "ssh://root@127.0.0.1"
_NEW = "iptables -A INPUT -p tcp --dport 22 -m conntrack --ctstate NEW -m recent"
_LIMIT = f"{_NEW} --set; {_NEW} --update --seconds 30 --hitcount 6 -j REJECT"


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Space]:
    """Yields the network namespace in which both sshd and every ssh run."""
    require_root()
    require_binary("ssh", "sshd", "iptables")
    key, log = tmp_path / "key", tmp_path / "log"
    run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", str(key))
    (tmp_path / "sshd_config").write_text(
        f"HostKey {key}\nAuthorizedKeysFile {key}.pub\nPidFile none\nStrictModes no\nPermitUserRC no\n"
        f"SetEnv HOME={tmp_path}\nLogLevel VERBOSE\n"
    )
    (tmp_path / "ssh_config").write_text(
        f"IdentityFile {key}\nIdentitiesOnly yes\nBatchMode yes\nStrictHostKeyChecking accept-new\n"
        f"UserKnownHostsFile {tmp_path}/known_hosts\nKexAlgorithms curve25519-sha256\n"
    )
    log.touch()
    Path("/run/sshd").mkdir(exist_ok=True)
    with ExitStack() as stack:
        space = Space(own("sshlimit"))
        stack.callback(run, "ip", "netns", "del", space.name)
        space.sh("sh", "-ec", _LIMIT)
        ssh = " ".join(space.inside(str(shutil.which("ssh"))))
        (tmp_path / "ssh").write_text(f'#!/bin/sh\nexec {ssh} -F {tmp_path}/ssh_config "$@"\n')
        (tmp_path / "ssh").chmod(0o755)
        monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
        monkeypatch.setattr(SshTransport, "_pauses", {})
        monkeypatch.setattr(tempfile, "tempdir", stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp")))
        argv = space.inside(str(shutil.which("sshd")), "-D", "-f", f"{tmp_path}/sshd_config", "-E", str(log))
        stack.callback(stack.enter_context(subprocess.Popen(argv)).terminate)
        stack.callback(log_out, tempfile.gettempdir())
        wait_until(lambda: "Server listening" in log.read_text(), 10, "sshd listens")
        yield space


def port_of(transport: SshTransport) -> int:
    """Returns the client's port as the server sees it, which tells connections apart."""
    with closing(transport.start("echo $SSH_CLIENT", 30)) as session:
        return int(session.makefile("rb").read().split()[1])


def port_of_command() -> int:
    with closing(SshTransport(URL)) as transport:
        return port_of(transport)


def error_of_command() -> str:
    try:
        port_of_command()
    except ConnectionFailed as exc:
        return str(exc)
    return ""


def connections(server: Space) -> int:
    """Returns how many connections the firewall has counted."""
    return int(server.sh("iptables", "-nvxL", "INPUT", "1").split()[0])


def test_a_script_of_many_commands_logs_in_once(server: Space) -> None:
    assert len({port_of_command() for _ in range(12)}) == connections(server) == 1


def test_docker_uses_the_login_of_its_command(server: Space, tmp_path: Path) -> None:
    require_binary("docker")
    with closing(SshTransport(URL)) as transport:
        port_of(transport)
        environment = {**os.environ, **transport.docker_environment()}
        argv = ["docker", f"--host={URL}{tmp_path}/no.sock", "version"]
        subprocess.run(argv, env=environment, capture_output=True, check=False)
    assert (tmp_path / "log").read_text().count("Starting session") > 1
    assert connections(server) == 1


@pytest.mark.usefixtures("server")
def test_commands_that_run_at_once_do_not_compete_for_sessions() -> None:
    with closing(SshTransport(URL)) as first:
        assert port_of(first) != port_of_command() == port_of_command()


@pytest.mark.usefixtures("server")
def test_a_command_that_fails_passes_its_login_on() -> None:
    port = port_of_command()
    with closing(SshTransport(URL)) as transport, pytest.raises(ConnectionFailed):
        transport.start("false", 30).makefile("rb").read()
    assert port_of_command() == port


@pytest.mark.usefixtures("server")
def test_the_check_of_a_login_starts_no_shell(tmp_path: Path) -> None:
    assert port_of_command() == port_of_command()
    assert (tmp_path / "log").read_text().count("Starting session") == 2


@pytest.mark.usefixtures("server")
def test_another_identity_has_its_own_login(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ports = {port_of_command()}
    monkeypatch.setenv("SSH_AUTH_SOCK", f"{tmp_path}/agent")
    ports.add(port_of_command())
    config = tmp_path / "ssh_config"
    config.write_text(f"IdentityFile {tmp_path}/preferred\n{config.read_text()}")
    assert len({*ports, port_of_command()}) == 3


@pytest.mark.usefixtures("server")
def test_missing_rights_new_groups_and_new_settings_each_cause_a_new_login(tmp_path: Path) -> None:
    ports = {port_of_command()}
    with closing(SshTransport(URL)) as transport, pytest.raises(ConnectionFailed):
        transport.start("echo connect: permission denied >&2; false", 30).makefile("rb").read()
    with closing(SshTransport(URL)) as transport:
        ports.add(port_of(transport))
        transport.stop_sharing()
    ports.add(port_of_command())
    with (tmp_path / "ssh_config").open("a") as config:
        config.write("Compression yes\n")
    assert len({*ports, port_of_command()}) == 4


@pytest.mark.usefixtures("server")
def test_no_login_from_before_a_new_group_is_reused_even_if_the_command_is_killed() -> None:
    program = f"""
import os, signal
from pyswarm.cli.api.remote.ssh import SshTransport
transports = [SshTransport("{URL}") for _ in range(2)]
for transport in transports:
    print(transport.start("echo $SSH_CLIENT", 30).makefile("rb").read().split()[1].decode(), flush=True)
transports[0].stop_sharing()
os.kill(os.getpid(), signal.SIGKILL)
"""
    environment = {**os.environ, "TMPDIR": tempfile.gettempdir()}
    killed = subprocess.run([sys.executable, "-c", program], env=environment, capture_output=True, check=False)
    with closing(SshTransport(URL)) as first:
        ports = {*map(int, killed.stdout.split()), port_of(first), port_of_command()}
    assert len(ports) == 4


@pytest.mark.usefixtures("server")
@pytest.mark.parametrize("change", [("chown", "nobody"), ("chmod", "777")])
def test_a_socket_that_another_user_could_have_made_is_not_used(change: tuple[str, str]) -> None:
    port = port_of_command()
    (directory,) = Path(tempfile.gettempdir()).iterdir()
    run(*change, str(directory))
    assert port_of_command() != port


class LoginAttempt(Attempt):
    def _examine(self) -> AttemptOutcome:
        assert isinstance(self.transport, SshTransport)
        port_of(self.transport)
        return AttemptOutcome.READY


def test_a_connection_that_has_gone_silent_is_replaced_and_its_manager_is_kept(server: Space) -> None:
    race = Race(lambda manager, _may_prompt: LoginAttempt(manager, SshTransport(manager.url), "", b"", 30))
    port = port_of_command()
    rule = ("INPUT", "-p", "tcp", "--sport", str(port), "-j", "DROP")
    server.sh("iptables", "-I", *rule)
    try:
        assert (
            race.run([KnownManager(URL), KnownManager("ssh://root@127.0.0.2")], Prompts.FIRST) is race.attempts[0]
        )
    finally:
        for attempt in race.attempts:
            attempt.transport.close()
        server.sh("iptables", "-D", *rule)


def test_the_search_for_the_first_hosts_address_stays_below_the_limit(server: Space, tmp_path: Path) -> None:
    first = ServerFacts(name="first", host_keys=frozenset({(tmp_path / "key.pub").read_text().split()[1]}))
    addrs = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]
    with closing(SshHost(URL)) as host:
        assert _reached_addrs(host, first, addrs) == set(addrs)
    assert connections(server) == 1 + len(addrs)


def test_waiting_for_a_host_that_boots_does_not_use_up_the_limit(server: Space) -> None:
    server.sh("iptables", "-A", "INPUT", "-p", "tcp", "--dport", "22", "-j", "REJECT", "--reject-with=tcp-reset")
    assert all("Connection refused" in error_of_command() for _ in range(7))
    assert connections(server) == 1


@pytest.mark.long
def test_a_command_that_keeps_trying_outlasts_the_firewalls_block(server: Space) -> None:
    server.sh("ssh-keyscan", "-t", "ed25519", *["127.0.0.1"] * 5)
    assert "Connection refused" in error_of_command()
    assert wait_while(error_of_command, 60) == ""


@pytest.mark.usefixtures("server")
def test_the_sessions_of_a_command_end_although_its_connection_stays() -> None:
    with closing(SshTransport(URL)) as transport:
        port = port_of(transport)
        commands = ("echo $$; exec cat", "while echo $$; do sleep 0.1; done")
        outputs = [transport.start(command, 30).makefile("rb") for command in commands]
        processes = [Path("/proc", output.readline().decode().strip()) for output in outputs]
    wait_until(lambda: not any(map(Path.exists, processes)), 10, "the host's processes have ended")
    assert port_of_command() == port
