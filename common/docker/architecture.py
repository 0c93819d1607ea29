"""Names of processor architectures."""

#: Docker's names for the kernel's names of common architectures.
_OF_KERNEL = {
    "x86_64": "amd64",
    "aarch64": "arm64",
    "armv8l": "arm",
    "armv7l": "arm",
    "armv6l": "arm",
    "i686": "386",
    "i386": "386",
}
#: The 32-bit architecture whose images an engine also takes on each 64-bit architecture.
_NARROWER = {"amd64": "386", "arm64": "arm"}


def architecture(name: str) -> str:
    """Returns Docker's name for a common CPU architecture, given either that or the kernel's name: ``amd64`` for
    ``x86_64``. A name that is not known here is returned in lower case.
    """
    return _OF_KERNEL.get(name.lower(), name.lower())


def can_run(machine: str, made_for: str) -> bool:
    """Returns whether a host of the architecture ``machine`` runs images of the architecture ``made_for``. Each
    may be Docker's name or the kernel's.
    """
    own = architecture(machine)
    return architecture(made_for) in (own, _NARROWER.get(own))
