"""Faster starts and less memory for long-running processes."""

import ctypes
import gc
import os
import resource
import sys
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from importlib.util import find_spec, module_from_spec

#: Where OpenSSL looks for the certificates of public authorities.
_AUTHORITIES = "SSL_CERT_FILE"

#: The garbage collector's first threshold: the number of new objects that may have cycles, less those that are
#: gone.
_GARBAGE_AFTER = 10_000

#: The parameter of ``mallopt`` in glibc's malloc.h.
_M_ARENA_MAX = -8

_MAX_OPEN_FILES = 65536


@contextmanager
def importing(deferred: Iterable[str] = ()) -> Iterator[None]:
    """Speeds up the imports in the block, which take two thirds of a process's start.

    The garbage collector is off meanwhile, and never looks at what was imported, as that stays as long as the
    process. Afterwards it runs less often than usual, as hardly anything here has cycles. Two slow parts are left
    out: aiohttp would load the certificates of all public authorities, which are not used here, and structlog
    would load rich where that is installed, which is for terminals.

    Importing a module of a ``deferred`` package does not run the package's ``__init__``.
    """
    authorities = os.environ.get(_AUTHORITIES)
    os.environ[_AUTHORITIES] = os.devnull
    sys.modules["rich"] = None  # type: ignore[assignment] # is documented to make its import fail
    gc.disable()
    try:
        for package in deferred:
            _defer(package)
        yield
    finally:
        gc.freeze()
        gc.set_threshold(_GARBAGE_AFTER, 20, 20)
        gc.enable()
        del sys.modules["rich"]
        del os.environ[_AUTHORITIES]
        if authorities is not None:
            os.environ[_AUTHORITIES] = authorities


def allow_many_open_files() -> None:
    """Raises the soft limit of open files of this process and its later children to 65,536, as far as the hard
    limit allows.

    Outside the systemd unit the limit is usually 1024, which is too low for pyswarm's limits of connections and
    streams.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (max(soft, min(hard, _MAX_OPEN_FILES)), hard))


def share_one_arena() -> None:
    """Makes the threads of the process allocate from one glibc heap, to save memory.

    By default threads get heaps of their own, each of which keeps what its thread once needed. That pays only for
    threads that allocate at the same time, and Python runs one thread at a time.
    """
    if mallopt := getattr(ctypes.CDLL(None), "mallopt", None):  # musl has neither arenas nor this function
        mallopt(_M_ARENA_MAX, 1)


def _defer(name: str) -> None:
    """Imports a package, but runs its ``__init__`` only when a name from there is first used."""
    spec = find_spec(name)
    if spec is None or spec.loader is None:
        raise ModuleNotFoundError(f"No module named {name!r}", name=name)
    package, loader = module_from_spec(spec), spec.loader

    def load(attribute: str) -> object:
        # Python imports a module of the package after this error.
        if attribute.startswith("__") or find_spec(f"{name}.{attribute}"):
            raise AttributeError(f"module {name!r} has no attribute {attribute!r}")
        del vars(package)["__getattr__"]
        loader.exec_module(package)
        return getattr(package, attribute)

    vars(package)["__getattr__"] = load
    sys.modules[name] = package
    parent, _, child = name.rpartition(".")
    if parent:
        setattr(sys.modules[parent], child, package)
