"""What pyswarm refuses of Docker's swarm API is refused by name, and the manual lists it."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import aiohttp
from lab.names import REPOSITORY
from support.stack_world import stack_world
from support.user_api import serving_users

from pyswarm.gateway.docker_json.views import VXLAN_OPTION

Json = dict[str, Any]


class Refusal(NamedTuple):
    """A request that Docker accepts, a part of our error, and the field that the manual names for it."""

    path: str
    body: Json
    error: str
    field: str


def network(error: str, field: str, **fields: Any) -> Refusal:
    return Refusal("/networks/create", {"Name": "net", "Driver": "overlay", **fields}, error, field)


def service(error: str, field: str, container: Json | None = None, **template: Any) -> Refusal:
    template["ContainerSpec"] = {"Image": "busybox", **(container or {})}
    return Refusal("/services/create", {"Name": "web", "TaskTemplate": template}, error, field)


def subnets(*texts: str) -> Json:
    return {"Config": [{"Subnet": text} for text in texts]}


def refusals() -> Iterator[Refusal]:
    yield network("driver macvlan", "Driver", Driver="macvlan", Scope="swarm")
    yield network("ConfigFrom", "ConfigFrom", ConfigFrom={"Network": "other"})
    yield network("ConfigOnly", "ConfigOnly", ConfigOnly=True)
    yield network("did you mean", "Options", Options={"encrypt": "true"})
    yield network("encrypted", "Options", Options={"encrypted": "maybe"})
    yield network("EnableIPv6", "EnableIPv6", EnableIPv6=True)
    yield network("EnableIPv4", "EnableIPv4", EnableIPv4=False)
    yield network("IPv6", "IPAM.Config", IPAM=subnets("fd00:1::/64"))
    yield network("more than one", "IPAM.Config", IPAM=subnets("10.8.0.0/24", "10.9.0.0/24"))
    yield network("from 8 to 30", "IPAM.Config", IPAM=subnets("10.8.0.0/31"))
    yield network("did you mean", "IPAM.Config", IPAM=subnets("10.0.9.1/24"))
    yield network("IPAM driver", "IPAM.Driver", IPAM={"Driver": "other"})
    yield network("IPAM.Options", "IPAM.Options", IPAM={"Options": {"a": "b"}})

    yield service("cannot be combined", "Networks", Networks=[{"Target": "host"}, {"Target": "bridge"}])
    yield service("CredentialSpec", "CredentialSpec", {"Privileges": {"CredentialSpec": {"File": "a.json"}}})
    yield service("Isolation", "Isolation", {"Isolation": "hyperv"})
    yield service("Runtime", "Runtime", {"Configs": [{"ConfigID": "a", "ConfigName": "a", "Runtime": {}}]})
    yield service("Runtime plugin", "Runtime", Runtime="plugin")
    yield service("PluginSpec", "PluginSpec", PluginSpec={"Name": "a"})
    yield service("NetworkAttachmentSpec", "NetworkAttachmentSpec", NetworkAttachmentSpec={"ContainerID": "a"})
    mount = {"Source": "data", "Target": "/data"}
    for kind in ("image", "npipe", "cluster"):
        yield service(f"mount type {kind}", f"type={kind}", {"Mounts": [{**mount, "Type": kind}]})
    yield service("ImageOptions", "ImageOptions", {"Mounts": [{**mount, "ImageOptions": {"Subpath": "a"}}]})
    sctp = service("sctp", "Protocol")
    yield sctp._replace(body={**sctp.body, "EndpointSpec": {"Ports": [{"Protocol": "sctp", "TargetPort": 9}]}})

    secret = {"Name": "password", "Data": "eA=="}
    yield Refusal("/secrets/create", {**secret, "Driver": {"Name": "vault"}}, "Driver", "Driver")
    yield Refusal("/secrets/create", {**secret, "Templating": {"Name": "jinja"}}, "template driver", "Templating")
    cluster_volume = {"ClusterVolumeSpec": {"Group": "a"}}
    yield Refusal("/volumes/create", cluster_volume, "ClusterVolumeSpec", "ClusterVolumeSpec")
    own_root = {"Spec": {"CAConfig": {"SigningCACert": "a"}}}
    yield Refusal("/swarm/init", own_root, "root certificate", "SigningCACert")


async def test_the_manual_lists_what_is_refused(tmp_path: Path) -> None:
    page = (REPOSITORY / "docs/reference/docker.md").read_text().partition("## What is not supported")[2]
    async with (
        serving_users(tmp_path) as api,
        aiohttp.ClientSession(connector=aiohttp.UnixConnector(str(api.rig.socket))) as session,
    ):
        for refusal in refusals():
            async with session.post(f"http://swarm{refusal.path}", json=refusal.body) as response:
                answer = await response.text()
            assert response.status == 400, answer
            assert refusal.error in answer
            assert f"`{refusal.field}`" in page


async def test_a_network_is_created_from_what_inspect_has_shown_for_another(tmp_path: Path) -> None:
    async with stack_world(tmp_path) as world:
        shown = (await world.admin("GET", "/networks/shared")).json
        copy = {**shown, "Name": "copy", "IPAM": None, "Options": {**shown["Options"], "dsr": ""}}
        created = await world.admin("POST", "/networks/create", copy)
        assert created.status == 201
        assert created.json["Warning"].endswith(f"have no effect on an overlay network: {VXLAN_OPTION}, dsr")
        options = (await world.admin("GET", "/networks/copy")).json["Options"]
        assert options.keys() == {VXLAN_OPTION, "dsr"}
        assert options[VXLAN_OPTION] != shown["Options"][VXLAN_OPTION]
