"""Checks the labels that give a service its domains, without looking at the cluster. Pure."""

from pyswarm.common.docker.labels import PROTECTION_LABELS
from pyswarm.common.domains.labels import labels_of, read_spec
from pyswarm.common.domains.options import empty_protection
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.known_labels import refuse_misspelt_protection
from pyswarm.common.types import ServiceSpec


def check_domains(spec: ServiceSpec) -> None:
    """Raises InvalidArgument if a spec's labels for domains are invalid, or if a job has a domain. This does not
    look at the cluster.
    """
    if read_spec(spec).domains and spec.mode.is_job:
        raise InvalidArgument("a job cannot have a domain, as its tasks end: use a replicated or global service")
    labels = labels_of(spec)
    refuse_misspelt_protection(labels)
    for label in PROTECTION_LABELS:
        # An empty label of the service is allowed if it overrides the same label of its containers.
        overridden = spec.task_template.container_spec.labels.get(label, "")
        if label in labels and not (labels[label] + overridden).strip():
            raise InvalidArgument(empty_protection(label))
