"""Writing and reading the text of a swarm file."""

from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st
from msgspec import inspect

from pyswarm.cli.commands.swarmfile.export import export_text
from pyswarm.cli.commands.swarmfile.load import load
from pyswarm.cli.commands.swarmfile.services import service_entry, service_spec
from pyswarm.cli.commands.swarmfile.values import Missing, Sections
from pyswarm.cli.shared.credentials import may_be_secret
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.types import ServiceSpec


def loaded(folder: Path, text: str, encoding: str = "utf-8") -> Sections:
    (folder / "swarm.yml").write_bytes(text.encode(encoding))
    return load(str(folder / "swarm.yml")).sections


@settings(max_examples=60)
@given(st.text(st.characters(exclude_categories=["Cs"]) | st.sampled_from(" \n\r\t$#:'\"{"), min_size=1))
@example("a\x85b")
@example("a\u2028 b")
@example(" x\n\n")
@example("1.10")
@example("2030-01-31")
@example("\ufeffa\r\n")
def test_any_text_comes_back(tmp_path_factory: pytest.TempPathFactory, text: str) -> None:
    sections: Sections = {"nodes": {"h1": {"labels": {"a": text}}}, "configs": {"c": {"content": text.encode()}}}
    if not may_be_secret(text):
        assert loaded(tmp_path_factory.getbasetemp(), export_text(sections)) == sections


def sample(kind: inspect.Type) -> Any:
    """Returns the JSON of a value of this type in which no field has its default."""
    match kind:
        case inspect.UnionType():
            return sample(kind.types[0])
        case inspect.StructType():
            return {field.encode_name: sample(field.type) for field in kind.fields}
        case inspect.VarTupleType():
            return [sample(kind.item_type)]
    values = {inspect.DictType: {"a": "b"}, inspect.BoolType: True, inspect.IntType: 1500, inspect.FloatType: 0.5}
    return values.get(type(kind), "text")


def test_every_field_of_a_service_comes_back(tmp_path: Path) -> None:
    spec = sample(inspect.type_info(ServiceSpec)) | {"Mode": {"Replicated": {"Replicas": 0}}}
    template, container = spec["TaskTemplate"], spec["TaskTemplate"]["ContainerSpec"]
    # The swarm or the client fills in these fields.
    del template["ForceUpdate"], template["Runtime"], template["NetworkAttachmentSpec"]
    del (
        template["Placement"]["Platforms"],
        container["Secrets"][0]["SecretID"],
        container["Configs"][0]["ConfigID"],
    )
    del spec["Pyswarm"]["ImageKey"], spec["Pyswarm"]["ImageRebuilt"], spec["Pyswarm"]["BuildArchitecture"]
    service = loaded(tmp_path, export_text({"services": {"text": service_entry(spec, {})}}))["services"]["text"]
    assert msgspec.convert(service_spec("text", service), ServiceSpec) == msgspec.convert(spec, ServiceSpec)


@pytest.mark.parametrize(
    "service",
    [
        {"Env": {"MODE": "hunter2"}},
        {"Args": ["--requirepass", "hunter2"]},
        {"Args": ["--api-key=hunter2"]},
        {"Args": ["--master-key", "hunter2"]},
        {"Args": ["--auth", "ann:hunter2"]},
        {"Args": ["-p", "hunter2"]},
        {"Args": ["-u", "ann;hunter2"]},
        {"Args": ["set", "password", "hunter2"]},
        {"Args": ["--password", "-hunter"]},
        {"Args": ["mysqldump", "-phunter"]},
        {"Args": ["run", "eyJhIjoiNzhunter2YWJjZGVmMTIz"]},
        {"Args": ["app:hunter2@tcp(db:3306)/app"]},
        {"Args": ["https://chat.test/bot123456:hunter2-abcdefg/send"]},
        {"Command": ["sh", "-c", "DB=hunter2 exec serve"]},
        {"Healthcheck": {"Test": ["CMD-SHELL", "redis-cli -a hunter2 ping"]}},
        {"Healthcheck": {"Test": ["CMD-SHELL", "curl -u ann:hunter2 http://localhost"]}},
        {"Labels": {"pyswarm.drill.check": "mysql --password=hunter2"}},
        {"Labels": {"license.key": "hunter2"}},
        {"LogDriver": {"Options": {"loki-url": "https://ann:hunter2@logs.test"}}},
        {"Command": ["sh", "-c", "run postgres://app:hunter2@db/app"]},
        {"Args": ["https://hooks.test/T1/hunter2hunter2hunter2"]},
        {"Healthcheck": {"Test": ["CMD", "curl", "http://localhost/?k=hunter2"]}},
        {"Labels": {"traefik.http.middlewares.a.basicauth.users": "ann:hunter2"}},
        {"Labels": {"users": "ann:$2y$05$hunter2"}},
        {"LogDriver": {"Options": {"splunk-token": "hunter2"}}},
        {"Mounts": [{"VolumeOptions": {"DriverConfig": {"Options": {"o": "user=a,pass=hunter2"}}}}]},
    ],
)
def test_credentials_become_references(service: dict[str, Any]) -> None:
    assert "hunter" not in export_text({"services": {"web": service}})


