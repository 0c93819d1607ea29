"""Declares the option ``--image-check-every``, and has the swarm check its tags for newer images."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.specs.backups import INTERVAL, interval_text
from pyswarm.common.text import abridged

if TYPE_CHECKING:
    from pyswarm.cli.api.types.objects import SwarmSpec

OUTDATED_PATH = "/pyswarm/images/outdated"

image_check_option = click.option(
    "--image-check-every", type=INTERVAL, help="Check the services' tags for newer images, such as 1d (0: never)"
)


def apply_image_check_interval(spec: SwarmSpec, every_s: int | None) -> None:
    """Sets the interval of image checks in a swarm's spec, in place. Does nothing for None."""
    if every_s is not None:
        spec["Pyswarm"] = {**spec.get("Pyswarm", {}), "ImageCheckEvery": every_s}


def image_check_lines(spec: SwarmSpec) -> list[str]:
    """Returns the line of ``pyswarm info`` for the image checks, or no line if they are off."""
    every_s = (spec.get("Pyswarm") or {}).get("ImageCheckEvery")
    return [f" Image Checks: every {interval_text(every_s)}"] if every_s else []


def check_images(client: Client, project: str = "") -> Any:
    """Has the swarm ask the registries for the tags of all services, or of one project. Returns the answer with
    the outdated ``Images`` and the ``Unchecked`` tags.
    """
    answer = client.post(OUTDATED_PATH, None, project=project)
    while answer["Resume"]:
        answer = client.post(OUTDATED_PATH, None, project=project, resume=answer["Resume"])
    return answer


def unchecked_lines(answer: Any) -> list[str]:
    """Returns a line for each tag that could not be checked, with the reason."""
    return [
        f"cannot check {unchecked['Tag']} of {abridged(unchecked['Services'])}: {unchecked['Reason']}"
        for unchecked in answer["Unchecked"]
    ]


def left_out_lines(answer: Any) -> list[str]:
    """Returns a line for each tag whose services are not checked at all, with the reason."""
    return [
        f"Left out {left['Tag']} of {', '.join(left['Services'])}: {left['Reason']}"
        for left in answer.get("LeftOut", ())
    ]
