"""What users write: requests, stack and Compose files, templates, the daemon's configuration and names."""

import json
import os
from collections.abc import Callable

import msgspec
from support import compose_files

from fuzz.of_certificates import cluster
from fuzz.samples import OTHERS, PROJECT, SERVICE, STACK
from fuzz.target import Target, objects, scratch, texts
from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.composefile.convert import references
from pyswarm.cli.composefile.convert.stack import convert
from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import ProjectOptions
from pyswarm.cli.composefile.project.printing import as_json_text, as_yaml_text
from pyswarm.cli.composefile.stack import support
from pyswarm.cli.composefile.stack.load import load
from pyswarm.cli.composefile.syntax.budget import SizeBudget
from pyswarm.cli.composefile.syntax.document import documents
from pyswarm.cli.composefile.syntax.dotenv import EnvFiles
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.docker import templates
from pyswarm.common.docker.image import is_image_reference
from pyswarm.common.errors import PyswarmError
from pyswarm.common.security import join_token
from pyswarm.common.types import ServiceSpec
from pyswarm.daemon.configfile import read_config
from pyswarm.gateway.docker_json import fields, filters, specs
from pyswarm.gateway.docker_json import service_views as views
from pyswarm.manager.control.validate import specs as validate
from pyswarm.manager.control.validate.networks import check_network
from pyswarm.manager.control.validate.secrets_configs import check_file_spec
from pyswarm.manager.tasks.scheduler import constraints


def create_service(body: bytes) -> None:
    """A service from the request's body to what is stored, and shown again."""
    spec = specs.service_spec(fields.decode_json(body))
    validate.check_service(spec)
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(spec), type=ServiceSpec) == spec
    specs.service_spec(json.loads(msgspec.json.encode(views.service_spec(spec, defaults=True))))


def create_others(body: bytes) -> None:
    """The bodies for all other objects; each is read as each of them."""
    raw = fields.decode_json(body)
    refused = 0
    steps: tuple[Callable[[], object], ...] = (
        lambda: check_network(specs.network_spec(raw)),
        lambda: check_file_spec(specs.secret_spec(raw)),
        lambda: check_file_spec(specs.config_spec(raw)),
        lambda: validate.check_node(specs.node_spec(raw)),
        lambda: validate.check_cluster(specs.cluster_spec(raw)),
    )
    for step in steps:
        try:
            step()
        except PyswarmError:
            refused += 1
    assert refused >= 1, "nothing is all of them at once"


def filter_lists(text: bytes) -> None:
    """The filters of a list."""
    filters.parse(text.decode(errors="replace"), filters.TASKS)


TEMPLATES = (
    "{{.Node.Hostname}}-{{.Task.Slot}}",
    '{{if eq .Node.ID "a"}}x{{else if .Service.Labels.a}}y{{end}}',
    '{{range $k, $v := .Service.Labels}}{{$k}}={{$v | printf "%-10s"}},{{end}}',
    "{{ slice .Task.Name 1 3 | js }}",
    '{{with $x := index .Service.Labels "a"}}{{len $x}}{{end}}{{/* note */}}',
    '{{printf "%05.2f %x %q" 1.5 255 "a"}}',
)
VALUES = templates.TemplateValues(
    "s1", "web", {"a": "b", "c": "d"}, "n1", "h1", "x86_64", "linux", "t1", "web.1.t1", "1"
)


def fill_in(data: bytes) -> None:
    """A template of a service."""
    text = templates.expand(data.decode(errors="replace"), VALUES, "env A")
    assert len(text) < 2_000_000


def deploy(data: bytes) -> None:
    """A stack file up to the services in it."""
    path = scratch(os.getpid())
    path.write_bytes(data)
    loaded = load((str(path),), {"A": "1"})
    references.check(loaded.files)
    for file in loaded.files:
        support.check_supported(file)
    json.dumps(convert("app", loaded.config, loaded.files).services)


def compose(data: bytes) -> None:
    """A Compose file up to what ``compose config`` prints and ``compose up`` sends."""
    path = scratch(os.getpid())
    path.write_bytes(data)
    project = load_project(ProjectOptions(files=(str(path),), name="app"), compose_files.ENVIRONMENT)
    json.dumps(translate(project).stack.services)
    (as_json_text(project) + as_yaml_text(project)).encode()


def read_yaml(data: bytes) -> None:
    """The text of a stack or Compose file."""
    documents(data, "f")


def read_variables(data: bytes) -> None:
    """An env file of Compose."""
    path = scratch(os.getpid())
    path.write_bytes(data)
    files = EnvFiles(compose_files.ENVIRONMENT, SizeBudget())
    files.read(str(path))
    "".join(files.variables.values()).encode()


YAML = """---
a: &a.1
  - b
    c # d
  - !own [e?, :f, {g: 'h', "i":2024-01-31}]
j: |+2
    k
!!merge <<: {l: *a.1}
"""
ENV_FILE = "# c\nexport A = a # c\nB=\"${A:-${N:+x}}\\n\\0101\nb\"\nC='$A\\''\nSET\nD: ${SET?no}\n"


def configure(data: bytes) -> None:
    """The daemon's configuration file."""
    path = scratch(os.getpid())
    path.write_bytes(data)
    read_config(path, must_exist=True)


def read_words(data: bytes) -> None:
    """Names of images, constraints and join tokens."""
    text = data.decode(errors="replace")
    is_image_reference(text)
    join_token.same_token(text, cluster().join_tokens.worker)
    for read in (
        lambda: constraints.require_satisfiable(constraints.parse([text])),
        lambda: join_token.token_digest(text),
    ):
        try:
            read()
        except PyswarmError:
            continue


TARGETS: dict[str, Target] = {
    "service": Target(create_service, objects(SERVICE), form="json", share=8),
    "other-bodies": Target(create_others, objects(*OTHERS), form="json", share=8),
    "filters": Target(filter_lists, objects({"name": ["a"], "node": {"self": True}}), form="json"),
    "template": Target(fill_in, texts(*TEMPLATES), share=8),
    "stack": Target(deploy, objects(STACK), (CliError,), "json", share=1),
    "compose": Target(compose, objects(PROJECT), (CliError,), "json", share=1),
    "yaml": Target(read_yaml, texts(YAML), (CliError,), share=1),
    "env-file": Target(read_variables, texts(ENV_FILE), (CliError,), share=2),
    "configuration": Target(configure, texts('advertise-addr = "eth1"\nmtu = 1400\ndns = ["192.0.2.53"]\n')),
    "words": Target(
        read_words,
        texts(
            "nginx:1@sha256:" + "a" * 64,
            "node.labels.zone in (a, b)",
            "node.ip != 10.0.0.0/8",
            "SWMTKN-1-" + "a" * 50 + "-" + "b" * 25,
        ),
    ),
}
