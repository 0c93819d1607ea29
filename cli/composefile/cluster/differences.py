"""The table of declared differences between a project in a swarm and under Docker Compose. Pure.

- ``up`` and the plan of ``--move-in`` print a row only for the services or networks that it affects.
- ``docs/reference/compose-differences.md`` is generated from the table.
- The comparisons with Docker Compose accept no difference without a row.
- Its last part, ``API_DIFFERENCES``, serves the reference and the comparison with Docker Swarm in the same way.

Keys that a swarm ignores or refuses altogether are in ``keys.py``.
"""

import enum
from collections.abc import Callable
from typing import NamedTuple

from pyswarm.cli.composefile.cluster.values import CPU_PERIOD_US, has_health_check
from pyswarm.cli.composefile.syntax.merge import Config


class NoticeKind(enum.Enum):
    """What a notice is about, from which ``cli/deploy/reporting/news.py`` decides when it is printed."""

    NEWS = enum.auto()
    #: Data may be lost, or traffic may be exposed.
    WARNING = enum.auto()
    #: pyswarm has given something a name, so that it works as before.
    OWN = enum.auto()
    #: It matters only on a host with SELinux.
    SELINUX = enum.auto()


class Difference(NamedTuple):
    """One declared difference. ``differs`` and ``instead`` may have fields such as ``{port}``."""

    #: Which projects are affected, in Markdown for the reference.
    when: str
    #: What happens in a swarm, in words that can follow ``SERVICE:``.
    differs: str
    #: What to write instead. Empty if no setting gives Docker Compose's behaviour.
    instead: str = ""
    #: Returns whether a service of the loaded project is affected. Without this function, the code that makes the
    #: difference reports it with ``Notices.declare``.
    affects: Callable[[Config], bool] | None = None
    kind: NoticeKind = NoticeKind.NEWS

    @property
    def template(self) -> str:
        """The text that ``up`` prints, before its fields are filled in."""
        return f"{self.differs}; {self.instead}" if self.instead else self.differs

    def notice(self, **fields: object) -> str:
        """Returns the text that ``up`` prints, with the fields filled in."""
        return self.template.format(**fields)


def _without_notice(_service: Config) -> bool:
    """Returns False. It is for a difference that depends on the user's commands, or that every project has."""
    return False


def _may_be_built_or_pulled(service: Config) -> bool:
    is_only_built = service.get("pull_policy") in ("build", "never")
    return "build" in service and "/" in service.get("image", "") and not is_only_built


def _has_own_cpu_period(service: Config) -> bool:
    return bool(service.get("cpu_quota")) and service.get("cpu_period", 0) not in (0, CPU_PERIOD_US)


def _reserves_memory_without_soft_limit(service: Config) -> bool:
    reservations = service.get("deploy", {}).get("resources", {}).get("reservations", {})
    return bool(reservations.get("memory")) and not service.get("mem_reservation")


