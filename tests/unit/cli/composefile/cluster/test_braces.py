"""Double braces in a Compose file reach the container as they are, unless they are meant for the swarm."""

from pathlib import Path
from typing import Any

import pytest
import yaml

from pyswarm.cli.composefile.cluster.translate import Translation, translate
from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import ProjectOptions
from pyswarm.common.docker.escaped_braces import escaped, unescaped
from pyswarm.common.docker.templates import expand, sample_values
from pyswarm.common.types import ContainerSpec, Task, TaskSpec
from pyswarm.common.types.container import Mount, VolumeOptions
from pyswarm.manager.resources.volume_records.mounts import named_volumes


def translated(directory: Path, volume: dict[str, Any], **keys: Any) -> Translation:
    """Two equal services, which may mount the volume ``data``."""
    service = {"image": "a", "restart": "always", "deploy": {"labels": {"tier": "web"}}, **keys}
    file = directory / "compose.yaml"
    file.write_text(yaml.safe_dump({"services": {"a": service, "b": service}, "volumes": {"data": volume}}))
    return translate(load_project(ProjectOptions((str(file),), "p"), {}))


def with_text_everywhere(directory: Path, text: str) -> tuple[list[str], str]:
    """What the second service's spec has for the text in its mounts, and in a variable."""
    volume = {"labels": {"l": text}, "driver_opts": {"o": text}}
    mounts = [
        {"type": "volume", "source": "data", "target": f"/v/{text}"},
        {"type": "bind", "source": f"/h/{text}", "target": "/b"},
        {"type": "tmpfs", "target": f"/t/{text}"},
    ]
    spec = translated(directory, volume, volumes=mounts, environment={"A": text}).stack.services[1]
    container = spec["TaskTemplate"]["ContainerSpec"]
    data, bind, tmpfs = (next(m for m in container["Mounts"] if m["Type"] == one["type"]) for one in mounts)
    options, paths = data["VolumeOptions"], (data["Target"], bind["Source"], tmpfs["Target"])
    texts = [options["Labels"]["l"], options["DriverConfig"]["Options"]["o"], *(path[3:] for path in paths)]
    return texts, container["Env"][0].removeprefix("A=")


@pytest.mark.parametrize(
    ("text", "seen"),
    [
        ("{{.Name}}", "{{.Name}}"),
        ("{{cookiecutter.app}} {{{", "{{cookiecutter.app}} {{{"),
        ("{{.Task.Slot}} {{.Name}}", "1 {{.Name}}"),
        ("{{{.Task.Slot}}} {{{{{ .Service.Labels.tier }}", "{1} {{{web"),
    ],
)
def test_text_stays_text(tmp_path: Path, text: str, seen: str) -> None:
    in_mounts, in_variable = with_text_everywhere(tmp_path, text)
    for given in (*in_mounts, in_variable):
        assert expand(given, sample_values("p_b", {"tier": "web"}), "") == seen
        assert unescaped(given) == text


@pytest.mark.parametrize(
    ("text", "in_variable"),
    [
        ('{{.Task.Slot}}{{if eq .Service.Labels.tier "web"}}w{{end}}', ""),
        ('{{.Task.Slot}}{{"{{"}}', ""),
        ("{{slice .Service.Labels.tier 0 2}}", '{{"{{"}}slice .Service.Labels.tier 0 2}}'),
        ('{{"{{"}}.Name}}', '{{"{{"}}"{{"{{"}}"}}.Name}}'),
    ],
)
def test_what_release_0_3_has_deployed_keeps_its_spec(tmp_path: Path, text: str, in_variable: str) -> None:
    assert with_text_everywhere(tmp_path, text) == ([text] * 5, in_variable or text)


def test_the_swarm_stores_a_volumes_label_as_the_file_has_it() -> None:
    options = VolumeOptions(labels={"format": escaped("{{.Name}}")})
    mount = Mount(type="volume", source="data", target="/d", volume_options=options)
    [volume] = named_volumes(Task(id="t", spec=TaskSpec(container_spec=ContainerSpec(image="a", mounts=(mount,)))))
    assert volume.labels == {"format": "{{.Name}}"}


def test_services_that_share_a_path_with_braces_share_a_host(tmp_path: Path) -> None:
    [group] = translated(tmp_path, {}, volumes=["/srv/{{app}}:/d"]).storage.groups
    assert group.services == ("a", "b")
    assert translated(tmp_path, {}, volumes=["/srv/{{.Task.Slot}}:/d"]).storage.groups == []


def test_a_template_without_a_field_of_the_swarm_has_a_notice(tmp_path: Path) -> None:
    notices = translated(tmp_path, {}, volumes=["data:/d/{{1}}"]).notices
    assert "a, b: /d/{{1}} in a mount is filled in as a Go template" in notices
