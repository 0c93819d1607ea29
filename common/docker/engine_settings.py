"""The parts of an engine's own configuration that matter to a cluster, from its ``/info``. Pure."""

from collections.abc import Mapping
from typing import Any

#: An engine has these among its insecure registries by default.
_LOOPBACK = ("127.0.0.0/8", "::1/128")


def engine_settings(info: Mapping[str, Any]) -> dict[str, list[str]]:
    """Returns a Docker Engine's log driver, registry mirrors, insecure registries and live restore from its
    ``/info``, by their titles in ``docker info``, as in ``{"Logging Driver": ["json-file"]}``. Settings without a
    value are left out, and so are the loopback networks among the insecure registries.
    """
    found = {"Logging Driver": [info["LoggingDriver"]] if info.get("LoggingDriver") else []}
    registries = info.get("RegistryConfig") or {}
    found["Registry Mirrors"] = list(registries.get("Mirrors") or ())
    indexes = registries.get("IndexConfigs") or {}
    insecure = [name for name, index in sorted(indexes.items()) if not index.get("Secure", True)]
    insecure += [net for net in registries.get("InsecureRegistryCIDRs") or () if net not in _LOOPBACK]
    found["Insecure Registries"] = insecure
    if "LiveRestoreEnabled" in info:
        found["Live Restore Enabled"] = [str(info["LiveRestoreEnabled"]).lower()]
    return {title: values for title, values in found.items() if values}


def has_nftables(info: Mapping[str, Any]) -> bool:
    """Returns whether a Docker Engine's ``/info`` shows the firewall backend nftables."""
    return str((info.get("FirewallBackend") or {}).get("Driver")).startswith("nftables")
