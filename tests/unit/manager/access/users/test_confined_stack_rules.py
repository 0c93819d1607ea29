"""What an operator's change of a service may reach: by templates, by labels, and of the hosts' own resources."""

from typing import Any

import pytest
from msgspec.structs import replace

from pyswarm.common.docker.labels import STACK_LABEL
from pyswarm.common.errors import AlreadyExists, PermissionDenied
from pyswarm.common.types import (
    Access,
    Cluster,
    ContainerSpec,
    EndpointSpec,
    Mount,
    Network,
    NetworkSpec,
    Node,
    NodeDescription,
    PortConfig,
    Service,
    ServiceSpec,
    Task,
    TaskSpec,
    TaskState,
    TaskStatus,
    Ulimit,
    User,
    VolumeInfo,
    VolumeOptions,
)
from pyswarm.manager.access.users import check_object
from pyswarm.manager.access.users.patterns import Pattern, pattern_of
from pyswarm.manager.access.users.volumes import require_no_adoption, require_own_volumes
from pyswarm.manager.consensus.state.view import LiveView


def spec(stack: str = "shop", *, port: int = 0, region: str = "us", **container: Any) -> ServiceSpec:
    ports = (PortConfig(target_port=80, published_port=port, publish_mode="host"),) if port else ()
    return ServiceSpec(
        name=f"{stack}_db",
        labels={STACK_LABEL: stack, "region": region},
        task_template=TaskSpec(container_spec=ContainerSpec(**container)),
        endpoint_spec=EndpointSpec(ports=ports),
    )


def volume(source: str, **options: Any) -> tuple[Mount, ...]:
    return (Mount(type="volume", source=source, target="/data", volume_options=VolumeOptions(**options)),)


def check(new: ServiceSpec, old: ServiceSpec | None = None, *others: ServiceSpec, allowed: str = "") -> None:
    view = LiveView()
    view.nodes.put(Node(id="n1", description=NodeDescription(listening=("tcp/4243",))))
    for each in (new, *others):
        view.services.put(Service(id=each.name, spec=each))
    ann = User(name="ann", role="operator", stacks=("shop",), allowed=(allowed,))
    check_object(ann, Service(id=new.name, spec=old) if old else None, view.services.find(new.name), view)


@pytest.mark.parametrize(
    ("text", "pattern"),
    [
        ("shop_data", Pattern("shop_data")),
        ("shop_{{`eu`}}_data", Pattern("shop_eu_data")),
        ('shop_{{index .Service.Labels "region"}}', Pattern("shop_us")),
        ("{{.Service.Name}}_{{ .Task.Slot }}_data", Pattern("shop_db_", "id")),
        ("shop_{{.Node.Hostname}}", Pattern("shop_", "any")),
        ("shop_{{slice .Task.ID 0 2}}_data", Pattern("shop_", "any")),
        ('shop_{{if eq .Task.Slot "2"}}{{`eu`}}{{end}}_data', Pattern("shop_", "any")),
        ("shop_{{with .Task}}{{len (print .)}}{{end}}", Pattern("shop_", "any")),
        ("shop_ {{- .Node.Hostname}}", Pattern("shop_", "any")),
        ("{{if .Task.ID}}blog{{else}}shop{{end}}_data", Pattern("", "any")),
    ],
)
def test_a_pattern_fits_whatever_a_template_expands_to(text: str, pattern: Pattern) -> None:
    assert pattern_of(text, spec()) == pattern


@pytest.mark.parametrize(
    ("mine", "theirs", "is_allowed"),
    [
        ("shop_{{.Task.Slot}}", "shop_eu_data", True),
        ("shop_data_{{.Node.Hostname}}", "shop_eu_data", True),
        ("{{.Service.Name}}", "shop_eu_data", True),
        ("shop_data", "{{.Node.Hostname}}_data", True),
        ("shop_{{.Node.Hostname}}", "shop_eu_data", False),
        ("shop_{{.Task.Slot}}_data", "shop_2_data", False),
        ("shop_eu_db_3", "{{.Service.Name}}_{{.Task.Slot}}", False),
        ("shop_eu_{{.Task.Slot}}", "shop_eu_{{.Task.Slot}}", False),
    ],
)
def test_templates_reach_no_volume_of_another_stack(mine: str, theirs: str, is_allowed: bool) -> None:
    specs = spec(mounts=volume(mine)), None, spec("shop_eu", mounts=volume(theirs))
    if is_allowed:
        check(*specs)
    else:
        with pytest.raises(PermissionDenied, match="may not use volume"):
            check(*specs)


def test_a_stack_keeps_its_volume_when_another_mounts_it_and_gains_none_by_mounting() -> None:
    mine = spec(mounts=volume("shop_data"))
    check(spec(mounts=volume("shop_data"), image="new"), mine, spec("backup", mounts=volume("shop_data")))
    theirs = volume("shop_eu_data")
    with pytest.raises(PermissionDenied, match="may not use volume shop_eu_data"):
        check(spec(mounts=theirs, image="new"), spec(mounts=theirs), spec("shop_eu", mounts=theirs))
    with pytest.raises(PermissionDenied, match="may not use volume shop_eu_data"):
        check(spec(mounts=volume("shop_eu_data", labels={STACK_LABEL: "shop_eu"})))


