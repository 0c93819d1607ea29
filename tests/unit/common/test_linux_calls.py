"""The system calls that pyswarm makes through the C library behave as Python's own."""

import os
import select
import signal
import subprocess

import pytest

from pyswarm.common.system import linux_calls


def test_a_memory_file_keeps_its_content_and_is_not_inherited() -> None:
    with open(linux_calls.memfd_create("key"), "w+b") as file:
        os.write(file.fileno(), b"secret")
        assert (os.pread(file.fileno(), 10, 0), os.get_inheritable(file.fileno())) == (b"secret", False)


def test_a_process_is_signalled_and_awaited_by_its_descriptor() -> None:
    with subprocess.Popen(["sleep", "600"]) as child, open(linux_calls.pidfd_open(child.pid), "rb") as process:
        linux_calls.pidfd_send_signal(process.fileno(), signal.SIGKILL)
        assert select.select([process], [], [], 60)[0] == [process]
        assert child.wait() == -signal.SIGKILL
        with pytest.raises(ProcessLookupError):
            linux_calls.pidfd_send_signal(process.fileno(), signal.SIGKILL)
    with pytest.raises(ProcessLookupError):
        linux_calls.pidfd_open(child.pid)
