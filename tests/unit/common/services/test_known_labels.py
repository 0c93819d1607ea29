"""Labels that were meant for pyswarm and have no effect get a warning, on every kind of object."""

import re
from pathlib import Path

import pytest

from pyswarm.cli.shared.labels import warn_of_labels
from pyswarm.common.docker.labels import DUAL_STACK_LABEL, IPV4_ONLY_LABEL, IPV6_ONLY_LABEL
from pyswarm.common.docker.path_labels import PATH_LABEL_PREFIX
from pyswarm.common.services.known_labels import KNOWN_LABELS, label_warnings, refuse_misspelt_protection
from pyswarm.common.types import ContainerSpec, Driver, Mount, ServiceSpec, TaskSpec
from pyswarm.common.types.container import VolumeOptions
from pyswarm.manager.control.validate.labels import service_label_warnings

ROOT = Path(__file__).parents[4]


@pytest.mark.parametrize(
    ("kind", "key", "advice"),
    [
        ("service", "pyswarm.shedule", "did you mean pyswarm.schedule?"),
        ("service", "pyswarm.mesh.prefer_local", "did you mean pyswarm.mesh.prefer-local?"),
        ("service", "pyswarm.domain.cors", "there are pyswarm.domain, pyswarm.domain.port"),
        ("service", "pyswarm.backup-every", "pyswarm.backup-every belongs on a volume, not on a service"),
        ("container", "pyswram.engine-socket", "did you mean pyswarm.engine-socket?"),
        ("container", "pyswarm.mesh.prefer-local", "belongs on a service (deploy.labels, or --label)"),
        ("volume", "pyswarm.stanby", "did you mean pyswarm.standby?"),
        ("node", "PySwarm.Proxy", "did you mean pyswarm.proxy?"),
        ("node", "pyswarm.zone", "pyswarm.proxy, pyswarm.public-addr, pyswarm.reboot, pyswarm.ssh of a node"),
        ("network", "pyswarm.encrypted", "pyswarm reads no label of a network"),
    ],
)
def test_a_mistake_gets_its_remedy(kind: str, key: str, advice: str, capsys: pytest.CaptureFixture[str]) -> None:
    warn_of_labels([key], kind)
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith(f"WARNING: the label {key} has no effect: ")
    assert advice in line


@pytest.mark.parametrize("kind", KNOWN_LABELS)
def test_known_labels_and_those_of_others_get_no_warning(kind: str) -> None:
    others = ("pyswarm.compose.project", "com.pyswarm.volume", "python.version", "swarm.proxy")
    assert label_warnings((*KNOWN_LABELS[kind], *others), kind) == []


def test_a_label_of_the_users_own_is_not_refused() -> None:
    refuse_misspelt_protection(["pyswarm.author", "pyswarm.proxy"])


def test_a_service_is_checked_with_its_containers_and_volumes() -> None:
    mount = Mount(type="volume", target="/d", volume_options=VolumeOptions(labels={"pyswarm.c": ""}))
    container = ContainerSpec(labels={"pyswarm.a": "", "pyswarm.b": ""}, mounts=(mount,))
    spec = ServiceSpec(labels={"pyswarm.a": ""}, task_template=TaskSpec(container_spec=container))
    assert [text.split()[2] for text in service_label_warnings(spec)] == ["pyswarm.a", "pyswarm.b", "pyswarm.c"]


@pytest.mark.parametrize("driver", [None, Driver(name="", options={"size": "1G"})])
def test_a_volumes_label_needs_the_option_that_our_client_makes_of_it(driver: Driver | None) -> None:
    options = VolumeOptions(labels={"pyswarm.size": "1G"}, driver_config=driver)
    container = ContainerSpec(mounts=(Mount(type="volume", target="/d", volume_options=options),))
    warning = "the label pyswarm.size has no effect here: give the volume the option size, in driver_opts or as a"
    found = service_label_warnings(ServiceSpec(task_template=TaskSpec(container_spec=container)))
    assert found == ([] if driver else [f"{warning} volume-opt"])


def test_the_list_has_every_label_of_the_source() -> None:
    files = (path for package in ("agent", "cli", "common", "manager") for path in (ROOT / package).rglob("*.py"))
    constant = re.compile(r'_LABEL(?:: Final)? = "(pyswarm\.(?!compose\.).+)"')
    defined = {label for path in files for label in constant.findall(path.read_text())}
    of_swarms = {"pyswarm.created-over-ssh", "pyswarm.move-in.undo-until"}
    assert defined - {label for labels in KNOWN_LABELS.values() for label in labels} == of_swarms


def test_the_manual_has_a_row_for_every_label_that_users_set() -> None:
    rows = re.findall(r"^\| \[`(.+?)`\]", (ROOT / "docs/reference/labels.md").read_text(), re.MULTILINE)
    known = {label for labels in KNOWN_LABELS.values() for label in labels}
    others = {f"{PATH_LABEL_PREFIX}TARGET", IPV4_ONLY_LABEL, IPV6_ONLY_LABEL, DUAL_STACK_LABEL}
    assert sorted(rows) == sorted(known | others)
