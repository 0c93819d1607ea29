"""Where a manager's certificate is stored when autolock is enabled.

Whoever has the certificate's key can act as a manager. So with autolock, the key must not be on disk in
``certs/node.crt``, where all programs of this host look for it. That file is a symbolic link instead:

- While the manager is unlocked, it points to ``certs/node.crt`` below the run directory, which is in memory.
- While the manager is locked, and waits for ``swarm unlock``, it points to ``certs/worker.crt``, a worker's
  certificate (``tls.locked_name``). So the host continues as a worker.

``manager/identity`` holds the manager's certificate and key, encrypted like the Raft log.
"""

from pathlib import Path

from pyswarm.common.errors import FailedPrecondition, PyswarmError
from pyswarm.common.security.cipher import WrongKeyError
from pyswarm.common.security.tls import CERTIFICATE, TLSIdentity
from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import link_durably, remove_durably, write_durably
from pyswarm.manager.consensus.raft.keys import Keyring

_PURPOSE = "identity"


class HostIdentity:
    """Switches a host's certificate file between the manager's certificate and a worker's, for autolock.

    The host uses the worker's certificate while its manager waits for ``swarm unlock``. ``certs`` is the host's
    certificate folder, ``run`` a folder on a file system in memory, and ``manager`` the manager's data folder.
    """

    def __init__(self, certs: Path, run: Path, manager: Path) -> None:
        self._file = certs / CERTIFICATE
        self._worker = certs / "worker.crt"
        self._in_memory = run / "certs" / CERTIFICATE
        self._encrypted = manager / "identity"

    @property
    def _is_locked(self) -> bool:
        return strict_path.is_symlink(self._file) and self._file.readlink().name == self._worker.name

    def hide(self, manager: TLSIdentity, worker: TLSIdentity, keys: Keyring) -> None:
        """Turns autolock on for the manager's certificate: keeps it encrypted on disk and in plain only in memory.

        Also stores ``worker``, the certificate to use while the manager is locked. Raises OSError, and is safe to
        repeat.
        """
        content = manager.cert_pem + manager.key_pem
        write_durably(self._encrypted, keys.encrypted(content, _PURPOSE))
        write_durably(self._worker, worker.cert_pem + worker.key_pem)
        self._use_from_memory(content)

    def show(self) -> None:
        """Turns autolock off for the host's certificate: replaces the symbolic link at the certificate's path with
        a plain file of the same content.

        Also removes the files that ``hide`` has made: the manager's certificate in memory, its encrypted copy on
        disk, and the worker's certificate. Raises OSError.
        """
        if strict_path.is_symlink(self._file):
            write_durably(self._file, self._file.read_bytes())
        for path in (self._in_memory, self._worker, self._encrypted):
            if strict_path.exists(path):
                remove_durably(path)

    def lock(self) -> None:
        """Switches this host from the manager's certificate to a worker's certificate if autolock is on, and
        deletes the decrypted manager's certificate from memory. Call it before any of the host's processes is
        started.
        """
        if strict_path.is_symlink(self._file):
            link_durably(self._file, self._worker.name)
            self._in_memory.unlink(missing_ok=True)

    def unlock(self, keys: Keyring) -> None:
        """Decrypts the manager's certificate into memory and switches this host back to it. Does nothing unless
        the host currently uses the worker's certificate, to which ``lock`` switches.

        Raises FailedPrecondition if the certificate cannot be read.
        """
        if not self._is_locked:
            return
        try:
            keys.load()
            self._use_from_memory(keys.decrypted(self._encrypted.read_bytes(), _PURPOSE))
        except (OSError, PyswarmError, WrongKeyError) as exc:
            raise FailedPrecondition(
                f"cannot read this manager's certificate in {self._encrypted}: {str(exc) or 'it has another key'}"
            ) from exc

    def _use_from_memory(self, content: bytes) -> None:
        self._in_memory.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_durably(self._in_memory, content)
        if not strict_path.is_symlink(self._file) or self._is_locked:
            link_durably(self._file, str(self._in_memory))
