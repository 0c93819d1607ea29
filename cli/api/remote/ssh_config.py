"""Finds out from the user's ssh configuration where and how ssh connects for a URL."""

import os
import socket
import subprocess
from contextlib import suppress
from ipaddress import ip_address

from pyswarm.cli.api.remote.address import Address, parse_address


def destination_arguments(address: Address) -> list[str]:
    """Returns the arguments that give ssh the user, port and host. They come last before the remote command."""
    user, host, port, _ = address
    arguments = []
    if user:
        arguments += ["-l", user]
    if port:
        arguments += ["-p", str(port)]
    return [*arguments, "--", host]


def run_ssh(*arguments: str) -> str:
    """Runs ssh with arguments that cause no login, such as ``-G``, and returns its output. Raises OSError."""
    done = subprocess.run(["ssh", *arguments], stdin=subprocess.DEVNULL, capture_output=True, check=False)
    return os.fsdecode(done.stdout)


def effective_config(address: Address, *options: str) -> dict[str, str]:
    """Returns the settings that ssh would use for a destination (``ssh -G``), by their lower-case names. A setting
    with several values has only the last. Raises OSError.
    """
    return parse_config(run_ssh("-G", *options, *destination_arguments(address)))


def parse_config(shown: str) -> dict[str, str]:
    """Returns the last value of each setting in the output of ``ssh -G``."""
    return dict(line.partition(" ")[::2] for line in shown.splitlines())


def has_proxy(config: dict[str, str]) -> bool:
    """Returns whether these settings make ssh connect through a jump host or a ProxyCommand."""
    return any(config.get(key, "none") != "none" for key in ("proxyjump", "proxycommand"))


def is_ip_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def inherited_options(own: dict[str, str], alias: dict[str, str]) -> list[str]:
    """Returns the ssh options that give a destination the proxy (``ProxyJump``, or a ``ProxyCommand`` that
    contains ``%h``) and the last ``IdentityFile`` of a host alias. ``own`` and ``alias`` are the settings of the
    destination and of the alias, as ``ssh -G`` prints them. A destination that has its own proxy keeps it.
    """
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
    """Returns the address with an ssh alias replaced by the user, host and port that it stands for. An address
    that is no alias is returned unchanged.
    """
    host = config.get("hostname", address.host)
    if host.lower() == address.host.lower():
        return address
    port = config.get("port", "22")
    return address._replace(user=config.get("user", ""), host=host, port=0 if port == "22" else int(port))


def direct_hostname(url: str) -> str:
    """Returns the hostname or IP address to which ssh connects for a URL, with any alias resolved. Returns an
    empty string if ssh cannot be run, or if it uses a proxy, because the name is then resolved on the jump host.
    """
    try:
        config = effective_config(parse_address(url))
    except OSError:
        return ""
    return "" if has_proxy(config) else config.get("hostname", "")


def direct_addrs(url: str) -> list[str]:
    """Returns the IPv4 addresses to which ssh connects for a URL; empty if it uses a proxy or the name does not
    resolve.
    """
    return ipv4_addrs(direct_hostname(url))


def ipv4_addrs(hostname: str) -> list[str]:
    """Returns the IPv4 addresses that a hostname or an address resolves to; empty if the lookup fails."""
    if hostname:
        with suppress(OSError, UnicodeError):
            return socket.gethostbyname_ex(hostname)[2]
    return []