def test_names_of_secrets_and_plain_urls_stay() -> None:
    service = {
        "Args": ["--password-file", "/run/secrets/db_password", "http://web:80/health", "server_tokens off"],
        "Command": ["sh", "-c", "mkdir -p /data && curl -s http://web/ && serve -p 8080 -v --key /tls/key.pem"],
        "Healthcheck": {"Test": ["CMD", "pg_isready", "-U", "postgres", "-p", "5432", "-t", "-q"]},
        "Labels": {"pyswarm.domain.auth": "site_passwords", "pyswarm.domain": "shop.test"},
        "Secrets": [{"SecretName": "db_password"}],
    }
    assert "${" not in export_text({"services": {"web": service}})


def test_configs_with_credentials_or_bytes_become_files() -> None:
    text = export_text({"configs": {"a": {"content": b"password = hunter2"}, "b": {"content": b"\xff"}}})
    assert text.endswith("configs:\n  a:\n    file: ./configs/a\n  b:\n    file: ./configs/b\n")


@pytest.mark.parametrize(
    "line", ["DB=hunter2", "PresharedKey = hunter2", "key: hunter2", "ann:{SHA}hunter2", "auth_pass hunter2"]
)
def test_a_config_with_a_credential_is_not_exported(line: str) -> None:
    assert "hunter2" not in export_text({"configs": {"a": {"content": f"# Settings\n{line}\n".encode()}}})


def test_similar_names_get_different_variables() -> None:
    text = export_text({"services": {name: {"Env": {"K": "v"}} for name in ("a_b", "a-b")}})
    assert "${SERVICE_A_B_K}" in text
    assert "${SERVICE_A_B_K_}" in text


def test_numbers_and_booleans_may_be_texts(tmp_path: Path) -> None:
    sections = loaded(tmp_path, "settings: {task_history_limit: '-1', autolock: yes, encrypted: 'false'}")
    assert sections == {"settings": {"": {"task_history_limit": -1, "autolock": True, "encrypted": False}}}


def test_references_follow_composes_rules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / ".env").write_text("A=file\nB='b $x'\n")
    (tmp_path / "url").write_bytes(b"\xef\xbb\xbfjson://host\r\n")
    monkeypatch.setenv("A", "shell")
    text = """\
x-labels: &labels {a: $A, b: "${B}", c: "${NOT_SET:-${A}}", d: $$A, e: "x${NOT_SET}"}
nodes: {h1: {labels: *labels}}
secrets: {key: {environment: B}, raw: {file: url}}
notifications: {ops: {url: {file: url}}}
"""
    sections = loaded(tmp_path, text.replace("\n", "\r\n"), "utf-8-sig")
    labels = sections["nodes"]["h1"]["labels"]
    assert isinstance(labels.pop("e"), Missing)
    assert labels == {"a": "shell", "b": "b $x", "c": "shell", "d": "$A"}
    assert sections["secrets"] == {
        "key": {"content": b"b $x"},
        "raw": {"content": (tmp_path / "url").read_bytes()},
    }
    assert sections["notifications"] == {"ops": {"url": "json://host"}}


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("users: {}\nnetwork: {}", "2: network: unknown key; did you mean networks?"),
        ("users:\n  ann:\n    role: boss", "3: users.ann.role: must be one of viewer, operator, admin"),
        ("settings:\n  volume_trash: 7", "2: settings.volume_trash: time: missing unit"),
        (
            "nodes:\n  h1:\n    labels: {v: 1.10}",
            "3: nodes.h1.labels.v: a number with a fraction must be in quotes",
        ),
        ("services:\n  web:\n    image: web", "3: services.web.image: unknown key; did you mean Image?"),
        ("secrets:\n  a: {file: a, environment: A}", "2: secrets.a: give only one of file and environment"),
        ("zones:\n  a.test: {}\n  A.test: {}", "3: zones.A.test: a.test is given twice"),
        ("users: {}\n---\nnodes: {}", "3: a swarm file has only one YAML document"),
    ],
)
def test_a_mistake_is_named_with_its_line(tmp_path: Path, text: str, message: str) -> None:
    with pytest.raises(CliError) as raised:
        loaded(tmp_path, text)
    assert f"swarm.yml:{message}" in str(raised.value)
