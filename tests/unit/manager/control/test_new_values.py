"""Values that are refused for new services, and kept by those that have them."""

from typing import Any

import pytest

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.types import ServiceSpec
from pyswarm.gateway.docker_json.specs import service_spec
from pyswarm.manager.control.validate.specs import check_service

NUL = "it must not have a NUL character"
CONTROL = "it must not have control characters"
NAME_TEMPLATES = (
    "the templates in the host name and in the names of volumes take more than 2000 steps together: "
    "shorten them, or read labels with index instead of range"
)


def spec(template: dict[str, Any] | None = None, **container: Any) -> ServiceSpec:
    task = {**(template or {}), "ContainerSpec": {"Image": "nginx", **container}}
    return service_spec({"Name": "web", "Labels": {"line": "a\nb", "a": "1", "b": "2"}, "TaskTemplate": task})


def volume(source: str = "data", **options: Any) -> ServiceSpec:
    return spec(Mounts=[{"Type": "volume", "Source": source, "Target": "/data", "VolumeOptions": options}])


def on_hosts(count: int) -> ServiceSpec:
    hosts = ",".join(f"h{number}" for number in range(count))
    return spec({"Placement": {"Constraints": [f"node.hostname in ({hosts})"]}})


REFUSED = [
    (spec(Env=["KEY=hunter\0two"]), f"invalid environment variable KEY: {NUL}"),
    (spec(Env=["K\0EY"]), f"invalid environment variable K\\u0000EY: {NUL}"),
    (spec(Env=['KEY={{"\\x00"}}']), f"invalid environment variable KEY: {NUL}"),
    (spec(Command=["a\0"]), f"invalid command: {NUL}"),
    (spec(Args=["a\0"]), f"invalid argument: {NUL}"),
    (spec(Dir="/a\0"), f"invalid working directory: {NUL}"),
    (spec(Healthcheck={"Test": ["CMD", "a\0"]}), f"invalid health check: {NUL}"),
    (spec(Sysctls={"kernel.shmmax": "1\0"}), f"invalid sysctl kernel.shmmax: {NUL}"),
    (spec(Mounts=[{"Type": "bind", "Source": "/a\0", "Target": "/a"}]), f"invalid mount source: {NUL}"),
    (volume(Subpath="a\0"), f"invalid volume subpath: {NUL}"),
    (volume(DriverConfig={"Options": {"o": "a\0"}}), f"invalid volume option o: {NUL}"),
    (spec({"Pyswarm": {"SecurityOpt": ["label=a\0"]}}), f"invalid security option: {NUL}"),
    (spec(Hostname="a\nb"), f'invalid host name "a\\u000ab": {CONTROL}'),
    (spec(Hostname="a\x1b[2J"), f'invalid host name "a\\u001b[2J": {CONTROL}'),
    (spec(Hostname="{{.Service.Labels.line}}"), f'invalid host name "a\\u000ab": {CONTROL}'),
    (spec(User="www\r"), f'invalid user "www\\u000d": {CONTROL}'),
    (spec(Groups=["a\0"]), f'invalid group "a\\u0000": {CONTROL}'),
    (spec(DNSConfig={"Options": ["ndots:1\x07"]}), f'invalid DNS option "ndots:1\\u0007": {CONTROL}'),
    (
        volume("com.pyswarm.trash"),
        "the volume name com.pyswarm.trash is reserved for the trash: choose another name",
    ),
    (on_hosts(5001), "the constraints have 5001 values, at most 5000 are allowed"),
    (volume("v" + '{{""}}' * 700), NAME_TEMPLATES),
    (spec(Hostname="h" + "{{range $.Service.Labels}}" * 7 + "{{end}}" * 7), NAME_TEMPLATES),
    (volume('v{{$a := printf "%1000s" "x"}}' + "{{$a = js $a $a}}" * 5), NAME_TEMPLATES),
]


@pytest.mark.parametrize(("given", "message"), REFUSED, ids=[message[:50] for _, message in REFUSED])
def test_a_value_is_refused_unless_the_service_has_it_already(given: ServiceSpec, message: str) -> None:
    for present in (None, spec()):
        with pytest.raises(InvalidArgument) as caught:
            check_service(given, present)
        assert str(caught.value) == message
    check_service(given, given)


def test_one_stored_value_excuses_no_other() -> None:
    present = spec(Env=["A=\0"])
    check_service(spec(Env=["B=2", "A=\0"]), present)
    for env in (["A=\0", "B=\0"], ["A=other\0"]):
        with pytest.raises(InvalidArgument, match=NUL):
            check_service(spec(Env=env), present)


@pytest.mark.parametrize(
    "given",
    [
        spec(Env=["PEM=a\r\nb\t\x1b[0m"], Args=["sh", "-c", "a\nb"], Labels={"raw": "\0"}),
        spec(Hostname="büro_1.example", User="1000:domain users"),
        volume("{{.Service.Name}}-{{.Task.Slot}}"),
        spec(Hostname="{{range $name, $_ := .Service.Labels}}{{$name}}{{end}}"),
        on_hosts(5000),
    ],
)
def test_what_containers_can_have_is_accepted(given: ServiceSpec) -> None:
    check_service(given)
