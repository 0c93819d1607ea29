"""Finds the problems of the DNS zones whose records the swarm manages, for the status. Pure."""

from collections.abc import Iterator

from pyswarm.common.command_lines import command_line, option, quoted_command
from pyswarm.common.text import abridged
from pyswarm.common.types.status import Problem, Severity
from pyswarm.manager.consensus.state import View
from pyswarm.manager.monitoring.status.wording import MAX_NAMED, instruction, sentence
from pyswarm.manager.resources.zones.status import failure_summary, secret_name, zone_warnings


def zone_problems(view: View) -> Iterator[Problem]:
    """Yields a warning for each DNS zone whose records the swarm cannot or does not update. It also yields a
    zone's other warnings, such as that a name points elsewhere than at the swarm. For a user who may see only
    certain stacks, ``view`` has no zones.
    """
    for zone in view.zones.values():
        if zone.is_paused:
            options = [option("--provider", zone.spec.provider), option("--secret", secret_name(view, zone))]
            if zone.spec.server:
                options.append(option("--server", zone.spec.server))
            yield Problem(
                severity=Severity.WARNING,
                kind="domain",
                subject_id=zone.name,
                aspect="zone",
                name=zone.name,
                title=f"The DNS records of {zone.name} are not updated after a restore",
                cause="The records still point to the hosts of the original swarm, which may be running.",
                remedy="If this swarm replaces the original one, add the zone again.",
                commands=(command_line("pyswarm domain zone add", zone.name, *options),),
            )
        elif zone.error:
            replace_secret = quoted_command("pyswarm secret update", secret_name(view, zone), "FILE")
            yield Problem(
                severity=Severity.WARNING,
                kind="domain",
                subject_id=zone.name,
                aspect="zone",
                name=zone.name,
                title=f"The DNS records of {zone.name} cannot be updated",
                cause="New domains get no records, and records that point to a dead host are not removed.",
                detail=zone.error,
                remedy="Check that the managers reach the provider, and that the credentials may change the zone. "
                f"{replace_secret} replaces the credentials. The swarm tries again every minute.",
            )
        elif zone.failures:
            yield Problem(
                severity=Severity.WARNING,
                kind="domain",
                subject_id=zone.name,
                aspect="zone",
                name=zone.name,
                title=f"The DNS records of {abridged(sorted(zone.failures), MAX_NAMED)} cannot be updated",
                cause="The provider has not made the change, so records may be missing or point to a dead host. "
                f"Other names in {zone.name} are not affected.",
                detail=failure_summary(zone),
                remedy="Check at your DNS provider that the credentials may change these records, and that the "
                "zone's quota has room for them. The swarm keeps trying.",
            )
        for warning in zone_warnings(zone, tuple(view.nodes.values())):
            yield Problem(
                severity=Severity.WARNING,
                kind="domain",
                subject_id=zone.name,
                aspect=f"zone/{warning.key}",
                name=zone.name,
                title=warning.title,
                cause=sentence(warning.cause),
                remedy=instruction(warning.remedy),
            )
