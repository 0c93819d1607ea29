"""The table of Compose's keys agrees with the loader, with what the translation does, and with the manual."""

import json
import re
from collections.abc import Iterator
from contextlib import chdir
from copy import deepcopy
from pathlib import Path
from typing import Any

import pytest
import yaml
from support.pages import ROOT, section
from support.translated import project_of, specs_of, translated

from pyswarm.cli.composefile.cluster.keys import KEYS
from pyswarm.cli.composefile.project import schema
from pyswarm.cli.composefile.syntax.value import ComposeError

#: A value for each key. Those that are missing here hold other keys, are resolved by the loader, or have their own
#: tests.
SAMPLES: dict[str, Any] = yaml.safe_load(
    """
"":
  version: "2.1"
  jobs: {tidy: {image: img, triggers: {manual: true}}}
  models: {llm: {model: ai/small}}
services.*:
  annotations: {a: b}
  attach: true
  cap_add: [NET_ADMIN]
  cap_drop: [ALL]
  cgroup: host
  cgroup_parent: slice
  command: run
  configs: [c]
  container_name: other
  cpu_count: 2
  cpu_percent: 50
  cpu_period: 50000
  cpu_quota: 20000
  cpu_rt_period: 1000
  cpu_rt_runtime: 500
  cpu_shares: 512
  cpus: 0.5
  cpuset: 0-1
  credential_spec: {file: a.json}
  develop: {watch: [{path: ., action: restart}]}
  device_cgroup_rules: ["c 189:* rmw"]
  devices: [/dev/fuse]
  dns: 192.0.2.1
  dns_opt: [use-vc]
  dns_search: example.org
  domainname: example.org
  entrypoint: /run
  environment: [A=1]
  expose: [80]
  external_links: [x]
  extra_hosts: ["x:192.0.2.1"]
  gpus: all
  group_add: [video]
  healthcheck: {test: "true"}
  hostname: h
  image: other
  init: true
  ipc: host
  isolation: hyperv
  labels: [a=b]
  links: ["db:database"]
  logging: {options: {max-size: 1m}}
  mac_address: "02:00:00:00:00:01"
  mem_limit: 64m
  mem_reservation: 32m
  mem_swappiness: 10
  memswap_limit: 2g
  oom_kill_disable: true
  oom_score_adj: 5
  pid: host
  pids_limit: 50
  platform: linux/arm64
  post_start: [{command: run}]
  pre_start: [{command: run, volumes: ["data:/data"], cap_add: [CHOWN]}]
  pre_stop: [{command: run}]
  privileged: true
  provider: {type: cloud}
  pull_policy: always
  pull_refresh_after: 1h
  read_only: true
  restart: "no"
  runtime: runsc
  scale: 2
  secrets: [s]
  security_opt: ["no-new-privileges:true"]
  shm_size: 1g
  stdin_open: true
  stop_grace_period: 1m30s
  stop_signal: SIGINT
  storage_opt: {size: 1G}
  sysctls: {net.core.somaxconn: 1024}
  tmpfs: /tmp
  tty: true
  ulimits: {nofile: 100}
  use_api_socket: true
  user: "1"
  userns_mode: host
  uts: host
  working_dir: /w
services.*.blkio_config:
  device_read_bps: [{path: /dev/sda, rate: 1m}]
  device_read_iops: [{path: /dev/sda, rate: 10}]
  device_write_bps: [{path: /dev/sda, rate: 1m}]
  device_write_iops: [{path: /dev/sda, rate: 10}]
  weight: 300
  weight_device: [{path: /dev/sda, weight: 300}]
services.*.depends_on.*: {condition: service_healthy, required: false, restart: true}
services.*.deploy.resources.reservations:
  cpus: 0.5
  devices: [{capabilities: [gpu]}]
  generic_resources: [{discrete_resource_spec: {kind: ssd, value: 1}}]
  memory: 16m
services.*.networks.*:
  aliases: [www]
  driver_opts: {a: b}
  gw_priority: 1
  interface_name: eth5
  ipv4_address: 10.9.0.5
  ipv6_address: "fd00::5"
  link_local_ips: [169.254.0.5]
  mac_address: "02:00:00:00:00:01"
  priority: 1
services.*.ports.*:
  {app_protocol: http, host_ip: 127.0.0.1, mode: host, name: web, protocol: udp, published: "81", target: 81}
networks.*:
  attachable: true
  driver: bridge
  driver_opts: {com.docker.network.driver.mtu: 1400}
  enable_ipv6: true
  internal: true
  labels: [a=b]
  name: other
networks.*.ipam: {driver: dhcp, options: {a: b}}
networks.*.ipam.config.*:
  {aux_addresses: {a: 10.9.0.9}, gateway: 10.9.0.254, ip_range: 10.9.0.0/25, subnet: 10.8.0.0/24}
volumes.*: {driver: nfs, driver_opts: {a: b}, external: true, labels: [a=b], name: other}
secrets.*: {driver: vault, driver_opts: {a: b}, file: other, labels: [a=b], name: other, template_driver: golang}
configs.*: {content: other, labels: [a=b], name: other, template_driver: golang}
"""
)
BASE = yaml.safe_load("""
services:
  web:
    image: img
    restart: always
    cpu_quota: 10000
    mem_limit: 1g
    blkio_config: {}
    depends_on: {db: {condition: service_started}}
    networks: {back: {}}
    ports: [{target: 80}]
    volumes: ["data:/data"]
  db: {image: img, restart: always, networks: [back], secrets: [s], configs: [c]}
  tool: {image: img, restart: always, network_mode: none, deploy: {resources: {reservations: {}}}}
networks: {back: {driver: overlay, ipam: {config: [{subnet: 10.9.0.0/24}]}}}
volumes: {data: {}}
secrets: {s: {file: s}}
configs: {c: {content: c}}
""")


