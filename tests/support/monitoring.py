"""The rules and dashboards of ``deploy/monitoring``, and images for its stack that need no registry."""

import json
import re
import shutil
import subprocess
import tarfile
from collections.abc import Iterator
from pathlib import Path
from string import Template
from typing import Any

import yaml

from support.env import require_binary
from support.lab import Lab
from support.repository import ROOT

MONITORING = ROOT / "deploy" / "monitoring"
_NOBODY = 65534
#: What the makers' images have for the stack: a user, its directory, and an entry point. Debian has no Grafana, so
#: that image only waits, with Grafana's mounts and networks.
_IMAGES = {
    "haproxy": (99, "var/lib/haproxy", ["/usr/sbin/haproxy"]),
    "prometheus": (_NOBODY, "prometheus", ["/usr/bin/prometheus"]),
    "alertmanager": (_NOBODY, "alertmanager", ["/usr/bin/prometheus-alertmanager"]),
    "grafana": (472, "var/lib/grafana", ["/bin/sh", "-c", "trap exit TERM; sleep 9999 & wait"]),
}
#: Debian's Alertmanager reads its templates from files.
_TEMPLATES = "/usr/share/prometheus/alertmanager"


def rules() -> dict[str, dict[str, Any]]:
    """Returns the alert rules by name."""
    groups = yaml.safe_load((MONITORING / "alerts.yml").read_text())["groups"]
    return {rule["alert"]: rule for group in groups for rule in group["rules"]}


def dashboards() -> list[dict[str, Any]]:
    """Returns Grafana's dashboards."""
    return [json.loads(path.read_text()) for path in sorted(MONITORING.glob("grafana/dashboards/*.json"))]


def panel_queries() -> Iterator[tuple[str, str]]:
    """Yields each panel's title with each of its queries, as Grafana sends them when "All" is selected."""
    for dashboard in dashboards():
        values = {each["name"]: ".*" for each in dashboard["templating"]["list"]} | {"__rate_interval": "5m"}
        for panel in dashboard["panels"]:
            for target in panel["targets"]:
                yield panel["title"], Template(target["expr"]).substitute(values)


def import_images(lab: Lab, host: str, scratch: Path) -> dict[str, str]:
    """Makes the stack's images on a host from Debian's programs. Returns the variables that select them."""
    require_binary("haproxy", "prometheus", "prometheus-alertmanager")
    for name, (user, directory, entrypoint) in _IMAGES.items():
        archive = shutil.copy(lab.datadir / "busybox.tar", scratch / f"{name}.tar")
        with tarfile.open(archive, "a", dereference=True) as tar:
            data = tarfile.TarInfo(directory)
            data.type, data.mode, data.uid = tarfile.DIRTYPE, 0o755, user
            tar.addfile(data)
            if entrypoint[0].startswith("/usr/"):
                for path in (entrypoint[0], *_libraries(entrypoint[0]), _TEMPLATES):
                    tar.add(path)
        changes = (f"USER {user}", f"ENTRYPOINT {json.dumps(entrypoint)}", "ENV PATH=/bin:/usr/sbin")
        lab.docker(host, "import", *(f"--change={each}" for each in changes), str(archive), f"{name}:test")
        archive.unlink()
    return {f"{name.upper()}_IMAGE": f"{name}:test" for name in _IMAGES}


def _libraries(program: str) -> list[str]:
    listed = subprocess.run(["ldd", program], capture_output=True, text=True, check=True).stdout
    return re.findall(r"(/\S+) \(0x", listed)
