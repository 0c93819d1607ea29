"""Runs a program of the host with a directory as its root: ``python chroot.py DIRECTORY PROGRAM [ARGUMENT...]``.

The daemon's systemd unit allows no mount namespace, so nothing can be bind-mounted into the directory. Instead,
the program's libraries are copied there, and the program itself, which is large, is started by a file descriptor
that was opened outside.
"""

import os
import re
import shutil
import subprocess
import sys


def main(directory: str, argv: list[str]) -> None:
    """Replaces this process with the program ``argv``, chrooted into ``directory``. The program's libraries are
    copied there first.
    """
    # ldd fails for a static program, which needs no libraries.
    listed = subprocess.run(["ldd", argv[0]], capture_output=True, text=True, check=False).stdout
    libraries = [os.path.normpath(path) for path in re.findall(r"(/\S+) \(0x", listed)]
    program = os.open(argv[0], os.O_RDONLY)
    # ldd leaves out the loader of a program that needs nothing else. The program's first page names it.
    libraries += map(os.fsdecode, re.findall(rb"(/lib[\w/]*/ld-[\w.-]+)\0", os.pread(program, 4096, 0)))
    for library in libraries:
        os.makedirs(directory + os.path.dirname(library), exist_ok=True)
        shutil.copy(library, directory + library)
    search_path = ":".join(os.path.dirname(library) for library in libraries)
    os.chroot(directory)
    os.chdir("/")
    os.execve(program, argv, {**os.environ, "LD_LIBRARY_PATH": search_path})  # noqa: S606


if __name__ == "__main__":
    try:
        main(sys.argv[1], sys.argv[2:])
    except OSError as error:
        sys.exit(f"cannot start {sys.argv[2]} in {sys.argv[1]}: {error.strerror}")
