"""Measures how an image that one host has gets to the other hosts, beside their pulls from a registry."""

import os
import tempfile
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from storebench.figures import timed
from support import image_registry
from support.lab import Lab

from servicebench.operations import IMAGE
from servicebench.turn import Turn

_SIZES_BYTES = {"1 MB": 1_000_000, "200 MB": 200_000_000}


def bench_images(turn: Turn) -> None:
    """Times ``pyswarm image push`` of the worker's new image. As the peer, the worker pushes such an image to a
    registry, and the other hosts then pull it side by side. Each host's registry is on its loopback address.
    """
    if turn.system != "pyswarm":
        return
    lab, (*others, source) = turn.cluster.lab, turn.cluster.hosts
    with (
        tempfile.TemporaryDirectory() as folder,
        image_registry.image_registries(lab, turn.cluster.hosts, Path(folder)),
    ):
        login = image_registry.client_folder(Path(folder, "login"), image_registry.PASSWORD)
        # The hosts have the base image, and so should the registry. The request starts an unused gateway.
        lab.docker(source, "tag", IMAGE, base := f"{image_registry.ADDRESS}/new:base")
        lab.docker(source, "--config", login, "push", base)
        lab.docker(source, "rmi", base)
        turn.cluster.get("/_ping", "h1")
        for size, size_bytes in _SIZES_BYTES.items():
            what = f"An image with a new layer of {size} reaches {len(others)} hosts"
            pushed, pulled = f"new:{size_bytes}", f"{image_registry.ADDRESS}/new:{size_bytes}"
            _make_image(lab, source, pushed, size_bytes)
            turn.add(what, timed(partial(lab.sh, "h1", "pyswarm", "image", "push", "-q", pushed)), "s")
            _make_image(lab, source, pulled, size_bytes)
            push_s = timed(partial(lab.docker, source, "--config", login, "push", pulled))
            pull_s = timed(partial(_pull, lab, others, pulled, login))
            turn.table.add(what, "pull", pull_s, "s")
            turn.table.add(what, "push and pull", push_s + pull_s, "s")
            for host in turn.cluster.hosts:
                lab.docker(host, "rmi", pushed, pulled)


def _make_image(lab: Lab, host: str, name: str, size_bytes: int) -> None:
    """Gives a host an image with a new layer, whose content cannot be compressed."""
    file = lab.datadir / "layer"
    file.write_bytes(os.urandom(size_bytes))
    lab.docker(host, "create", "--name", "making", IMAGE, "true")
    lab.docker(host, "cp", str(file), "making:/layer")
    lab.docker(host, "commit", "making", name)
    lab.docker(host, "rm", "making")
    file.unlink()


def _pull(lab: Lab, hosts: Sequence[str], name: str, login: str) -> None:
    """Pulls an image on all hosts at the same time. ``login`` is the folder with the client's credentials."""
    pulls = [
        lab.popen(host, "docker", "--config", login, "-H", f"unix://{lab.engine(host)}", "pull", name)
        for host in hosts
    ]
    for pull in pulls:
        output, _ = pull.communicate()
        if pull.returncode:
            raise SystemExit(output)
