"""The headings under which ``service create --help`` and ``service update --help`` list their options."""

from pyswarm.common.values.plain_options import PLAIN_OPTIONS

#: Each heading with the glob patterns of its options' long names. The first match wins, and ``--X-add`` and
#: ``--X-rm`` are listed with ``--X``. Options that match nothing come first, under "Options".
_PATTERNS = {
    "Replicas and placement": (
        "mode replicas* max-concurrent schedule* constraint placement-pref depends-on volume-placement"
    ),
    "Image and container": (
        "image no-resolve-image with-registry-auth args entrypoint env* container-label hostname init tty workdir "
        "isolation log-*"
    ),
    "Networks and ports": "publish network endpoint-mode dns* host",
    "HTTPS": "domain*",
    "Storage, secrets and configs": "mount secret config read-only",
    "Health checks": "health-* no-healthcheck",
    "Restarting and stopping": "restart-* stop-*",
    "Rolling updates": "update-* force",
    "Rollbacks": "rollback*",
    "Resources": "limit-* reserve-* generic-resource memory-* device-* ulimit",
    "Privileges": "user group cap cap-drop security-opt device sysctl",
}
SERVICE_OPTION_GROUPS = {
    heading: " ".join((patterns, *(option.flag for option in PLAIN_OPTIONS if option.heading == heading)))
    for heading, patterns in _PATTERNS.items()
}
