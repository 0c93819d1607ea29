"""Faster starts for long-running processes."""

import gc
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager

#: Where OpenSSL looks for the certificates of public authorities.
_AUTHORITIES = "SSL_CERT_FILE"

#: In new objects that may have cycles, less those that are gone.
_GARBAGE_AFTER = 10_000


@contextmanager
def importing() -> Iterator[None]:
    """Wraps the imports of a process, which take two thirds of its start.

    The garbage collector is off meanwhile and never looks at what was imported, as that stays as long as the
    process. Afterwards it looks less often than usual, as hardly anything here has cycles. Two slow parts are
    left out: aiohttp would load the certificates of all public authorities, which are not used here, and structlog
    would load rich where that is installed, which is for terminals.
    """
    authorities = os.environ.get(_AUTHORITIES)
    os.environ[_AUTHORITIES] = os.devnull
    sys.modules["rich"] = None  # type: ignore[assignment] # is documented to make its import fail
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.set_threshold(_GARBAGE_AFTER, 20, 20)
        gc.enable()
        del sys.modules["rich"]
        del os.environ[_AUTHORITIES]
        if authorities is not None:
            os.environ[_AUTHORITIES] = authorities
