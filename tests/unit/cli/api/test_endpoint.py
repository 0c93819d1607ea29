"""Which daemon a command is for, and what is wrong with an address. Nothing here connects."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.disk_errors import failing_lookups
from support.pages import ROOT

from pyswarm.cli.api import choice
from pyswarm.cli.api.choice import chosen_endpoint
from pyswarm.cli.api.context_store import StoredContext, create_context
from pyswarm.cli.api.endpoint import DEFAULT_HOST, DaemonEndpoint, TlsFiles, used_context_path
from pyswarm.cli.api.host import DaemonHost
from pyswarm.cli.api.remote.address import Address, parse_address
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.interruption import ChangeCounter


@pytest.fixture(autouse=True)
def laptop(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """No variables, no contexts and no daemon."""
    for name in [name for name in os.environ if name.startswith("DOCKER_") or name == "PYSWARM_HOST"]:
        monkeypatch.delenv(name)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setattr(choice, "DEFAULT_SOCKET", str(tmp_path / "run/docker.sock"))
    monkeypatch.setattr(choice, "DAEMON_DATA_DIRECTORY", str(tmp_path / "data"))


def test_each_way_to_choose_a_daemon_takes_precedence_over_those_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for name in ("dockers", "used", "variable", "flag"):
        create_context(StoredContext(DaemonEndpoint(f"unix:///{name}", context=name)))
    assert chosen_endpoint({}) == DaemonEndpoint(DEFAULT_HOST)
    (tmp_path / "config.json").write_text(json.dumps({"currentContext": "dockers"}), "utf-8-sig")
    assert chosen_endpoint({}) == DaemonEndpoint("unix:///dockers", context="dockers")
    (tmp_path / "data").mkdir()  # as after a boot, before the daemon starts
    assert chosen_endpoint({}) == DaemonEndpoint(DEFAULT_HOST)
    (tmp_path / "data").rmdir()
    (tmp_path / "run").mkdir()  # without a socket, as while the daemon is stopped
    assert chosen_endpoint({}) == DaemonEndpoint(DEFAULT_HOST)
    Path(used_context_path()).write_bytes(b"used\r\n")
    assert chosen_endpoint({}).url == "unix:///used"
    assert chosen_endpoint({"context": "default"}) == DaemonEndpoint(DEFAULT_HOST)
    monkeypatch.setenv("DOCKER_CONTEXT", "variable")
    assert chosen_endpoint({}).url == "unix:///variable"
    for variable in ("DOCKER_HOST", "PYSWARM_HOST"):
        monkeypatch.setenv(variable, f"unix:///{variable}")
        assert chosen_endpoint({}) == DaemonEndpoint(f"unix:///{variable}")
    assert chosen_endpoint({"context": "flag"}).url == "unix:///flag"
    assert chosen_endpoint({"host": "unix:///host"}).url == "unix:///host"
    with pytest.raises(UsageError, match="cannot specify both"):
        chosen_endpoint({"host": "unix:///host", "context": "flag"})
    with pytest.raises(UsageError, match="context flag has its own TLS files"):
        chosen_endpoint({"context": "flag", "tlscert": "ann/cert.pem"})


def test_the_daily_backup_ignores_roots_context(monkeypatch: pytest.MonkeyPatch) -> None:
    create_context(StoredContext(DaemonEndpoint("unix:///other", context="other")))
    Path(used_context_path()).write_text("other\n")
    for line in (ROOT / "deploy/pyswarm-backup.service").read_text().splitlines():
        if line.startswith("Environment="):
            monkeypatch.setenv(*line.split("=")[1:])
    assert chosen_endpoint({}) == DaemonEndpoint(DEFAULT_HOST)


def test_a_missing_context_is_an_error_and_no_other_daemon_is_taken(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_CONTEXT", "staging")
    with pytest.raises(CliError, match='context "staging" does not exist'):
        chosen_endpoint({})


def test_the_files_for_tls_come_from_flags_the_certificate_path_or_dockers_directory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    host = {"host": "manager1:2376"}
    assert chosen_endpoint(host) == DaemonEndpoint("tcp://manager1:2376")
    monkeypatch.setenv("DOCKER_TLS_VERIFY", "1")
    assert chosen_endpoint(host).tls == TlsFiles(*(f"{tmp_path}/{name}.pem" for name in ("ca", "cert", "key")))
    monkeypatch.setenv("DOCKER_CERT_PATH", "/ann")
    assert chosen_endpoint({**host, "tlskey": "/k"}).tls == TlsFiles("/ann/ca.pem", "/ann/cert.pem", "/k")
    assert chosen_endpoint({"host": "unix:///s"}).tls is None


@pytest.mark.parametrize(
    ("url", "address"),
    [
        ("ssh://Manager1", Address("", "Manager1", 0, "")),
        ("ssh://ann@corp@manager1:2222/", Address("ann@corp", "manager1", 2222, "")),
        ("ssh://root@[::1]:22/run/my%20swarm.sock", Address("root", "::1", 22, "/run/my swarm.sock")),
    ],
)
def test_addresses_are_split_into_their_parts(url: str, address: Address) -> None:
    assert parse_address(url) == address


@pytest.mark.parametrize(
    "url",
    [
        *("http://localhost", "/run/docker.sock", "ssh://", "ssh://localhost:port", "ssh://[::1", "ssh://-V"),
        *("ssh://-v@localhost", "ssh://a;b", "ssh://$(a)@localhost", "ssh://localhost/a%00", "ssh://localhost?a"),
        *("ssh://ann:hunter2@localhost", "ssh://ann:hunter2@localhost:x", "tcp://ann@localhost", "tcp://:99999"),
    ],
)
def test_an_invalid_address_is_refused_without_showing_a_password(url: str) -> None:
    with pytest.raises(CliError, match="invalid host") as caught:
        DaemonHost(DaemonEndpoint(url))
    assert "hunter2" not in str(caught.value)


def test_an_interrupted_command_that_only_reads_is_silent_whatever_flags_come_first() -> None:
    flags = ["--tlsverify", "-H", "manager1", "--tlskey=key.pem"]
    assert ChangeCounter().left_behind([*flags, "service", "logs", "-f", "web"]) == ""
    assert ChangeCounter().left_behind([*flags, "service", "rm", "web"]) == "Interrupted: nothing was changed"


def output_of(script: str) -> str:
    return subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True).stdout


def test_a_client_of_the_local_socket_imports_nothing_for_contexts_tls_or_ssh() -> None:
    loaded = output_of(
        "import sys; from pyswarm.cli import main; from pyswarm.cli.api import choice, client, host\n"
        "host.DaemonHost(choice.chosen_endpoint({'host': 'unix:///s'})); print(*sys.modules)"
    )
    assert not {"ssl", "subprocess", "hashlib", "pyswarm.cli.api.context_store"} & {*loaded.split()}


def test_the_command_service_update_does_not_load_openssl() -> None:
    loaded = output_of("import sys, pyswarm.cli.commands.service.update; print(*sys.modules)")
    assert not {"ssl", "hashlib"} & {*loaded.split()}


def test_the_client_works_without_what_only_linux_has(tmp_path: Path) -> None:
    script = f"""
