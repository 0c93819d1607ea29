"""Names of processor architectures."""

#: What the kernel calls an architecture, as Docker's images call it.
_OF_KERNEL = {
    "x86_64": "amd64",
    "aarch64": "arm64",
    "armv7l": "arm",
    "armv6l": "arm",
    "i686": "386",
    "i386": "386",
}


def architecture(name: str) -> str:
    """One name for each architecture, whoever names it."""
    return _OF_KERNEL.get(name.lower(), name.lower())
