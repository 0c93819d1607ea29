"""The command ``pyswarm service cp``, which copies files between the containers of tasks and the local machine."""

import os
import posixpath
import sys
from collections.abc import Callable
from functools import partial
from urllib.parse import quote

import click

from pyswarm.cli.api.client import Client
from pyswarm.cli.parsing.base import command, pass_client
from pyswarm.cli.shared.errors import CliError, UsageError
from pyswarm.cli.shared.output import fail_with, warn
from pyswarm.cli.tasks.container import archives as files
from pyswarm.cli.tasks.running import RunningTask, ask_each, running_tasks


@command(
    "cp",
    "pyswarm service cp web.1:/var/log/app.log .\n"
    "pyswarm service cp ./site web:/usr/share/nginx    # into every task\n"
    "pyswarm service cp web.1:/etc - | tar t",
)
@click.argument("source", metavar="SOURCE")
@click.argument("target", metavar="TARGET")
@click.option("-a", "--archive", "keep_owner", is_flag=True, help="Archive mode (copy all uid/gid information)")
@pass_client
def cp(client: Client, source: str, target: str, keep_owner: bool) -> None:
    """Copy files or directories between tasks and this host.

    One argument is SERVICE:PATH or TASK:PATH. The other is a local path, or "-" for a tar archive on STDIN or
    STDOUT.
    """
    source_ref, source_path = parse_place(source)
    target_ref, target_path = parse_place(target)
    if source_ref and target_ref:
        raise UsageError("copying between tasks is not supported: copy to this host first")
    if source_ref:
        task, *others = running_tasks(client, source_ref)
        if others:
            count = len(others) + 1
            raise CliError(
                f"service {source_ref} has {count} running tasks; name one, such as {task.name}:{source_path}"
            )
        copy_out(client, task, source_path, target_path, keep_owner=keep_owner)
    elif target_ref:
        tasks = running_tasks(client, target_ref)
        if source_path == "-" and len(tasks) > 1:
            raise CliError(
                f"STDIN can be copied into one task only; name one, such as {tasks[0].name}:{target_path}"
            )
        copy_into(client, source_path, tasks, target_path, keep_owner=keep_owner)
    else:
        raise UsageError("must specify at least one task source: SERVICE:PATH or TASK:PATH")


def parse_place(text: str) -> tuple[str, str]:
    """Splits an argument of ``cp`` into a service or task and a path. The first is empty for a local path. As with
    docker, a local path that has a colon must begin with ``/`` or ``.``.
    """
    ref, colon, path = text.partition(":")
    if not colon or text.startswith(("/", ".")):
        return "", text
    if not path:
        raise UsageError(f"the path after '{ref}:' is missing")
    return ref, path


def copy_out(
    client: Client, task: RunningTask, path: str, target: str, *, keep_owner: bool, follow_link: bool = False
) -> None:
    """Copies a path from a task's container to ``target`` on this host, or for ``-`` to standard output as a tar
    archive. With ``follow_link``, what a symbolic link points to is copied in place of the link; if ``target`` is
    an existing directory, the copy there gets the link's name.
    """
    name, content_only = files.split_name(path)
    paths = files.ContainerPaths(client, task)
    if follow_link and not content_only:
        path = paths.resolved(path)
        if target != "-" and os.path.isdir(target) and name != files.split_name(path)[0]:
            target = os.path.join(target, name)
    _check_source(files.tmpfs_mounts(client, task), paths, path)
    reply = files.archive(client, task, path.removesuffix("/.") or "/")
    if target != "-":
        files.unpack(client, reply, target, content_only=content_only, keep_owner=keep_owner)
        return
    while data := client.received(reply.read_some):
        sys.stdout.buffer.write(data)


def _check_source(mounts: files.TmpfsMounts, paths: files.ContainerPaths, path: str) -> None:
    """Raises CliError if the path to copy is on a tmpfs of the container, where the engine cannot read it;
    ``/dev``, ``/proc`` and ``/sys`` count as such. Warns of each tmpfs that the service mounts below the path,
    whose files are not copied.
    """
    # A link at the end of the path is copied as a link.
    parent, name = posixpath.split(path)
    real = posixpath.normpath(posixpath.join(paths.resolved(parent), name))
    mounts.check_read(real)
    warn(
        None, [f"{mount} is a file system in memory, so its files are not copied" for mount in mounts.below(real)]
    )


def copy_into(
    client: Client,
    source: str,
    tasks: list[RunningTask],
    target: str,
    *,
    keep_owner: bool,
    follow_link: bool = False,
) -> None:
    """Copies a local path into the containers of the tasks. The source ``-`` is a tar archive on standard input,
    which can be read for one task only.
    """
    link_name = ""
    if follow_link and os.path.islink(source):
        source, link_name = os.path.realpath(source), os.path.basename(source)
    if source != "-" and not os.path.lexists(source):
        raise CliError(f"no such file or directory: {source}")

    def copy(task_client: Client, task: RunningTask) -> None:
        paths, mounts = files.ContainerPaths(task_client, task), files.tmpfs_mounts(task_client, task)
        # This is checked first, as the engine would report a directory on a tmpfs as missing.
        mounts.check_write(paths.resolved(target))
        if source == "-":
            if not paths.is_folder(target):
                raise CliError(f"an archive needs a directory to be unpacked in: {target}")
            destination = files.Target(target, "")
        else:
            _, content_only = files.split_name(source)
            destination = files.target_of(target, paths.is_folder, os.path.isdir(source), content_only)
            destination = destination._replace(name=destination.name or link_name)
        directory = paths.resolved(destination.folder)

        def check(name: str) -> None:
            mounts.check_write(posixpath.join(directory, name))

        def write(send: Callable[[bytes], None]) -> None:
            if source == "-":
                files.relay(partial(os.read, 0), send, check)
            else:
                files.pack(source, destination, send, keep_owner=keep_owner, check=check)

        query = {"path": destination.folder, "noOverwriteDirNonDir": "true"}
        task_client.upload(f"/containers/{quote(task.container)}/archive", query, write)

    _, errors = ask_each(client, tasks, copy)
    fail_with(errors)
