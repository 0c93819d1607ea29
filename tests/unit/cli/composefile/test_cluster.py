"""Where one host and a cluster differ, a Compose project does what its author meant, or is refused by name."""

import time
from pathlib import Path

import pytest
from support.translated import project_of, specs_of, translated

from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.composefile.convert.contents import read_contents
from pyswarm.cli.composefile.convert.host import check_policy
from pyswarm.cli.composefile.syntax.value import ComposeError
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.templates import expand, sample_values
from pyswarm.common.types import Dependency, ServiceSpec

MIB = 1 << 20


@pytest.fixture(autouse=True)
def directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


def file_with(keys: str, rest: str = "") -> str:
    """A file whose service ``web`` has these keys, on line 2."""
    return f"services:\n  web: {{image: img, {keys}}}\n{rest}"


def web(keys: str, rest: str = "") -> ServiceSpec:
    return specs_of(translated(file_with(keys, rest)))["app_web"]


def bindings(spec: ServiceSpec) -> list[tuple[str, str, int, int]]:
    assert spec.endpoint_spec is not None
    return [(p.publish_mode, p.host_ip, p.published_port, p.target_port) for p in spec.endpoint_spec.ports]


def test_a_service_that_is_built_is_named_and_marked_after_its_project() -> None:
    spec = specs_of(translated("services: {Web: {build: .}}"))["app_Web"]
    assert (spec.task_template.container_spec.image, spec.labels[PROJECT_LABEL]) == ("app-web", "app")


@pytest.mark.parametrize(
    ("keys", "condition", "attempts"),
    [
        ("", "on-failure", None),
        ("restart: no", "none", None),
        ("restart: unless-stopped", "any", None),
        ("restart: 'on-failure:3'", "on-failure", 3),
        ("restart: always, deploy: {restart_policy: {condition: no}}", "none", None),
        ("deploy: {restart_policy: {max_attempts: 2, delay: 1s}}", "any", 2),
    ],
)
def test_restart(keys: str, condition: str, attempts: int | None) -> None:
    policy = web(keys).task_template.restart_policy
    assert (policy.condition, policy.max_attempts) == (condition, attempts)


def test_services_with_the_same_notice_share_a_line() -> None:
    made = translated("services: {a: {image: img}, b: {image: img}, c: {image: img, restart: always}}")
    assert made.notices == ['a, b: restarts on failure, as restart is not set; restart: "no" runs it once']


def test_what_others_wait_on_to_complete_is_a_job() -> None:
    init = "  init: {image: img, restart: no, deploy: {update_config: {parallelism: 2}}}"
    specs = specs_of(
        translated(file_with("depends_on: {init: {condition: service_completed_successfully}}", init))
    )
    assert (specs["app_init"].mode.kind, specs["app_web"].mode.kind) == ("replicated-job", "replicated")
    assert specs["app_init"].task_template.restart_policy.condition == "none"
    assert specs["app_web"].pyswarm.depends_on == (Dependency(service="app_init", condition="completed"),)


def test_a_service_that_is_started_alone_is_the_same() -> None:
    keys = "links: ['db:sql'], depends_on: {init: {condition: service_completed_successfully}}"
    text = file_with(keys, "  init: {image: img}\n  db: {image: img}")
    whole = specs_of(translated(text))
    del whole["app_web"]
    assert specs_of(translate(project_of(text, "init", "db"))) == whole


def test_nothing_waits_for_a_service_that_never_starts() -> None:
    keys = "depends_on: {idle: {condition: service_started}, debug: {condition: service_started, required: false}}"
    rest = "  idle: {image: img, scale: 0}\n  debug: {image: img, profiles: [debug]}"
    assert web(keys, rest).pyswarm.depends_on == ()


def test_a_name_with_a_dot_stays_an_alias() -> None:
    specs = specs_of(translated(file_with("depends_on: [db.test]", "  db.test: {image: img}")))
    assert specs["app_db-test"].task_template.networks[0].aliases == ("db.test",)
    assert specs["app_web"].pyswarm.depends_on[0].service == "app_db-test"


def test_a_container_name_is_an_alias_on_all_networks_and_a_link_on_shared_ones() -> None:
    rest = "  user: {image: img, links: ['web:www'], networks: [front]}\nnetworks: {front: {}, back: {}}"
    networks = web("container_name: shop-web, networks: [front, back]", rest).task_template.networks
    assert {each.target: set(each.aliases) for each in networks} == {
        "app_back": {"web", "shop-web"},
        "app_front": {"web", "shop-web", "www"},
    }


