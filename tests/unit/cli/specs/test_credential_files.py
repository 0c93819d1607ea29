"""Passphrases, passwords and keys, in files as editors and shells save them."""

import io
import sys
from pathlib import Path
from typing import Any

import pytest
from click.testing import CliRunner
from support.pki import Pki

from pyswarm.cli.api.client import Client
from pyswarm.cli.commands.swarm.ca import parse_external_ca
from pyswarm.cli.commands.swarm.lock import read_unlock_key
from pyswarm.cli.main import root
from pyswarm.common.backups.swarm_file import Head, SwarmBackupFile, encode_backup
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security import encrypted_backup
from pyswarm.gateway.auth.tls_listener import TLSFiles, server_context

HEAD = Head(cluster_id="c1", release="0.3", made_at_s=1.7e9, index=9, term=3, generation=1, state_bytes=5)
BACKUP = encode_backup(SwarmBackupFile(HEAD, b"state"))
MARK = "\ufeff"
ENCODINGS = pytest.mark.parametrize(
    ("mark", "encoding"), [("", "utf-8"), (MARK, "utf-8"), (MARK, "utf-16-le"), (MARK, "utf-16-be")]
)


class Sent(Exception):
    """Ends a command at its first change, with the body of that request."""


@pytest.fixture(autouse=True)
def _daemon(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def request(_client: Client, _method: str, _path: str, _query: Any = None, body: Any = None, *_: Any) -> None:
        raise Sent(body)

    monkeypatch.setattr(Client, "request", request)
    monkeypatch.setattr(encrypted_backup, "_SCRYPT_COST", 2)  # the real one takes 0.2 s for each attempt
    monkeypatch.setattr("pyswarm.cli.commands.swarm.backup._received", lambda _client: BACKUP)
    monkeypatch.chdir(tmp_path)


def ended(command: str, stdin: bytes = b"") -> Any:
    return CliRunner().invoke(root, command.split(), input=stdin).exception


@ENCODINGS
def test_a_passphrase_is_what_the_editor_shows(mark: str, encoding: str) -> None:
    Path("p").write_text(f"{mark}Käse kuchen \r\n\r\n", encoding)
    assert ended("swarm backup --passphrase-file p b") is None
    assert encrypted_backup.decrypt_backup(Path("b").read_bytes(), "Käse kuchen") == BACKUP
    assert ended("swarm restore --passphrase-file p b").args == (BACKUP,)
    Path("p").write_text(f"{mark}\r\n", encoding)
    assert str(ended("swarm backup --passphrase-file p b")) == "p is empty"


@pytest.mark.parametrize(
    ("used", "given"),
    [(f"{MARK}pass", f"{MARK}pass\r\n"), (f"{MARK} pass", f"{MARK} pass"), (f"{MARK}pass", "pass"), (MARK, MARK)],
)
def test_a_backup_opens_whose_passphrase_has_a_byte_order_mark_from_release_0_3(used: str, given: str) -> None:
    Path("p").write_text(given, "utf-8")
    encrypted = encrypted_backup.encrypt_backup(BACKUP, used, "passphrase", 0)
    assert ended("swarm restore --passphrase-file p -", encrypted).args == (BACKUP,)


@ENCODINGS
def test_an_unlock_key(mark: str, encoding: str, monkeypatch: pytest.MonkeyPatch) -> None:
    content = f"{mark}SWMKEY-1-a/b+c \r\n\r\n".encode(encoding)
    monkeypatch.setattr(sys, "stdin", io.TextIOWrapper(io.BytesIO(content)))
    assert read_unlock_key() == "SWMKEY-1-a/b+c"


@ENCODINGS
def test_a_registrys_password_keeps_its_blanks(mark: str, encoding: str) -> None:
    sent = ended("login -u ann --password-stdin registry.example", f"{mark}pass word \r\n\r\n".encode(encoding))
    assert "pass word " in sent.args[0].values()


@ENCODINGS
def test_the_certificate_of_a_ca(mark: str, encoding: str) -> None:
    pem = Pki().identity("manager").ca_pem.decode()
    Path("ca.pem").write_text(mark + pem.replace("\n", " \r\n"), encoding)
    assert parse_external_ca("protocol=cfssl,url=https://ca.example,cacert=ca.pem")["CACert"] == pem


@ENCODINGS
def test_the_tls_files_of_the_api_work_or_their_encoding_is_named(mark: str, encoding: str) -> None:
    identity, files = Pki().identity("manager"), TLSFiles("ca.pem", "cert.pem", "key.pem")
    for path, pem in zip(files, (identity.ca_pem, identity.cert_pem, identity.key_pem), strict=True):
        Path(path).write_text(mark + pem.decode().replace("\n", " \r\n"), encoding)
    if encoding == "utf-8":
        assert len(server_context(files).get_ca_certs()) == 1
    else:
        with pytest.raises(InvalidArgument, match=r"^ca\.pem is UTF-16"):
            server_context(files)
