"""Where ssh connects to for a URL, by the user's configuration."""

import os
import socket
import subprocess
from contextlib import suppress
from ipaddress import ip_address

from pyswarm.cli.api.remote.address import Address, parse_address


def destination_arguments(address: Address) -> list[str]:
    """The last arguments of ssh before its command."""
    user, host, port, _ = address
    return [*(["-l", user] if user else []), *(["-p", str(port)] if port else []), "--", host]


def run_ssh(*arguments: str) -> str:
    """The output of a call of ssh that does not log in. Raises OSError."""
    done = subprocess.run(["ssh", *arguments], stdin=subprocess.DEVNULL, capture_output=True, check=False)
    return os.fsdecode(done.stdout)


def effective_config(address: Address, *options: str) -> dict[str, str]:
    """The settings for a destination, by lower-case names; of several values, the last. Raises OSError."""
    shown = run_ssh("-G", *options, *destination_arguments(address))
    return dict(line.partition(" ")[::2] for line in shown.splitlines())


def has_proxy(config: dict[str, str]) -> bool:
    """Whether ssh connects through a jump host or a ProxyCommand."""
    return any(config.get(key, "none") != "none" for key in ("proxyjump", "proxycommand"))


def is_ip_address(host: str) -> bool:
    """Whether the host is not a name."""
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def inherited_options(own: dict[str, str], alias: dict[str, str]) -> list[str]:
    """The options with which a destination connects as an alias does, where it has no settings of its own."""
    options = []
    if not has_proxy(own) and alias.get("proxyjump", "none") != "none":
        options.append(f"-oProxyJump={alias['proxyjump']}")
    # A command without %h leads to one host only.
    elif not has_proxy(own) and "%h" in alias.get("proxycommand", ""):
        options.append(f"-oProxyCommand={alias['proxycommand']}")
    if alias.get("identityfile") not in (None, own.get("identityfile")):
        options.append(f'-oIdentityFile="{alias["identityfile"]}"')
    return options


def without_alias(address: Address, config: dict[str, str]) -> Address:
    """The user, host and port that an alias stands for. Any other address stays as it is."""
    host = config.get("hostname", address.host)
    if host.lower() == address.host.lower():
        return address
    port = config.get("port", "22")
    return address._replace(user=config.get("user", ""), host=host, port=0 if port == "22" else int(port))


def direct_hostname(url: str) -> str:
    """The name or address behind an alias. It is empty with a jump host, as the name is then that host's."""
    try:
        config = effective_config(parse_address(url))
    except OSError:
        return ""
    return "" if has_proxy(config) else config.get("hostname", "")


def direct_addrs(url: str) -> list[str]:
    """The IPv4 addresses of ``direct_hostname``."""
    return ipv4_addrs(direct_hostname(url))


def ipv4_addrs(hostname: str) -> list[str]:
    """What a name or an address resolves to; nothing if that fails."""
    if hostname:
        with suppress(OSError, UnicodeError):
            return socket.gethostbyname_ex(hostname)[2]
    return []