@pytest.mark.parametrize(
    ("keys", "hostname", "hosts"),
    [
        ("healthcheck: {test: 'curl http://web/'}", "web", ()),
        ("healthcheck: {test: [CMD, pg_isready, -h, web]}", "web", ()),
        ("environment: ['LISTENERS=A://web:9092']", "web", ()),
        ("container_name: www, command: [serve, --bind, 'www:80']", "www", ()),
        ("hostname: own, healthcheck: {test: 'ping --host=web'}", "own", ("127.0.0.1 web",)),
        ("hostname: web, healthcheck: {test: 'curl web:80'}", "web", ()),
        (
            "environment: [USER=web, 'URL=sql://web:12@db', 'SITE=http://web.example'], command: [web, -U, web]",
            "",
            (),
        ),
        ("network_mode: host, healthcheck: {test: 'curl http://web/'}", "", ()),
    ],
)
def test_a_task_reaches_itself_by_the_name_that_it_uses(keys: str, hostname: str, hosts: tuple[str, ...]) -> None:
    container = web(keys).task_template.container_spec
    assert (container.hostname, container.hosts) == (hostname, hosts)


def test_a_bridge_becomes_an_overlay_with_what_that_can_do() -> None:
    made = translated(
        file_with("restart: always")
        + """networks:
  default:
    driver: bridge
    driver_opts: {com.docker.network.bridge.name: br0, com.docker.network.driver.mtu: 1400}
    ipam: {config: [{subnet: "fd00::/64"}, {subnet: 10.9.0.1/24}]}
"""
    )
    [network] = made.stack.networks
    assert (network["Driver"], network["Attachable"]) == ("overlay", True)
    assert network["Options"] == {"com.docker.network.driver.mtu": "1400"}
    assert network["IPAM"]["Config"] == [{"Subnet": "10.9.0.0/24", "IPRange": "10.9.0.0/24"}]
    assert [line.split(" ")[2] for line in made.notices] == ["becomes", "com.docker.network.bridge.name", "subnet"]


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("ports: ['127.0.0.1:81:80']", [("host", "127.0.0.1", 81, 80)]),
        ("ports: ['127.0.0.2::80']", [("host", "127.0.0.2", 0, 80)]),
        ("ports: ['[::1]:81:80']", [("host", "::1", 81, 80)]),
        ("ports: ['[::1]:81:80', '127.0.0.1:81:80']", [("host", "127.0.0.1", 81, 80)]),
        (
            "ports: [{target: 80, published: 81, host_ip: 127.0.0.1, mode: ingress}]",
            [("host", "127.0.0.1", 81, 80)],
        ),
        ("ports: ['192.0.2.1:81:80', '82:80']", [("host", "192.0.2.1", 81, 80), ("ingress", "", 82, 80)]),
        ("ports: ['127.0.0.1:81:80'], network_mode: bridge", [("host", "127.0.0.1", 81, 80)]),
    ],
)
def test_a_port_on_one_address_is_opened_on_no_other(keys: str, expected: list[object]) -> None:
    assert bindings(web(keys)) == expected


def test_the_default_address_of_a_bridge_holds_for_its_ports() -> None:
    rest = "networks: {default: {driver_opts: {com.docker.network.bridge.host_binding_ipv4: 127.0.0.1}}}"
    assert bindings(web("ports: ['81:80', '0.0.0.0:82:80']", rest)) == [
        ("host", "127.0.0.1", 81, 80),
        ("ingress", "", 82, 80),
    ]


def test_an_internal_bridge_publishes_nothing() -> None:
    assert bindings(web("ports: ['81:80']", "networks: {default: {internal: true}}")) == []


@pytest.mark.parametrize(
    ("keys", "expected"),
    [
        ("ports: ['0.0.0.0:81:80', '[::]:81:80']", [("ingress", "", 81, 80)]),
        (
            "ports: ['8000-8009:80', 90, 91]",
            [("ingress", "", 0, 90), ("ingress", "", 0, 91), ("ingress", "", 8000, 80)],
        ),
        ("ports: ['81:80'], network_mode: bridge", [("host", "", 81, 80)]),
        ("ports: ['81:80'], deploy: {endpoint_mode: dnsrr}", [("host", "", 81, 80)]),
        ("ports: ['81:80'], network_mode: host", []),
    ],
)
def test_ports_on_all_addresses(keys: str, expected: list[object]) -> None:
    assert bindings(web(keys)) == expected


