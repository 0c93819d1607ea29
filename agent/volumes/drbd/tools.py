"""Runs the programs of drbd-utils to read and change this host's DRBD resources.

Resources are configured with ``drbdsetup``, and named in no file that ``drbdadm all`` or ``drbd.service`` reads.
"""

import re
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

from pyswarm.agent.volumes.drbd.events import Resource, resource_in, resource_name
from pyswarm.common.drbd.kernel_module import load_drbd
from pyswarm.common.errors import FailedPrecondition
from pyswarm.common.runtime.threads import run_in_own_thread
from pyswarm.common.system import strict_path
from pyswarm.common.system.programs import UNCONFINED, ProgramFailed, require_program, run_program, started
from pyswarm.common.volumes.settings import GIB, MIB

#: The options for attaching a disk. A primary that loses its peer freezes its writes until the handler has
#: answered. Without ``c-min-rate=0``, a resynchronization nearly stops while a container writes.
_DISK_OPTIONS = (
    "--fencing=resource-and-stonith",
    "--on-io-error=detach",
    "--c-plan-ahead=0",
    "--resync-rate=100M",
    "--c-min-rate=0",
)
#: The options for connecting. A silent peer is given up after 3 to 6 s. With checksums, a resynchronization sends
#: no blocks that are equal already, such as all unused blocks of a new volume.
_NET_OPTIONS = (
    "--protocol=C",
    "--timeout=30",
    "--ping-int=4",
    "--ping-timeout=20",
    "--connect-int=4",
    "--ko-count=3",
    "--csums-alg=sha256",
    "--cram-hmac-alg=sha256",
)
_ADDRESS = re.compile(r"_(this|remote)_host {\s*address\s+ipv4 (\S+);")


def metadata_bytes(size_bytes: int) -> int:
    """Returns how many bytes DRBD's metadata needs for a disk of this size. Its bitmap has one bit for every 4
    KiB.
    """
    return (4 + size_bytes // (32 * GIB)) * MIB


def _is_fencing(name: str) -> bool:
    for process in strict_path.children(Path("/proc"), "[0-9]*"):
        with suppress(OSError):
            # The name is read first, because reading the arguments of a process that hangs can hang too.
            is_drbdadm = (process / "comm").read_bytes().startswith(b"drbdadm")
            if is_drbdadm and (process / "cmdline").read_bytes().endswith(f"fence-peer\0{name}\0".encode()):
                return True
    return False


class Drbd:
    """Reads and changes the DRBD resources in this host's kernel. The methods raise FailedPrecondition if a
    program fails.
    """

    #: Where drbdadm looks for the configuration of a resource that the kernel names.
    run_dir = Path("/run/drbd")

    def __init__(self, run: Callable[..., Awaitable[str]] = run_program) -> None:
        self._run = run

    def is_loaded(self) -> bool:
        """Returns whether DRBD's kernel module is loaded. Without it, there are no resources."""
        return strict_path.exists(Path("/proc/drbd"))

    def device_path(self, minor: int) -> str:
        """Returns the path of the DRBD block device with this minor number."""
        return f"/dev/drbd{minor}"

    async def load(self) -> None:
        """Loads DRBD's kernel module unless it is loaded."""
        await load_drbd()

    async def read(self, name: str) -> Resource:
        """Returns the current state of the named resource, which has the defaults if the resource is not
        configured.
        """
        if not self.is_loaded():
            return Resource()
        try:
            return resource_in(await self._setup("events2", "--now", "--statistics", "all"), name)
        except ValueError as exc:
            raise FailedPrecondition(f"the output of 'drbdsetup events2' cannot be read: {exc}") from exc

    async def is_fencing(self, name: str) -> bool:
        """Returns whether the resource's fence-peer handler is running, so that the kernel waits for it."""
        return await run_in_own_thread(lambda: _is_fencing(name), "drbd")

    async def follow(self, on_change: Callable[[str], None]) -> None:
        """Follows DRBD's events, and calls ``on_change`` with the name of each resource that changes. An empty
        name means that any resource may have changed.
        """
        async with started([require_program("drbdsetup"), "events2", "all"], UNCONFINED) as events:
            async for line in events.stdout:
                on_change(resource_name(line.decode(errors="replace")))

    async def create_metadata(self, minor: int, metadata_device: str) -> None:
        """Writes new DRBD metadata, which marks the disk as inconsistent, over any former metadata."""
        await self._run("drbdmeta", "--force", str(minor), "v08", metadata_device, "flex-external", "create-md")

    async def create(self, name: str, minor: int) -> None:
        """Configures a resource without a disk. Fails if another resource has the minor."""
        await self._setup("new-resource", name)
        await self._setup("new-minor", name, minor, 0)

    async def attach(self, minor: int, disk_device: str, metadata_device: str) -> None:
        """Attaches a disk and its metadata to the device. Fails if the disk is mounted anywhere, and nobody can
        mount the disk directly afterwards.
        """
        await self._run("drbdmeta", str(minor), "v08", metadata_device, "flex-external", "apply-al")
        await self._setup("attach", minor, disk_device, metadata_device, "flexible", *_DISK_OPTIONS)

    async def connect(self, name: str, own: str, peer: str, secret: str, *, discards_data: bool) -> None:
        """Starts connecting the resource to its peer, without waiting for the connection. ``own`` and ``peer`` are
        addresses as ``ip:port``.
        """
        options = [*_NET_OPTIONS, f"--shared-secret={secret}", *(["--discard-my-data"] if discards_data else [])]
        await self._setup("connect", name, f"ipv4:{own}", f"ipv4:{peer}", *options)

    async def disconnect(self, name: str) -> None:
        """Drops the resource's connection, if it has one. The peer is not told, because an orderly disconnect
        would mark a disk as outdated.
        """
        if found := dict(_ADDRESS.findall(await self._setup("show", name))):
            await self._setup("disconnect", f"ipv4:{found['this']}", f"ipv4:{found['remote']}", "--force")

    async def promote(self, minor: int, *, force: bool) -> None:
        """Makes the DRBD resource primary. Without a connected peer, this waits until DRBD's fence-peer handler
        has ended.
        """
        await self._setup("primary", minor, *(["--force"] if force else []))

    async def demote(self, minor: int) -> None:
        """Makes the resource secondary. Fails while its device is open."""
        await self._setup("secondary", minor)

    async def detach(self, minor: int) -> None:
        """Starts detaching the device's disk, without waiting for pending I/O."""
        await self._setup("detach", minor, "--force")

    async def resume_io(self, minor: int) -> None:
        """Resumes the I/O of a device that DRBD has frozen."""
        await self._setup("resume-io", minor)

    async def resize(self, minor: int, *, is_connected: bool) -> None:
        """Grows the DRBD device to the size that both hosts' disks allow. If ``is_connected`` is false, the peer's
        disk is assumed to be large enough. Fails during a resynchronization.
        """
        # What is added to a file reads as zeros on both hosts. A peer that is away grows before it connects.
        await self._setup("resize", minor, "--assume-clean" if is_connected else "--assume-peer-has-space")

    async def down(self, name: str) -> None:
        """Removes the resource from the kernel. Fails while its device is open."""
        await self._setup("down", name)

    async def _setup(self, *args: str | int) -> str:
        try:
            return await self._run("drbdsetup", *map(str, args))
        except ProgramFailed as exc:
            # The reason may be in a later line.
            reason = " ".join(exc.stderr.split()).removeprefix("??: ") or str(exc)
            raise ProgramFailed(f"drbdsetup {args[0]}: {reason}", exc.exit_code, exc.stderr) from None
