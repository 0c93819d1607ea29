"""Compares a swarm file with the swarm. Pure.

- A section that the file lacks is left alone.
- Without pruning, an object keeps the keys and labels that the file does not give. A list is one value.
- With pruning, the file's sections and objects are complete. Settings, networks, a user's stacks and a store's
  mode are the exception, because their defaults may protect less than their present values.
- A reference without a value stands for the value that the swarm has at the same place.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Any, NamedTuple

from pyswarm.cli.commands.swarmfile.load import CREDENTIALS, SwarmFile
from pyswarm.cli.commands.swarmfile.services import check_numbers, service_spec
from pyswarm.cli.commands.swarmfile.settings import FIXED_SETTINGS
from pyswarm.cli.commands.swarmfile.state import DEFAULTS, GRANTS, SwarmState
from pyswarm.cli.commands.swarmfile.values import STORED, Entry, Missing
from pyswarm.cli.composefile.syntax.value import ComposeError
from pyswarm.cli.deploy.planning.spec_diff import Difference, difference_lines, differences
from pyswarm.cli.shared.credentials import FREE_FORM_KEYS, HIDDEN, may_be_secret
from pyswarm.common.backupstores.s3_settings import canonical_s3_url
from pyswarm.common.docker.image import with_tag
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.user_rules import parse_patterns

NOUNS = {
    "settings": "settings", "nodes": "node", "networks": "network", "secrets": "secret", "configs": "config",
    "users": "user", "backup_stores": "backup store", "notifications": "notification target", "zones": "zone",
    "registries": "registry login", "services": "service",
}  # fmt: skip
#: The keys without which an object cannot be sent.
_REQUIRED = {
    "secrets": ("content",), "configs": ("content",), "users": ("role",), "backup_stores": ("url", "credentials"),
    "notifications": ("url",), "zones": ("provider", "secret"), "registries": ("username", "password"),
    "services": ("Image",),
}  # fmt: skip
#: The keys that pruning leaves as they are; see the rules above.
_NEVER_PRUNED = ("stacks", "read_only", "role", "url", "provider", "secret", "username", "Image", "Mode")
_UNSHOWN = ("content", "credentials", "recovery_key", "password")
_SECRET_KEYS = FREE_FORM_KEYS | {"Env", "file", "environment", "url", *_UNSHOWN}


class Change(NamedTuple):
    """The creation, update or removal of an object. ``present`` or ``wanted`` is None if there is no object."""

    section: str
    name: str
    present: Entry | None
    wanted: Entry | None
    differences: tuple[Difference, ...] = ()
    has_new_content: bool = False

    @property
    def title(self) -> str:
        """The kind and the name of the object, such as ``user ann``."""
        return f"{NOUNS[self.section]} {self.name}".rstrip()

    def lines(self) -> Iterator[str]:
        """Yields the lines of the change in a diff."""
        sign = "-" if self.wanted is None else "~"
        is_read_only = self.present is None and (self.wanted or {}).get("read_only")
        mode = ": read-only, as it holds another swarm's backups" if is_read_only else ""
        yield f"{'+' if self.present is None else sign} {self.title}{mode}"
        yield from difference_lines(self.differences)
        if self.has_new_content:
            yield "    ~ new content"


class SwarmPlan(NamedTuple):
    """The changes that make a swarm match a file, and the ``problems`` that rule them out.

    ``unmentioned`` names what the swarm has beyond the file. ``uncompared`` names the objects for which the file
    gives a value that the swarm never shows. ``unset`` has the references without a value that hold no secret.
    """

    changes: list[Change]
    problems: list[ComposeError]
    unmentioned: list[str]
    uncompared: list[str]
    unset: list[Missing]


class SwarmPlanner(NamedTuple):
    """Plans the changes from ``state`` to ``file``. ``new_secrets`` are the names of the existing secrets whose
    content in the file differs. ``foreign_stores`` are the new stores whose buckets hold another swarm's backups.
    """

    file: SwarmFile
    state: SwarmState
    prune: bool
    new_secrets: set[str]
    foreign_stores: set[str]

    def plan(self) -> SwarmPlan:
        """Returns the plan, with its changes in the order of the sections."""
        plan = SwarmPlan([], [], [], [], [])
        for section, objects in self.file.sections.items():
            for name, given in objects.items():
                try:
                    self._plan_object(plan, section, name, given)
                except InvalidArgument as exc:
                    plan.problems.append(self.file.error(str(exc), section, name))
            for name, present in sorted(self.state.sections[section].items()):
                if name in objects:
                    continue
                if section == "nodes":
                    self._plan_object(plan, section, name, {})
                elif self.prune:
                    plan.changes.append(Change(section, name, present, None))
                else:
                    plan.unmentioned.append(f"{NOUNS[section]} {name}")
        return plan

    def _plan_object(self, plan: SwarmPlan, section: str, name: str, given: Entry) -> None:
        """Adds what is to be said about one object of the file to the plan. Raises InvalidArgument."""
        present = self.state.sections[section].get(name)
        if present is None:
            self._require_creatable(section, name)
        if present is None and section == "backup_stores":
            given = {"read_only": name in self.foreign_stores, **given}
            # Only a bucket that could be read is known to need no recovery key.
            if not given["read_only"] and isinstance(given.get("credentials"), str):
                given.pop("recovery_key", None)
        filled = _filled(given, present)
        if missing := list(_missing_in(filled)):
            plan.problems.extend(ComposeError(value.where, value.path, value.reason) for value in missing)
            return
        # Secret values are usually not given, but an unset variable elsewhere may be a mistake.
        plan.unset.extend(value for value in _missing_in(given) if _SECRET_KEYS.isdisjoint(value.path.split(".")))
        kept, pruned = (self._wanted(section, present, filled, prune=prune) for prune in (False, True))
        wanted = pruned if self.prune else kept
        if absent := [key for key in _REQUIRED.get(section, ()) if key not in wanted]:
            raise InvalidArgument(f"must have {' and '.join(absent).replace('content', 'a file or environment')}")
        if section == "services":
            check_numbers(given, wanted["Mode"])
        change = Change(section, name, present, wanted)
        if present is None:
            plan.changes.append(change)
            return
        found = _differences(section, present, wanted)
        change = change._replace(differences=tuple(self._without_secrets(change, item) for item in found))
        if section in ("secrets", "configs"):
            is_new = name in self.new_secrets if section == "secrets" else wanted["content"] != present["content"]
            change = change._replace(has_new_content=is_new)
        if section == "settings":
            pruned = {**DEFAULTS[section], **{key: pruned[key] for key in given}}
        if beyond := _differences(section, wanted, pruned):
            plan.unmentioned.append(f"{change.title} ({', '.join(difference.path for difference in beyond)})")
        if change.differences or change.has_new_content:
            plan.changes.append(change)
            plan.problems.extend(self._obstacles(change, given))
        elif any(wanted[key] is not STORED for key in CREDENTIALS.get(section, ())):
            plan.uncompared.append(change.title)

    def _without_secrets(self, change: Change, difference: Difference) -> Difference:
        """Hides the values of a variable, of a free-form text that has a variable in the file, and of any text
        that may hold a credential.
        """
        path, present, wanted = difference
        if path in ("secret", "secrets") or path.startswith("Secrets."):
            return difference
        place = ".".join(filter(None, (change.section, change.name, path)))
        has_variable = any(f"{place}.".startswith(f"{found}.") for found in self.file.variable_paths)
        if (
            path.startswith("Env.")
            or (has_variable and not FREE_FORM_KEYS.isdisjoint(path.split(".")))
            or any(may_be_secret(f"{path}={text}") or may_be_secret(text) for text in (present, wanted) if text)
        ):
            return Difference(path, present and HIDDEN, wanted and HIDDEN)
        return difference

    def _require_creatable(self, section: str, name: str) -> None:
        if section == "nodes":
            known = ", ".join(sorted(self.state.sections[section]))
            raise InvalidArgument(f"the swarm has no node of this name, but {known}")
        if name in self.state.objects.get(section, {}):
            raise InvalidArgument(f"this {NOUNS[section]} belongs to a stack, a project or the swarm itself")

    def _wanted(self, section: str, present: Entry | None, given: Entry, *, prune: bool) -> Entry:
        """Returns the whole object that the swarm is to have, in the swarm's spellings. Raises InvalidArgument."""
        defaults = DEFAULTS.get(section, {})
        if present is None:
            wanted = {**defaults, **given}
        elif section == "settings":
            has_new_driver = given.get("log_driver", present["log_driver"]) != present["log_driver"]
            kept = {**present, **({"log_opt": {}} if has_new_driver else {})}
            wanted = {**kept, **given} if prune else _merged(kept, given)
        elif prune and section != "networks":
            kept = {key: value for key, value in present.items() if key in (*_NEVER_PRUNED, *_UNSHOWN)}
            wanted = {**defaults, **kept, **given}
        else:
            wanted = _merged(present, given)
        if section == "settings":
            wanted["allow_on"] = {
                key: nodes
                for key, nodes in wanted["allow_on"].items()
                if key in given.get("allow_on", ()) or key in wanted["allow"]
            }
            wanted["allow"] = sorted({*wanted["allow"], *wanted["allow_on"]})
        elif section == "networks":
            wanted["shared"] = sorted(set(wanted["shared"]))
        elif section == "users":
            wanted["domains"] = parse_patterns(tuple(wanted["domains"]))
            wanted |= {key: sorted(set(wanted[key])) for key in GRANTS}
            if not wanted["stacks"]:
                wanted["volume_allowance"] = defaults["volume_allowance"]
        elif section == "backup_stores" and "url" in wanted:
            wanted["url"] = canonical_s3_url(wanted["url"])
        elif section == "services" and present and with_tag(wanted["Image"]) == present["Image"].partition("@")[0]:
            # A service keeps the digest that it has for its tag.
            wanted["Image"] = present["Image"]
        return wanted

    def _obstacles(self, change: Change, given: Entry) -> Iterator[ComposeError]:
        """Yields an error for each difference that needs a new object, and each value that the update lacks."""
        section, name, wanted = change.section, change.name, change.wanted or {}
        changed = dict.fromkeys(difference.path.partition(".")[0] for difference in change.differences)
        for key in changed:
            if section == "settings" and key in FIXED_SETTINGS:
                yield self.file.error("only 'pyswarm swarm init' sets this, for a new swarm", section, key)
            elif key in ("Mode", "read_only") or (section == "networks" and key not in ("isolate", "shared")):
                advice = f"remove the {NOUNS[section]} first, or give it another name"
                yield self.file.error(f"this cannot be changed: {advice}", section, name, key)
        for key in ("content",) if "template_driver" in changed else CREDENTIALS.get(section, ()):
            if wanted[key] is STORED and key != "recovery_key":
                reason = given[key].reason if key in given else "it is not given"
                yield self.file.error(f"the change needs the value of {key}, but {reason}", section, name)