def test_limits_in_their_short_forms() -> None:
    task = web("mem_limit: 64m, memswap_limit: 96m, mem_reservation: 32m, cpus: 0.1, pids_limit: 50").task_template
    limits = task.resources.limits
    assert (limits.memory_bytes, limits.nano_cpus, limits.pids) == (64 * MIB, 10**8, 50)
    assert (task.resources.swap_bytes, task.pyswarm.memory_reservation_bytes) == (32 * MIB, 32 * MIB)
    assert web("cpu_quota: 25000, cpu_period: 50000").task_template.resources.limits.nano_cpus == 5 * 10**8
    assert web("pids_limit: -1, cpu_quota: -1, memswap_limit: -1").task_template == web("").task_template


@pytest.mark.parametrize(
    ("keys", "count"),
    [
        ("gpus: all", 1),
        ("runtime: nvidia", 1),
        ("runtime: nvidia, deploy: {resources: {reservations: {devices: [{capabilities: [gpu], count: 2}]}}}", 2),
    ],
)
def test_gpus_are_reserved_as_a_generic_resource(keys: str, count: int) -> None:
    [resource] = web(keys).task_template.resources.reservations.generic_resources
    asked = resource.discrete_resource_spec
    assert asked is not None
    assert (asked.kind, asked.value) == ("gpu", count)


def test_a_platform_is_one_more_constraint() -> None:
    spec = web("platform: linux/arm64/v8, deploy: {placement: {constraints: [node.role==worker]}}")
    assert spec.task_template.placement.constraints == ("node.role==worker", "node.platform.arch==arm64")


@pytest.mark.parametrize(
    ("value", "seen"),
    [
        ("{{range .}}{{.Message}}{{end}}", "{{range .}}{{.Message}}{{end}}"),
        ("{{{ name }}} {{", "{{{ name }}} {{"),
        ("{{ .Service.Title }}", "{{ .Service.Title }}"),
        ("db-{{.Task.Slot}}", "db-1"),
    ],
)
def test_braces_reach_the_container_unless_they_name_a_field_of_the_swarm(value: str, seen: str) -> None:
    [variable] = web(f"environment: {{A: '{value}'}}").task_template.container_spec.env
    assert expand(variable, sample_values("app_web", {}), "env") == f"A={seen}"


def test_a_privileged_service_is_not_confined() -> None:
    made = translated(file_with("privileged: true, restart: always, security_opt: ['seccomp:unconfined']"))
    assert made.notices == ["web: security_opt is ignored: the service is privileged"]


def test_contents_come_from_the_file_and_from_variables_but_not_from_builds() -> None:
    rest = """secrets: {token: {environment: TOKEN}, npm: {environment: TOKEN}}
configs: {greeting: {content: "costs $$5, ${TOKEN}"}}
"""
    text = file_with("build: {secrets: [npm]}, secrets: [{source: token, mode: 0400}], configs: [greeting]", rest)
    project = project_of(text, TOKEN="sésame")
    made = translate(project)
    assert [(one.spec["Name"], data.decode()) for _, one, data in read_contents(made.stack, [project.source])] == [
        ("app_token", "sésame"),
        ("app_greeting", "costs $5, sésame"),
    ]
    assert specs_of(made)["app_web"].task_template.container_spec.secrets[0].file.mode == 0o400


def test_an_empty_config_is_a_blank_line() -> None:
    [config] = translated(file_with("configs: [empty]", "configs: {empty: {content: ''}}")).stack.configs
    assert config.data == b"\n"


def test_a_secret_whose_variable_is_not_set_is_named() -> None:
    project = project_of(file_with("secrets: [token]", "secrets: {token: {environment: TOKEN}}"))
    with pytest.raises(ComposeError, match=r"compose\.yaml:3: secrets\.token: a secret cannot be empty"):
        list(read_contents(translate(project).stack, [project.source]))


def test_what_the_policy_forbids_names_the_command_that_allows_it() -> None:
    project = project_of(file_with("devices: [/dev/fuse]"))
    with pytest.raises(ComposeError, match=r":2: services\.web\.devices: .*'pyswarm swarm update --allow device'"):
        check_policy(translate(project).needs, [project.source], ())


