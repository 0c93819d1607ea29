"""Docker's JSON of services and tasks has the fields that clients read without checking that they exist."""

from typing import Any

import pytest
from msgspec.structs import replace

from pyswarm.common.types import (
    ContainerSpec,
    ContainerStatus,
    Dependency,
    DiscreteGenericResource,
    Endpoint,
    EndpointSpec,
    GenericResource,
    GlobalJob,
    GlobalService,
    HostOptions,
    JobStatus,
    Network,
    NetworkSpec,
    Placement,
    PortConfig,
    ReplicatedJob,
    ReplicatedMode,
    Service,
    ServiceExtras,
    ServiceMode,
    ServiceSpec,
    ServiceStatus,
    Task,
    TaskEvent,
    TaskNetwork,
    TaskSpec,
    TaskState,
    TaskStatus,
    UpdateStatus,
    Version,
    timestamp,
)
from pyswarm.gateway.docker_json import service_views as views
from pyswarm.gateway.docker_json import specs

NETWORK = Network(
    id="n" * 25,
    version=Version(index=7),
    spec=NetworkSpec(name="app", attachable=True, labels={"a": "b"}),
    subnet="10.0.1.0/24",
    gateway="10.0.1.1",
    vni=4097,
)


def test_a_service_is_shown_as_docker_shows_it() -> None:
    spec = ServiceSpec(
        name="web",
        task_template=TaskSpec(container_spec=ContainerSpec(image="busybox:latest")),
        mode=ServiceMode(replicated=ReplicatedMode(replicas=3)),
    )
    service = Service(
        id="s" * 25,
        version=Version(index=12),
        spec=spec,
        update_status=UpdateStatus(state="completed", message="m"),
    )
    status = ServiceStatus(service_id=service.id, running_tasks=1, desired_tasks=3)
    view = views.service(service, views.service_status(status))
    assert view["Version"] == {"Index": 12}
    assert view["CreatedAt"].endswith("Z")
    assert view["Spec"]["Mode"] == {"Replicated": {"Replicas": 3}}
    assert view["Spec"]["TaskTemplate"]["ContainerSpec"]["Image"] == "busybox:latest"
    assert view["Spec"]["TaskTemplate"]["RestartPolicy"] == {"Condition": "any"}
    assert view["Endpoint"] == {"Spec": {}}
    assert view["UpdateStatus"] == {"State": "completed", "Message": "m"}
    assert view["ServiceStatus"] == {"RunningTasks": 1, "DesiredTasks": 3, "CompletedTasks": 0}
    assert "ServiceStatus" not in views.service(service)
    filled = views.service(service, defaults=True)["Spec"]
    assert filled["UpdateConfig"]["Parallelism"] == filled["RollbackConfig"]["Parallelism"] == 1
    assert "JobStatus" not in view
    assert "Pyswarm" not in view["Spec"]
    assert filled["EndpointSpec"] == {"Mode": "vip"}
    assert filled["TaskTemplate"]["ContainerSpec"]["StopGracePeriod"] == 10_000_000_000
    assert filled["TaskTemplate"]["ContainerSpec"]["Isolation"] == "default"


