"""Converts services and tasks to Docker's JSON. ``views.py`` converts the other objects."""

from collections.abc import Iterable, Mapping

import msgspec
from msgspec.structs import replace

from pyswarm.common.causes import NO_FACTS
from pyswarm.common.docker.secret_versions import file_of, number_of, split_name
from pyswarm.common.services.update_messages import facts_json
from pyswarm.common.types import (
    SECOND_NS,
    ContainerSpec,
    Endpoint,
    EndpointSpec,
    FileTarget,
    Network,
    PortConfig,
    Privileges,
    Service,
    ServiceSpec,
    ServiceStatus,
    Task,
    TaskStatus,
    UpdateConfig,
)
from pyswarm.common.types.status import ServiceReplicas
from pyswarm.gateway.docker_json import views
from pyswarm.gateway.docker_json.docker_fields import EXTRAS
from pyswarm.gateway.docker_json.views import Json, extras, head, plain


def _task_template(spec: ServiceSpec) -> Json:
    template = spec.task_template
    view = plain(template)
    view["ContainerSpec"] = _container(template.container_spec, view.get("ContainerSpec", {}))
    view["Resources"] = {"Limits": {}, "Reservations": {}, **view.get("Resources", {})}
    view["RestartPolicy"] = {"Condition": template.restart_policy.condition, **view.get("RestartPolicy", {})}
    view["ForceUpdate"] = template.force_update
    view["Runtime"] = template.runtime or "container"
    # Clients read its fields without checking whether it exists.
    view["Placement"] = plain(template.placement)
    return view


def _container(spec: ContainerSpec, plain_view: Json) -> Json:
    """Returns a container's spec as Docker's JSON, given ``plain_view``, the JSON of its fields that differ from
    their defaults. It adds the defaults that Docker shows too, as tools compare them with what they have sent.
    """
    view = {"Image": "", **plain_view, **_references(spec), "Isolation": "default"}
    if spec.ulimits:
        view["Ulimits"] = [{"Name": limit.name, "Soft": limit.soft, "Hard": limit.hard} for limit in spec.ulimits]
    if "Privileges" in view:
        view["Privileges"] = _privileges(spec.privileges)
    return view


def _privileges(privileges: Privileges) -> Json:
    view: Json = {"CredentialSpec": None, "SELinuxContext": None, "NoNewPrivileges": False, **plain(privileges)}
    if privileges.selinux_context is not None:
        unset = {"Disable": False, "User": "", "Role": "", "Type": "", "Level": ""}
        view["SELinuxContext"] = unset | plain(privileges.selinux_context)
    return view


def _references(spec: ContainerSpec) -> Json:
    """Returns the JSON fields ``Secrets`` and ``Configs`` of a container spec. An empty list is left out."""
    secrets = [_reference("Secret", ref.file, ref.secret_id, ref.secret_name) for ref in spec.secrets]
    configs = [_reference("Config", ref.file, ref.config_id, ref.config_name) for ref in spec.configs]
    return {name: refs for name, refs in (("Secrets", secrets), ("Configs", configs)) if refs}


def _reference(kind: str, file: FileTarget, version: str, name: str) -> Json:
    """Returns the JSON of a container's reference to a secret or config. ``version`` is the ID of the version of
    its content that the container gets.

    If ``name`` pins a version, as in ``tok@2``, or the version is the first, that ID is shown. Otherwise the JSON
    has the ID of the secret or config itself, and the version's number under the key ``Pyswarm``.
    """
    view = {"File": _file_target(file), f"{kind}ID": version, f"{kind}Name": name}
    if split_name(name)[1] or number_of(version) == 1:
        return view
    return {**view, f"{kind}ID": file_of(version), EXTRAS: {"Version": number_of(version)}}


def _file_target(file: FileTarget) -> Json:
    return {"Name": file.name, "UID": file.uid, "GID": file.gid, "Mode": file.mode}


def _update_config(config: UpdateConfig) -> Json:
    return {
        "Parallelism": config.parallelism,
        "Delay": config.delay_ns,
        "FailureAction": config.failure_action,
        "Monitor": config.monitor_ns,
        "MaxFailureRatio": config.max_failure_ratio,
        "Order": config.order,
    }


def _ports(ports: Iterable[PortConfig]) -> Json:
    """Returns ``{"Ports": [...]}``, or an empty dict if there are no ports, as Docker then leaves the key out."""
    shown = [_port(port) for port in ports]
    return {"Ports": shown} if shown else {}


def _port(port: PortConfig) -> Json:
    view: Json = {"Name": port.name} if port.name else {}
    view |= {"Protocol": port.protocol, "TargetPort": port.target_port}
    if port.published_port:
        view["PublishedPort"] = port.published_port
    if port.host_ip:
        view["HostIP"] = port.host_ip
    return {**view, "PublishMode": port.publish_mode}


