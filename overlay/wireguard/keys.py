"""This host's WireGuard keys. On disk, the private keys are only in one file, which only root can read."""

import base64
import os
from contextlib import suppress
from pathlib import Path

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from pyswarm.common.system import strict_path
from pyswarm.common.system.durable import write_durably

_KEY_BYTES = 32
#: How far the clock may be set back without a new key. A handshake is retried after five seconds, so a smaller
#: step does no harm.
_HARMLESS_STEP_S = 5.0


def public_key(private_key: bytes) -> str:
    """Returns the public key, in base64, that belongs to a private WireGuard key."""
    public = X25519PrivateKey.from_private_bytes(private_key).public_key()
    return base64.b64encode(public.public_bytes_raw()).decode()


class WireguardKeys:
    """Stores this host's private WireGuard keys in a file: the newest key, and earlier keys until the swarm knows
    the newest. Blocking; raises OSError.
    """

    def __init__(self, path: Path) -> None:
        """Reads the keys, or makes one if the file is missing or too short to hold a key."""
        self._path = path
        data = path.read_bytes() if strict_path.exists(path) else b""
        starts = range(0, len(data) - _KEY_BYTES + 1, _KEY_BYTES)
        self._private = [data[start : start + _KEY_BYTES] for start in starts]
        if not self._private:
            self.rotate()

    @property
    def newest(self) -> str:
        """The public key of the newest private key. This host reports it to the leader."""
        return public_key(self._private[-1])

    def rotate(self) -> None:
        """Generates a new private key, and stores it as the newest. The earlier keys are kept."""
        self._store([*self._private, X25519PrivateKey.generate().private_bytes_raw()])

    def use(self, public: str) -> bytes:
        """Returns the private key that belongs to the public key ``public``, and deletes all older keys. If there
        is no such key, returns the newest.
        """
        for position, private in enumerate(self._private):
            if public_key(private) == public:
                if position:
                    with suppress(OSError):  # the next call tries again
                        self._store(self._private[position:])
                return private
        return self._private[-1]

    def follow_clock(self, now_s: float) -> None:
        """Generates a new WireGuard key if the clock is more than five seconds behind the key file's mtime, and
        then sets the mtime to ``now_s``. The mtime thus keeps the time of the last call, even across a reboot.

        Peers ignore a key's handshakes until their timestamps pass the latest that the peers have seen.
        """
        if now_s < self._path.stat().st_mtime - _HARMLESS_STEP_S:
            self.rotate()
        os.utime(self._path, (now_s, now_s))

    def _store(self, private: list[bytes]) -> None:
        self._path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_durably(self._path, b"".join(private))
        self._private = private
