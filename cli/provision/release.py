"""Packs the client's own release as a wheel, from its installed files.

So hosts get exactly what runs here, and need no access to the clone, wheel or git URL that it came from.
"""

import base64
import hashlib
import io
import zipfile
from collections.abc import Iterator, Mapping
from importlib import metadata
from pathlib import Path
from typing import NamedTuple

from pyswarm.cli.shared.errors import CliError

_DISTRIBUTION = "pyswarm-cluster"
_SOURCE_SUFFIXES = (".py", ".pyi", ".typed", ".proto", ".css", ".html", ".js", ".svg", ".txt")
_INSTALLER = "install.sh"
#: The files of ``deploy/`` that setup.py packs: the units, and these.
_SHARED_FILES = (_INSTALLER, "constraints.txt")
_UNIT_SUFFIXES = (".service", ".timer")
_WHEEL_METADATA = b"Wheel-Version: 1.0\nGenerator: pyswarm\nRoot-Is-Purelib: true\nTag: py3-none-any\n"


class Release(NamedTuple):
    """A release of pyswarm that can be sent to a host: its wheel, and the script that installs the wheel."""

    wheel_name: str
    wheel: bytes
    installer: bytes

    @property
    def checksum(self) -> str:
        """The SHA-256 of the wheel, which ``install.sh`` records on a host after the installation."""
        return hashlib.sha256(self.wheel).hexdigest()


def own_release() -> Release:
    """Packs this client's installed files as a wheel, and returns it with its installer. Raises CliError.

    The same files always give the same wheel, so that a host which has it is not installed again.
    """
    try:
        distribution = metadata.distribution(_DISTRIBUTION)
        name = f"{_DISTRIBUTION.replace('-', '_')}-{distribution.version}"
        root = Path(__file__).resolve().parents[2]
        files = {f"pyswarm/{path.relative_to(root).as_posix()}": _read(path) for path in _sources(root)}
        data = {path: _read(path) for path in _data_files(distribution, root)}
    except (metadata.PackageNotFoundError, OSError) as exc:
        raise CliError(f"cannot read this client's own files: {exc}. Install it again, with pipx") from exc
    installer = next((content for path, content in data.items() if path.name == _INSTALLER), None)
    if installer is None:
        raise CliError(f"this client was installed without {_INSTALLER}: install it again, with pipx")
    for path, content in data.items():
        directory = "share/pyswarm" if path.name in _SHARED_FILES else "lib/systemd/system"
        files[f"{name}.data/data/{directory}/{path.name}"] = content
    for file in ("METADATA", "entry_points.txt", "licenses/LICENSE"):
        files[f"{name}.dist-info/{file}"] = (distribution.read_text(file) or "").encode()
    files[f"{name}.dist-info/WHEEL"] = _WHEEL_METADATA
    return Release(f"{name}-py3-none-any.whl", _wheel(files, f"{name}.dist-info/RECORD"), installer)


def _read(path: Path) -> bytes:
    """Returns a file's bytes with LF line endings.

    Git for Windows checks files out with CRLF, with which Bash cannot run ``install.sh``.
    """
    return path.read_bytes().replace(b"\r\n", b"\n")


def _sources(root: Path) -> Iterator[Path]:
    """Yields the source files of the Python packages in ``root``. The other directories that a clone has there are
    skipped.
    """
    for package in root.glob("*/__init__.py"):
        yield from (path for path in package.parent.rglob("[!.]*") if path.suffix in _SOURCE_SUFFIXES)


def _data_files(distribution: metadata.Distribution, root: Path) -> list[Path]:
    """Returns the paths of the systemd units, the installation script and its constraints file.

    An editable installation leaves them in the clone's ``deploy`` directory.
    """
    if (root / "setup.py").exists():
        found = list((root / "deploy").iterdir())
    else:
        found = [Path(file.locate()) for file in distribution.files or ()]
    return [path for path in found if path.suffix in _UNIT_SUFFIXES or path.name in _SHARED_FILES]


def _wheel(files: Mapping[str, bytes], record_path: str) -> bytes:
    """Returns the zip archive of a wheel with these files, and with their ``RECORD`` at ``record_path``.

    The archive has no real timestamps and no compression, which would differ between machines.
    """
    entries = sorted(files.items())
    record = [f"{path},sha256={_digest(content)},{len(content)}\n" for path, content in entries]
    entries.append((record_path, "".join([*record, f"{record_path},,\n"]).encode()))
    wheel = io.BytesIO()
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, content in entries:
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (0o100755 if path.endswith(_INSTALLER) else 0o100644) << 16
            archive.writestr(entry, content)
    return wheel.getvalue()


def _digest(content: bytes) -> str:
    return base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