import importlib, os, pkgutil, socket, sys, time
import pyswarm.cli
for module, names in ((socket, "SO_PEERCRED AF_PACKET AF_NETLINK TCP_KEEPIDLE"), (time, "CLOCK_BOOTTIME"),
                      (os, "O_PATH O_TMPFILE fdatasync sched_getaffinity")):
    for name in names.split():
        delattr(module, name)
sys.modules.update(dict.fromkeys(["pyroute2", "uvloop", "grpc"]))
for module in pkgutil.walk_packages(pyswarm.cli.__path__, "pyswarm.cli."):
    importlib.import_module(module.name)
sys.platform = "darwin"
from pyswarm.cli.api.client import Client
from pyswarm.cli.shared.errors import CliError
silent = socket.socket(socket.AF_UNIX)
silent.bind("{tmp_path}/silent")
silent.listen()
for name in ("silent", "missing"):
    try:
        Client("unix://{tmp_path}/" + name, 0.01).get("/nodes")
    except CliError as exc:
        print(type(exc).__name__)
"""
    assert output_of(script).split() == ["NoAnswer", "NoDaemon"]


@pytest.mark.parametrize("unreadable", ["ca.pem", "meta.json", "selection"])
def test_a_disk_error_selects_no_other_daemon_or_ca(unreadable: str, tmp_path: Path) -> None:
    (ca := tmp_path / "private.crt").write_text("a certificate")
    create_context(StoredContext(DaemonEndpoint("tcp://127.0.0.1:9", TlsFiles(str(ca)), "used")))
    Path(used_context_path()).write_text("used")
    ending = used_context_path() if unreadable == "selection" else unreadable
    with failing_lookups(lambda path: path.endswith(ending)), pytest.raises(CliError, match="Input/output error"):
        chosen_endpoint({})
