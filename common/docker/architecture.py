"""Names of processor architectures."""

#: Docker's names for the kernel's names of common architectures.
_OF_KERNEL = {
    "x86_64": "amd64",
    "aarch64": "arm64",
    "armv7l": "arm",
    "armv6l": "arm",
    "i686": "386",
    "i386": "386",
}


def architecture(name: str) -> str:
    """Returns Docker's name for a common CPU architecture, given either that or the kernel's name: ``amd64`` for
    ``x86_64``. A name that is not known here is returned in lower case.
    """
    return _OF_KERNEL.get(name.lower(), name.lower())
