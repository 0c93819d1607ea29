"""Parses a service's volumes in short form: ``SOURCE:TARGET:OPTIONS``."""

import posixpath
import re
from typing import Any

_PROPAGATIONS = ("rprivate", "private", "rshared", "shared", "rslave", "slave")
WINDOWS_PATH = re.compile(r"[a-zA-Z]:[\\/]|\\\\")
#: Matches one section of a short form for Compose, to which a colon after a single letter belongs to a Windows
#: drive.
_COMPOSE_SECTION = re.compile(r"(?:^|:)((?:[a-zA-Z]:)?[^:]*)")


def from_short(text: str) -> dict[str, Any]:
    """Converts a volume's short form, ``[SOURCE:]TARGET[:OPTIONS]``, to the long form of a stack file. Raises
    ValueError.
    """
    return _long(text, text.split(":"))


def from_compose_short(text: str) -> dict[str, Any]:
    """Converts a volume's short form to Compose's long form. A bind mount gets the key ``bind`` even if it has no
    options. Raises ValueError.
    """
    parts = [text] if len(text) < 3 else _COMPOSE_SECTION.findall(text)
    volume = _long(text, parts)
    volume["target"] = posixpath.normpath(volume["target"])
    if re.match(r"[a-zA-Z]:|\\\\", volume.get("source", "")):
        volume["type"] = "bind"
    if labels := [option for option in _options(parts) if option in ("z", "Z")]:
        volume.setdefault("bind", {})["selinux"] = labels[-1]
    if len(text) >= 3:
        volume.setdefault(volume["type"], {})
    return volume


def _options(parts: list[str]) -> list[str]:
    return parts[2].split(",") if len(parts) == 3 else []


def _long(text: str, parts: list[str]) -> dict[str, Any]:
    """Returns the long form for the short form ``text``, which was split at its colons into ``parts``. Raises
    ValueError.
    """
    if not all(parts):
        raise ValueError(f"invalid spec: {text}: empty section between colons")
    if len(parts) > 3:
        raise ValueError(f"invalid spec: {text}: too many colons")
    if len(parts) == 1:
        return {"type": "volume", "target": text}
    source, target = parts[:2]
    volume: dict[str, Any] = {
        "type": "bind" if source[0] in "./~" else "volume",
        "source": source,
        "target": target,
    }
    options = _options(parts)
    if "ro" in options and "rw" not in options[options.index("ro") :]:
        volume["read_only"] = True
    if found := [option for option in options if option in _PROPAGATIONS]:
        volume["bind"] = {"propagation": found[-1]}
    if "nocopy" in options:
        volume["volume"] = {"nocopy": True}
    return volume
