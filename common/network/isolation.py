"""The modes of a network's isolation, for clients too, which do not load the stored types."""

from enum import StrEnum


class IsolationMode(StrEnum):
    """Whether the projects on a network are kept from reaching each other."""

    OFF = "off"
    #: Hosts record what ``on`` would refuse, and drop nothing.
    REPORT = "report"
    ON = "on"
