"""Derives the URLs at which a client can reach the managers of a swarm. Pure.

- The host with which the Docker context was created, and the manager that has answered, keep the URLs that they
  have.
- Over SSH, another manager is tried at the SSH destination in its node label ``pyswarm.ssh``, which commands such
  as ``node add`` set.
- Its other URLs are modelled on the URL that works: by hostname, public address or advertised address.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

from pyswarm.cli.api.endpoint import KnownManager
from pyswarm.cli.api.remote.address import Address, parse_address
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker.labels import SSH_LABEL

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import Node


def managers_of(
    nodes: Sequence[Node],
    reached: KnownManager,
    resolved: Address,
    own: KnownManager,
    known: Sequence[KnownManager] = (),
) -> tuple[KnownManager, ...]:
    """Returns an entry for each URL at which one of the managers ``nodes`` may be reachable.

    ``reached`` is the manager that has listed the nodes, and ``resolved`` is its URL after ssh's configuration has
    resolved any alias. ``own`` is the host with which the Docker context was created, and ``known`` are the
    entries that the context has stored so far.
    """
    model = next((node for node in nodes if node["ID"] == reached.node_id), None)
    kept = [own, reached]
    if not model:
        # A manager that was just demoted no longer shows which kind of address works, so the known URLs stay.
        kept += known
    found: dict[str, KnownManager] = {}
    for node in sorted(nodes, key=_hostname):
        urls = [entry.url for entry in kept if entry.node_id == node["ID"]]
        for url in urls or _urls(node, reached.url, resolved, model):
            with suppress(CliError):  # labels and hostnames can be any text
                parse_address(url)
                found.setdefault(url, KnownManager(url, node["ID"], _hostname(node)))
    return tuple(found.values())


def _urls(node: Node, model_url: str, resolved: Address, model: Node | None) -> Iterator[str]:
    """Yields the URLs at which the manager ``node`` may be reachable. Over SSH, the first is the destination in
    the node's label ``pyswarm.ssh``, if there is one. That is the only URL if the same label of ``model`` has the
    destination of ``model_url``. Otherwise URLs of the same kind as ``model_url`` follow (by hostname, public
    address or advertised address).

    ``model_url`` is known to work for the manager ``model``, and ``resolved`` is that URL with any ssh alias
    resolved.
    """
    scheme, _, rest = model_url.partition("://")
    destination, slash, path = rest.partition("/")
    if scheme == "ssh" and _ssh_label(node):
        yield f"ssh://{_ssh_label(node)}{slash}{path}"
        # The label suffices if the model's label is the destination that works. Otherwise somebody else wrote the
        # labels, with other aliases or another user.
        if model is not None and _ssh_label(model) == destination:
            return

    def url(like: Address, host: str) -> str:
        user, port = f"{like.user}@" if like.user else "", f":{like.port}" if like.port else ""
        return f"{scheme}://{user}{f'[{host}]' if ':' in host else host}{port}{slash}{path}"

    given = parse_address(model_url)
    if model is not None and given.host == _hostname(model):
        yield url(given, _hostname(node))
    is_public = model is not None and resolved.host in _public_addrs(model)
    is_inside = model is not None and resolved.host == _addr(model) and not is_public
    public = [] if is_inside else _public_addrs(node)[:1]
    # A name does not tell whether it leads to a public address or into the hosts' network.
    addrs = public if is_public and public else [*public, _addr(node)]
    for addr in addrs:
        yield url(resolved, addr)


def _hostname(node: Node) -> str:
    return str(node["Description"]["Hostname"])


def _ssh_label(node: Node) -> str:
    """Returns the SSH destination in the node's label ``pyswarm.ssh``, which commands such as ``node add`` and
    ``swarm upgrade`` set; empty if the node has no such label.
    """
    return str((node["Spec"].get("Labels") or {}).get(SSH_LABEL, ""))


def _addr(node: Node) -> str:
    return str(node["Status"]["Addr"])


def _public_addrs(node: Node) -> list[str]:
    return list(node["Description"].get("PublicAddrs") or ())
