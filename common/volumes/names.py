"""How users name a volume, or a path of a host that the swarm keeps like one. Pure."""

#: The volume in which a host keeps its trash if the engine's volumes are on a disk of their own.
TRASH_VOLUME = "com.pyswarm.trash"
RESERVED_FOR_TRASH = f"the volume name {TRASH_VOLUME} is reserved for the trash: choose another name"


def is_path(name: str) -> bool:
    """Returns whether a volume's name is a path of a host. No named volume begins with a slash."""
    return name.startswith("/")


def on_host(host: str, name: str) -> str:
    """Returns how users name a volume or a path on a host: ``HOST/NAME`` or ``HOST:/PATH``. Without a host,
    returns the name alone.
    """
    if not host:
        return name
    return f"{host}:{name}" if is_path(name) else f"{host}/{name}"


def split_ref(ref: str) -> tuple[str, str]:
    """Splits ``HOST/NAME`` or ``HOST:/PATH`` into the host and the name or normalized path. The host is empty if
    ``ref`` has none.
    """
    host, colon, rest = ref.partition(":/")
    if is_path(ref):
        host, rest = "", ref
    elif not colon:
        host, _, name = ref.rpartition("/")
        return host, name
    return host, "/" + "/".join(part for part in rest.split("/") if part not in ("", "."))
