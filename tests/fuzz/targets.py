"""The parsers, each with good inputs and the errors with which it may refuse damaged ones.

Inputs that carry a checksum are damaged before it is computed, as otherwise only the checksum would be tested.
"""

from fuzz import (
    of_certificates,
    of_disks,
    of_firewalls,
    of_hosts,
    of_messages,
    of_outside_services,
    of_projects,
    of_users,
)
from fuzz.target import Target

TARGETS: dict[str, Target] = {
    **of_disks.TARGETS,
    **of_certificates.TARGETS,
    **of_firewalls.TARGETS,
    **of_hosts.TARGETS,
    **of_messages.TARGETS,
    **of_outside_services.TARGETS,
    **of_projects.TARGETS,
    **of_users.TARGETS,
}
