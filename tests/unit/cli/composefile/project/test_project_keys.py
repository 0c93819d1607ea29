"""What the keys of a Compose file become in the model, and how wrong ones are reported."""

from pathlib import Path
from typing import Any

import pytest
from support.project_files import in_shop, loaded, refusal, web  # noqa: F401

from pyswarm.cli.composefile.project.printing import as_yaml_text

OTHERS = """
  db: {image: db}
volumes: {data: }
secrets: {key: {file: key.pem}}
configs: {conf: {content: a}}
"""
TCP = {"mode": "ingress", "protocol": "tcp"}
STARTED = {"condition": "service_started", "required": True}

#: A line of a service -> what the model has under that key, or under the one after the arrow.
READ: dict[str, Any] = {
    'command: ""': [],
    "command: a 'b c' $$D": ["a", "b c", "$D"],
    "entrypoint: []": [],
    "environment: [A=1, B=, HOME, UNSET, A=2=3]": {"A": "2=3", "B": "", "HOME": "/home/me", "UNSET": None},
    'environment: {HOME: "", B: true, C: 1.0}': {"HOME": "", "B": "true", "C": "1"},
    "labels: [a, b=1]": {"a": "", "b": "1"},
    "cpus: 0.1": 0.1,
    'cpus: "2.0"': 2,
    "mem_limit: 1.5g": "1610612736",
    "memswap_limit: -1": "-1",
    'privileged: "true"': True,
    "init: false": False,
    'scale: "0"': 0,
    "stop_grace_period: 1d90s": "24h1m30s",
    "stop_grace_period: 100us": "100µs",
    "pull_policy: if_not_present": "missing",
    'dns: ["", 10.0.0.1, 10.0.0.1]': ["10.0.0.1"],
    "expose: [80, 81/udp]": ["80", "81/udp"],
    'extra_hosts: ["b:[::1]", "a=10.0.0.1,10.0.0.2"]': ["a=10.0.0.1", "a=10.0.0.2", "b=::1"],
    "extra_hosts: {a: [10.0.0.1], b: host-gateway}": ["a=10.0.0.1", "b=host-gateway"],
    "devices: [/dev/a, '/dev/b:/dev/c:r']": [
        {"source": "/dev/a", "target": "/dev/a", "permissions": "rwm"},
        {"source": "/dev/b", "target": "/dev/c", "permissions": "r"},
    ],
    "gpus: all": [{"count": -1}],
    "ulimits: {core: 0, nproc: 5, nofile: {soft: 0, hard: 2}}": {"core": {}, "nproc": 5, "nofile": {"hard": 2}},
    "blkio_config: {device_read_bps: [{path: /a, rate: 1k}]}": {
        "device_read_bps": [{"Path": "/a", "Rate": "1024"}]
    },
    "healthcheck: {test: a b, retries: 0}": {"test": ["CMD-SHELL", "a b"], "retries": 0},
    "deploy: {replicas: '2', x-note: a}": {"replicas": 2, "resources": {}, "placement": {}},
    "ports: [80, 80]": [{**TCP, "target": 80}],
    "ports: ['[::1]:8000-8009:80']": [{**TCP, "host_ip": "::1", "target": 80, "published": "8000-8009"}],
    "ports: ['1-2:9-10']": [{**TCP, "target": 10, "published": "2"}, {**TCP, "target": 9, "published": "1"}],
    "ports: [{target: '80', published: 81}]": [{**TCP, "target": 80, "published": "81"}],
    "volumes: [/cache/]": [{"type": "volume", "target": "/cache", "volume": {}}],
    "volumes: ['data:/a:ro,nocopy']": [
        {"type": "volume", "source": "data", "target": "/a", "read_only": True, "volume": {"nocopy": True}}
    ],
    "volumes: ['~/a:/a:Z']": [{"type": "bind", "source": "/home/me/a", "target": "/a", "bind": {"selinux": "Z"}}],
    r"volumes: ['C:\a:/a']": [{"type": "bind", "source": r"C:\a", "target": "/a", "bind": {}}],
    "volumes: [{type: bind, source: /a, target: /a, bind: {create_host_path: false}}]": [
        {"type": "bind", "source": "/a", "target": "/a", "bind": {"create_host_path": False}}
    ],
    "secrets: [key, {source: key, target: b, mode: 0440}]": [
        {"source": "key", "target": "/run/secrets/key"},
        {"source": "key", "target": "b", "mode": "0440"},
    ],
    "configs: [conf]": [{"source": "conf"}],
    "build: {context: 'git@example.com:a', args: [HOME, UNSET]}": {
        "context": "git@example.com:a",
        "dockerfile": "Dockerfile",
        "args": {"HOME": "/home/me"},
    },
    "depends_on: [db]": {"db": STARTED},
    "links: ['db:sql'] -> depends_on": {"db": {**STARTED, "restart": True}},
    "network_mode: service:db -> depends_on": {"db": {**STARTED, "restart": True}},
    "volumes_from: ['db:ro'] -> depends_on": {"db": STARTED},
    "networks: []": {"default": None},
}


@pytest.mark.parametrize("case", READ)
def test_a_key_is_read_as_compose_reads_it_and_printed_without_loss(case: str) -> None:
    line, _, key = case.partition(" -> ")
    project = loaded({"compose.yaml": web(line) + OTHERS})
    assert project.model["services"]["web"][key or line.partition(":")[0]] == READ[case]
    assert loaded({"compose.yaml": as_yaml_text(project)}).model == project.model


