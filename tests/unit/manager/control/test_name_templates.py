"""Managers expand host names and volume names in their event loop, so the work of these templates is limited."""

import tracemalloc

import pytest
from msgspec.structs import replace

from pyswarm.common.docker.name_templates import MAX_NAME_STEPS, exceeded_limit, expand_names
from pyswarm.common.docker.templates import TemplateValues, filled, sample_values
from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ContainerSpec, Node, ServiceSpec, Task, TaskSpec
from pyswarm.common.types.container import Mount
from pyswarm.manager.access.users.patterns import Pattern, patterns_of, reads_labels
from pyswarm.manager.cluster.overlaymap.entries import _hostnames
from pyswarm.manager.control.validate.specs import check_service
from pyswarm.manager.resources.volume_records import named_volumes

TWO_LOOPS = (
    '{{range $k,$v := .Service.Labels}}{{if eq $k "role"}}{{$v}}{{end}}{{end}}-'
    '{{range $k,$v := .Service.Labels}}{{if eq $k "zone"}}{{$v}}{{end}}{{end}}'
)
#: Makes 100 kB, escapes them eight times, and writes nothing.
HEAVY = (
    '{{$a := printf "%1000s" "x"}}{{$b := print' + " $a" * 10 + "}}{{$c := print" + " $b" * 10 + "}}"
) + "{{$d := js $c}}" * 8
#: Takes more than half of the budget for names.
COSTLY = '{{$a := printf "%1000s" "x"}}' + "{{$b := js $a}}" * 9


def labels(count: int) -> dict[str, str]:
    return {"role": "web", "zone": "a", **{f"label{number}": "x" for number in range(count - 2)}}


def spec(hostname: str = "", *sources: str, label_count: int = 5) -> ServiceSpec:
    mounts = tuple(Mount(type="volume", source=source, target=f"/d{n}") for n, source in enumerate(sources))
    container = ContainerSpec(image="nginx", hostname=hostname, mounts=mounts)
    return ServiceSpec(name="web", labels=labels(label_count), task_template=TaskSpec(container_spec=container))


def names(service: ServiceSpec, slot: int = 1) -> list[str]:
    """The host name and volume names that the leader finds for a task."""
    task = Task(id="t", service_name="web", service_labels=service.labels, slot=slot, spec=service.task_template)
    return [*_hostnames(task, Node(id="n")), *(volume.name for volume in named_volumes(task))]


@pytest.mark.parametrize("label_count", [5, 100])
def test_consecutive_loops_over_labels_are_accepted(label_count: int) -> None:
    service = spec(TWO_LOOPS, label_count=label_count)
    check_service(service)
    assert names(service) == ["web-a"]


def test_many_ordinary_volume_names_are_accepted() -> None:
    sources = [f'{{{{index .Service.Labels "role"}}}}-{number}-{{{{.Task.Slot}}}}' for number in range(50)]
    service = spec("{{.Service.Name}}-{{.Task.Slot}}", *sources, label_count=1000)
    check_service(service)
    assert names(service, slot=7) == ["web-7", *(f"web-{number}-7" for number in range(50))]


@pytest.mark.parametrize(
    "service",
    [
        spec("", *(f"{HEAVY}v{number}-{{{{.Task.Slot}}}}" for number in range(10))),
        spec(f"{HEAVY}h"),
        spec("", f"{COSTLY}v1", f"{COSTLY}v2"),
        spec(TWO_LOOPS, label_count=1000),
    ],
    ids=["volumes", "hostname", "together", "labels"],
)
def test_names_that_take_much_work_are_refused(service: ServiceSpec) -> None:
    with pytest.raises(InvalidArgument, match="take more than 2000 steps together"):
        check_service(service, spec(TWO_LOOPS))


def test_work_that_the_check_did_not_see_is_not_done_for_a_task() -> None:
    hidden = '{{if eq .Task.Slot "2"}}%s{{end}}'
    service = spec(hidden % HEAVY + "h", hidden % COSTLY + "v1", "v2-{{.Task.Slot}}", "plain")
    check_service(service)
    assert names(service, slot=1) == ["h", "v1", "v2-1", "plain"]
    assert names(service, slot=2) == ["v2-2", "plain"]


