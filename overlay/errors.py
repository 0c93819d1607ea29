"""Defines `OverlayError`, the usual error of the overlay's data plane."""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import ClassVar

from pyswarm.common.errors import PyswarmError


class OverlayError(PyswarmError):
    """Raised when work on this host's data plane fails, for example because the kernel refuses a change or
    something that is needed is missing. A later retry may work.
    """

    http_status: ClassVar[int] = 500
    code: ClassVar[str] = "overlay"
    retryable: ClassVar[bool] = True


@contextmanager
def netlink_errors() -> Iterator[None]:
    """Raises an OSError from the block, which talks to the kernel over netlink, as an OverlayError."""
    try:
        yield
    except OSError as exc:
        raise OverlayError(f"netlink failed: {exc}") from exc
