"""Runs a Python script on Debian's kernel in QEMU, from a RAM disk that has only what the script imports."""

import fcntl
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path

from support.env import require_binary

#: Prints the files that a process needs to run the script that is its argument.
_LIST_FILES = """
import pathlib, runpy, sys
runpy.run_path(sys.argv[1])
for module in list(sys.modules.values()):
    print(vars(module).get("__file__") or "", vars(module).get("__cached__") or "", sep="\\n")
for name in ("cryptography", "pyroute2", "encodings", "concurrent"):  # these import further modules when used
    if name in sys.modules:
        print(*pathlib.Path(sys.modules[name].__path__[0]).rglob("*.py*"), sep="\\n")
print(*(line.split()[-1] for line in open("/proc/self/maps")), sep="\\n")
"""
_BOOT = "-accel tcg -cpu max -m 768 -nodefaults -nic none -display none -serial stdio -no-reboot"
_TIMEOUT_S = 600.0


def run_in_vm(script: Path, modules: tuple[str, ...], scratch: Path) -> str:
    """Boots a QEMU machine that runs the script, and returns the console's output. ``modules`` are the kernel
    modules that the script needs.
    """
    for program in ("qemu-system-x86_64", "busybox"):
        require_binary(program)
    kernel, root = _debians_kernel(), scratch / "root"
    listed = _output(sys.executable, "-c", _LIST_FILES, str(script)).split("\n")
    libraries = re.findall(r"/\S+", _output("ldd", sys.executable, *(n for n in listed if n.endswith(".so"))))
    wanted = {*listed, *libraries, str(script), sys.executable, f"{sys.prefix}/pyvenv.cfg"}
    wanted.update(str(path) for path in Path(sys.prefix).glob("lib/*/site-packages/*.pth"))
    wanted.add(os.path.realpath(sys.executable))
    root.mkdir()
    # With their times, or Python compiles everything again.
    files = sorted(name for name in wanted if name.startswith("/") and os.path.isfile(name))
    for name in files:
        copy = root / os.path.normpath(name).lstrip("/")
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy2(name, copy)
    loaded = list(dict.fromkeys(_with_dependencies(kernel, modules)))
    _output("cp", *loaded, _output("which", "busybox").strip(), str(root))
    (root / "init").write_text(
        "#!/busybox sh\n/busybox mkdir -p /bin /proc /run /tmp; /busybox --install -s /bin; export PATH=/bin\n"
        "mount -t proc proc /proc; mount -t devtmpfs dev /dev; mount -t tmpfs run /run\n"
        + "".join(f"insmod /{Path(module).name}\n" for module in loaded)
        + f"{sys.executable} {script}\npoweroff -f\n"
    )
    (root / "init").chmod(0o755)
    subprocess.run(["sh", "-c", "find . | busybox cpio -o -H newc >../initrd"], cwd=root, check=True)
    return _output(
        "qemu-system-x86_64",
        *_BOOT.split(),
        *("-kernel", str(next(kernel.glob("boot/vmlinuz-*"))), "-initrd", str(scratch / "initrd")),
        # Without no_timer_check, the kernel can panic on a busy machine.
        *("-append", "console=ttyS0 quiet no_timer_check panic=-1"),
    )


def _with_dependencies(kernel: Path, modules: Iterable[str]) -> Iterator[str]:
    """Yields the files of modules, each after those that it needs."""
    for name in modules:
        path = next(kernel.rglob(re.sub("[-_]", "[-_]", name) + ".ko"))
        needed = re.findall(rb"\0depends=([^\0]*)", path.read_bytes())[0].decode()
        yield from _with_dependencies(kernel, filter(None, needed.split(",")))
        yield str(path)


def _debians_kernel() -> Path:
    """Returns the directory of Debian's unpacked kernel package, which is downloaded once for all checkouts."""
    cache = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "pyswarm" / "kernel"
    cache.mkdir(parents=True, exist_ok=True)
    with (cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (cache / "complete").exists():
            package = re.findall(r"Depends: (\S+)", _output("apt-cache", "depends", "linux-image-cloud-amd64"))[0]
            download = ["apt-get", "-o", "APT::Sandbox::User=root", "-qq", "download", package]
            subprocess.run(download, cwd=cache, check=True)
            (archive,) = cache.glob(f"{package}_*.deb")
            _output("dpkg", "-x", str(archive), str(cache))
            archive.unlink()
            (cache / "complete").touch()
    return cache


def _output(*argv: str) -> str:
    done = subprocess.run(argv, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=_TIMEOUT_S)
    assert done.returncode == 0, f"{argv[0]}: {done.stderr}"
    return done.stdout
