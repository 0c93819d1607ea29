"""Stack files and environment files in the forms that people, editors and other tools save."""

from pathlib import Path
from typing import Any

import pytest

from pyswarm.cli.composefile.convert.stack import convert
from pyswarm.cli.composefile.stack import support
from pyswarm.cli.composefile.stack.dump import dump
from pyswarm.cli.composefile.stack.load import load
from pyswarm.cli.composefile.syntax.document import documents
from pyswarm.cli.composefile.syntax.shapes import plain
from pyswarm.cli.shared.errors import CliError
from pyswarm.cli.shared.key_values import environment_files


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    return tmp_path


def service(text: str) -> dict[str, Any]:
    """The spec of a service with these keys."""
    Path("s.yml").write_text(f"services:\n  web:\n    image: x\n    {text}\nvolumes: {{v: }}\nnetworks: {{n: }}\n")
    loaded = load(("s.yml",), {})
    return convert("app", loaded.config, loaded.files).services[0]


def warnings(text: str) -> list[str]:
    service(text)
    loaded = load(("s.yml",), {})
    return [*loaded.warnings, *support.warnings(loaded.files)]


def test_the_last_value_counts_if_a_variable_or_label_is_given_twice() -> None:
    container = service("environment: [A=2, A=1]\n    labels: [t=2, t=1]")["TaskTemplate"]["ContainerSpec"]
    assert container["Env"] == ["A=1"]
    assert container["Labels"]["t"] == "1"


def test_tabs_are_accepted_as_blanks_but_not_as_indentation() -> None:
    text = b"a:\tx\t# c\nb: 'y'\t# c\nc:\t# c\n  d: one\ttwo  three\t\ne: [\t1,\t2 ]\n"
    assert plain(documents(text, "f")[0]) == {"a": "x", "b": "y", "c": {"d": "one\ttwo  three"}, "e": [1, 2]}
    for wrong in (b"a:\n\tb: 1\n", b"a:\n  \tb: 1\n", b"a:\n  -\tb: 1\n"):
        with pytest.raises(CliError, match="a tab indents the line; use spaces"):
            documents(wrong, "f")


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-16-be"])
def test_files_are_decoded_according_to_their_byte_order_mark(encoding: str) -> None:
    mark = "\ufeff" if encoding == "utf-16-be" else ""
    assert plain(documents((mark + "a: é\r\nb: 1\r\n").encode(encoding), "f")[0]) == {"a": "é", "b": 1}
    Path("v.env").write_bytes((mark + "A=é\r\n# c\r\n\r\nB= x \r\n").encode(encoding))
    assert environment_files(("v.env",), {}) == ["A=é", "B= x "]


def test_utf_16_without_a_mark_is_named() -> None:
    with pytest.raises(CliError, match=r"^f:1: .* U\+0000 is not allowed; if the file is encoded in UTF-16, save"):
        documents("a: 1\n".encode("utf-16-le"), "f")


@pytest.mark.parametrize(
    ("line", "reason"), [("=x", "no variable name on line '=x'"), ("A = 1", "variable 'A ' contains whitespaces")]
)
def test_a_wrong_line_of_an_environment_file_is_named(line: str, reason: str) -> None:
    Path("v.env").write_text(f"B=2\n{line}\n")
    with pytest.raises(CliError) as caught:
        environment_files(("v.env",), {})
    assert str(caught.value) == f"poorly formatted environment: {reason} (v.env)"


def test_only_line_feeds_separate_the_lines_of_environment_files() -> None:
    Path("v.env").write_text("A=1\x0b2\u20283\x854\nB=2\n")
    assert environment_files(("v.env",), {}) == ["A=1\x0b2\u20283\x854", "B=2"]


def test_log_options_without_a_driver_apply_to_the_engines_default_driver() -> None:
    template = service("logging: {options: {max-size: 10m}}")["TaskTemplate"]
    assert template["LogDriver"] == {"Name": "", "Options": {"max-size": "10m"}}


def test_tags_of_compose_have_no_effect_and_cause_a_warning() -> None:
    assert service("ports: !reset []")["EndpointSpec"]["Ports"] == []
    assert service("labels: !override {a: b}")["TaskTemplate"]["ContainerSpec"]["Labels"]["a"] == "b"
    text = "s.yml:4: services.web.ports: the tag !reset changes nothing in stack files"
    assert warnings("ports: !reset []") == [text]


def test_mount_options_are_converted_or_ignored_with_a_warning() -> None:
    bind = "volumes: [{type: bind, source: /a, target: /b, bind: {%s}}]"
    (mount,) = service(bind % "create_host_path: true")["TaskTemplate"]["ContainerSpec"]["Mounts"]
    assert (mount["Source"], mount["Target"]) == ("/a", "/b")
    assert mount["BindOptions"]["CreateMountpoint"] is True
    assert service(bind % "create_host_path: yes") == service(bind % "create_host_path: true")
    ignored = "Ignoring unsupported options: nonsense\n"
    assert warnings(bind % "create_host_path: true, nonsense: 1, propagation: shared") == [ignored]
    assert warnings(bind % "selinux: z") == ["Ignoring unsupported options: selinux\n"]
    (mount,) = service("volumes: [{type: volume, source: v, target: /c, volume: {subpath: s}}]")["TaskTemplate"][
        "ContainerSpec"
    ]["Mounts"]
    assert mount["VolumeOptions"]["Subpath"] == "s"


def test_the_addresses_of_ports_outlast_merging_and_stack_config() -> None:
    text = "services: {{web: {{image: x, ports: {}}}}}"
    Path("a.yml").write_text(text.format(["192.0.2.1:81:80", "[2001:db8::1]:81:80", "82:80"]))
    Path("b.yml").write_text(text.format(["127.0.0.1:82:80"]))
    Path("merged.yml").write_text(dump(load(("a.yml", "b.yml"), {}).config))
    ports = load(("merged.yml",), {}).config["services"]["web"]["ports"]
    assert [port["host_ip"] for port in ports] == ["192.0.2.1", "2001:db8::1", "127.0.0.1"]


def test_ipv4_addresses_are_ignored_with_a_warning() -> None:
    assert warnings("networks: {n: {ipv4_address: 10.0.0.4}}") == ["Ignoring unsupported options: ipv4_address\n"]


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("pull_policy: always", "pull_policy: {}: nodes pull what they lack; "),
        ("profiles: [debug]", "profiles: {}: all services of a stack are deployed; "),
        ("scale: 3", "scale: {}: use deploy.replicas"),
        ("pre_start: [{command: run}]", "pre_start: {}: run the hook as a service"),
        ("depends_on: {db: {restart: true}}", "depends_on.db.restart: {}: leave it out"),
        ("volumes: [/a, {type: image, image: {}}]", "volumes.1.image: {}: copy the files"),
        (
            "deploy: {resources: {reservations: {devices: [{capabilities: [gpu]}]}}}",
            "deploy.resources.reservations.devices: {}: use generic_resources",
        ),
    ],
)
def test_unsupported_keys_of_compose_are_refused_with_an_alternative(text: str, message: str) -> None:
    with pytest.raises(CliError) as caught:
        service(text)
    expected = message.format("this key of Compose is not supported in stack files")
    assert str(caught.value).startswith(f"s.yml:4: services.web.{expected}")
