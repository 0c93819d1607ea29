"""Which services are Traefik, what those behind it get, and what replaces its labels."""

from pathlib import Path
from typing import Any

import pytest
from support.translated import project_of

from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.composefile.project.model import MovedIn
from pyswarm.cli.deploy.traefik.domains import without_traefik
from pyswarm.cli.deploy.traefik.labels import behind_traefik, container_labels, marked_if_traefik
from pyswarm.common.docker.engine_socket import leads_to_swarm
from pyswarm.common.docker.labels import PROJECT_LABEL
from pyswarm.common.docker.traefik import NETWORK_LABEL, TRAEFIK_LABEL

RULE = "traefik.http.routers.web.rule"


def spec_of(**container: Any) -> dict[str, Any]:
    return {"Name": "shop_web", "Labels": {PROJECT_LABEL: "shop"}, "TaskTemplate": {"ContainerSpec": container}}


@pytest.mark.parametrize(
    ("container", "is_traefik"),
    [
        ({"Image": "traefik"}, True),
        ({"Image": "registry.test:5000/library/traefik:v3@sha256:00"}, True),
        ({"Image": "own", "Args": ["--providers.docker=true"]}, True),
        ({"Image": "own", "Env": ["TRAEFIK_PROVIDERS_DOCKER_NETWORK=proxy"]}, True),
        ({"Image": "traefik:v2", "Args": ["--providers.docker.swarmMode=false"]}, True),
        ({"Image": "traefik:v2", "Args": ["--providers.docker.swarmMode=true"]}, False),
        ({"Image": "traefik:v3", "Args": ["--providers.swarm"]}, False),
        ({"Image": "traefik/whoami"}, False),
        ({"Image": "thomseddon/traefik-forward-auth"}, False),
    ],
)
def test_traefik_is_known_by_its_image_or_options(container: dict[str, Any], is_traefik: bool) -> None:
    assert (TRAEFIK_LABEL in marked_if_traefik(spec_of(**container))["Labels"]) is is_traefik


@pytest.mark.parametrize(("given", "expected"), [(None, "a"), ("b", "b"), ("key-in-the-file", "a")])
def test_the_network_label_names_a_network_that_traefik_is_on(given: str | None, expected: str) -> None:
    spec = behind_traefik(spec_of(Labels={NETWORK_LABEL: given} if given else {}), {"a", "b"})
    assert container_labels(spec) == {
        NETWORK_LABEL: expected,
        "com.docker.compose.project": "shop",
        "com.docker.compose.service": "web",
    }


@pytest.mark.parametrize(
    ("rule", "domains"),
    [
        ("Host(`A.test`)", "a.test"),
        ("Host(`a.test`) || Host(`b.test`)", "a.test,b.test"),
        ("Host(`a.test`, `b.test`)", "a.test,b.test"),
        ("(Host(`a.test`) || Host(`b.test`)) && PathPrefix(`/api/`)", "a.test/api,b.test/api"),
        ("Host(`a.test`) || Host(`b.test`) && PathPrefix(`/api`)", ""),
        ("Host(`a.test`) && ClientIP(`10.0.0.0/8`)", ""),
        ("Host(`a.test`) && !PathPrefix(`/admin`)", ""),
        ("HostRegexp(`.+`)", ""),
    ],
)
def test_only_a_rule_that_means_the_same_is_suggested(rule: str, domains: str) -> None:
    warning = without_traefik("shop_web", {RULE: rule})
    assert f"add pyswarm.domain={domains} to" in warning if domains else "pyswarm.domain" not in warning


def test_ports_are_carried_over_and_middlewares_are_named() -> None:
    labels = {
        RULE: "Host(`a.test`)",
        "traefik.http.routers.web.middlewares": "auth@file, limit",
        "traefik.http.routers.web.service": "ui",
        "traefik.http.services.ui.loadBalancer.server.port": "8080",
        "traefik.tcp.routers.ssh.rule": "HostSNI(`*`)",
    }
    warning = without_traefik("shop_web", labels)
    assert "pyswarm.domain=a.test and pyswarm.domain.port=8080" in warning
    assert "no equivalent for the rule of ssh" in warning
    assert "(auth@file, limit) are not carried over" in warning
    labels["traefik.http.services.api.loadbalancer.server.port"] = "9000"
    assert "pyswarm.domain=a.test:8080 to" in without_traefik("shop_web", labels)


def test_only_a_container_that_had_the_engines_socket_keeps_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    service = "image: a, volumes: ['/run/docker.sock:/s']"
    asks = f"{service}, labels: {{pyswarm.engine-socket: 'false'}}"
    project = project_of(f"services: {{old: {{{service}}}, new: {{{service}}}, asks: {{{asks}}}}}")
    specs = translate(project._replace(moved_in=MovedIn({}, {}, ("old", "asks"), True))).stack.services
    with_api = (s for s in specs if leads_to_swarm("bind", "/run/docker.sock", s["Labels"], container_labels(s)))
    assert sorted(spec["Name"] for spec in with_api) == ["app_asks", "app_new"]
