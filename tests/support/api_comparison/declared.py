"""Tells which row of the table of declared differences covers a field. Pure."""

import re

from support.api_comparison.comparison import Field

_ANY = ".*"
_SERVICES = "services/.*"
_SPEC = r"(Previous)?Spec"
_TEMPLATE = rf"{_SPEC}\.TaskTemplate"
_FILE = rf"{_TEMPLATE}\.ContainerSpec\.(Secrets|Configs)\.File"
_MOUNT = rf"{_TEMPLATE}\.ContainerSpec\.Mounts"
_CONFIG = rf"{_SPEC}\.(Update|Rollback)Config"
_WITH_DEFAULTS = r"services/.*/(?!inspect-no-defaults).*"
_NEWER_THAN_20_10 = (
    "Healthcheck.StartInterval",
    "Mounts.TmpfsOptions.Options",
    "Mounts.VolumeOptions.Subpath",
    "OomScoreAdj",
    "Privileges.(AppArmor|NoNewPrivileges|Seccomp)",
)

#: For each row of ``API_DIFFERENCES``, regular expressions for the fields that it covers.
PATTERNS: dict[str, list[Field]] = {
    "extensions": [
        Field(_SERVICES, r"(UpdateStatus\.)?Pyswarm", "absent", _ANY),
        Field("swarm/.*", r"Spec\.Pyswarm", "absent", _ANY),
    ],
    "newer-fields": [
        Field(_SERVICES, rf"{_TEMPLATE}\.ContainerSpec\.({'|'.join(_NEWER_THAN_20_10)})", "absent", _ANY),
        Field("services/.*/create", "Warnings", "absent", "null"),
        Field("networks/.*", "EnableIPv4", "absent", "true"),
    ],
    "unchanged-version": [
        Field(".*/repeat-same", "HTTP status", "500", "200"),
        Field(".*/repeat-same", "|message|Warnings", _ANY, _ANY),
    ],
    "warnings": [Field("services/(shop_web|mounts)/.*", "Warnings", "null|absent", r"\[.+\]")],
    "template-defaults": [
        Field(_SERVICES, rf"{_TEMPLATE}\.Resources", "absent", '{"Limits": {}, "Reservations": {}}'),
        Field(_WITH_DEFAULTS, rf"{_TEMPLATE}\.Resources\.(Limits|Reservations)", "absent", "{}"),
        Field(_SERVICES, rf"{_TEMPLATE}\.RestartPolicy", "absent", '{"Condition": "any"}'),
        Field(_SERVICES, rf"{_TEMPLATE}\.Placement", "absent", "{}"),
    ],
    "max-attempts": [Field(_SERVICES, rf"{_TEMPLATE}\.RestartPolicy\.MaxAttempts", "0", "absent")],
    "update-defaults": [
        Field(_SERVICES, rf"{_CONFIG}\.Delay", "absent", "0"),
        Field(_WITH_DEFAULTS, rf"{_CONFIG}\.Monitor", "absent", "5000000000"),
    ],
    "job-update-config": [
        Field("services/(default-job|shop_migrate|shop_sweep)/inspect-defaults", _CONFIG, "{.*}", "absent")
    ],
    "endpoint-mode": [
        Field(_SERVICES, r"Endpoint\.Spec\.Mode", "absent", '"(vip|dnsrr)"'),
        Field("services/.*/inspect-defaults", r"Spec\.EndpointSpec", "absent", '{"Mode": "vip"}'),
    ],
    "file-defaults": [
        Field("services/files/.*", rf"{_FILE}\.[UG]ID", '""', '"0"'),
        Field("services/files/.*", rf"{_FILE}\.Mode", "0", str(0o444)),
    ],
    "mount-options": [
        Field(_SERVICES, rf"{_MOUNT}\.(BindOptions(\.\w+)?|Consistency)", "absent", _ANY),
        Field(_SERVICES, rf"{_MOUNT}\.BindOptions\.Propagation", '"rprivate"', "absent"),
    ],
    "host-network": [
        Field("services/host-network/.*", rf"{_TEMPLATE}\.Networks\.Target", r'"\w{25}"', '"host"'),
        Field("services/host-network/.*", r"Endpoint\.VirtualIPs", _ANY, "absent"),
    ],
    "ingress-vip": [
        Field("services/shop_web/.*", r"Endpoint\.VirtualIPs", ".*<networks/ingress>.*", ".*<networks/subnet>.*")
    ],
    "network-empty-fields": [
        Field("networks/.*", "Labels", "null", "{}"),
        Field("networks/.*", "Peers", "absent", r"\[\]"),
    ],
    "auxiliary-addresses": [Field("networks/full/.*", r"IPAM\.Config\.AuxiliaryAddresses", "absent", "{.+}")],
    "ingress-members": [Field("networks/ingress/inspect", "Containers|Peers", _ANY, r"null|\[\]")],
    "node-membership": [Field("nodes/accepted/list", "", r"\[\]", r"\[{.+}\]")],
}


def row_of(field: Field) -> str:
    """Returns the name of the row that declares the field's difference, or an empty text if there is none."""
    for row, patterns in PATTERNS.items():
        for pattern in patterns:
            if all(map(re.fullmatch, pattern, field)):
                return row
    return ""
