"""What a Compose project says about its hosts' paths, and the records of its move and of its deployments."""

import json
import os
from contextlib import suppress
from functools import cache
from typing import Any

import msgspec

from fuzz.recorded import VERSIONS, recorded_store
from fuzz.target import Target, objects, scratch
from pyswarm.cli.composefile.cluster.translate import translate
from pyswarm.cli.composefile.project.load import load_project
from pyswarm.cli.composefile.project.model import Project, ProjectOptions
from pyswarm.cli.deploy.move_in.record import decode_move, with_record
from pyswarm.cli.shared.errors import CliError
from pyswarm.common.decoding import UNREADABLE_DATA
from pyswarm.common.docker.labels import MOVED_IN_LABEL
from pyswarm.common.docker.recorded_paths import PathUse, decode_paths, encode_paths
from pyswarm.common.errors import InvalidArgument, PyswarmError
from pyswarm.common.types import Volume, VolumeSpec
from pyswarm.common.types.deployment import Deployment, ServiceStep
from pyswarm.manager.consensus.state import entry
from pyswarm.manager.consensus.state.machine import Machine
from pyswarm.manager.control.validate.specs import check_service
from pyswarm.manager.resources.volume_records.paths import recordable, with_path_options
from pyswarm.manager.tasks.deployments.history import expired, history_of, rollback_target
from pyswarm.manager.tasks.deployments.rollback import plan_rollback, to_store

#: The recorded release whose project has moved in and has a history.
RELEASE, PROJECT = "0.5", "blog"
MOUNTS = ["/srv/config:/config", "/srv/fonts:/fonts:ro", "/srv/cache:/cache", "./data:/data", "/anonymous"]
PATH_LABELS = {
    "pyswarm.path./config": "backup-every=6h backup-keep=3d,2w backup-max-pause=30s backup-to=offsite",
    "pyswarm.path./fonts": "include",
    "pyswarm.path./cache": "cache=true",
    "pyswarm.path./data": "exclude",
}
RECORDED_PATHS = {
    "/srv/config": PathUse(options={"backup-every": "6h", "backup-keep": "3d"}),
    "/srv/fonts": PathUse(is_written=False),
    "/mnt/media": PathUse(share="nas:/media"),
}
MOVE: dict[str, Any] = {
    "node_id": "n1",
    "containers": [],
    "bridges": [{"Name": "blog_default", "Driver": "bridge"}],
    "paths": {"./data": "/srv/blog/data", "~/.cache": "/root/.cache"},
    "volumes": {"db": {"/anonymous": "a" * 64}},
    "socket_users": ["db"],
    "live_paths": ["/srv/blog/data"],
    "copied_paths": {"./site": "/srv/blog/site"},
    "directory": "/srv/blog",
    "aliases": {"db": {"blog_default": ["blog-db-1", "blog-db-2", "db-1"]}},
    "settings": {"proxies": {"db": {"HTTP_PROXY": "http://proxy"}}, "images": {"db": "blog_db"}},
}


def _project(labels: Any) -> Project:
    path = scratch(os.getpid())
    path.write_text(json.dumps({"services": {"db": {"image": "busybox", "volumes": MOUNTS, "labels": labels}}}))
    return load_project(ProjectOptions(files=(str(path),), name=PROJECT), {"HOME": "/root"})


@cache
def _unlabelled_project() -> Project:
    return _project({})


def read_path_labels(data: bytes) -> None:
    """Translates a Compose file whose service has these labels."""
    try:
        labels = json.loads(data)
    except (ValueError, RecursionError):
        labels = {"pyswarm.path./config": data.decode(errors="replace")}
    json.dumps(translate(_project(labels)).stack.services)


def read_recorded_paths(data: bytes) -> None:
    """Reads the label in which a service names its paths, as managers do. Any operator can set the label."""
    label = data.decode(errors="replace")
    uses = decode_paths(label)
    assert decode_paths(encode_paths(uses)) == uses
    for path, use in recordable(label).items():
        with suppress(InvalidArgument):
            record = with_path_options(Machine().view, Volume(id="v", spec=VolumeSpec(name=path)), use.options)
            entry.encode_object(record)


def moves() -> list[bytes]:
    """Returns the records of moves that releases have stored, and a record with paths and anonymous volumes."""
    found = [json.dumps(MOVE).encode()]
    for version in VERSIONS:
        for config in recorded_store(version).view.configs.values():
            if MOVED_IN_LABEL in config.spec.labels:
                found.append(config.spec.data)
    assert len(found) > 1, "no release has recorded a move"
    return found


def read_move(data: bytes) -> None:
    """Translates a project with its data where the record of its move says."""
    move = decode_move(data, "blog_moved-in", PROJECT)
    json.dumps(translate(with_record(_unlabelled_project(), move)).stack.services)


def deployments() -> list[bytes]:
    """Returns the recorded deployments of the project."""
    return [bytes(entry.encode_object(found)) for found in history_of(recorded_store(RELEASE).view, PROJECT)]


def roll_back(data: bytes) -> None:
    """Puts a deployment into the recorded store, and plans the rollbacks to it with and without the data."""
    try:
        deployment = msgspec.msgpack.decode(data, type=Deployment)
    except UNREADABLE_DATA:
        return  # the target "entry" checks how the store refuses it
    # The leader records only the specs of services that it has accepted.
    for spec in deployment.spec.services:
        check_service(to_store(recorded_store(RELEASE).view, ServiceStep(wanted=spec)))
    tables = {kind: table.copy() for kind, table in recorded_store(RELEASE).view.tables.items()}
    tables["deployment"][deployment.id] = deployment
    machine = Machine()
    machine.restore(b"".join(entry.snapshot_pieces(1, tables, (), entry.SCHEMA)), 1)
    history = history_of(machine.view, PROJECT)
    rollback_target(history)
    expired(history)
    for with_data in (False, True):
        for step in plan_rollback(machine.view, PROJECT, deployment.number, with_data=with_data).services:
            to_store(machine.view, step)


TARGETS: dict[str, Target] = {
    "path-labels": Target(read_path_labels, objects(PATH_LABELS), (CliError,), "json", share=1),
    "recorded-paths": Target(read_recorded_paths, lambda: [encode_paths(RECORDED_PATHS).encode()], (), "json"),
    "move": Target(read_move, moves, (CliError,), "json", share=1),
    "deployment": Target(roll_back, deployments, (PyswarmError,), "msgpack", share=1),
}
