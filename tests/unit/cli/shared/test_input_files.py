"""Files and standard input that are too large or damaged: one line with the cause, and no change to the swarm."""

import io
import os
import sys
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner

from pyswarm.cli.api.client import Client
from pyswarm.cli.main import root
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.input_files import MIB, InputTooLarge, read_file, read_input
from pyswarm.cli.shared.key_values import environment_files
from pyswarm.common.backups.swarm_file import Head, SwarmBackupFile, encode_backup
from pyswarm.common.security import encrypted_backup

HEAD = Head(cluster_id="c1", release="0.2", made_at_s=1.7e9, index=9, term=3, generation=1, state_bytes=5)


@pytest.fixture(autouse=True)
def _locked_daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def request(_client: Client, method: str, path: str, *_: Any, **__: Any) -> Any:
        assert (method, path) == ("GET", "/info")
        return {"Swarm": {"LocalNodeState": "locked"}}

    monkeypatch.setattr(Client, "request", request)
    monkeypatch.chdir(tmp_path)


def refusal(command: str, stdin: bytes = b"") -> str:
    error = CliRunner().invoke(root, command.split(), input=stdin).exception
    assert isinstance(error, CliError), repr(error)
    return str(error)


@pytest.mark.parametrize("size", [0, 1, 65_536, 100_000])
def test_input_of_exactly_the_limit_is_read(size: int, monkeypatch: pytest.MonkeyPatch) -> None:
    content = os.urandom(size)
    Path("f").write_bytes(content)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(content)))
    assert read_input("f", size) == read_input("-", size) == content


def test_input_without_a_size_is_read_only_up_to_the_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    stream = io.BytesIO(bytes(3 * MIB))
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(stream))
    with pytest.raises(InputTooLarge, match="limit of 1 MiB"):
        read_input("-", MIB)
    assert stream.tell() < 2 * MIB
    with pytest.raises(InputTooLarge, match="limit of 10 bytes"):
        read_file("/dev/zero", 10)


@pytest.mark.parametrize(
    ("command", "limit"),
    [
        ("stack config -c big", "4 MiB"),
        ("stack config -c s.yml", "4 MiB"),
        ("stack deploy -c big app", "4 MiB"),
        ("service create --env-file big busybox", "4 MiB"),
        ("swarm restore big", "1 GiB"),
        ("swarm restore --passphrase-file big encrypted", "1 MiB"),
        ("swarm ca --rotate --ca-cert big", "1 MiB"),
        ("secret create token big", "512000 bytes"),
        ("config update conf big", "1024000 bytes"),
    ],
)
def test_a_huge_file_is_refused_with_its_limit(command: str, limit: str) -> None:
    with open("big", "wb") as file:
        file.truncate(1024 * MIB + 1)
    Path("s.yml").write_text("services: {a: {image: a, env_file: big}}")
    if "encrypted" in command:
        Path("encrypted").write_bytes(encrypted_backup.encrypt_backup(b"", "p", "passphrase", 0))
    said = refusal(command)
    assert "big" in said
    assert limit in said


@pytest.mark.parametrize(
    ("command", "limit"),
    [
        ("stack config -c -", "4 MiB"),
        ("secret create token -", "512000 bytes"),
        ("login -u robot --password-stdin", "1 MiB"),
        ("swarm unlock", "1 MiB"),
    ],
)
def test_huge_standard_input_is_refused_with_its_limit(command: str, limit: str) -> None:
    assert limit in refusal(command, b"x" * (4 * MIB + 1))


def test_files_of_contexts_and_tls_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("DOCKER_CONFIG", ".")
    Path("config.json").write_bytes(bytes(4 * MIB + 1))
    assert "config.json: it is larger than the limit of 4 MiB" in refusal("context ls")
    assert "limit of 1 MiB" in refusal("context create far --docker host=tcp://127.0.0.1:1,ca=config.json")


def test_names_in_an_environment_file_count_with_their_values() -> None:
    Path("v.env").write_text("A\n" * 50)
    with pytest.raises(CliError, match=r"exceed the limit of 4 MiB \(v.env\)"):
        environment_files(("v.env",), {"A": "x" * 100_000})


@pytest.mark.parametrize("options", ["", "--passphrase-file passphrase"])
def test_any_damage_to_an_encrypted_backup_is_named(options: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(encrypted_backup, "_SCRYPT_COST", 2)  # the real one takes 0.2 s for each file
    whole = encrypted_backup.encrypt_backup(
        encode_backup(SwarmBackupFile(HEAD, b"state")), "p", "passphrase", 1.7e9
    )
    Path("passphrase").write_text("p\n")
    flipped = [
        whole[:at] + bytes([whole[at] ^ bits]) + whole[at + 1 :]
        for at in range(len(whole))
        for bits in (0x01, 0x20, 0x80)
    ]
    causes = ("corrupt", "not a backup", "is cut off", "is empty", "a newer release", "needs its passphrase of")
    for content in (*flipped, *(whole[:end] for end in range(len(whole))), whole + b"\n"):
        said = refusal(f"swarm restore {options} -", content)
        assert any(cause in said for cause in causes), said
