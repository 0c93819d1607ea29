"""How users name a volume, or a path of a host that the swarm keeps like one. Pure."""


def is_path(name: str) -> bool:
    """Whether it is a path of a host. No volume's name begins with a slash."""
    return name.startswith("/")


def on_host(host: str, name: str) -> str:
    """``HOST/NAME`` or ``HOST:/PATH``; without a host, the name alone."""
    if not host:
        return name
    return f"{host}:{name}" if is_path(name) else f"{host}/{name}"


def split_ref(ref: str) -> tuple[str, str]:
    """The inverse of ``on_host``. The host is empty if ``ref`` has none."""
    host, colon, rest = ref.partition(":/")
    if is_path(ref):
        host, rest = "", ref
    elif not colon:
        host, _, name = ref.rpartition("/")
        return host, name
    return host, "/" + "/".join(part for part in rest.split("/") if part not in ("", "."))