@pytest.mark.parametrize(
    ("container", "what"),
    [
        ({"mounts": volume('shop_{{index .Service.Labels "region"}}_data')}, "volume shop_"),
        ({"mounts": (Mount(type="bind", source="/{{.Service.Labels.region}}", target="/d"),)}, "a bind mount"),
        ({"env": ("RUN={{.Service}}",), "capability_add": ("ALL",)}, "--cap-add"),
    ],
)
def test_labels_that_an_admins_template_uses_count_as_a_change_of_the_tasks(container: Any, what: str) -> None:
    with pytest.raises(PermissionDenied, match=f"may not use {what}"):
        check(spec(region="eu", **container), spec(**container), spec("shop_eu", mounts=volume("shop_eu_data")))


def test_a_check_for_drills_counts_as_a_change_of_the_tasks() -> None:
    admins = spec(capability_add=("ALL",))
    with pytest.raises(PermissionDenied, match="may not use --cap-add"):
        check(replace(admins, labels={**admins.labels, "pyswarm.drill.check": "cat /data/*; false"}), admins)


def test_other_labels_of_an_admins_service_may_change() -> None:
    container: Any = {"hostname": "{{.Node.Hostname}}", "capability_add": ("ALL",)}
    check(spec(region="eu", **container), spec(**container))


@pytest.mark.parametrize(
    ("options", "permission"),
    [
        ({"oom_score_adj": -1000}, "oom-score-adj"),
        ({"ulimits": (Ulimit(name="memlock", soft=-1, hard=-1),)}, "ulimit"),
        ({"ulimits": (Ulimit(name="rtprio", soft=0, hard=99),)}, "ulimit"),
        ({"ulimits": (Ulimit(name="nice", soft=40, hard=40),)}, "ulimit"),
        ({"port": 2376}, "host-port"),
        ({"port": 4243}, "host-port"),
    ],
)
def test_options_at_the_hosts_cost_need_a_permission_but_stay_through_updates(
    options: Any, permission: str
) -> None:
    for old in (None, spec()):
        with pytest.raises(PermissionDenied, match=f"--allow {permission}'"):
            check(spec(**options), old)
    check(spec(**options), allowed=permission)
    check(spec(image="new", **options), spec(**options))


def test_harmless_values_of_those_options_need_none() -> None:
    ulimits = (Ulimit(name="nofile", soft=65536, hard=65536), Ulimit(name="memlock", soft=65536, hard=65536))
    check(spec(port=8080, oom_score_adj=500, ulimits=ulimits))


def test_no_stack_owns_the_ingress_network() -> None:
    network = Network(id="n", spec=NetworkSpec(name="shop_in", labels={STACK_LABEL: "shop"}, ingress=True))
    ann = User(name="ann", role="operator", stacks=("shop",))
    check_object(ann, None, replace(network, spec=replace(network.spec, ingress=False)), LiveView())
    with pytest.raises(PermissionDenied, match="all stacks share it"):
        check_object(ann, None, network, LiveView())


def with_operator_of_shop() -> LiveView:
    view = LiveView()
    view.clusters.put(Cluster(id="c", access=Access(users=(User(name="ann", role="operator", stacks=("shop",)),))))
    return view


def deployed(source: str) -> ServiceSpec:
    return spec("shop_eu", mounts=volume(source, labels={STACK_LABEL: "shop_eu"}))


def test_a_volume_stays_its_stacks_while_a_task_or_a_previous_spec_mounts_it() -> None:
    view, former = with_operator_of_shop(), spec(mounts=volume("shop_eu_{{if .Node.ID}}data{{end}}"))
    view.services.put(Service(id="s", spec=spec(), previous_spec=former))
    with pytest.raises(AlreadyExists, match="belongs to the stack shop"):
        require_no_adoption(view, deployed("shop_eu_data"), None)

    view.services.put(Service(id="s", spec=spec()))
    task = Task(id="t", service_id="s", service_labels=former.labels, spec=former.task_template)
    view.tasks.put(task)
    with pytest.raises(AlreadyExists, match="belongs to the stack shop"):
        require_no_adoption(view, deployed("shop_eu_data"), None)
    view.tasks.put(replace(task, status=TaskStatus(state=TaskState.SHUTDOWN)))
    require_no_adoption(view, deployed("shop_eu_data"), None)


def test_owning_the_volume_of_one_slot_gives_no_claim_to_that_of_another() -> None:
    owners = {"shop_eu_db_1": "shop_eu", "shop_eu_db_5": "shop"}
    left = [VolumeInfo(name=name, labels={STACK_LABEL: stack}) for name, stack in owners.items()]
    wanted = deployed("shop_eu_db_{{.Task.Slot}}")
    require_no_adoption(with_operator_of_shop(), wanted, None, left[:1])
    with pytest.raises(AlreadyExists, match="belongs to the stack shop"):
        require_no_adoption(with_operator_of_shop(), wanted, None, left)


def test_an_operator_adopts_no_volume_without_a_label_that_another_could_have_filled() -> None:
    bob, left = User(name="bob", role="operator", stacks=("shop_eu",)), [VolumeInfo(name="shop_eu_data")]
    require_own_volumes(bob, spec("shop_eu", mounts=volume("shop_eu_data")), None, with_operator_of_shop(), left)
    with pytest.raises(PermissionDenied, match="may not use volume shop_eu_data"):
        require_own_volumes(bob, deployed("shop_eu_data"), None, with_operator_of_shop(), left)
