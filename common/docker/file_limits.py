"""The limits of secrets and configs. Pure, and quick to import for the client."""

SECRETS_FOLDER = "/run/secrets"
MAX_SECRET_BYTES = 500 * 1024
MAX_CONFIG_BYTES = 1000 * 1024
#: The kernel's limits for a path and for one name in it.
MAX_PATH_BYTES = 4095
MAX_NAME_BYTES = 255
#: The highest number of 32 bits stands for "no owner" in the kernel.
MAX_OWNER = 2**32 - 2


def max_bytes(kind: str) -> int:
    """Returns the largest allowed size of a secret or a config. ``kind`` is ``secret`` or ``config``."""
    return MAX_SECRET_BYTES if kind == "secret" else MAX_CONFIG_BYTES


def wrong_size(kind: str) -> str:
    """Returns the error message for a secret or config whose content is empty or too large."""
    return f"{kind} data must be larger than 0 and at most {max_bytes(kind)} bytes"