#: All declared differences, by the names that the code and the comparisons use for them.
DIFFERENCES: dict[str, Difference] = {
    # Starting and restarting
    "no-restart": Difference(
        "Neither `restart` nor `deploy.restart_policy` is set",
        "restarts on failure, as restart is not set",
        'restart: "no" runs it once',
    ),
    "new-container": Difference(
        "You run `compose start` or `compose restart`. No notice is printed",
        "gets a new container, with the same image",
        "put files that must survive into a volume",
        affects=_without_notice,
    ),
    "restart-replaces": Difference(
        "A container exits and is restarted. Only `up --move-in` prints this notice",
        "restarts in a new container, by default after 5 s",
        "put files that must survive into a volume",
        affects=_without_notice,
    ),
    "unhealthy": Difference(
        "A service has a `healthcheck`. `up --move-in` also prints this notice if only the image has a health "
        "check",
        "gets outside traffic only while it is healthy, and is replaced when it turns unhealthy",
        affects=has_health_check,
    ),
    "awaited-job": Difference(
        "Another service depends on this service with `condition: service_completed_successfully`",
        "runs as a job, because other services wait for it to complete",
    ),
    "job-update": Difference(
        "A job has `update_config` or `rollback_config` (KEY)",
        "{key} is ignored: a job runs again instead of being updated",
    ),
    "started-dependency": Difference(
        "A service depends on SERVICE with the default condition, `service_started`, and SERVICE has a "
        "`healthcheck`",
        "waits up to {seconds} s for {service} to be healthy",
        "condition: service_healthy waits for as long as that takes",
    ),
    "started-sidecar-owner": Difference(
        "A service has `network_mode: service:OWNER` without `condition: service_healthy`, and the service OWNER "
        "has a `healthcheck`",
        "waits up to {seconds} s for {owner} to be healthy",
        "condition: service_healthy waits for as long as that takes",
    ),
    "checked-sidecar-owner": Difference(
        "A service has `network_mode: service:OWNER` without `condition: service_healthy`. OWNER has a "
        "`healthcheck`, and has `NET_ADMIN` or is privileged, as a VPN client does",
        "starts only once {owner} is healthy, so that no traffic bypasses a VPN's tunnel",
        "if the health check of {owner} needs this service, move the check to this service",
    ),
    "dependency-restart": Difference(
        "`depends_on` with `restart: true`",
        "is not restarted when a dependency is updated, as the dependency keeps its address",
    ),
    "optional-dependency": Difference(
        "`depends_on` with `required: false`",
        "waits for {service} although it is not required, because it is part of the project",
    ),
    # Images and hosts
    "never-pull": Difference(
        "`pull_policy: never`",
        "pull_policy: never does not keep a host from pulling an image that the swarm lacks",
    ),
    "pull-interval": Difference(
        "`pull_policy` with an interval, such as `daily`",
        "pull_policy: {policy} looks for a newer image at every up, and never in between",
    ),
    "forgotten-image": Difference(
        "You run `up` after `down`, and the registry has deleted the image that the service last ran. The same "
        "happens without a notice for a tag that is new to the project, or whose last image the swarm has "
        "forgotten after a change of the Compose files",
        "gets the image that the registry has under this tag now, even if a host has an earlier one",
        "pin the image to a digest to keep one version",
    ),
    "failed-pull": Difference(
        "A `pull_policy` with an interval asks for a pull, but the registry does not answer, refuses, or lacks "
        "the tag. `up` prints a warning with the reason",
        "keeps its image, and up does not fail",
        "to get an error instead, use pull_policy: always",
        affects=_without_notice,
    ),
    "engine-tag": Difference(
        "You run `docker pull` on a host to get a newer image for a service. No notice is printed",
        "keeps its image, as it is pinned to a digest and ignores the host's tag",
        "use compose pull",
        affects=_without_notice,
    ),
    "changed-sources": Difference(
        "You run `up` or `run` after changing a service's build context or Dockerfile. No notice is printed",
        "is built again, even without --build",
        "--no-build keeps the last build",
        affects=_without_notice,
    ),
    "built-image": Difference(
        "A service has both `build` and an `image` that names a registry or an account, such as `acme/web`",
        "runs its build, which neither compose pull nor a pull policy replaces with the registry's image",
        "up --no-build --pull always takes the registry's",
        affects=_may_be_built_or_pulled,
    ),
    "platform": Difference(
        "`platform` names an architecture", "runs only on {architecture} hosts, as platform is not emulated"
    ),
    "gpus": Difference(
        "`gpus`, reserved GPU `devices`, or `runtime: nvidia`",
        "reserves gpu={count} for itself, and waits for a host that advertises this resource",
    ),
    # The container
    "privileged": Difference(
        "`privileged` with `cap_drop` or `security_opt`", "{key} is ignored: the service is privileged"
    ),
    "log-rotation": Difference(
        "A service logs with `json-file`, and neither its `logging` nor the engine sets `max-size`. Only `up "
        "--move-in` prints this notice",
        "keeps 30 MB of each container's log, unless its logging or the engine says otherwise",
        affects=_without_notice,
    ),
    "cpu-period": Difference(
        "`cpu_quota` with a `cpu_period` other than 100000",
        "gets its share of cpu_quota in periods of 100 ms, whatever its cpu_period",
        "cpus sets the same limit",
        affects=_has_own_cpu_period,
    ),
    "memory-reservation": Difference(
        "`deploy.resources.reservations.memory` without `mem_reservation`",
        "reserves memory on its host, but gets no soft limit from that",
        "mem_reservation sets a soft limit",
        affects=_reserves_memory_without_soft_limit,
    ),
    "source-file-mode": Difference(
        "An entry in a service's `secrets` or `configs` (KIND) has no `mode`, and its source `file` is "
        "executable or not world-readable. A secret with `x-pyswarm-generate` gets no notice",
        "the file at {target} has the mode 0444, and not the {mode} of its source",
        "set mode, uid and gid in the service's {kind}",
    ),
    "read-only-file": Difference(
        "A secret or config has `content` or `environment`, and the service is not `read_only`",
        "the file at {target} becomes a read-only mount",
        "a program that has to change the file must copy it first",
    ),
    "file-owner": Difference(
        "A service mounts a secret or config from `content` or `environment` with a `uid` or `gid`, and runs as "
        "a different `user`. Docker Compose makes that user the file's owner",
        "the file at {target} gets its own uid and gid, and not those of the service's user",
        "set uid and gid to that user's IDs",
    ),
    "empty-config": Difference(
        "A config's `content` is empty", "the file at {target} has a blank line, as a config cannot be empty"
    ),
    "template": Difference(
        "A variable or `hostname` contains a Swarm template",
        "templates such as {{{{.Task.Slot}}}} are filled in for each task",
    ),
    "mount-template": Difference(
        "A mount's source, target or options contain a valid Go template (TEXT)",
        "{text} in a mount is filled in as a Go template",
    ),
    "volumes-from": Difference(
        "`volumes_from`",
        "volumes_from gives the mounts that the file lists, but no VOLUME of an image",
        affects=lambda service: bool(service.get("volumes_from")),
    ),
    # Names
    "container-name": Difference(
        "`container_name`", "container_name becomes a network alias; the swarm names containers itself"
    ),
    "numbered-name": Difference(
        "A service's command, variables or health check use a container name such as `shop-db-1` as a host name. "
        "Such names work only in a project that `up --move-in` has taken over from Docker Compose",
        "the name {name} does not resolve, as the swarm names containers itself",
        "write {service}, or {service}.1 for the first replica",
    ),
    "links": Difference(
        "A service has `links` with an alias, or has any `links` in a project that `up --move-in` has taken over "
        "from Docker Compose",
        "links become network aliases, which other services see too",
    ),
    "own-name": Difference(
        "A service without a `hostname` refers to itself by name in its command, variables or health check, as "
        "`web` does with `http://web:8080`",
        "gets the name by which it addresses itself as its hostname",
        kind=NoticeKind.OWN,
    ),
    "own-name-in-check": Difference(
        "A service's health check connects to the service itself by a name (NAME) that is not its `hostname`",
        "{name} is 127.0.0.1 in its own containers, so that the health check reaches them",
        kind=NoticeKind.OWN,
    ),
    "replica-hostname": Difference(
        "`up --move-in` has taken over a service with several replicas, whose containers had names such as "
        "`shop-web-2`",
        "gets the hostname template {hostname}, so that DNS finds each replica under its old container name",
        kind=NoticeKind.OWN,
    ),
    "replica-names": Difference(
        "`up --move-in` has taken over a service with several replicas, whose former container names (NAMES) "
        "cannot become their hostnames, for example because the service sets `hostname`",
        "each of the names {names} leads to any of its replicas",
    ),
    "virtual-ip": Difference(
        "A program needs the address of a peer's container behind the peer's name. etcd does when it checks a "
        "peer's certificate, and so do a route through the peer and protocols such as ESP. No notice is printed",
        "has a name that resolves to a virtual IP, while its containers connect from their own addresses",
        "with endpoint_mode: dnsrr under deploy, the name resolves to the containers",
        affects=_without_notice,
    ),
    "reverse-name": Difference(
        "A program looks up the name of a peer's address. No notice is printed",
        "has reverse names such as shop_db.1.ID.shop_default, and not shop-db-1.shop_default",
        affects=_without_notice,
    ),
    "dns-ttl": Difference(
        "A program caches the address of a service's name. No notice is printed",
        "has a name with a TTL of 0, and not 600 s",
        affects=_without_notice,
    ),
    "short-name": Difference(
        "A service on an [encrypted network](networks.md#encryption) looks up an external name without a dot, "
        "such as `printer`. No notice is printed",
        "finds the name only if its name server is a container on an encrypted network",
        "write the full name, or add the domain to dns_search",
        affects=_without_notice,
    ),
    # Networks
    "interfaces": Difference(
        "A program uses `eth0` or the address of its default route to talk to its peers. `up` warns only if the "
        "service's command or variables name `eth0`",
        "has its default route on eth0, which leads only to the outside, and its networks on eth1, eth2 and so on",
        "give the program the interface of its network, or the container's hostname",
        affects=_without_notice,
    ),
    "broadcast": Difference(
        "A program finds its peers by broadcast or multicast. No notice is printed",
        "reaches only the containers on its own host that way, and only through the interface of their network",
        "give the program its peers' names, or tasks.SERVICE",
        affects=_without_notice,
    ),
    "added-address": Difference(
        "A program adds an address to its interface, as keepalived does. No notice is printed",
        "is reached at that address only by the containers on its own host",
        "use the service's name, or an ipv4_address",
        affects=_without_notice,
    ),
    "mtu": Difference(
        "A program sends packets of 1500 bytes to a peer, and forbids their fragmentation. No notice is printed",
        "has an MTU of at most 1450 on its networks by default, or 1370 with encryption",
        "lower the size of the program's packets, or the MTU of its tunnel",
        affects=_without_notice,
    ),
    "bridge": Difference(
        "A network has `driver: bridge`",
        "becomes an overlay network, as a bridge cannot span hosts",
    ),
    "network-option": Difference(
        "A network's `driver_opts` have an option of the bridge driver",
        "{option} is ignored: overlay networks have no such option",
    ),
    "further-subnet": Difference(
        "A network has an IPv6 subnet, or several subnets",
        "subnet {subnet} is ignored: an overlay network has one IPv4 subnet",
    ),
    "fixed-address": Difference(
        "`ipv4_address`",
        "containers on all hosts reach the address, but a host's own programs only while the task runs there",
        "publish a port for them",
    ),
    "ignored-address": Difference(
        "An `ipv4_address`, `gateway` or `ip_range` [cannot be applied](fixed-addresses.md#in-a-compose-project)",
        "{key} is ignored: {reason}",
    ),
    "host-network": Difference(
        "`network_mode: host` or `bridge`",
        "uses the {mode} network of its own host, and other services may run elsewhere",
    ),
    "sidecar-on-host-network": Difference(
        "A service has `network_mode: service:OWNER`, and the service OWNER has `network_mode: host`",
        "uses the network of its own host, as {owner} does, which may run elsewhere",
    ),
    "unchecked-sidecar-owner": Difference(
        "A service has no `healthcheck`, and other services (its sidecars) join its network with `network_mode: "
        "service:NAME`",
        "has no healthcheck: unless its image has one, its sidecars may start before a VPN's tunnel is up",
        kind=NoticeKind.WARNING,
    ),
    # Published ports
    "port-range": Difference(
        "A range of ports is published for one container port, as in `8000-8010:80`",
        "publishes port {port}, the first of {ports}",
    ),
    "ports-without-mesh": Difference(
        "`ports` with `endpoint_mode: dnsrr` or `network_mode: bridge`",
        "ports are published only on the task's host, as the service has no virtual IP",
    ),
    "port-on-loopback": Difference(
        "A port is published on a loopback address",
        "ports on {address} answer only on the host where the task runs",
    ),
    "port-on-address": Difference(
        "A port is published on one address other than loopback, as in `192.0.2.10:8080:80`",
        "ports on {address} answer only on the host where the task runs",
        "a placement constraint must choose the host with that address",
    ),
    "port-beside-address": Difference(
        "A port is published on a single address and also on all addresses of the other IP version, as with "
        "`127.0.0.1:8080:80` and `[::]:8080:80`",
        "port {port} on {address} answers only on the host where the task runs, as it also has a single address",
    ),
    "smtp-over-ipv6": Difference(
        "TCP port 25 is published on an IPv6 address, such as `[::]`",
        "IPv6 clients of port {port} are relayed and look like local clients, which a mail server may trust",
        'publish the port on IPv4 alone, as in "0.0.0.0:{port}:{target}"',
        kind=NoticeKind.WARNING,
    ),
    "smtp-without-ipv6": Difference(
        "TCP port 25 is published without an address",
        "port {port} answers only over IPv4, as IPv6 clients would look like local clients, which a mail server "
        "may trust",
        'if yours does not, add "[::]:{port}:{target}"',
    ),
    "domain-port-without-ipv6": Difference(
        "A port without an address leads to the container's port that serves a domain. No notice is printed",
        "the port answers only over IPv4, as IPv6 clients would look like the proxy",
        "publish the port on [::] too",
        affects=_without_notice,
    ),
    "port-on-both-loopbacks": Difference(
        "A port is published on `127.0.0.1` and on `::1`", "port {port} is published on 127.0.0.1 only, not on ::1"
    ),
}

