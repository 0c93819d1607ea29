"""Reading clients' specs: unsupported fields are refused by name, and empty ones accepted."""

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.services.meaning import means_same
from pyswarm.common.types import (
    BindOptions,
    ConfigReference,
    ConfigSpec,
    ContainerSpec,
    Dependency,
    DeviceMapping,
    DeviceRate,
    DNSConfig,
    Driver,
    EndpointSpec,
    FileTarget,
    GlobalService,
    HealthConfig,
    HostOptions,
    Limit,
    Mount,
    NetworkAttachmentConfig,
    Placement,
    PlacementPreference,
    Platform,
    PortConfig,
    Privileges,
    ReplicatedMode,
    ResourceRequirements,
    Resources,
    RestartPolicy,
    Seccomp,
    SecretReference,
    SecretSpec,
    SELinuxContext,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    SpreadOver,
    TaskSpec,
    TmpfsOptions,
    Ulimit,
    UpdateConfig,
    VolumeOptions,
)
from pyswarm.gateway.docker_json import service_views as views
from pyswarm.gateway.docker_json import specs

#: What the stock client (28.2) sends for a small service.
STOCK = {
    "Name": "web",
    "Labels": {},
    "TaskTemplate": {
        "ContainerSpec": {
            "Image": "busybox:latest",
            "Args": ["httpd", "-f"],
            "Init": False,
            "DNSConfig": {},
            "Privileges": {"NoNewPrivileges": False, "CredentialSpec": None},
            "Mounts": None,
            "Isolation": "default",
        },
        "Resources": {"Limits": {"MemoryBytes": 67108864}, "Reservations": {}},
        "Placement": {"Platforms": [{"Architecture": "amd64", "OS": "linux"}]},
        "ForceUpdate": 0,
        "Runtime": "container",
        "LogDriver": None,
    },
    "Mode": {"Replicated": {}},
    "EndpointSpec": {"Mode": "vip", "Ports": []},
    "RollbackConfig": {"Parallelism": 1, "FailureAction": "pause", "Monitor": 5000000000, "Order": "stop-first"},
}


def test_a_service_spec_of_the_stock_client_is_read() -> None:
    spec = specs.service_spec(STOCK)
    assert spec.task_template.container_spec.args == ("httpd", "-f")
    assert spec.task_template.container_spec.init is False
    assert spec.task_template.resources.limits.memory_bytes == 64 << 20
    assert spec.replicas == 1


def with_field(path: str, value: Any) -> dict[str, Any]:
    """The stock spec with one field set."""
    parts = path.split(".")

    def put(target: Any, rest: list[str]) -> dict[str, Any]:
        inner = value if len(rest) == 1 else put((target or {}).get(rest[0]), rest[1:])
        return {**(target or {}), rest[0]: inner}

    return put(STOCK, parts)


