"""The metric of the services that have a newer image. Pure."""

from collections.abc import Iterable

from prometheus_client.core import GaugeMetricFamily

from pyswarm.manager.consensus.state import View
from pyswarm.manager.tasks.image_checks.tags import newer_images


def newer_image_metrics(view: View) -> Iterable[GaugeMetricFamily]:
    """Returns a gauge with a sample for each service that has a newer image."""
    since = GaugeMetricFamily(
        "pyswarm_service_newer_image_timestamp_seconds",
        "Since when the swarm has known of a newer image for the service's tag",
        labels=("project", "service", "image"),
    )
    for image in newer_images(view, view.services.values()):
        since.add_metric([image.project, image.service, image.tag], image.since.timestamp())
    return (since,)
