"""Merges values in long form by Compose's rules, for override files, ``extends`` and ``include``. Pure.

- Mappings are merged key by key.
- A list gets the later items that it lacks.
- A null value, as of a key with nothing after it, changes nothing. Any other scalar, even "", replaces the earlier
  value.
- A value with the tag ``!override`` replaces the earlier value, and ``!reset`` removes it. A ``!reset`` of a
  single variable or label that was written as the list item ``name=value`` raises ComposeError.

The tables at the end of the module have the keys with other rules.
"""

import json
from collections.abc import Callable, Hashable
from functools import partial

from pyswarm.cli.composefile.project.long_forms import COMMANDS, ENVIRONMENTS, LISTED, PAIRS
from pyswarm.cli.composefile.project.patterns import OVERRIDE, RESET, Patterns, Rewrite, rewritten
from pyswarm.cli.composefile.syntax.shapes import plain
from pyswarm.cli.composefile.syntax.value import ComposeError, Value

_Merge = Callable[[Value, Value], Value]
_ANY_ADDRESS = "0.0.0.0"  # noqa: S104 - only compared


def merged(base: Value, over: Value, *keys: str) -> Value:
    """Returns ``over`` merged on top of ``base``. Both are the value under ``keys`` in their files.

    The tags ``!reset`` and ``!override`` in ``over`` are applied and also kept, because they apply to still
    earlier files too.
    """
    rules: Patterns[_Merge] | None = _RULES
    for key in keys:
        rules = rules and rules.below(key)
    return _merged(base, over, rules)


def settled(value: Value) -> Value:
    """Returns a parsed YAML value with Compose's merge tags resolved, for use after the last merge: members with
    the tag ``!reset`` are removed, and the tag ``!override`` is dropped.
    """
    data = value.data
    if isinstance(data, dict):
        data = {key: settled(item) for key, item in data.items() if item.tag != RESET}
    elif isinstance(data, list):
        data = [settled(item) for item in data if item.tag != RESET]
    elif value.tag != OVERRIDE:
        return value
    return value._replace(data=data, tag="")


def without_repeats(document: Value) -> Value:
    """Returns the document without duplicates in those lists of its services that ``_IDENTITIES`` names, such as
    two mounts at the same target. The last duplicate counts, and takes the position of the first.
    """
    return rewritten(document, _UNIQUE)


def _merged(base: Value, over: Value, rules: Patterns[_Merge] | None) -> Value:
    if over.tag in (RESET, OVERRIDE) or base.tag == RESET:
        return over
    if rules is not None and rules.rule is not None:
        return rules.rule(base, over)
    if isinstance(base.data, dict) and isinstance(over.data, dict):
        members = dict(base.data)
        for key, item in over.items():
            earlier = members.get(key)
            if earlier is not None and earlier.tag == LISTED and item.tag == RESET:
                advice = f"write {earlier.file}:{earlier.line} as a mapping, or remove this line"
                raise ComposeError(item, key, f"Docker Compose ignores a !reset of an item of a list; {advice}")
            members[key] = item if earlier is None else _merged(earlier, item, rules and rules.below(key))
        return over._replace(data=members)
    if isinstance(base.data, list) and isinstance(over.data, list):
        present = {_as_json(item) for item in base.data}
        return over._replace(data=base.data + [item for item in over.data if _as_json(item) not in present])
    return base if over.data is None else over


def _replace(_base: Value, over: Value) -> Value:
    return over


def _append(base: Value, over: Value) -> Value:
    """Merges two lists by concatenating them. Equal items are kept too, because the later removal of duplicates
    lets the last item win, even if a conflicting item came between.
    """
    if isinstance(base.data, list) and isinstance(over.data, list):
        return over._replace(data=base.data + over.data)
    return _merged(base, over, None)


def _as_json(value: Value) -> str:
    """Returns the value's data as JSON, so that whole values can be compared."""
    return json.dumps(plain(value), sort_keys=True)


def _logging(base: Value, over: Value) -> Value:
    """Merges two ``logging`` sections. If they name different drivers, the later section replaces the earlier,
    because one driver's options mean nothing to another.
    """
    before, after = _text(base, "driver"), _text(over, "driver")
    return over if before and after and before != after else _merged(base, over, None)


def _subnets(base: Value, over: Value) -> Value:
    """Merges two lists of IPAM pools. Only the pools of the later list remain, each merged onto the earlier pool
    with the same subnet.
    """
    if not isinstance(base.data, list) or not isinstance(over.data, list):
        return _merged(base, over, None)
    earlier = {_text(pool, "subnet"): pool for pool in base.data}
    pools: list[Value] = over.data
    return over._replace(data=[_merged(earlier.get(_text(p, "subnet"), p), p, None) for p in pools])


def _text(value: Value, *keys: str) -> str:
    """Returns the scalar under ``keys`` as text, to compare it with others. Empty if there is no scalar."""
    found = value.get(*keys)
    return "" if found is None or isinstance(found.data, dict | list | None) else str(found.data)


def _name(item: Value) -> str:
    """Returns the part of a list item before ``=``."""
    return _text(item).partition("=")[0]


def _port(port: Value) -> Hashable:
    """Returns what identifies a port when duplicates are removed: its address, published port, target and
    protocol.
    """
    address, protocol = _text(port, "host_ip") or _ANY_ADDRESS, _text(port, "protocol") or "tcp"
    return address, _text(port, "published"), _text(port, "target"), protocol


def _file_target(directory: str, reference: Value) -> str:
    """Returns the ``target`` of a reference to a secret or config, which defaults to its source's name in
    ``directory``.
    """
    return _text(reference, "target") or f"{directory}/{_text(reference, 'source')}"


def _unique(identity: Callable[[Value], Hashable], value: Value, _path: str) -> Value:
    """Returns a list with one item for each ``identity``: the last such item, at the position of the first."""
    if not isinstance(value.data, list):
        return value
    # An item without an identity is invalid, and stays for the schema to report it.
    found = {identity(item) or index: item for index, item in enumerate(value.data)}
    return value._replace(data=list(found.values()))


_IDENTITIES: dict[str, Callable[[Value], Hashable]] = {
    **dict.fromkeys(("cap_add", "cap_drop", "dns", "dns_opt", "dns_search", "links", "profiles", "tmpfs"), _name),
    **dict.fromkeys(("expose", "extra_hosts", "build.extra_hosts", "build.tags"), _text),
    **dict.fromkeys(("networks.*.aliases", "networks.*.link_local_ips"), _text),
    **dict.fromkeys(("volumes", "devices"), lambda item: _text(item, "target")),
    "configs": partial(_file_target, ""),
    "secrets": partial(_file_target, "/run/secrets"),
    "env_file": lambda item: _text(item, "path"),
    "ports": _port,
}
_UNIQUE: Patterns[Rewrite] = Patterns(
    {f"services.*.{key}": partial(_unique, identity) for key, identity in _IDENTITIES.items()}
)
_RULES: Patterns[_Merge] = Patterns(
    {
        **dict.fromkeys((*COMMANDS, "services.*.healthcheck.test", "services.*.ulimits.*"), _replace),
        # A name without a value replaces one that has a value.
        **{f"{pairs}.*": _replace for pairs in (*PAIRS, *ENVIRONMENTS)},
        **{f"services.*.{key}": _append for key in _IDENTITIES},
        "services.*.logging": _logging,
        "networks.*.ipam.config": _subnets,
    }
)