#: The declared differences between the answers of pyswarm's API and those of Docker Swarm. ``when`` names the
#: fields. They affect no Compose project, so ``up`` prints none of them.
API_DIFFERENCES: dict[str, Difference] = {
    # Every object
    "extensions": Difference(
        "`Pyswarm`",
        "This additional field holds the settings and status that only pyswarm has.",
    ),
    "newer-fields": Difference(
        "Fields of later API versions, such as `OomScoreAdj` or `EnableIPv4`",
        "pyswarm accepts and shows them with any version of Docker Engine. Docker Swarm drops them if its engine "
        "is too old to know them.",
    ),
    "unchanged-version": Difference(
        "The parameter `version` of an update request",
        "pyswarm accepts an object's earlier version number as long as the spec has not changed since, except "
        "for a job. Docker refuses an earlier version number after any update.",
    ),
    # Services
    "warnings": Difference(
        "`Warnings`", "There are more warnings, for example if no node can run a service's tasks."
    ),
    "template-defaults": Difference(
        "`Resources`, `RestartPolicy`, `Placement`",
        "They are shown even if they were not sent, and so are `Limits` and `Reservations`.",
        "With `insertDefaults=false`, `Resources` that were sent are shown as they were sent.",
    ),
    "max-attempts": Difference(
        "`RestartPolicy.MaxAttempts`",
        "It is absent if it was not sent. Docker shows 0.",
        "With `insertDefaults=true` it is 0.",
    ),
    "update-defaults": Difference(
        "`Delay` and `Monitor` of `UpdateConfig` and `RollbackConfig`",
        "If they were sent as 0 or not at all, they show their defaults, 0 and 5 seconds. Docker leaves them out.",
        "With `insertDefaults=false`, a `Monitor` that was sent as 0 or not at all is left out.",
    ),
    "job-update-config": Difference(
        "`UpdateConfig` and `RollbackConfig` of a job",
        "`insertDefaults=true` does not add them, as a job cannot have them.",
    ),
    "endpoint-mode": Difference(
        "`EndpointSpec`, `Endpoint.Spec`",
        "`Endpoint.Spec` repeats the `EndpointSpec` even if the service has no port and no virtual IP. "
        "`insertDefaults=true` adds the mode `vip` to both.",
    ),
    "file-defaults": Difference(
        "`File` of a service's secret or config",
        "An absent or empty `UID` or `GID` is `0`, and an absent `Mode` is 0444. Docker shows empty texts and 0.",
    ),
    "mount-options": Difference(
        "`BindOptions` and `Consistency` of a mount",
        "They are shown as they were sent. Docker drops some of them, and may add the propagation `rprivate`.",
    ),
    "host-network": Difference(
        "A service on the network `host`",
        "The network's `Target` is `host`, and the service has no `VirtualIPs`. Docker shows an ID in both.",
    ),
    "ingress-vip": Difference(
        "`Endpoint.VirtualIPs`",
        "A service that is attached to an overlay network has no virtual IP on `ingress`, because traffic to its "
        "published ports travels over that overlay network.",
    ),
    # Networks
    "network-empty-fields": Difference(
        "`Labels` and `Peers` of a network",
        "Without labels or peers, they are empty. Docker shows `null` for the labels, and leaves out the peers.",
    ),
    "auxiliary-addresses": Difference(
        "`AuxiliaryAddresses` of a network", "They are shown as they were sent. Docker drops them."
    ),
    "ingress-members": Difference(
        "`Containers` and `Peers` of the network `ingress`",
        "They list only tasks and their nodes. Docker adds `ingress-sbox` and every node.",
    ),
    "node-membership": Difference(
        "The filter `membership` of the list of nodes",
        "Every node is `accepted`. In Docker, a node counts as `pending` once it has been updated.",
    ),
}
