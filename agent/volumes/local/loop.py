"""Mounts a file system that is in a file, through a loop device."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from pyswarm.agent.volumes.local.mounts import mounts_of
from pyswarm.common.system.programs import ProgramFailed, run_program

SECTOR_BYTES = 4096


@asynccontextmanager
async def attached(image: Path) -> AsyncIterator[str]:
    """Attaches an image file to a loop device, and yields the device's path. After the block, the kernel frees the
    device as soon as nothing has it open.
    """
    # ``--nooverlap`` reuses the file's device, as two devices could both mount the file. Direct I/O keeps the data
    # from being cached twice.
    attach = ("--find", "--show", "--nooverlap", f"--sector-size={SECTOR_BYTES}")
    device = (await run_program("losetup", *attach, image)).strip()
    try:
        with suppress(ProgramFailed):  # some file systems of hosts have no direct I/O
            await run_program("losetup", "--direct-io=on", device)
        # A discard, such as by the weekly fstrim, would give the reserved space back to the host.
        _queue(device, "discard_max_bytes").write_text("0")
        yield device
    finally:
        await run_program("losetup", "--detach", device)


async def mount(image: Path, target: Path, file_system: str, options: str) -> None:
    """Mounts the file system in an image file at ``target``. The kernel frees the loop device when the file system
    is unmounted.
    """
    async with attached(image) as device:
        await run_program("mount", "-t", file_system, "-o", options, device, target)


async def unmount(image: Path, target: Path) -> None:
    """Unmounts an image file if it is mounted, and frees its loop device. Raises ProgramFailed while the file
    system is in use.
    """
    # The mount table is asked, because a file system that has failed may refuse a look at its mount point.
    while mounts_of(target):
        await run_program("umount", target)
    # A daemon that was killed between attaching and mounting leaves a device.
    for device in await _devices(image):
        with suppress(ProgramFailed):  # it was freed meanwhile
            await run_program("losetup", "--detach", device)


async def refresh_size(image: Path) -> None:
    """Tells the loop device of an image file that the file has grown."""
    for device in await _devices(image):
        await run_program("losetup", "--set-capacity", device)


async def _devices(image: Path) -> list[str]:
    return (await run_program("losetup", "--noheadings", "--output=NAME", "--associated", image)).split()


def _queue(device: str, name: str) -> Path:
    return Path("/sys/block", Path(device).name, "queue", name)
