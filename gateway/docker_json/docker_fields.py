"""Lists what Docker Engine knows about the fields of a request beyond their types, for the decoder in
``fields.py``. Pure.

A field is named ``PARENT.FIELD``, where the parent is the key of the enclosing object or list, or the name of the
request for a field at the top. The lists follow Moby at API version 1.58: ``api/swagger.yaml``, the types in
``api/types/``, and the conversions in ``daemon/cluster/convert/``.
"""

from collections.abc import Callable, Mapping
from string import ascii_lowercase, ascii_uppercase
from typing import Any, NamedTuple

from pyswarm.common.types import UpdateConfig

#: The key for what Docker does not have, in specs of services, nodes and swarms and in task templates.
EXTRAS = "Pyswarm"
#: The keys below which all fields are pyswarm's own, so that an unknown key is refused.
OWN_KEYS = frozenset({EXTRAS, "FormerSwarm"})

#: The engine compares words in upper case, and Go turns the long s and the dotless i into S and I.
_LOWER_CASE = str.maketrans(ascii_uppercase + "\u017f\u0131", ascii_lowercase + "si")


def in_lower_case(word: str) -> str:
    """Returns the usual spelling of a word that the engine takes in any letter case."""
    return word.translate(_LOWER_CASE)


def is_empty(value: Any) -> bool:
    """Returns whether a JSON value is null, false, zero or an empty string, or an object or array of only such
    values.
    """
    if isinstance(value, dict):
        return all(is_empty(item) for item in value.values())
    if isinstance(value, list):
        return all(is_empty(item) for item in value)
    return value is None or value is False or value == 0 or value == ""


#: Every field that Docker has and pyswarm does not support, with a test of whether a value other than null has no
#: effect. Any other value is refused. A field that is missing here would be ignored.
UNSUPPORTED: Mapping[str, Callable[[Any], bool]] = {
    "TaskTemplate.NetworkAttachmentSpec": is_empty,
    "TaskTemplate.PluginSpec": is_empty,
    # The engine takes every other word for the default, and only Windows has these two.
    "ContainerSpec.Isolation": lambda word: isinstance(word, str) and word.lower() not in ("hyperv", "process"),
    "Privileges.CredentialSpec": is_empty,
    # Even an empty object makes the config a credential spec for Windows.
    "Configs.Runtime": lambda _value: False,
    "Mounts.ClusterOptions": is_empty,
    "Mounts.ImageOptions": is_empty,
    "network.ConfigFrom": is_empty,
    "network.ConfigOnly": is_empty,
    "network.EnableIPv4": lambda value: value is True,
    "network.EnableIPv6": is_empty,
    "IPAM.Options": is_empty,
    "secret spec.Driver": is_empty,
    "volume.ClusterVolumeSpec": is_empty,
}

#: The fields that are ignored without a warning, because well-behaved clients send them.
UNUSED = frozenset(
    {
        # API versions before 1.44 have this field. The names of a swarm's networks are unique anyway.
        "network.CheckDuplicate",
        # These fields show which version the tasks have, which only the cluster decides.
        f"Configs.{EXTRAS}",
        f"Secrets.{EXTRAS}",
    }
)

#: The keys of the objects and unsupported fields that Docker's types hold by value, and not by a pointer. A later
#: null leaves such a field as it is.
HELD_BY_VALUE = frozenset(
    {
        "CAConfig", "ConfigOnly", "Dispatcher", "EncryptionConfig", "Isolation", "Mode", "Orchestration", "Raft",
        "Spec", "TaskDefaults", "TaskTemplate",
    }
)  # fmt: skip


class Conversion(NamedTuple):
    """How the engine interprets the value of a field."""

    #: The value that an absent, null, empty or zero field stands for. None leaves such a field as it is.
    default: str | int | None = None
    #: Whether the field is a word that may have any letter case.
    any_case: bool = False
    #: If there are any, the only words that the engine knows. It takes every other word for the first.
    words: tuple[str, ...] = ()
    #: If there are any, the only bits of the number that have an effect.
    bits: int = 0


_ANY_CASE = Conversion(any_case=True)
_UPDATE_CONFIG = {
    "FailureAction": Conversion("pause"),
    "Monitor": Conversion(UpdateConfig().monitor_ns),
    "Order": Conversion("stop-first"),
    # Zero means all tasks at once.
    "Parallelism": Conversion(0),
}

CONVERSIONS: Mapping[str, Conversion] = {
    "AppArmor.Mode": Conversion(words=("default", "disabled")),
    "BindOptions.Propagation": _ANY_CASE,
    "ExternalCAs.Protocol": _ANY_CASE,
    "File.GID": Conversion("0"),
    "File.Mode": Conversion(bits=0o777),
    "File.UID": Conversion("0"),
    "Mounts.Type": Conversion("bind", any_case=True),
    "Ports.Protocol": Conversion("tcp", any_case=True, words=("tcp", "udp", "sctp")),
    "Ports.PublishMode": Conversion("ingress", any_case=True, words=("ingress", "host")),
    "RestartPolicy.Condition": Conversion("any"),
    "Seccomp.Mode": Conversion(words=("default", "unconfined", "custom")),
    "node spec.Availability": _ANY_CASE,
    "node spec.Role": _ANY_CASE,
    "swarm init request.Availability": _ANY_CASE,
    "swarm join request.Availability": _ANY_CASE,
    **{f"UpdateConfig.{name}": conversion for name, conversion in _UPDATE_CONFIG.items()},
    **{f"RollbackConfig.{name}": conversion for name, conversion in _UPDATE_CONFIG.items()},
}