@pytest.mark.parametrize(
    "text",
    [
        "{{if false}}" + "{{1}}" * 2000 + "{{end}}",
        "{{len .Service.Labels.long}}" * 5,
        "{{range .Service.Labels}}{{break}}{{end}}" * 5,
        "{{$a := eq .Service.Labels nil}}",
        '{{$a := join .Service.Labels.long "" "" "" "" ""}}',
        "{{range .Service.Labels}}{{if and 1 1 1 1 1}}{{end}}{{end}}",
    ],
    ids=["parsing", "arguments", "sorting", "maps", "separators", "operands"],
)
def test_every_kind_of_work_counts(text: str) -> None:
    values = TemplateValues(service_labels={**labels(500), "long": "x" * 8000, "a": "x" * 8000, "b": "x" * 16000})
    assert exceeded_limit((text,), values) == MAX_NAME_STEPS


def test_names_follow_the_labels() -> None:
    for role in ("web", "db"):
        (name,) = expand_names(("{{.Service.Labels.role}}",), TemplateValues(service_labels={"role": role}))
        assert name is not None
        assert name.text == role


def test_checks_of_rights_assume_the_worst_beyond_their_budget() -> None:
    sources = tuple(f"shop_{COSTLY}{number}" for number in range(30))
    patterns = patterns_of(sources, spec())
    assert (patterns[0], patterns[-1]) == (Pattern("shop_0"), Pattern("shop_", "any"))
    assert not reads_labels(sources[:1], spec())
    assert reads_labels(sources, spec())


def test_names_that_are_executed_for_each_task_have_a_smaller_budget() -> None:
    padded = '{{printf "%03s" .Task.Slot}}'
    check_service(spec(padded, *(f"v{number}-{padded}" for number in range(30))))
    with pytest.raises(InvalidArgument, match="take more than 250 steps for each task"):
        check_service(spec("", TWO_LOOPS + padded, label_count=100))


@pytest.mark.parametrize(
    "text",
    [
        "{{.Service.Name}}-{{.Task.Slot}}-{{.Task.ID}}-{{.Node.Hostname}}-{{.Service.ID}}",
        "{{with .Task}}{{$slot := .Slot}}{{$slot}}{{end}}",
        '{{or .Node.ID "none"}}{{if .Task.Name}}named{{end}}',
        "{{len .Task.Slot}}{{.Task.Slot | len}}",
        "{{len (print .Task)}}",
        "{{.Task}}",
        '{{if eq .Task.Slot "12"}}primary{{else}}replica{{end}}',
        "{{slice .Task.ID 0 3}}",
    ],
)
def test_managers_find_the_names_that_agents_do(text: str) -> None:
    sample = sample_values("web", {})
    for values in (sample, replace(sample, task_slot="12"), replace(sample, node_id="", task_name="")):
        assert expand_names((text,), values) == (filled(text, values, ""),)


def test_a_stored_service_beyond_the_limit_keeps_its_volumes_and_can_be_changed() -> None:
    stored = spec("", *(f"{TWO_LOOPS}{number}-{{{{.Task.Slot}}}}" for number in range(10)), label_count=50)
    with pytest.raises(InvalidArgument, match="take more than 2000 steps together"):
        check_service(stored)
    check_service(replace(stored, labels=labels(51)), stored)
    assert names(stored, slot=3) == [f"web-a{number}-3" for number in range(10)]


def test_a_stored_service_beyond_the_budget_of_all_templates_can_be_changed() -> None:
    def with_variables(count: int) -> ServiceSpec:
        large = '{{$a := "12345678"}}' + "{{$a = print $a $a}}" * 15 + "{{len $a}}" * 10
        container = ContainerSpec(image="nginx", env=tuple(f"V{number}={large}" for number in range(count)))
        return ServiceSpec(name="web", task_template=TaskSpec(container_spec=container))

    stored = with_variables(3)
    check_service(replace(stored, labels=labels(2)), stored)
    for present in (None, stored):
        with pytest.raises(InvalidArgument, match="take more than 500000 steps"):
            check_service(with_variables(4), present)


def test_join_is_refused_before_it_allocates() -> None:
    text = '{{$a := "12345678"}}' + "{{$a = print $a $a}}" * 15 + "{{join $a" + ' ""' * 990 + "}}"
    tracemalloc.start()
    try:
        with pytest.raises(InvalidArgument, match="more than 500000 steps"):
            filled(text, TemplateValues(), "env A")
        assert tracemalloc.get_traced_memory()[1] < 20_000_000
    finally:
        tracemalloc.stop()
