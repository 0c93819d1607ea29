"""Random releases, rollbacks and faults of a stack in virtual time, judged by ``support/version_walks/rules.py``.

A failure prints all commands with the end of their output, and marks each violation with ``!!!``.
"""

from pathlib import Path

import pytest
from msgspec import inspect
from support.every_option import changed_fields, declared_fields
from support.version_walks.clients import DOCKER, WAYS, Release
from support.version_walks.fields import changed
from support.version_walks.walk import WEB, version_walk

from pyswarm.common.types import ServiceSpec

STEPS = 8
#: No update changes a service's name or mode. The walk has steps for the replicas and for restarts.
NOT_IN_TABLE = ("Name", "Mode", "TaskTemplate.ForceUpdate")


@pytest.mark.seeds(quick=3, new_for_s=180)
def test_versions_keep_their_rules(tmp_path: Path, seed: int) -> None:
    with version_walk(tmp_path, seed) as walk:
        walk.begin()
        walk.run(STEPS)
    assert not walk.violations, "\n".join(walk.log)


def test_the_table_changes_every_field_of_a_service(tmp_path: Path) -> None:
    with version_walk(tmp_path, WAYS.index(DOCKER)) as walk:
        walk.begin(Release(number=1, changes=(), replicas=1, canaries=0, has_seed=False))
        idle = {"Mode/Replicated/Replicas": 0, "EndpointSpec/Ports": []}
        first = changed(walk.clients.get(f"/services/{WEB}")["Spec"], idle)
        covered, refusals = set(), {}
        for name, change in walk.clients.changes.items():
            result = walk.clients.update(f"/services/{WEB}", {}, whole=changed(first, change.spec))
            if not result.is_ok:
                refusals[name] = result.output
            covered |= {path for path, _ in changed_fields(walk.stored_spec())}
    assert not refusals, str(refusals)
    declared = declared_fields(inspect.type_info(ServiceSpec))
    missing = [path for path in declared if path not in covered and not path.startswith(NOT_IN_TABLE)]
    assert not missing, f"give {missing} a change in tests/support/version_walks/fields.py"
