"""The command ``pyswarm compose pull``, which looks up the newest digests of a project's images for the next
``up``.
"""

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.api.stack_objects import listed
from pyswarm.cli.commands.compose.project import current_project
from pyswarm.cli.commands.compose.targets import services_argument
from pyswarm.cli.composefile.convert.names import service_name
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import DaemonError
from pyswarm.cli.shared.output import fail_with, note, warn
from pyswarm.cli.specs.registry_auth import registry_auth
from pyswarm.common.docker.image import with_tag


@command("pull", "pyswarm compose pull && pyswarm compose up\npyswarm compose pull --include-deps web")
@services_argument
@click.option("--ignore-buildable", is_flag=True, help="Skip all images that the project can build")
@click.option("--ignore-pull-failures", is_flag=True, help="Go on if an image cannot be found, and exit with 0")
@click.option("--include-deps", is_flag=True, help="Also pull the services that these depend on")
@click.option("--parallel/--no-parallel", hidden=True, expose_value=False)
@click.option("--policy", type=click.Choice(["missing", "always"]), help="Replaces the services' pull_policy")
@click.option("-q", "--quiet", is_flag=True, help="Print no progress")
@click.option("--with-registry-auth", is_flag=True, help="Ask with your registry credentials, not the swarm's")
@pass_client
def pull(
    client: Client,
    services: tuple[str, ...],
    ignore_buildable: bool,
    ignore_pull_failures: bool,
    include_deps: bool,
    policy: str | None,
    quiet: bool,
    with_registry_auth: bool,
) -> None:
    """Ask the registries for the newest version of each image. The next 'up' deploys these versions, and each
    host then downloads what its tasks need. An image that the project builds is skipped, unless its service
    runs the registry's image already. 'up --no-build' then deploys the newest version."""
    from pyswarm.cli.deploy.builds.pulling import runs_registry_image
    from pyswarm.cli.deploy.current.image_record import load_images
    from pyswarm.cli.deploy.move_in.record import moved_project
    from pyswarm.cli.deploy.planning.images import TagImage, held_images, record_pulls

    project = moved_project(client, current_project(services))
    deployed = {service["Spec"]["Name"]: service for service in listed(client, "services", project.name)}
    known_tags = {image.tag for image in held_images(deployed.values()).values()}.union(
        entry.tag for entry in load_images(client, project.name)
    )
    built = {with_tag(project.image_of(key)) for key, given in project.all_services.items() if "build" in given}
    images = {
        key: with_tag(project.image_of(key))
        for key in (services if services and not include_deps else project.model["services"])
    }
    skip_reasons = {}
    for key, image in images.items():
        given = project.model["services"][key]
        if image in built and (ignore_buildable or not runs_registry_image(project, deployed, image)):
            has_advice = "image" in given and not ignore_buildable
            advice = "; 'up --no-build --pull always' takes the registry's" if has_advice else ""
            skip_reasons[key] = f"Image can be built{advice}"
        else:
            rule = policy or given.get("pull_policy", "")
            skip_reasons[key] = _skip_reason(image, rule, is_known=image in known_tags)
    # All services of a tag follow its pull, whatever their own pull policy is.
    pulled_tags = {image for key, image in images.items() if not skip_reasons[key]}
    say = (lambda _line: None) if quiet else note
    found: dict[str, str] = {}
    errors: dict[str, str] = {}
    for key, image in images.items():
        if image not in pulled_tags:
            say(f" Image {image} Skipped {skip_reasons[key]}")
            continue
        if image not in found and image not in errors:
            say(f" Image {image} Pulling ")
            auth = registry_auth(image) if with_registry_auth else ""
            try:
                answer = client.request("GET", f"/distribution/{image}/json", registry_auth=auth)
            except DaemonError as exc:
                errors[image] = f"cannot pull {image}: {exc}"
            else:
                found[image] = f"{image}@{answer['Descriptor']['digest']}"
                say(f" Image {image} Pulled " + ("for 'up --no-build'" if image in built else ""))
    if found:
        named = [service_name(project.name, key) for key in images if not skip_reasons[key]]
        record_pulls(client, project, (TagImage(tag, name) for tag, name in found.items()), named)
    if ignore_pull_failures:
        warn(None, list(errors.values()))
    else:
        fail_with([f"Error: {error}" for error in errors.values()])


def _skip_reason(image: str, rule: str, *, is_known: bool) -> str:
    """Returns why an image is not pulled, as the words that follow "Skipped" in the output; empty if the image is
    pulled. ``rule`` is the pull policy, and ``is_known`` says that the project has an image for the tag.
    """
    if rule == "build":
        return "Image can be built"
    if "@" in image:
        return "Image is pinned to a digest"
    if rule == "never":
        return "Pull policy is never"
    # As with Compose, "latest" always counts as missing.
    is_present = rule in ("missing", "if_not_present") and is_known and not image.endswith(":latest")
    return "Image is already present" if is_present else ""
