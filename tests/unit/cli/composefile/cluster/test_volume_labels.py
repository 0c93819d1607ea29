"""Labels give volumes their settings, and make the volumes of an image a cache."""

from pathlib import Path
from typing import Any

import pytest
from support.mounted_project import template_of, translated

from pyswarm.cli.shared.errors import CliError
from pyswarm.common.volumes.settings import SETTINGS


def mount_of(directory: Path, volume: dict[str, Any]) -> Any:
    found = translated(directory, volumes={"data": volume}, a=["data:/data"])
    return template_of(found.stack.services, "a")["ContainerSpec"]["Mounts"][0]["VolumeOptions"]


def test_each_setting_has_a_label(tmp_path: Path) -> None:
    values = {"size": "10G", "fs": "btrfs", "standby": 1, "backup-every": "0", "backup-keep": "7d,4w"}
    values |= {"backup-to": "s3", "backup-max-pause": "30s", "cache": "false"}
    labels = {f"pyswarm.{setting.name}": values[setting.name] for setting in SETTINGS}
    options = mount_of(tmp_path, {"labels": labels})["DriverConfig"]["Options"]
    assert options == {name: str(value) for name, value in values.items()}


def test_other_labels_change_nothing_and_an_option_may_say_the_same(tmp_path: Path) -> None:
    assert "DriverConfig" not in mount_of(tmp_path, {"labels": {"size": "1G", "python.size": "3"}})
    both = mount_of(tmp_path, {"labels": ["pyswarm.size=1024M"], "driver_opts": {"size": "1G"}})
    assert both["DriverConfig"]["Options"] == {"size": "1G"}


@pytest.mark.parametrize(
    ("label", "text", "more", "error"),
    [
        ("pyswarm.sise", "1G", {}, 'no label "pyswarm.sise": it has pyswarm.size, pyswarm.fs'),
        ("pyswarm.backup_every", "1h", {}, 'no label "pyswarm.backup_every"'),
        ("PySwarm-Size", "1G", {}, 'no label "PySwarm-Size"'),
        ("pyswam.standby", "1", {}, 'no label "pyswam.standby"'),
        ("pyswarm.size", "", {}, 'invalid volume size ""'),
        ("pyswarm.standby", "yes", {}, "it must be 0, 1 or sync"),
        ("pyswarm.size", "1G", {"driver_opts": {"size": "2G"}}, "is 1G, but size in driver_opts is 2G"),
        ("pyswarm.size", "1G", {"driver_opts": {"type": "nfs", "device": ":/x"}}, "whose files the host keeps"),
        ("pyswarm.size", "1G", {"driver": "other"}, "whose files the host keeps"),
    ],
)
def test_a_wrong_label_is_one_error_at_its_line(
    tmp_path: Path, label: str, text: str, more: dict[str, Any], error: str
) -> None:
    with pytest.raises(CliError, match=r"compose\.yaml:\d+") as refusal:
        mount_of(tmp_path, {"labels": {label: text}, **more})
    assert error in str(refusal.value)
    assert "\n" not in str(refusal.value)


@pytest.mark.parametrize("labels", [{"pyswarm.image-volumes": "true"}, {"pyswarm.image_volume": "cache"}])
def test_a_misspelt_cache_label_is_refused(tmp_path: Path, labels: dict[str, str]) -> None:
    for service in ({"labels": labels}, {"deploy": {"labels": labels}}):
        with pytest.raises(CliError, match=r'write "pyswarm\.image-volumes: cache"'):
            translated(tmp_path, a=service)
