"""Builds the API's JSON for the objects of a swarm file. Pure."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any

from pyswarm.cli.commands.swarmfile.services import service_spec
from pyswarm.cli.commands.swarmfile.state import GRANTS, OWN_NODE_LABELS, SwarmState
from pyswarm.cli.commands.swarmfile.values import Entry
from pyswarm.cli.deploy.stack.order import in_order
from pyswarm.cli.shared.json_objects import without_empty
from pyswarm.cli.specs.file_references import REFERENCE_KEYS, references_in
from pyswarm.common.docker.isolation_options import ISOLATE_OPTION, SHARED_OPTION
from pyswarm.common.docker.secret_versions import split_name, version_id

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import FileSpec, IPAMConfig, NetworkSpec, Node, NodeSpec
    from pyswarm.cli.api.types.specs import ServiceSpec


def node_body(node: Node, wanted: Entry) -> NodeSpec:
    """Returns the node's spec with the file's labels, and with those that pyswarm keeps on it."""
    own = {key: value for key, value in node["Spec"]["Labels"].items() if key in OWN_NODE_LABELS}
    return {**node["Spec"], "Labels": {**wanted["labels"], **own}}


def network_body(name: str, wanted: Entry) -> NetworkSpec:
    pool: IPAMConfig = {
        "Subnet": wanted.get("subnet", ""),
        "Gateway": wanted.get("gateway", ""),
        "IPRange": wanted["ip_range"],
        "AuxiliaryAddresses": wanted["aux_addresses"],
    }
    isolation = {ISOLATE_OPTION: wanted["isolate"].removeprefix("off"), SHARED_OPTION: ",".join(wanted["shared"])}
    return {
        "Name": name,
        "CheckDuplicate": True,
        "Driver": "overlay",
        "Internal": wanted["internal"],
        "Attachable": wanted["attachable"],
        "IPAM": {"Driver": "default", "Config": [without_empty(pool)]},
        "Options": {**wanted["driver_opts"], **without_empty(isolation)},
        "Labels": wanted["labels"],
    }


def file_body(name: str, wanted: Entry) -> FileSpec:
    """Returns the spec of a secret or config. Without a content, an update keeps the stored content."""
    spec: FileSpec = {"Name": name, "Labels": wanted["labels"]}
    if isinstance(wanted["content"], bytes):
        spec["Data"] = base64.b64encode(wanted["content"]).decode()
    if wanted["template_driver"]:
        spec["Templating"] = {"Name": wanted["template_driver"]}
    return spec


def user_body(name: str, wanted: Entry) -> dict[str, Any]:
    grants = {field: wanted[key] for key, field in GRANTS.items()}
    return {
        "Name": name,
        "Role": wanted["role"],
        "VolumeAllowanceBytes": int(wanted["volume_allowance"]),
        **grants,
    }


def service_bodies(wanted: dict[str, Entry], state: SwarmState) -> list[ServiceSpec]:
    """Returns the specs of services in the order in which they are sent. A secret or config that the swarm lacks
    gets a stand-in for its ID, which the leader's check accepts. Raises CycleError.
    """
    specs = [service_spec(name, service) for name, service in wanted.items()]
    for spec in specs:
        for (kind, name), reference in references_in(spec):
            own_name, number = split_name(name)
            found = state.objects[f"{kind}s"].get(own_name)
            file_id = f"new-{kind}-{name}" if found is None else version_id(found["ID"], number or 1)
            reference[REFERENCE_KEYS[kind].id] = file_id
        if present := state.objects["services"].get(spec["Name"]):
            template, old = spec["TaskTemplate"], present["Spec"]["TaskTemplate"]
            template["ForceUpdate"] = old["ForceUpdate"]
            # The file sorts the variables, and another order alone would replace the tasks.
            variables = old["ContainerSpec"].get("Env", [])
            if set(variables) == set(template["ContainerSpec"]["Env"]):
                template["ContainerSpec"]["Env"] = variables
            if template["ContainerSpec"]["Image"] == old["ContainerSpec"]["Image"]:
                template.setdefault("Placement", {})["Platforms"] = old["Placement"].get("Platforms", [])
    return in_order(specs, state.objects["services"])
