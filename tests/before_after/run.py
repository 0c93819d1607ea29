"""``make test-project DIR=PATH``: compares a Compose project before moving in, in the swarm and after moving out.

The project's files are copied unchanged, and each image that the lab's server lacks gets a stand-in. The exit code
is 1 if the plan of the move has not listed a difference.
"""

import argparse
import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
sys.path[:0] = [str(ROOT / "tests"), str(ROOT / "deploy")]

from support.before_after.round_trip import round_trip  # noqa: E402
from support.before_after.stand_ins import import_stand_ins  # noqa: E402
from support.cluster import Cluster  # noqa: E402
from support.compose_server import SERVER, ComposeServer  # noqa: E402
from support.lab import Lab  # noqa: E402

from pyswarm.cli.composefile.project.load import load_project  # noqa: E402
from pyswarm.cli.composefile.project.model import Project, ProjectOptions  # noqa: E402

HOSTS = 3


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("directory", type=Path, help="the project's directory")
    parser.add_argument("--compose-1", action="store_true", help="use Debian 12's Docker Compose 1.29")
    parser.add_argument("--keep-live", action="append", default=[], metavar="PATH", help="passed on to the move")
    parser.add_argument(
        "--lab",
        metavar="NAME",
        help=f"use this lab, whose {HOSTS} hosts are a swarm with the manager h1. The project is left running "
        f"with Docker Compose in /srv on {SERVER}. $PYSWARM_LAB_PREFIX is put before the name",
    )
    return parser.parse_args()


def paths_of_this_machine(project: Project) -> Iterator[str]:
    """Yields the paths that the project would create or change outside the lab, whose hosts have only their own
    /srv."""
    sources = []
    for service in project.model["services"].values():
        for mount in service.get("volumes", ()):
            if mount["type"] == "bind" and not (mount.get("read_only") and os.path.exists(mount["source"])):
                sources.append(mount["source"])
    for volume in project.model.get("volumes", {}).values():
        if "bind" in volume.get("driver_opts", {}).get("o", ""):
            sources.append(volume["driver_opts"]["device"])
    for source in sources:
        if not any(Path(source).is_relative_to(inside) for inside in ("/srv", project.directory)):
            yield source


def main() -> int:
    """Prints the plan and all differences."""
    arguments = parse_arguments()
    directory = arguments.directory.resolve()
    project = load_project(ProjectOptions(directory=str(directory)), os.environ)
    if outside := sorted(set(paths_of_this_machine(project))):
        print(f"The project would change {', '.join(outside)} on this machine: set its variables to paths in /srv")
        return 2
    with ExitStack() as stack:
        if arguments.lab:
            cluster = Cluster(Lab(arguments.lab), HOSTS, managers=1)
        else:
            cluster = stack.enter_context(Cluster.on_a_new_lab("proj", HOSTS, managers=1))
        copy = Path(stack.enter_context(tempfile.TemporaryDirectory()), project.name)
        server = ComposeServer(cluster, project.name, copy, uses_compose_1=arguments.compose_1)
        for target in (server.directory, copy):
            shutil.copytree(directory, target, symlinks=True)
        separator = "_" if arguments.compose_1 else "-"
        images = {
            key: service.get("image") or f"{project.name}{separator}{key}".lower()
            for key, service in project.model["services"].items()
        }
        import_stand_ins(cluster.lab, SERVER, project, images)
        server.docker_up("--no-build")
        trip = round_trip(server, *(f"--keep-live={path}" for path in arguments.keep_live))
    print(trip.plan, f"{len(trip.before)} observations.", sep="\n")
    for stage, differences in (("moving in", trip.moved_in), ("moving out", trip.moved_out)):
        print(f"{len(differences)} differences after {stage}:", *differences, sep="\n  ")
    print(f"{len(trip.unlisted)} of them were not listed.", *trip.unlisted, sep="\n  ")
    return 1 if trip.unlisted else 0


if __name__ == "__main__":
    sys.exit(main())
