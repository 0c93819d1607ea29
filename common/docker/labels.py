"""Labels that several parts of pyswarm know, and how labels are matched against filters. Pure."""

from collections.abc import Mapping

MAX_LABEL_VALUE_CHARS = 8_192

#: On the objects of a stack, such as its services and networks, with the stack's name.
STACK_LABEL = "com.docker.stack.namespace"
#: On a service of a stack or project: its image as the file names it.
IMAGE_LABEL = "com.docker.stack.image"
#: The label with a path's stacks, as a JSON list. Paths do not get ``STACK_LABEL``, by which clients find the
#: volumes that ``down -v`` removes.
STACKS_LABEL = "com.pyswarm.stacks"
#: On the replaced data of a path: the paths inside it that the restore has left in place, and that this data
#: therefore lacks, as a JSON list of relative paths.
SPARED_LABEL = "com.pyswarm.spared"
#: On a service of a Compose project: the constraint that ``compose up`` has added for its data.
HOST_LABEL = "pyswarm.compose.host"
#: On a service that has moved in from Docker Compose: the ID of the node on which clients expect its ports.
PORT_HOST_LABEL = "pyswarm.compose.port-host"
#: On a service: the ports that its Compose file publishes only on ``0.0.0.0``, and those only on ``[::]``.
IPV4_ONLY_LABEL = "pyswarm.compose.ipv4-only"
IPV6_ONLY_LABEL = "pyswarm.compose.ipv6-only"
#: On a service: the ports that its Compose file publishes on ``[::]`` and over IPv4 too.
DUAL_STACK_LABEL = "pyswarm.compose.dual-stack"
#: On a container of a Compose project: with the value ``cache``, the data in its image's volumes is removed with
#: the container.
IMAGE_VOLUMES_LABEL = "pyswarm.image-volumes"
#: On a volume that was made for a ``VOLUME`` of an image, and on its mount in a task: its path.
IMAGE_VOLUME_LABEL = "pyswarm.compose.image-volume"
#: On a container of a Compose project: what has become of the data at certain paths, such as those that its image
#: no longer uses.
MOVED_VOLUMES_LABEL = "pyswarm.compose.moved-volumes"
#: On the named volumes that pyswarm has created on an engine.
VOLUME_LABEL = "com.pyswarm.volume"
#: On a volume: the ID of the restore or of the move that has created it. By these labels, a repeated or failed
#: operation tells its own volume from another volume of the same name.
RESTORE_LABEL = "com.pyswarm.restore"
MOVE_LABEL = "com.pyswarm.move"
#: On each service that ``compose up`` has made, with the project's name.
PROJECT_LABEL = "pyswarm.compose.project"
#: On a service that ``compose up`` has taken over from a stack: the restart condition that it had there, and keeps
#: while its file names none.
KEPT_RESTART_LABEL = "pyswarm.compose.kept-restart"
#: On a service, as ``true`` or ``false``: whether the tasks of its stack reach its starting tasks while it has no
#: healthy task. The default is true for a service of a Compose project.
REACH_STARTING_LABEL = "pyswarm.network.reach-starting"
#: With the name of a project that has moved in from Docker Compose: on the config that records how, on the
#: services that a client has made by that record, and on networks that the move has created.
MOVED_IN_LABEL = "pyswarm.compose.moved-in"
#: On a service of a project, with the value ``AUTO``: its Compose file has an ``update_config`` or a
#: ``rollback_config``, but no ``order`` in it.
UPDATE_ORDER_LABEL = "pyswarm.compose.update-order"
ROLLBACK_ORDER_LABEL = "pyswarm.compose.rollback-order"
AUTO = "auto"
#: On a service of a project: its ``expose``, separated by commas.
EXPOSE_LABEL = "pyswarm.compose.expose"
#: On a service of a project whose network namespace others use.
HAS_SIDECARS_LABEL = "pyswarm.compose.has-sidecars"
#: On a service of a project: its fixed addresses that no setting in the files refers to, separated by commas.
UNNEEDED_ADDRESSES_LABEL = "pyswarm.compose.unneeded-addresses"
#: On a service that runs a registry's image in place of the image that its project builds.
PULLED_LABEL = "pyswarm.compose.pulled"
#: On the config with the digests of a project's image tags that no service holds.
IMAGE_RECORD_LABEL = "pyswarm.compose.images"
#: On the services of ``compose run``, with the key of the service that they are made from. The copies of secrets
#: and configs that such a run makes have this label too.
ONE_OFF_LABEL = "pyswarm.compose.oneoff"
#: On a service that the scheduler swarm-cronjob runs, and while that scheduler suspends the service's schedule.
CRONJOB_ENABLE_LABEL = "swarm.cronjob.enable"
CRONJOB_SCALEDOWN_LABEL = "swarm.cronjob.scaledown"
#: On a job: the cron expression of its runs, and the time zone of that.
SCHEDULE_LABEL = "pyswarm.schedule"
SCHEDULE_TIMEZONE_LABEL = "pyswarm.schedule.timezone"
SCHEDULE_LABELS = (SCHEDULE_LABEL, SCHEDULE_TIMEZONE_LABEL)
#: On a service or its containers: the command that has to succeed in its copy during a restore drill.
DRILL_CHECK_LABEL = "pyswarm.drill.check"
#: On a service or its containers: the interval of its project's drills, or 0 for none.
DRILL_EVERY_LABEL = "pyswarm.drill.every"
#: On a service or its containers: with the value ``true``, drills restore its data, but start no copy of it.
DRILL_SKIP_LABEL = "pyswarm.drill.skip"
#: On a service or its containers: with the value ``true``, its project's scheduled drills rehearse newer images.
#: The operation of a rehearsal has this label too.
DRILL_PULL_LABEL = "pyswarm.drill.pull"
#: On a service or its containers: with the value ``true``, a known database on a file server is replaced as soon
#: as its node is down, although its task may still run there.
AUTO_FAILOVER_LABEL = "pyswarm.database.auto-failover"
#: On a service or its containers: with the value ``false``, its tag is not checked for a newer image.
IMAGE_CHECK_LABEL = "pyswarm.image.check"
#: On a task's container. It tells pyswarm's containers from those of Docker Swarm, which have the following labels
#: too.
OURS_LABEL = "com.pyswarm.task"
#: On a task's container: the task's ID, its service's ID and name, and the container's own name.
TASK_ID_LABEL = "com.docker.swarm.task.id"
NODE_ID_LABEL = "com.docker.swarm.node.id"
SERVICE_ID_LABEL = "com.docker.swarm.service.id"
SERVICE_NAME_LABEL = "com.docker.swarm.service.name"
TASK_NAME_LABEL = "com.docker.swarm.task.name"
#: On the bridge that the engine has for a network of the cluster, with the network's id.
NETWORK_LABEL = "com.pyswarm.network.id"
#: On the network through which containers leave the host.
EGRESS_LABEL = "com.pyswarm.egress"
#: On a node: the addresses at which clients reach it, separated by commas.
PUBLIC_ADDR_LABEL = "pyswarm.public-addr"
#: When ``false``, a node is kept out of the records of DNS zones, while its proxy goes on.
DNS_LABEL = "pyswarm.dns"
#: On a node: the SSH destination with which it was added or last upgraded.
SSH_LABEL = "pyswarm.ssh"
#: On a node during ``node reboot``: the availability and drain order that it gets back.
REBOOT_LABEL = "pyswarm.reboot"
#: On a service or its containers: its domains as ``NAME[:PORT][/PATH]``, separated by commas.
DOMAIN_LABEL = "pyswarm.domain"
#: The port on which the tasks of such a service serve HTTP.
DOMAIN_PORT_LABEL = "pyswarm.domain.port"
#: The name of a secret with the user's own certificate chain and key for its domains.
DOMAIN_CERTIFICATE_LABEL = "pyswarm.domain.certificate"
#: Further domain names, which redirect to the service's first domain.
DOMAIN_REDIRECT_LABEL = "pyswarm.domain.redirect"
#: The name of a secret in htpasswd format with the users who may log in.
DOMAIN_AUTH_LABEL = "pyswarm.domain.auth"
#: The networks of the clients that are served.
DOMAIN_ALLOW_LABEL = "pyswarm.domain.allow"
#: ``true`` keeps each client on one task.
DOMAIN_STICKY_LABEL = "pyswarm.domain.sticky"
#: How long a task may be silent.
DOMAIN_TIMEOUT_LABEL = "pyswarm.domain.timeout"
#: What the tasks speak: ``http`` or ``h2c``.
DOMAIN_PROTOCOL_LABEL = "pyswarm.domain.protocol"
#: ``ignore`` says that responses with a 5xx status are intended, so they cause no warning and fail no canary.
DOMAIN_ERRORS_LABEL = "pyswarm.domain.errors"
#: On a service or its containers: the networks of the clients that reach its published ports.
PORTS_ALLOW_LABEL = "pyswarm.ports.allow"
DOMAIN_LABELS = (
    *(DOMAIN_LABEL, DOMAIN_PORT_LABEL, DOMAIN_CERTIFICATE_LABEL, DOMAIN_REDIRECT_LABEL, DOMAIN_AUTH_LABEL),
    *(DOMAIN_ALLOW_LABEL, DOMAIN_STICKY_LABEL, DOMAIN_TIMEOUT_LABEL, DOMAIN_PROTOCOL_LABEL, DOMAIN_ERRORS_LABEL),
)
#: The labels whose value is the name of a secret.
DOMAIN_SECRET_LABELS = (DOMAIN_CERTIFICATE_LABEL, DOMAIN_AUTH_LABEL)
#: The labels that restrict access. A service that has them must never be served without them.
PROTECTION_LABELS = (DOMAIN_AUTH_LABEL, DOMAIN_ALLOW_LABEL)


def has_label(labels: Mapping[str, str], wanted: str) -> bool:
    """Returns whether ``labels`` match a filter of the form ``KEY`` or ``KEY=VALUE``."""
    key, has_value, value = wanted.partition("=")
    return key in labels and (not has_value or labels[key] == value)


#: On the volume of a project's writable directory or file: that path, in a form such as ``./data``.
SOURCE_LABEL = "pyswarm.compose.source"
#: On a swarm that has taken over a Docker Swarm: the last day on which that can be undone, such as ``2030-01-31``.
UNDO_UNTIL_LABEL = "pyswarm.move-in.undo-until"
