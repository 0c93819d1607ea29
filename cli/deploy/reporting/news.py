"""Decides which notices ``compose up`` prints.

- A notice is printed when it first affects a service, and is only counted afterwards. The managers remember what
  was printed, so that this holds on every machine that deploys the project.
- A notice about a name that pyswarm has given needs ``--verbose``, which prints all notices.
- A notice about SELinux is dropped if every host is known to lack it.
- A warning is always printed.
"""

import hashlib
from collections.abc import Iterable

from pyswarm.cli.api.client import Client
from pyswarm.cli.composefile.cluster.differences import NoticeKind
from pyswarm.cli.composefile.cluster.notices import ProjectNotice, notice_lines
from pyswarm.cli.composefile.cluster.ports import smtp_notices, withheld_smtp_notices
from pyswarm.cli.composefile.cluster.translate import Translation
from pyswarm.cli.shared.messages import add_warnings, inform
from pyswarm.cli.specs.ipv6_ports import TURN_ON_IPV6_PORTS, has_ipv6_ports
from pyswarm.common.nodes.engine_support import LACKS_SELINUX
from pyswarm.common.text import escaped
from pyswarm.common.types.deployment import NOTICE_KEY_CHARS


def for_these_hosts(client: Client, translation: Translation) -> Translation:
    """Returns the translation without the notices about something that the swarm's hosts lack."""
    kept = tuple(notice for notice in translation.findings if notice.kind is not NoticeKind.SELINUX)
    if kept == translation.findings:
        return translation
    for node in client.listed("nodes"):
        if all(plugin["Name"] != LACKS_SELINUX for plugin in node["Description"]["Engine"].get("Plugins", ())):
            return translation
    return translation._replace(findings=kept)


class News:
    """Prints the notices whose keys are not in ``shown_keys``, and adds their keys to that set."""

    def __init__(self, shown_keys: set[str], *, is_verbose: bool = False) -> None:
        self._shown_keys = shown_keys
        self._is_verbose = is_verbose
        self._old_causes: set[str] = set()

    def show_project(self, client: Client, translation: Translation) -> None:
        """Shows where the swarm treats the project differently from Docker Compose."""
        self.show(translation.findings)
        # Most projects need no request for the swarm's setting.
        has_smtp = smtp_notices(translation.stack, has_ipv6_ports=True) or any(
            withheld_smtp_notices(translation.stack, has_ipv6_ports=True)
        )
        if not translation.ipv6_services and not has_smtp:
            return
        cluster = client.get("/info")["Swarm"].get("Cluster")
        is_on = cluster is None or has_ipv6_ports(cluster["Spec"])
        add_warnings(map(escaped, smtp_notices(translation.stack, has_ipv6_ports=is_on)))
        self.show(withheld_smtp_notices(translation.stack, has_ipv6_ports=is_on))
        if not is_on:
            text = f"ports on [::] answer over IPv4 and not over IPv6, until an admin runs {TURN_ON_IPV6_PORTS}"
            self.show(ProjectNotice(name, text) for name in translation.ipv6_services)

    def show(self, notices: Iterable[ProjectNotice]) -> None:
        """Prints the warnings and the news among the notices."""
        warnings, printed = [], []
        for notice in notices:
            if notice.kind is NoticeKind.WARNING:
                warnings.append(notice)
            elif self._is_verbose or (notice.kind is not NoticeKind.OWN and _key(notice) not in self._shown_keys):
                printed.append(notice)
            elif notice.kind is not NoticeKind.OWN:
                self._old_causes.add(notice.cause)
        inform(notice_lines(printed, is_brief=not self._is_verbose))
        add_warnings(map(escaped, notice_lines(warnings)))
        self.mark_shown(printed)

    def mark_shown(self, notices: Iterable[ProjectNotice]) -> None:
        """Notes that the user has seen the notices."""
        self._shown_keys.update(map(_key, notices))

    def count_old(self) -> None:
        """Prints how many notices were not repeated, if any."""
        if count := len(self._old_causes):
            notices = "1 earlier notice still applies" if count == 1 else f"{count} earlier notices still apply"
            inform([f"{notices}; --verbose prints all"])


def _key(notice: ProjectNotice) -> str:
    text = ascii((notice.subject, notice.cause, notice.fields))
    return hashlib.sha256(text.encode()).hexdigest()[:NOTICE_KEY_CHARS]
