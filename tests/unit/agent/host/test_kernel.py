"""A new kernel is noticed without the file that ``unattended-upgrades`` would create."""

import os
from pathlib import Path

import pytest

from pyswarm.agent.host.kernel import has_new_kernel


def install(boot: Path, release: str) -> float:
    """Installs a kernel with an old time of modification, as dpkg does. Returns the time of the installation."""
    image = boot / f"vmlinuz-{release}"
    image.touch()
    os.utime(image, (0, 0))
    return image.stat().st_ctime


def install_after_boot(boot: Path, running: str, installed: str) -> float:
    """Returns the time of a boot between the installations of the two kernels."""
    booted_at_s = install(boot, running)
    while install(boot, installed) <= booted_at_s:
        pass  # the times of files advance in ticks of some milliseconds
    return booted_at_s


@pytest.mark.parametrize(
    ("running", "installed", "is_new"),
    [
        ("6.12.43+deb13-amd64", "6.12.48+deb13-amd64", True),
        ("6.12.43+deb13-cloud-amd64", "6.12.43+deb13+1-cloud-amd64", True),
        ("6.1.0-9-amd64", "6.1.0-10-amd64", True),
        ("6.1.0-40-arm64", "6.12.12+bpo-arm64", True),
        ("6.8.0-45-generic", "6.8.0-100-generic", True),
        ("6.1.0-18-amd64", "6.1.0-18-amd64", True),
        ("6.12.12+bpo-amd64", "6.1.0-41-amd64", False),
        ("6.1.0-18-cloud-amd64", "6.1.0-19-rt-amd64", False),
        ("6.1.0-18-amd64", "6.1.0-19-amd64.dpkg-new", False),
    ],
)
def test_a_kernel_that_is_installed_after_the_boot(
    tmp_path: Path, running: str, installed: str, is_new: bool
) -> None:
    booted_at_s = install_after_boot(tmp_path, running, installed)

    assert has_new_kernel(tmp_path, running, booted_at_s) is is_new


def test_a_later_kernel_that_the_boot_loader_has_passed_over_needs_no_reboot(tmp_path: Path) -> None:
    install(tmp_path, "6.1.0-18-amd64")
    booted_at_s = install(tmp_path, "6.1.0-19-amd64")

    assert not has_new_kernel(tmp_path, "6.1.0-18-amd64", booted_at_s)


def test_a_host_whose_kernel_comes_from_elsewhere_needs_no_reboot(tmp_path: Path) -> None:
    install(tmp_path, "6.1.0-19-amd64")

    assert not has_new_kernel(tmp_path, "6.1.0-18-amd64", 0)
    assert not has_new_kernel(tmp_path / "missing", "6.1.0-18-amd64", 0)
