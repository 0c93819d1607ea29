"""Declares what the labels of a metric may tell a reader who has no token.

A metric's declaration gives each label in one of three ways:

- ``PublicLabel("state")``: the values are served as they are.
- ``HashedLabel("volume")``: a digest replaces each value, so that the series stay for alerts.
- ``"service"``, a plain string: the whole metric is left out. So a label that nobody has thought about is private.

Prometheus's client passes the declared objects on as the keys of each sample's labels.
"""

import copy
import hmac
from collections.abc import Iterable, Iterator

from prometheus_client import Metric

#: The label that Prometheus's client adds for the upper bound of a histogram's bucket.
_BUCKET_LABEL = "le"


class PublicLabel(str):
    """The name of a label whose values are pyswarm's own fixed words, hostnames or node IDs. They must never have
    the name of a service, project, network, volume or domain.
    """

    __slots__ = ()


class HashedLabel(str):
    """The name of a label whose values a reader without a token gets only as digests."""

    __slots__ = ()


def without_names(metrics: Iterable[Metric], digest_key: bytes) -> Iterator[Metric]:
    """Yields the metrics as a reader without a token gets them. ``digest_key`` is a secret, which keeps the reader
    from confirming a guessed name by its digest.
    """
    for metric in metrics:
        if any(_is_private(label) for sample in metric.samples for label in sample.labels):
            continue
        shown = copy.copy(metric)
        shown.samples = [sample._replace(labels=_hashed(sample.labels, digest_key)) for sample in metric.samples]
        yield shown


def _is_private(label: str) -> bool:
    return not isinstance(label, PublicLabel | HashedLabel) and label != _BUCKET_LABEL


def _hashed(labels: dict[str, str], digest_key: bytes) -> dict[str, str]:
    """Returns the labels with a digest in place of each value of a HashedLabel. An empty value stays, because
    Prometheus takes it for a missing label.
    """
    shown = dict(labels)
    for label, value in labels.items():
        if isinstance(label, HashedLabel) and value:
            digest = hmac.digest(digest_key, f"pyswarm {label} {value}".encode(), "sha256")
            shown[label] = f"hidden-{digest[:6].hex()}"
    return shown