def service_spec(spec: ServiceSpec, defaults: bool = False) -> Json:
    """Returns a service spec as Docker's JSON. With ``defaults``, some fields that were left out, such as the
    update config and the stop grace period, show their default values.
    """
    view: Json = {
        "Name": spec.name,
        "Labels": spec.labels,
        "TaskTemplate": _task_template(spec),
        "Mode": _mode(spec),
    }
    if spec.update_config is not None or defaults:
        view["UpdateConfig"] = _update_config(spec.update_config or UpdateConfig())
    if spec.rollback_config is not None or defaults:
        view["RollbackConfig"] = _update_config(spec.rollback_config or UpdateConfig())
    if spec.mode.is_job:
        view.pop("UpdateConfig", None)
        view.pop("RollbackConfig", None)
    if spec.endpoint_spec is not None or defaults:
        endpoint = spec.endpoint_spec or EndpointSpec()
        view["EndpointSpec"] = {"Mode": endpoint.mode or "vip", **_ports(endpoint.ports)}
    if defaults:
        template = view["TaskTemplate"]
        template["ContainerSpec"].setdefault("StopGracePeriod", 10 * SECOND_NS)
        template["ContainerSpec"].setdefault("DNSConfig", {})
        template["RestartPolicy"].setdefault("Delay", 5 * SECOND_NS)
        template["RestartPolicy"].setdefault("MaxAttempts", 0)
    return view | extras(replace(spec.pyswarm, image_key="", image_rebuilt=False, build_architecture=""))


def _mode(spec: ServiceSpec) -> Json:
    """Returns a service's mode as Docker's JSON. A replicated job always has its numbers, as clients read them
    without checking that they exist.
    """
    match spec.mode.kind:
        case "global":
            return {"Global": {}}
        case "global-job":
            return {"GlobalJob": {}}
        case "replicated-job":
            return {"ReplicatedJob": {"MaxConcurrent": spec.max_concurrent, "TotalCompletions": spec.completions}}
        case _:
            return {"Replicated": {"Replicas": spec.replicas}}


def _endpoint(obj: Service, spec: Json) -> Json:
    """Returns a service's ``Endpoint`` as Docker's JSON: its ports, virtual IPs and domains. Virtual IPs without
    an address are left out, as Prometheus' service discovery fails on them.
    """
    view: Json = {"Spec": spec.get("EndpointSpec", {}), **_ports(obj.endpoint.ports)}
    vips = [{"NetworkID": vip.network_id, "Addr": vip.addr} for vip in obj.endpoint.virtual_ips if vip.addr]
    if vips:
        view["VirtualIPs"] = vips
    if obj.endpoint.domains:
        view["Pyswarm"] = _domains(obj.endpoint)
    return view


def _domains(endpoint: Endpoint) -> Json:
    """Returns the JSON of a service's domains and their options, as the HTTPS proxies apply them. Options that the
    service does not use are left out.
    """
    options, target = endpoint.domain_options, endpoint.domain_target
    used = {
        "DomainPorts": target.ports,
        "DomainRedirects": options.redirects,
        "DomainAuthSecretID": options.auth,
        "DomainAllow": options.allow,
        "DomainSticky": options.sticky,
        "DomainTimeout": options.timeout_s * SECOND_NS,
        "DomainProtocol": "h2c" if target.is_h2c else "",
    }
    return {
        "Domains": [str(domain) for domain in endpoint.domains if domain.name not in options.redirects],
        "DomainPort": endpoint.domain_port,
        **{key: value for key, value in used.items() if value},
    }


def service(
    obj: Service, status: Json | None = None, defaults: bool = False, replicas: ServiceReplicas | None = None
) -> Json:
    """Returns a service as Docker's JSON, with its ``ServiceStatus`` and replicas if the client asked for them."""
    spec = service_spec(obj.spec, defaults)
    view = {**head(obj), "Spec": spec, "Endpoint": _endpoint(obj, spec)}
    if obj.previous_spec is not None:
        view["PreviousSpec"] = service_spec(obj.previous_spec, defaults)
    if obj.update_status is not None:
        shown = replace(obj.update_status, state=obj.update_status.docker_state, facts=NO_FACTS)
        view["UpdateStatus"] = plain(shown)
        if facts := facts_json(obj.update_status.facts):
            view["UpdateStatus"][EXTRAS] = facts
    # Clients tell jobs from services by this field.
    if obj.job_status is not None:
        view["JobStatus"] = {
            "JobIteration": plain(obj.job_status.job_iteration),
            "LastExecution": msgspec.to_builtins(obj.job_status.last_execution),
        }
    if status is not None:
        view["ServiceStatus"] = status
    state = {
        "StoppedAt": obj.stopped and msgspec.to_builtins(obj.stopped.at),
        "PulledImage": obj.pulled_image,
        "Schedule": _schedule(obj),
        "Canaries": obj.canaries and {"Slots": list(obj.canaries.slots)},
        "Release": (obj.canaries or replicas) and obj.release_index,
    }
    if any(state.values()):
        view[EXTRAS] = {key: value for key, value in state.items() if value}
    if replicas is not None:
        view.setdefault(EXTRAS, {})["Replicas"] = msgspec.to_builtins(list(replicas.replicas))
    return view


