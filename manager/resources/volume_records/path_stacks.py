"""Decides which stacks have data in a bind-mounted host path that the swarm keeps like a volume. Pure.

- A named volume has the label of one stack. Several stacks may write to a path, so its record lists them in
  ``STACKS_LABEL``. That label is copied to the path's backups, to operations on it such as moves, and to the data
  that a restore has replaced.
- A stack stays listed for as long as the record exists, because its files outlast its services.
- A path includes the stacks of the recorded paths inside it, because its backups contain their files.
- A removed service that has used the path, and whose name fits none of the stacks, counts as a stack that no user
  has. Release 0.5 did not store the stacks of paths, so nothing says whose data that is.
"""

import json
from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.docker.recorded_paths import is_within
from pyswarm.common.types import Volume
from pyswarm.manager.consensus.state import View

#: The label with a path's stacks, as a JSON list. Paths do not get ``STACK_LABEL``, by which clients find the
#: volumes that ``down -v`` removes.
STACKS_LABEL = "com.pyswarm.stacks"
#: The stack name for a service that is in no stack, or whose stack is unknown.
NO_STACK = ""


def stacks_in(labels: Mapping[str, str]) -> set[str]:
    """Returns the stacks that are named in the labels of a volume, a backup, or an operation on volumes such as a
    move.
    """
    stacks = {labels[STACK_LABEL]} if STACK_LABEL in labels else set()
    try:
        return stacks.union(msgspec.json.decode(labels.get(STACKS_LABEL, "[]"), type=list[str]))
    except msgspec.DecodeError:  # users can give a named volume any label
        return stacks


def stacks_label(stacks: Iterable[str]) -> dict[str, str]:
    """Returns, as a dict, the label ``STACKS_LABEL`` with the stack names as a JSON list. The dict is empty unless
    one of the names is not empty.
    """
    listed = sorted(set(stacks))
    return {STACKS_LABEL: json.dumps(listed)} if any(listed) else {}


def stacks_of_path(view: View, record: Volume) -> set[str]:
    """Returns the stacks that have data in the host path of ``record``: those that its label lists, and those of
    the services that use it. An empty name stands for a service that is in no stack, or whose stack is unknown.
    """
    stacks = stacks_in(record.spec.labels)
    if record.claims:
        # Paths are recorded before their services are created, so an unknown claim may have become known.
        stacks.discard(NO_STACK)
    absent_names = []
    for claim in record.claims:
        service = view.services.get(claim.service_id)
        if service is None:
            absent_names.append(claim.service_name)
        else:
            stacks.add(service.spec.labels.get(STACK_LABEL, NO_STACK))
    prefixes = tuple(f"{stack}_" for stack in stacks)
    if not all(name.startswith(prefixes) for name in absent_names):
        stacks.add(NO_STACK)
    return stacks


def with_stacks(view: View, records: Mapping[str, Volume]) -> list[Volume]:
    """Returns the records of one node's host paths, given by path, each with a label that lists the stacks which
    have data in the path or in the recorded paths inside it.
    """
    own_stacks = {path: stacks_of_path(view, record) for path, record in records.items()}
    labelled = []
    for path, record in records.items():
        stacks = set(own_stacks[path])
        for inner, inner_stacks in own_stacks.items():
            if is_within(inner, path):
                stacks |= inner_stacks - {NO_STACK}
        labels = record.spec.labels | stacks_label(stacks)
        labelled.append(replace(record, spec=replace(record.spec, labels=labels)))
    return labelled