#: All that the swarm is given, and the notices.
Outcome = tuple[object, list[str]]


@pytest.fixture(scope="module")
def base(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Outcome]:
    with chdir(tmp_path_factory.mktemp("project")):
        yield outcome(json.dumps(BASE))


def with_sample(pattern: str, key: str) -> str:
    """``BASE`` with the sample in the first mapping that matches the pattern."""
    document = deepcopy(BASE)
    found = [document]
    for part in filter(None, pattern.split(".")):
        if part == "*":
            found = [item for each in found for item in (each.values() if isinstance(each, dict) else each)]
        else:
            found = [each[part] for each in found if part in each]
    found[0][key] = SAMPLES[pattern][key]
    return json.dumps(document)


def outcome(text: str) -> Outcome:
    made = translated(text)
    return (specs_of(made), made.stack._replace(services=[]), made.resolve_image), made.notices


#: The applied keys whose sample meets a row of the table of declared differences.
WITH_DECLARED_DIFFERENCE = {
    "services.*": ("configs", "cpu_period", "healthcheck"),
    "services.*.deploy.resources.reservations": ("memory",),
}


@pytest.mark.parametrize(("pattern", "key"), [(pattern, key) for pattern in SAMPLES for key in SAMPLES[pattern]])
def test_a_key_has_the_effect_that_the_table_states(base: Outcome, pattern: str, key: str) -> None:
    effect, text = KEYS[pattern][key].effect, with_sample(pattern, key)
    if effect == "refused":
        with pytest.raises(ComposeError, match=rf"compose\.yaml:\d+: (\S+\.)?{key}: not supported in a swarm: \w"):
            translated(text)
        return
    (before, said_before), (after, said) = base, outcome(text)
    new = [line for line in said if line not in said_before]
    if effect == "applied":
        assert after != before
        assert len(new) == (key in WITH_DECLARED_DIFFERENCE.get(pattern, ()))
    elif effect == "adapted":
        assert after != before or new
    else:
        assert after == before
        assert [f": {key} is ignored: " in line for line in new] == ([True] if effect == "ignored" else [])


def test_an_included_job_that_a_service_needs_gets_the_advice(tmp_path: Path) -> None:
    (tmp_path / "jobs.yaml").write_text("jobs: {tidy: {image: img, triggers: {manual: true}}}")
    with chdir(tmp_path), pytest.raises(ComposeError, match=r"jobs\.yaml:1: jobs: .* move each job to services"):
        translated("include: [jobs.yaml]\nservices: {web: {image: img, depends_on: [tidy]}}")


def test_an_included_job_that_nothing_needs_gets_a_warning(tmp_path: Path) -> None:
    (tmp_path / "jobs.yaml").write_text("jobs: {tidy: {image: img, triggers: {manual: true}}}")
    with chdir(tmp_path):
        (warning,) = project_of("include: [jobs.yaml]\nservices: {web: {image: img}}").warnings
    assert "jobs.yaml:1: jobs: ignored in a swarm: move each job to services" in warning


def test_every_key_that_the_loader_takes_is_decided() -> None:
    assert set(KEYS[""]) == {*schema.FILE.keys, "include"}
    assert set(KEYS["services.*"]) == {*schema.SERVICE.keys, "extends"}


def test_the_manual_has_every_key_with_its_effect() -> None:
    text = section(ROOT / "docs/reference/compose.md", "## All keys")
    documented = []
    pattern = ""
    for row in [line for line in text.splitlines() if line.startswith("|")][2:]:
        where, keys, effect = (cell.strip() for cell in row.split("|")[1:4])
        pattern = {"": pattern, "Top level": ""}.get(where, where.strip("`"))
        documented += [(pattern, key, effect.lower()) for key in re.findall(r"`(\w+)`", keys)]
    assert sorted(documented) == sorted(
        (pattern, key, decision.effect) for pattern, keys in KEYS.items() for key, decision in keys.items()
    )