def test_a_whole_model(shop: Path) -> None:
    text = """
version: "2.1"
x-note: kept
services:
  web: {build: ., volumes: ["data:/a", "old:/b", "./html:/c"], secrets: [key], networks: [front], tty: false}
networks: {front: {external: {name: proxy}}, unused: }
volumes: {data: , old: {external: true}}
secrets: {key: {file: ./key.pem}}
"""
    project = loaded({"compose.yaml": text})
    service = project.model.pop("services")["web"]
    assert project.model == {
        "name": "shop",
        "x-note": "kept",
        "networks": {"front": {"name": "proxy", "external": True, "ipam": {}}},
        "volumes": {"data": {"name": "shop_data"}, "old": {"name": "old", "external": True}},
        "secrets": {"key": {"name": "shop_key", "file": f"{shop}/key.pem"}},
    }
    assert service.keys() == {"build", "command", "entrypoint", "networks", "secrets", "volumes"}
    assert service["build"] == {"context": str(shop), "dockerfile": "Dockerfile"}
    assert project.written_binds == {f"{shop}/html": "./html"}
    assert project.warnings == []


def test_variables_and_labels_come_from_files() -> None:
    files = {
        "compose.yaml": web(
            "environment: {OWN: own, BOTH: own}",
            "env_file: [a.env, {path: b.env, format: raw}, {path: none.env, required: false}]",
            "labels: {b: own}",
            "label_file: labels",
        ),
        "a.env": "BOTH=file\nA='a' # note\nB=$OWN$HOME\nRAW=early",
        "b.env": "RAW='$A'",
        "labels": "a=1\nb=2",
    }
    service = loaded(files).model["services"]["web"]
    assert service["environment"] == {"A": "a", "B": "own/home/me", "BOTH": "own", "OWN": "own", "RAW": "'$A'"}
    assert service["labels"] == {"a": "1", "b": "own"}
    assert "env_file" not in service


def test_what_compose_drops_from_a_command_is_reported_without_its_text() -> None:
    project = loaded({"compose.yaml": web("command: migrate && serve --password secret")})
    assert project.model["services"]["web"]["command"] == ["migrate"]
    assert project.warnings == [
        'compose.yaml:4: services.web.command: ignored from "&&" on, as by Docker Compose; '
        'for a shell, write sh -c "..."'
    ]


REFUSED = {
    "imagee: a": "imagee: unknown key; did you mean image?",
    "environment: [{A: 1}]": "environment.0: must be a string, not a mapping",
    "environment: [A = 1]": "environment.0: the name of the variable A is followed by a space",
    "env_file: none.env": "env_file.0: none.env not found",
    "label_file: none": "label_file.0: none not found",
    "tty: perhaps": "tty: invalid boolean: perhaps",
    "cpus: many": 'cpus: must be a number, not "many"',
    "scale: 1.5": 'scale: must be a whole number, not "1.5"',
    "mem_limit: 1x": "mem_limit: invalid size",
    "stop_grace_period: '5'": "stop_grace_period: time: missing unit",
    "pull_policy: often": "pull_policy: must be always, never",
    "ports: ['a:80']": "ports.0: invalid port 'a'",
    "ports: [{published: 80}]": "ports.0: must have the key target",
    "volumes: [':/a']": "volumes.0: invalid spec: :/a: empty section between colons",
    "volumes: ['none:/a']": 'volumes.0: undefined volume "none"',
    "volumes: [{type: bind, target: /a}]": "volumes.0: a bind mount must have a source",
    "networks: [none]": 'networks.none: undefined network "none"',
    "secrets: [none]": 'secrets.0: undefined secret "none"',
    "secrets: [{source: key, mode: '9'}]": "secrets.0.mode: must be an octal number",
    "depends_on: [none]": 'depends_on.none: undefined service "none"',
    "depends_on: [web]": "depends_on.web: dependency cycle detected: web -> web",
    "healthcheck: {test: [curl]}": "healthcheck.test: must start with CMD",
    "build: {dockerfile: a, dockerfile_inline: b}": "build: dockerfile and dockerfile_inline exclude each other",
    "gpus: [{count: 1, device_ids: [a]}]": "gpus.0: count and device_ids exclude each other",
    "network_mode: host; networks: [default]": "network_mode: network_mode and networks exclude each other",
    "cpus: 1; deploy: {resources: {limits: {cpus: 2}}}": "cpus: differs from deploy.resources.limits.cpus",
    "container_name: web; scale: 2": "container_name: a service with several replicas",
    "volumes: [/tmp]; tmpfs: /tmp": "volumes.0: /tmp is mounted twice",
}


@pytest.mark.parametrize("lines", REFUSED)
def test_a_wrong_key_is_named_with_file_and_line(lines: str) -> None:
    message = refusal({"compose.yaml": web(*lines.split("; ")) + OTHERS})
    assert message.startswith(f"compose.yaml:4: services.web.{REFUSED[lines]}")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("version: '3'", "empty compose file"),
        ("services: {a: {}}", "services.a: has neither an image nor a build context"),
        ("services: {a: {image: a, depends_on: [b]}, b: {image: a, profiles: [p]}}", "add --profile p"),
        ("services: {a: &a {image: a, container_name: one}, b: *a}", "b.container_name: a has this name too"),
        ("volumes: {a: {external: true, driver: b}}", "volumes.a.driver: an external volume can only have a name"),
        ("networks: {a: {name: b, external: {name: c}}}", "name and external.name conflict"),
        ("configs: {a: {file: b, content: c}}", "configs.a: file and content exclude each other"),
        ("{services: {a: {image: a, volumes: ['db:/a']}}, volumes: {db: {name: $NONE}}}", 'volume "db" is empty'),
        ("secrets: {a: {}}", "secrets.a: must have file, environment or external"),
    ],
)
def test_a_project_that_contradicts_itself_is_refused(text: str, expected: str) -> None:
    message = refusal({"compose.yaml": text})
    assert message.startswith("compose.yaml:1: ")
    assert expected in message
