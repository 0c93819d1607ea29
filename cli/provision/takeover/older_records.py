"""Converts the record of a takeover that release 0.9 has begun. Pure.

That release has recorded the baseline only after all services had started. Today's steps need it from the end of
the copying on.
"""

from msgspec.structs import replace

from pyswarm.cli.provision.takeover.record import Record, Step
from pyswarm.cli.provision.takeover.way_back import UNKNOWN_ASPECT, NewSwarm, summary


def lacks_baseline(record: Record) -> bool:
    """Returns whether the record has no baseline although the services have been copied."""
    return record.has_reached(Step.PAUSE) and not record.baseline


def with_baseline(record: Record, swarm: NewSwarm) -> Record:
    """Returns the record with a baseline, which is taken from the new swarm if the record lacks it. A service that
    has been updated meanwhile counts as changed.
    """
    if not lacks_baseline(record):
        return record
    baseline = summary(swarm, record.inventory.services)
    for service in swarm.services:
        if service.get("PreviousSpec"):
            baseline[f"service {service['Spec']['Name']}"] = {UNKNOWN_ASPECT: "unknown"}
    return replace(record, baseline=baseline)
