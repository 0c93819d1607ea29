"""Translates a project's secrets and configs, and the references to them. Pure."""

from collections.abc import Mapping

from pyswarm.cli.composefile.cluster.values import check_at, picked
from pyswarm.cli.composefile.merge import Config
from pyswarm.common.docker.object_names import check_file_name

KINDS = ("secrets", "configs")


def references(service: Config) -> Config:
    """``secrets`` and ``configs`` of a service."""
    return {
        kind: [{**one, "mode": int(one["mode"], 8)} if "mode" in one else one for one in given]
        for kind, given in picked(service, KINDS).items()
    }


def objects(kind: str, model: Config, environment: Mapping[str, str]) -> dict[str, Config]:
    """The secrets or configs that services use. Those of builds stay out of the swarm. Raises InvalidValue."""
    used = {one["source"] for service in model["services"].values() for one in service.get(kind, [])}
    return {
        key: _object(kind, key, given, environment) for key, given in model.get(kind, {}).items() if key in used
    }


def _object(kind: str, key: str, given: Config, environment: Mapping[str, str]) -> Config:
    if given.get("external"):
        return picked(given, ("name", "external"))
    check_at(check_file_name, given["name"], kind, key, "name")
    found = picked(given, ("name", "labels", "template_driver"))
    if given.get("file"):
        return {**found, "file": given["file"]}
    text = environment.get(given["environment"], "") if "environment" in given else given.get("content", "")
    return {**found, "content": text.encode(errors="surrogateescape")}
