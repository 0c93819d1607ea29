"""A node's certificate and key on disk match, even if writing them is interrupted."""

import ssl
from collections.abc import Callable
from pathlib import Path

import pytest
from support.pki import Pki

from pyswarm.common.security.tls import TLSIdentity


def interrupted(monkeypatch: pytest.MonkeyPatch, save: Callable[[], None], at: int) -> bool:
    """Calls ``save``, and makes its rename number ``at`` fail; returns whether it got that far."""
    rename, left = Path.rename, at

    def until_then(path: Path, target: Path) -> Path:
        nonlocal left
        left -= 1
        if left < 0:
            raise OSError(28, "No space left on device")
        return rename(path, target)

    with monkeypatch.context() as patched:
        patched.setattr(Path, "rename", until_then)
        try:
            save()
        except OSError:
            return True
    return False


def test_an_interrupted_renewal_leaves_a_key_that_fits_the_certificate(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pki, at = Pki(), 0
    while True:
        folder = tmp_path / str(at)
        folder.mkdir()
        old, new = pki.identity("worker", "n1"), pki.identity("worker", "n1")
        old.save(folder)
        assert TLSIdentity.load(folder) == old
        stopped = interrupted(monkeypatch, lambda f=folder, i=new: i.save(f), at)  # type: ignore[misc]
        assert TLSIdentity.load(folder) == (old if stopped else new)
        # Etcd gets both names; this raises when the files do not match.
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain(folder / "node.crt", folder / "node.key")
        new.save(folder)
        assert TLSIdentity.load(folder) == new
        if not stopped:
            break
        at += 1
    assert at >= 2