def _filled(given: Any, present: Any) -> Any:
    """Returns ``given`` with the ``present`` value for each Missing that has one. The items of a list are known
    only by their positions, so they are filled only if the list stays the same.
    """
    if isinstance(given, Missing):
        return given if present is None else present
    if isinstance(given, dict):
        return {key: _filled(value, (present or {}).get(key)) for key, value in given.items()}
    if isinstance(given, list) and present and len(given) == len(present):
        return present if list(map(_filled, given, present)) == present else given
    return given


def _missing_in(value: Any) -> Iterator[Missing]:
    if isinstance(value, Missing):
        yield value
    elif isinstance(value, dict | list):
        for item in value.values() if isinstance(value, dict) else value:
            yield from _missing_in(item)


def _merged(present: Any, given: Any) -> Any:
    """Returns ``given`` with the keys that only ``present`` has. A driver's options end with the driver."""
    if not isinstance(given, dict) or not isinstance(present, dict):
        return given
    if "Options" in present and given.get("Name", present.get("Name")) != present.get("Name"):
        return given
    return {**present, **{key: _merged(present.get(key), value) for key, value in given.items()}}


def _differences(section: str, present: Entry, wanted: Entry) -> list[Difference]:
    """Returns the differences between two forms of an object, apart from its content and credentials."""
    if section == "services":
        return differences(service_spec("", present), service_spec("", wanted), {})
    unshown = (*_UNSHOWN, *CREDENTIALS.get(section, ()))
    old, new = (
        {path: text for path, text in _texts("", side) if path not in unshown} for side in (present, wanted)
    )
    return [Difference(path, old.get(path), new.get(path)) for path in old | new if old.get(path) != new.get(path)]


def _texts(path: str, value: Any) -> Iterator[tuple[str, str]]:
    """Yields the dotted path and the text of each value. An empty list, and an object's empty key, have none."""
    if isinstance(value, dict):
        for key, item in value.items():
            if path or item != "":
                yield from _texts(f"{path}.{key}" if path else key, item)
    elif isinstance(value, list):
        if value:
            yield path, shlex.join(value)
    else:
        yield path, str(value).lower() if isinstance(value, bool) else str(value)
