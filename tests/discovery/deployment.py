"""The networks, services and containers whose names are compared. The same commands make them in both systems."""

from dataclasses import dataclass

from lab import api
from support.cluster import Cluster
from support.env import wait_until

#: The engine's resolver searches networks in the order of their names, so this one after ``docker_gwbridge``.
LOCAL_NETWORK = "local"
_NETWORKS = {
    "front": "-d overlay --attachable",
    "back": "-d overlay --attachable",
    "inside": "-d overlay --attachable --internal",
    LOCAL_NETWORK: "-d bridge",
}
NETWORKS = tuple(_NETWORKS)

_H1, _H2 = "--constraint node.hostname==h1", "--constraint node.hostname==h2"
#: Each service with the number of its tasks, and its options.
_SERVICES = {
    "near": (1, f"{_H1} --network name=front,alias=near-alias --network back --hostname near-{{{{.Task.Slot}}}}"),
    "far": (1, f"{_H2} --network name=front,alias=far-alias --network back --hostname far-{{{{.Task.Slot}}}}"),
    "one": (1, f"{_H1} --network front"),
    "dots": (1, f"{_H1} --network front --dns-option ndots:2 --hostname dots.example.test"),
    "apart": (1, f"{_H1} --network back --hostname apart-host"),
    "rr": (2, "--replicas 2 --replicas-max-per-node 1 --network front --endpoint-mode dnsrr --hostname rr-host"),
    "hidden": (2, "--mode global --network inside --hostname hidden-{{.Node.Hostname}}"),
    "twin": (1, f"{_H2} --network front --hostname twin"),
    "sick": (1, f"{_H2} --network front --hostname sick-host --health-cmd false --health-start-period 1h"),
    "empty": (0, "--replicas 0 --network front"),
}
SERVICES = tuple(_SERVICES)

#: Each standalone container with its host, its options, and a network that it is connected to while it runs.
_STANDALONE = {
    "solo": ("h1", "--network front --network-alias shared --hostname solo-host", ""),
    "remote": ("h2", "--network front --network-alias shared --hostname remote-host", ""),
    "stopped": ("h2", "--network front --network-alias shared --hostname stopped-host", ""),
    "mixed": ("h1", f"--network {LOCAL_NETWORK} --hostname mixed-host", "front"),
    "both": ("h1", "--network back", LOCAL_NETWORK),
    "plain": ("h1", f"--network {LOCAL_NETWORK} --network-alias plain-alias --hostname plain-host", ""),
}
ALIASES = ("near-alias", "far-alias", "shared", "plain-alias")
_COMMAND = ("busybox:latest", "sleep", "9999")
_START_TIMEOUT_S = 180


@dataclass(frozen=True)
class Container:
    """A container. ``label`` is the same in both systems, unlike its names and addresses."""

    label: str
    pid: int
    name: str
    short_id: str
    hostname: str
    addrs: dict[str, str]


def deploy(cluster: Cluster) -> list[Container]:
    """Makes everything, and returns all containers. The one called ``stopped`` has been stopped."""

    def docker(host: str, *argv: str) -> None:
        cluster.lab.sh(host, "docker", "-H", f"unix://{cluster.socket(host)}", *argv)

    for name, options in _NETWORKS.items():
        docker("h1", "network", "create", *options.split(), name)
    for name, (_, options) in _SERVICES.items():
        create = ("service", "create", "-d", "--no-resolve-image", "--name", name)
        docker("h1", *create, *options.split(), *_COMMAND)
    expected = sum(count for count, _ in _SERVICES.values())
    wait_until(lambda: len(_running(cluster)) == expected, _START_TIMEOUT_S, "all tasks run", 1.0)
    for name, (host, options, further) in _STANDALONE.items():
        docker(host, "run", "-d", "--name", name, *options.split(), *_COMMAND)
        if further:
            docker(host, "network", "connect", further, name)
    containers = _running(cluster)
    docker("h2", "kill", "stopped")
    return containers


def virtual_ips(cluster: Cluster) -> dict[str, str]:
    """Returns the label of each virtual IP, by address."""
    networks = {network["Id"]: network["Name"] for network in cluster.get("/networks")}
    return {
        vip["Addr"].partition("/")[0]: f"vip:{service['Spec']['Name']}@{networks[vip['NetworkID']]}"
        for service in cluster.get("/services")
        for vip in service["Endpoint"].get("VirtualIPs") or ()
    }


def _running(cluster: Cluster) -> list[Container]:
    found = []
    for host in cluster.hosts:
        engine = cluster.lab.engine(host)
        for listed in api.request(engine, "GET", "/containers/json")[1]:
            _, shown = api.request(engine, "GET", f"/containers/{listed['Id']}/json")
            name = shown["Name"].lstrip("/")
            networks = shown["NetworkSettings"]["Networks"]
            found.append(
                Container(
                    label=f"{name.partition('.')[0]}/{host}",
                    pid=shown["State"]["Pid"],
                    name=name,
                    short_id=shown["Id"][:12],
                    hostname=shown["Config"]["Hostname"],
                    addrs={network: settings["IPAddress"] for network, settings in networks.items()},
                )
            )
    return found
