"""Scripts on a host. In place of ``ssh``, a program runs their commands on this machine."""

import os
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.endpoint import DaemonEndpoint
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.ssh_host import SshHost, destination_of
from pyswarm.cli.provision.hosts import Hosts
from pyswarm.cli.shared.errors import CliError

_PROGRAMS = {
    "ssh": """
        echo "$*" >>"$HOME/arguments"
        case " $* " in *' -G '* | *' -O '*) exit ;; esac
        [ ! -e "$HOME/profile" ] || . "$HOME/profile"
        for last; do :; done
        exec sh -c "$last"
    """,
    "id": 'if [ "$1" = -u ]; then echo 1000; else echo admin; fi',
    "sudo": """
        case $* in *-S*) read -r given && [ "$given" = "it's secret" ] ;; *) [ ! -e "$HOME/password" ] ;; esac ||
            { echo "sudo: 1 incorrect password attempt" >&2; exit 1; }
        while [ "${1#-}" != "$1" ]; do shift; done
        BY_SUDO=yes exec "$@"
    """,
}
_OTHER_USER = 'Please login as the user "{}" rather than the user "root".'


@pytest.fixture
def host(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[SshHost]:
    for name, text in _PROGRAMS.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}")
        (tmp_path / name).chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("HOME", str(tmp_path))
    with closing(SshHost("admin@127.0.0.1")) as host:
        yield host


def type_password(password: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True)
    monkeypatch.setattr("click.prompt", lambda *_args, **_options: password)


def test_a_script_gets_its_files_and_root_and_no_command_line_has_a_secret(
    host: SshHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "password").touch()
    type_password("it's secret", monkeypatch)
    host.log_in()
    code, lines = host.run(
        "pwd; echo $BY_SUDO; cat 'a b'; cat; echo failed >&2; false; echo not reached", {"a b": b"$(secret)\n"}
    )
    assert (code, lines[1:], host.sudo_user) == (1, ["yes", "$(secret)", "failed"], "admin")
    assert not Path(lines[0]).exists()
    assert "secret" not in (tmp_path / "arguments").read_text().replace(str(tmp_path), "")


def test_a_missing_or_wrong_password_is_named(
    host: SshHost, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "password").touch()
    with pytest.raises(CliError, match="sudo needs the password of admin: run this in a terminal"):
        host.log_in()
    type_password("wrong", monkeypatch)
    with pytest.raises(CliError, match="admin cannot use sudo: sudo: 1 incorrect password attempt"):
        host.log_in()


@pytest.mark.parametrize(
    ("profile", "says"),
    [
        ("echo Welcome", 'the login prints "Welcome"'),
        ("echo Connection refused >&2; exit 255", "SSH failed: Connection refused"),
        ("cat >/dev/null; exit", "the user needs a shell"),
        ("cat >/dev/null; echo Not available; exit 1", "exit code 1. The host says 'Not available'$"),
        (f"cat >/dev/null; echo '{_OTHER_USER.format('NONE')}'; exit 142", "The host says 'Please .*'$"),
    ],
)
def test_a_login_that_does_not_work_is_named(profile: str, says: str, host: SshHost, tmp_path: Path) -> None:
    (tmp_path / "profile").write_text(profile)
    with pytest.raises(CliError, match=says):
        host.log_in()


@pytest.mark.usefixtures("host")
@pytest.mark.parametrize(
    ("given", "suggested"),
    [("root@a", "ec2-user@a"), ("a", "ec2-user@a"), ("ssh://root@[::1]:2222", "ec2-user@[::1]:2222")],
)
def test_the_user_that_cloud_init_asks_for_is_suggested(given: str, suggested: str, tmp_path: Path) -> None:
    said = _OTHER_USER.format("ec2-user")
    (tmp_path / "profile").write_text(f"cat >/dev/null; echo '{said}'; echo; exit 142")
    with closing(SshHost(given)) as host, pytest.raises(CliError) as raised:
        host.log_in()
    assert str(raised.value) == f"the host says '{said}' Use {suggested} instead"
    assert destination_of(suggested) == suggested


@pytest.mark.usefixtures("host")
def test_other_commands_show_what_the_host_says_too(tmp_path: Path) -> None:
    said = _OTHER_USER.format("ubuntu")
    (tmp_path / "profile").write_text(f"read -r request; echo '{said}'; echo; cat >/dev/null")
    with closing(DaemonHost(DaemonEndpoint("ssh://root@a"))) as host, pytest.raises(CliError) as raised:
        Client(host).get("/info")
    assert str(raised.value).endswith(f"at ssh://root@a: the host says '{said}'")


def test_a_script_that_arrives_in_part_does_not_run(host: SshHost, tmp_path: Path) -> None:
    (tmp_path / "profile").write_text("sed /second/Q | sh; exit")
    with pytest.raises(CliError):
        host.run("touch $HOME/first\ntouch $HOME/second")
    assert not (tmp_path / "first").exists()


@pytest.mark.usefixtures("host")
def test_all_hosts_that_fail_are_named(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "profile").write_text("echo No route >&2; exit 255")
    with closing(Hosts(["127.0.0.1", "127.0.0.2"])) as hosts:
        hosts.examine()
        with pytest.raises(CliError, match=r"^nothing was changed, because of 127.0.0.1, 127.0.0.2$"):
            hosts.stop_if_failed("nothing was changed")
    assert "127.0.0.2: error: SSH failed: No route\n" in capsys.readouterr().err


def test_a_host_is_named_as_for_ssh_or_by_its_url() -> None:
    for text in ("root@H1:2222", "ssh://root@H1:2222", "ssh://root@H1:2222/run/pyswarm/docker.sock"):
        assert destination_of(text) == "root@H1:2222"
    for text in ("", "-oProxyCommand=x", "a b", "tcp://h1", "h1/path", "root:password@h1"):
        with pytest.raises(CliError, match="invalid host"):
            destination_of(text)