def test_a_task_is_shown_with_its_networks_and_addresses() -> None:
    task = Task(
        id="t" * 25,
        service_id="s",
        slot=2,
        node_id="h",
        status=TaskStatus(
            state=TaskState.FAILED,
            err="task: non-zero exit (1)",
            container_status=ContainerStatus(container_id="c", pid=0, exit_code=1),
        ),
        desired_state=TaskState.SHUTDOWN,
        networks=(TaskNetwork(network_id=NETWORK.id, addr="10.0.1.3/24"), TaskNetwork(network_id="gone")),
    )
    view = views.task(task, {NETWORK.id: NETWORK})
    assert (view["Slot"], view["NodeID"], view["DesiredState"]) == (2, "h", "shutdown")
    assert view["Status"]["ContainerStatus"] == {"ContainerID": "c", "PID": 0, "ExitCode": 1}
    assert view["Status"]["Err"] == "task: non-zero exit (1)"
    assert view["Spec"]["ContainerSpec"] == {"Image": "", "Isolation": "default"}
    (attachment,) = view["NetworksAttachments"]
    assert attachment["Addresses"] == ["10.0.1.3/24"]
    assert attachment["Network"]["Spec"]["Name"] == "app"
    assert attachment["Network"]["IPAMOptions"]["Configs"] == [{"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}]
    fresh = views.task(Task(id="x"), {})
    assert fresh["Status"]["State"] == "new"
    assert fresh["DesiredState"] == "running"
    assert "NodeID" not in fresh


def test_published_ports_are_shown_where_docker_clients_look_for_them() -> None:
    ports = (PortConfig(target_port=80), PortConfig(protocol="udp", target_port=53, publish_mode="host"))
    chosen = (replace(ports[0], published_port=30_000), ports[1])
    service = Service(
        id="s",
        spec=ServiceSpec(endpoint_spec=EndpointSpec(ports=ports)),
        endpoint=Endpoint(ports=chosen, mesh_network_id="ing"),
    )
    view = views.service(service)
    assert view["Spec"]["EndpointSpec"]["Ports"] == [
        {"Protocol": "tcp", "TargetPort": 80, "PublishMode": "ingress"},
        {"Protocol": "udp", "TargetPort": 53, "PublishMode": "host"},
    ]
    assert view["Endpoint"]["Ports"][0] == {
        "Protocol": "tcp", "TargetPort": 80, "PublishedPort": 30_000, "PublishMode": "ingress"
    }  # fmt: skip
    lent = replace(ports[1], published_port=49_153)
    task = Task(id="t", status=TaskStatus(state=TaskState.RUNNING, port_status=(lent,)))
    assert views.task(task, {})["Status"]["PortStatus"] == {
        "Ports": [{"Protocol": "udp", "TargetPort": 53, "PublishedPort": 49_153, "PublishMode": "host"}]
    }
    assert views.task(Task(id="t"), {})["Status"]["PortStatus"] == {}


@pytest.mark.parametrize(
    ("mode", "view"),
    [
        (ServiceMode(), {"Replicated": {"Replicas": 1}}),
        (ServiceMode(everywhere=GlobalService()), {"Global": {}}),
        (ServiceMode(global_job=GlobalJob()), {"GlobalJob": {}}),
        (
            ServiceMode(replicated_job=ReplicatedJob()),
            {"ReplicatedJob": {"MaxConcurrent": 1, "TotalCompletions": 1}},
        ),
        (
            ServiceMode(replicated_job=ReplicatedJob(max_concurrent=3)),
            {"ReplicatedJob": {"MaxConcurrent": 3, "TotalCompletions": 3}},
        ),
    ],
)
def test_each_mode_is_shown_with_the_numbers_that_clients_read(mode: ServiceMode, view: Any) -> None:
    assert views.service_spec(ServiceSpec(mode=mode))["Mode"] == view


def test_a_job_shows_its_run_and_no_update() -> None:
    spec = ServiceSpec(mode=ServiceMode(global_job=GlobalJob()))
    first = Service(id="s", spec=spec, job_status=JobStatus(last_execution=timestamp(0)))
    view = views.service(first, defaults=True)
    assert view["JobStatus"] == {"JobIteration": {}, "LastExecution": "1970-01-01T00:00:00Z"}
    assert "UpdateConfig" not in view["Spec"]
    assert "RollbackConfig" not in view["Spec"]
    second = replace(first, job_status=JobStatus(job_iteration=Version(index=2)))
    assert views.service(second)["JobStatus"]["JobIteration"] == {"Index": 2}


def test_tasks_of_jobs_are_numbered_as_docker_numbers_them() -> None:
    jobs = [Task(id="t", service_name="job", slot=slot, job_iteration=0) for slot in (1, 2)]
    first, second = (views.task(job, {}) for job in jobs)
    assert "Slot" not in first
    assert second["Slot"] == 1
    assert first["JobIteration"] == {}
    assert views.task(Task(id="t", slot=1, job_iteration=4), {})["JobIteration"] == {"Index": 4}
    assert [job.container_name for job in jobs] == ["job.0.t", "job.1.t"]
    assert (first["Pyswarm"]["Name"], second["Pyswarm"]["Name"]) == ("job.0", "job.1")
    everywhere = views.task(Task(id="t", node_id="h"), {})
    assert "Slot" not in everywhere
    assert "JobIteration" not in everywhere


def test_a_task_shows_its_history_under_the_key_pyswarm() -> None:
    gpu = GenericResource(discrete_resource_spec=DiscreteGenericResource(kind="gpu", value=1))
    task = Task(
        id="t",
        service_name="web",
        slot=1,
        reason="scale",
        waiting_for="db",
        spec_version=7,
        history=(TaskEvent(event="made", why="scale"),),
        generic_resources=(gpu,),
    )
    view = views.task(task, {})
    assert view["Pyswarm"] == {
        "Name": "web.1",
        "SpecVersion": 7,
        "Reason": "scale",
        "WaitingFor": "db",
        "History": [{"Event": "made", "Why": "scale"}],
    }
    assert view["GenericResources"] == [{"DiscreteResourceSpec": {"Kind": "gpu", "Value": 1}}]


def test_options_that_docker_lacks_are_kept_when_a_stock_client_updates_a_service() -> None:
    spec = ServiceSpec(
        name="web",
        mode=ServiceMode(replicated=ReplicatedMode(replicas=1)),
        task_template=TaskSpec(
            pyswarm=HostOptions(cpuset_cpus="0"), placement=Placement(constraints=("node.role==worker",))
        ),
        pyswarm=ServiceExtras(depends_on=(Dependency(service="db"),)),
    )
    view = views.service_spec(spec)
    assert view["Pyswarm"] == {"DependsOn": ({"Service": "db"},)}
    assert view["TaskTemplate"]["Pyswarm"] == {"CpusetCpus": "0"}
    assert specs.service_spec(view) == spec
    assert not specs.needs_present(specs.read_service(view))
    del view["Pyswarm"]
    assert specs.needs_present(specs.read_service(view))
    del view["TaskTemplate"]["Pyswarm"]
    assert specs.service_spec(view, spec) == spec
    assert specs.service_spec(view) == replace(
        spec, pyswarm=ServiceExtras(), task_template=replace(spec.task_template, pyswarm=HostOptions())
    )
    emptied = {**view, "Pyswarm": None, "TaskTemplate": {**view["TaskTemplate"], "pyswarm": {}}}
    assert specs.service_spec(emptied, spec) == specs.service_spec(view)
