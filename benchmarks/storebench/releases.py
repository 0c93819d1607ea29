"""Lets a benchmark measure the previous release of pyswarm, instead of this checkout or beside it."""

import compileall
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from lab.names import REPOSITORY
from upgrade.releases import PREVIOUS

THIS_CHECKOUT = "this checkout"
_PACKAGES = ("agent", "cli", "common", "daemon", "gateway", "manager", "overlay", "proto")


@contextmanager
def daemons_of(version: str) -> Iterator[None]:
    """Makes the labs inside the block start the daemons of the previous release, which is installed if
    necessary, or those of ``THIS_CHECKOUT``. The client is always that of this checkout.
    """
    if version == THIS_CHECKOUT:
        _compile(REPOSITORY)
        yield
        return
    assert version == PREVIOUS.version, version
    PREVIOUS.install()
    with PREVIOUS.daemons():
        yield


def _compile(checkout: Path) -> None:
    """Writes a checkout's bytecode, as an installation does. A process that has to compile its modules starts more
    slowly, and keeps several MiB more.
    """
    for package in _PACKAGES:
        compileall.compile_dir(checkout / package, quiet=1)