def _schedule(obj: Service) -> Json:
    """Returns the JSON of the state of a job service that runs on a schedule: whether it is running, and its next
    run. A stopped job has no next run, and the result is empty for a service without a schedule.
    """
    if obj.schedule is None:
        return {}
    if obj.stopped is not None:
        return {"IsRunning": False}
    due = {"NextRun": msgspec.to_builtins(obj.schedule.next_run)} if obj.schedule.next_run is not None else {}
    return {**due, "IsRunning": obj.schedule.is_running}


def without_defaults(view: Json, spec: ServiceSpec) -> Json:
    """Returns a service's JSON without the defaults that Terraform would plan to remove after every apply: the
    ``Limits`` or ``Reservations`` that the ``Resources`` of ``spec`` were sent without, and a ``Monitor`` that was
    not sent. Other clients read these fields without checking that they exist.
    """
    # The encoder leaves out a field that was never set, but not a field that was set to its default.
    sent = plain(spec)
    shown = dict(view["Spec"])
    if "Resources" in sent.get("TaskTemplate", {}):
        shown["TaskTemplate"] = {**shown["TaskTemplate"], "Resources": sent["TaskTemplate"]["Resources"]}
    for name in ("UpdateConfig", "RollbackConfig"):
        if name in shown and "Monitor" not in sent[name]:
            shown[name] = {key: value for key, value in shown[name].items() if key != "Monitor"}
    return {**view, "Spec": shown}


def with_networks_beside(view: Json) -> Json:
    """Returns a service's JSON with the task template's networks repeated at the top level of each spec, where old
    clients look for them.
    """
    specs = {name: view[name] for name in ("Spec", "PreviousSpec") if name in view}
    return view | {
        name: {**spec, "Networks": spec["TaskTemplate"]["Networks"]}
        for name, spec in specs.items()
        if spec["TaskTemplate"].get("Networks")
    }


def service_status(obj: ServiceStatus) -> Json:
    """Returns a service's numbers of running, desired and completed tasks as Docker's JSON."""
    return {
        "RunningTasks": obj.running_tasks,
        "DesiredTasks": obj.desired_tasks,
        "CompletedTasks": obj.completed_tasks,
    }


def task(obj: Task, networks: Mapping[str, Network]) -> Json:
    """Returns a task as Docker's JSON. ``networks`` has the networks that the task may be attached to, by ID."""
    spec = ServiceSpec(task_template=obj.spec)
    view: Json = {
        **head(obj),
        "Labels": {},
        "Spec": _task_template(spec),
        "ServiceID": obj.service_id,
        "Status": _task_status(obj.status),
        "DesiredState": obj.desired_state.value,
    }
    # As with Docker, zeros are left out, and thus the first slot of a job.
    if obj.number:
        view["Slot"] = obj.number
    if obj.job_iteration is not None:
        view["JobIteration"] = {"Index": obj.job_iteration} if obj.job_iteration else {}
    if obj.generic_resources:
        view["GenericResources"] = [plain(resource) for resource in obj.generic_resources]
    if obj.node_id:
        view["NodeID"] = obj.node_id
    attachments = [
        {"Network": views.attached_network(networks[n.network_id]), "Addresses": [n.addr] if n.addr else []}
        for n in obj.networks
        if n.network_id in networks
    ]
    if attachments:
        view["NetworksAttachments"] = attachments
    return view | {EXTRAS: _explanation(obj)}


def _task_status(obj: TaskStatus) -> Json:
    status: Json = {
        "Timestamp": msgspec.to_builtins(obj.timestamp),
        "State": obj.state.value,
        "Message": obj.message,
        "PortStatus": _ports(obj.port_status),
    }
    if obj.err:
        status["Err"] = obj.err
    if causes := obj.causes:
        status[EXTRAS] = {"Causes": [cause.value for cause in causes]}
    if obj.container_status is not None:
        container = obj.container_status
        status["ContainerStatus"] = {
            "ContainerID": container.container_id,
            "PID": container.pid,
            "ExitCode": container.exit_code,
        }
    return status


def _explanation(obj: Task) -> Json:
    """Returns the JSON of a task's fields that Docker does not have: its name, the version of its service's spec,
    why it exists or was stopped, what it waits for, its history, and the failure before it.
    """
    view: Json = {"Name": obj.name, "SpecVersion": obj.spec_version}
    for name, text in (
        ("Reason", obj.reason),
        ("StopReason", obj.stop_reason),
        ("StopCause", obj.stop_cause and obj.stop_cause.value),
        ("WaitingFor", obj.waiting_for),
    ):
        if text:
            view[name] = text
    if obj.is_stranded:
        view["IsStranded"] = True
    if obj.history:
        view["History"] = [plain(msgspec.structs.replace(event, cause=None)) for event in obj.history]
    if obj.past_failures:
        past = obj.past_failures[0]
        view["PastFailure"] = {"ID": past.task_id, "NodeID": past.node_id, "Status": _task_status(past.status)}
    return view