@pytest.mark.parametrize(
    ("keys", "rest", "error"),
    [
        ("network_mode: 'container:vpn'", "", '2: services.web.network_mode: "container:vpn" is not'),
        ("pid: 'service:db'", "  db: {image: img}", '2: services.web.pid: "service:db" is not'),
        ("devices: [vendor.com/gpu=all]", "", '2: services.web.devices.0: "vendor.com/gpu=all" is not'),
        ("security_opt: ['seccomp:own.json']", "", "2: services.web.security_opt.0: a seccomp profile"),
        ("storage_opt: {inodes: 5}", "", "2: services.web.storage_opt.inodes: not supported"),
        (
            "storage_opt: {size: 1G, a: 1, b: 1, c: 1, d: 1, e: 1, f: 1, g: 1, h: 1, i: 1, z: 1}",
            "",
            "2: services.web.storage_opt.a: not supported",
        ),
        ("platform: windows/amd64", "", '2: services.web.platform: "windows/amd64" is not'),
        ("memswap_limit: 1g", "", "2: services.web.memswap_limit: needs a mem_limit"),
        ("blkio_config: {device_read_bps: [{rate: 1}]}", "", "2: services.web.blkio_config.device_read_bps: each"),
        ("restart: sometimes", "", "2: services.web.restart: invalid restart policy"),
        ("deploy: {mode: daily}", "", '2: services.web.deploy.mode: "daily" is none of'),
        ("ports: [80/sctp]", "", '2: services.web.ports.0: the protocol "sctp"'),
        ("ports: ['127.0.0.1:81:80', '81:80']", "", "2: services.web.ports.1: a service in a swarm publishes"),
        ("ports: [1000-2000]", "", "2: services.web.ports: 1001 ports are given, at most 1000"),
        ("ports: ['81:80']", "  www: {image: img, ports: ['81:80']}", "3: services.www.ports: port 81/tcp is"),
        ("container_name: tasks.web", "", "2: services.web.networks.default.aliases: invalid network alias"),
        ("", "  a.b: {image: img}\n  a-b: {image: img}", "3: services.a.b: would be called app_a-b"),
        ("", "networks: {default: {driver: macvlan}}", '3: networks.default.driver: "macvlan" is not'),
        ("", "networks: {default: {enable_ipv4: false}}", "3: networks.default.enable_ipv4: not supported"),
        (
            "",
            "networks: {default: {driver_opts: {com.docker.network.bridge.enable_icc: 'false'}}}",
            "3: networks.default.driver_opts.com.docker.network.bridge.enable_icc: not supported",
        ),
        ("secrets: [s_]", "secrets: {s_: {file: s}}", "3: secrets.s_.name: invalid name"),
        (
            "networks: {default: {ipv4_address: 10.9.0.5}}",
            "  user: {image: img, dns: 10.9.0.5}",
            "2: services.web.networks.default.ipv4_address: services.user.dns needs this address, but "
            "network default has no subnet",
        ),
    ],
)
def test_what_a_swarm_cannot_do_is_refused_with_file_line_and_key(keys: str, rest: str, error: str) -> None:
    with pytest.raises(ComposeError) as refused:
        translated(file_with(keys, rest))
    assert f"compose.yaml:{error}" in str(refused.value)


def test_a_project_name_that_leaves_no_room_for_its_network_is_blamed() -> None:
    with pytest.raises(ComposeError, match="shorten the project's name to 55 characters"):
        translated(file_with("", f"networks: {{default: {{name: {'p' * 56}_default}}}}"))


def test_fixed_addresses_add_only_a_constant_cost_to_each_service() -> None:
    def cost_s(attachment: str) -> float:
        settings = f"image: img, environment: [{', '.join(f'V{n}=1' for n in range(20))}]"
        services = (
            f"  s{n}: {{{settings}, networks: {{default: {{{attachment.format(n)}}}}}}}\n" for n in range(2, 250)
        )
        pool = "networks: {default: {ipam: {config: [{subnet: 10.9.0.0/20}]}}}\n"
        project = project_of(f"{pool}services:\n{''.join(services)}")
        began_s = time.process_time()
        translate(project)
        return time.process_time() - began_s

    assert cost_s("ipv4_address: 10.9.1.{}") < 3 * cost_s("")