@pytest.mark.parametrize(
    ("path", "value", "name"),
    [
        ("TaskTemplate.ContainerSpec.Privileges.CredentialSpec.File", "x", "Privileges.CredentialSpec"),
        ("TaskTemplate.ContainerSpec.Isolation", "hyperv", "ContainerSpec.Isolation"),
        ("Pyswarm.Bananas", 1, "Pyswarm.Bananas"),
    ],
)
def test_unsupported_settings_are_refused_by_name(path: str, value: Any, name: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        specs.service_spec(with_field(path, value))
    assert str(caught.value).endswith(f"{name} is not supported by this version of pyswarm")


@pytest.mark.parametrize(
    "raw",
    [
        [],
        "x",
        {"Name": 7},
        {"TaskTemplate": "x"},
        {"TaskTemplate": {"ContainerSpec": {"Args": "x"}}},
        {"Mode": {"Replicated": {"Replicas": "x"}}},
        {"Mode": {"Global": 7}},
        {"TaskTemplate": {"ContainerSpec": {"Mounts": [{"Type": 7}]}}},
        {"TaskTemplate": {"ContainerSpec": {"Ulimits": [{"Name": "nofile", "Soft": 2**70}]}}},
        {"TaskTemplate": {"Pyswarm": {"Bananas": 7}}},
        {"Labels": {"a": 1}},
        {"TaskTemplate": {"Networks": [7]}},
    ],
)
def test_values_of_wrong_types_are_refused_in_one_line(raw: Any) -> None:
    with pytest.raises(InvalidArgument) as caught:
        specs.service_spec(raw)
    assert "\n" not in str(caught.value)


def test_the_case_of_field_names_does_not_matter() -> None:
    assert specs.service_spec({"name": "web", "taskTemplate": {"containerSpec": {"image": "b"}}}).name == "web"


def test_an_absent_number_in_an_update_config_is_zero() -> None:
    assert specs.service_spec(with_field("UpdateConfig", {"Delay": 5})).update_config == UpdateConfig(
        parallelism=0, delay_ns=5
    )
    assert specs.service_spec(with_field("UpdateConfig", None)).update_config is None


def test_networks_of_a_service_are_also_read_from_beside_its_template() -> None:
    spec = specs.service_spec({**STOCK, "Networks": [{"Target": "app"}]})
    assert [n.target for n in spec.task_template.networks] == ["app"]
    shown = views.with_networks_beside({"Spec": views.service_spec(spec)})["Spec"]
    assert shown["Networks"], "as a client of that time reads it"
    assert specs.service_spec(shown).task_template.networks == spec.task_template.networks


def test_ports_are_read_with_docker_s_defaults() -> None:
    given = [
        {"TargetPort": 80, "PublishedPort": 8080, "Protocol": "", "PublishMode": ""},
        {"TargetPort": 53, "Protocol": "udp", "PublishMode": "host", "Name": "dns"},
    ]
    spec = specs.service_spec(with_field("EndpointSpec.Ports", given))
    assert spec.endpoint_spec == EndpointSpec(
        mode="vip",
        ports=(
            PortConfig(target_port=80, published_port=8080),
            PortConfig(name="dns", protocol="udp", target_port=53, publish_mode="host"),
        ),
    )
    assert specs.network_spec({"Name": "mine", "Driver": "overlay", "Ingress": True}).ingress


@pytest.mark.parametrize(
    "ports", ["80", {"80": 80}, [80], [{"TargetPort": "80"}], [{"TargetPort": 1e3}], [{"TargetPort": 2**70}],
              [{"Protocol": 6}]],
)  # fmt: skip
def test_ports_of_wrong_types_are_refused_in_one_line(ports: Any) -> None:
    with pytest.raises(InvalidArgument) as caught:
        specs.service_spec(with_field("EndpointSpec.Ports", ports))
    assert "\n" not in str(caught.value)


words = st.text(alphabet="abc", max_size=3)
small = st.integers(0, 9)
optional_ns = st.none() | st.integers(0, 10**10)
owners = st.sampled_from(["0", "1000"])
file_targets = st.builds(FileTarget, name=words, uid=owners, gid=owners, mode=st.integers(0, 0o777))
mounts = st.builds(
    Mount,
    type=st.just("bind"),
    source=words,
    read_only=st.booleans(),
    bind_options=st.none() | st.builds(BindOptions, propagation=words, create_mountpoint=st.booleans()),
    volume_options=st.none()
    | st.builds(VolumeOptions, subpath=words, driver_config=st.none() | st.builds(Driver, name=words)),
    tmpfs_options=st.none()
    | st.builds(
        TmpfsOptions,
        size_bytes=small,
        mode=small,
        options=st.lists(st.lists(words, min_size=1, max_size=2).map(tuple), max_size=1).map(tuple),
    ),
)
containers = st.builds(
    ContainerSpec,
    image=words,
    labels=st.dictionaries(words, words, max_size=2),
    command=st.lists(words, max_size=2).map(tuple),
    args=st.lists(words, max_size=2).map(tuple),
    env=st.lists(words, max_size=2).map(tuple),
    hostname=words,
    user=words,
    tty=st.booleans(),
    read_only=st.booleans(),
    init=st.none() | st.booleans(),
    stop_grace_period_ns=optional_ns,
    secrets=st.lists(
        st.builds(SecretReference, file=file_targets, secret_id=words, secret_name=words), max_size=2
    ).map(tuple),
    configs=st.lists(
        st.builds(ConfigReference, file=file_targets, config_id=words, config_name=words), max_size=2
    ).map(tuple),
    mounts=st.lists(mounts, max_size=2).map(tuple),
    healthcheck=st.none()
    | st.builds(
        HealthConfig, test=st.lists(words, max_size=2).map(tuple), interval_ns=small, start_interval_ns=small
    ),
    hosts=st.lists(words, max_size=2).map(tuple),
    dns_config=st.builds(DNSConfig, nameservers=st.lists(words, max_size=1).map(tuple)),
    capability_add=st.lists(words, max_size=2).map(tuple),
    sysctls=st.dictionaries(words, words, max_size=1),
    ulimits=st.lists(st.builds(Ulimit, name=words, soft=small, hard=small), max_size=1).map(tuple),
    oom_score_adj=small,
    privileges=st.builds(
        Privileges,
        no_new_privileges=st.booleans(),
        seccomp=st.none()
        | st.builds(Seccomp, mode=st.sampled_from(["", "custom"]), profile=st.binary(max_size=3)),
        selinux_context=st.none() | st.builds(SELinuxContext, disable=st.booleans(), type=words),
    ),
)
templates = st.builds(
    TaskSpec,
    container_spec=containers,
    resources=st.builds(
        ResourceRequirements,
        limits=st.builds(
            Limit, nano_cpus=st.integers(0, 9), memory_bytes=st.integers(0, 9), pids=st.integers(0, 9)
        ),
        reservations=st.builds(Resources, nano_cpus=small, memory_bytes=small),
    ),
    restart_policy=st.builds(
        RestartPolicy,
        condition=st.sampled_from(["any", "none", "on-failure"]),
        delay_ns=optional_ns,
        max_attempts=st.none() | st.integers(0, 5),
        window_ns=optional_ns,
    ),
    networks=st.lists(st.builds(NetworkAttachmentConfig, target=words), max_size=2).map(tuple),
    force_update=st.integers(0, 3),
    placement=st.builds(
        Placement,
        constraints=st.lists(words, max_size=2).map(tuple),
        preferences=st.lists(
            st.builds(PlacementPreference, spread=st.builds(SpreadOver, spread_descriptor=words)), max_size=2
        ).map(tuple),
        max_replicas=small,
        platforms=st.lists(st.builds(Platform, architecture=words, os=words), max_size=1).map(tuple),
    ),
    log_driver=st.none() | st.builds(Driver, name=words, options=st.dictionaries(words, words, max_size=1)),
    pyswarm=st.builds(
        HostOptions,
        devices=st.lists(st.builds(DeviceMapping, path_on_host=words), max_size=1).map(tuple),
        device_read_bps=st.lists(st.builds(DeviceRate, path=words, rate=small), max_size=1).map(tuple),
        cpuset_cpus=words,
        shm_size_bytes=small,
        pid_mode=words,
    ),
)
ports = st.builds(
    PortConfig,
    name=words,
    protocol=st.sampled_from(["tcp", "udp", "sctp"]),
    target_port=small,
    published_port=small,
    publish_mode=st.sampled_from(["ingress", "host"]),
)
update_configs = st.builds(
    UpdateConfig,
    parallelism=st.integers(0, 3),
    delay_ns=st.integers(0, 9),
    failure_action=st.sampled_from(["pause", "continue"]),
    monitor_ns=st.integers(1, 9),
    max_failure_ratio=st.floats(0, 1),
    order=st.sampled_from(["start-first", "stop-first"]),
)
service_specs = st.builds(
    ServiceSpec,
    name=words,
    labels=st.dictionaries(words, words, max_size=2),
    task_template=templates,
    mode=st.builds(ServiceMode, replicated=st.builds(ReplicatedMode, replicas=st.integers(0, 9)))
    | st.just(ServiceMode(everywhere=GlobalService())),
    update_config=st.none() | update_configs,
    rollback_config=st.none() | update_configs,
    pyswarm=st.builds(
        ServiceExtras,
        depends_on=st.lists(st.builds(Dependency, service=words), max_size=2).map(tuple),
        progress_deadline_ns=small,
    ),
    endpoint_spec=st.none() | st.builds(EndpointSpec, mode=st.just("vip"), ports=st.lists(ports).map(tuple)),
)


@given(service_specs)
def test_a_spec_sent_back_unchanged_changes_nothing(spec: ServiceSpec) -> None:
    # Otherwise every update by a client that sends the whole spec back would replace all tasks.
    assert specs.service_spec(views.service_spec(spec)) == spec


def test_the_runtime_container_is_shown_and_equals_no_runtime() -> None:
    template = TaskSpec(runtime="container")
    shown = views.service_spec(ServiceSpec(task_template=template))
    assert shown["TaskTemplate"]["Runtime"] == "container"
    assert views.service_spec(ServiceSpec()) == shown
    assert means_same(specs.service_spec(shown).task_template, template), "stored by earlier releases"


@given(service_specs)
def test_filled_in_defaults_are_the_ones_that_apply(spec: ServiceSpec) -> None:
    filled = specs.service_spec(views.service_spec(spec, defaults=True))
    assert (
        filled.task_template.restart_policy.effective_delay_s
        == spec.task_template.restart_policy.effective_delay_s
    )
    assert filled.update_config == (spec.update_config or UpdateConfig())


def test_references_to_files_are_read_with_docker_s_defaults() -> None:
    secret = {"File": {"Name": "tok", "UID": "", "GID": "5", "Mode": 256}, "SecretID": "s", "SecretName": "tok"}
    config = {"File": {"Name": "/conf"}, "ConfigID": "c", "ConfigName": "conf", "Runtime": None}
    container = specs.service_spec(
        {"TaskTemplate": {"ContainerSpec": {"Image": "b", "Secrets": [secret], "Configs": [config]}}}
    ).task_template.container_spec
    assert container.secrets == (
        SecretReference(
            file=FileTarget(name="tok", uid="0", gid="5", mode=0o400), secret_id="s", secret_name="tok"
        ),
    )
    assert container.configs == (
        ConfigReference(file=FileTarget(name="/conf"), config_id="c", config_name="conf"),
    )
    shown = views.service_spec(ServiceSpec(task_template=TaskSpec(container_spec=container)))
    assert shown["TaskTemplate"]["ContainerSpec"]["Configs"] == [
        {"File": {"Name": "/conf", "UID": "0", "GID": "0", "Mode": 0o444}, "ConfigID": "c", "ConfigName": "conf"}
    ]
    assert "Secrets" not in views.service_spec(ServiceSpec())["TaskTemplate"]["ContainerSpec"]


def test_secrets_and_configs_are_read_from_base64() -> None:
    raw = {"Name": "tok", "Labels": {"a": "b"}, "Data": "aHVudGVyMg=="}
    assert specs.secret_spec({**raw, "Driver": {"Name": ""}, "Templating": None}) == SecretSpec(
        name="tok", labels={"a": "b"}, data=b"hunter2"
    )
    assert specs.config_spec(raw) == ConfigSpec(name="tok", labels={"a": "b"}, data=b"hunter2")
    assert specs.secret_spec({"Name": "tok", "Data": None}).data == b""


@pytest.mark.parametrize(
    ("fields", "text"),
    [
        ({"Driver": {"Name": "vault"}}, "Driver is not supported by this version of pyswarm"),
        ({"Data": "hunter2!"}, "invalid secret spec: "),
        ({"Data": ["hunter2"]}, "invalid secret spec: "),
        ({"Data": {"hunter2": "x"}}, "invalid secret spec: "),
        ({"Labels": {"a": 5}}, "invalid secret spec: "),
    ],
)
def test_an_invalid_secret_is_refused_without_showing_its_payload(fields: dict[str, Any], text: str) -> None:
    with pytest.raises(InvalidArgument) as caught:
        specs.secret_spec({"Name": "tok", "Data": "aHVudGVyMg==", **fields})
    assert str(caught.value).startswith(text)
    assert "hunter2" not in str(caught.value)
    assert "aHVu" not in str(caught.value)


@pytest.mark.parametrize("read", [specs.secret_spec, specs.config_spec])
@pytest.mark.parametrize(
    ("fields", "driver"),
    [
        ({}, None),
        ({"Templating": None}, None),
        ({"Templating": {}}, None),
        # As in docker-py's documentation.
        ({"Templating": {"name": "golang"}}, Driver(name="golang")),
    ],
)
def test_a_template_driver_without_a_name_counts_as_none(
    read: Callable[[Any], SecretSpec | ConfigSpec], fields: dict[str, Any], driver: Driver | None
) -> None:
    assert read({"Name": "x", "Data": "eA==", **fields}).templating == driver


@pytest.mark.parametrize("name", ["UpdateConfig", "RollbackConfig"])
def test_an_update_config_means_the_same_in_any_case(name: str) -> None:
    config = {"Delay": 5, "Order": ""}
    assert specs.service_spec({name.lower(): config}) == specs.service_spec({name: config})
