"""A duplicate of another thread's descriptor is closed again, whatever file it stands for."""

import os
import socket

import pytest

from pyswarm.common.system.descriptors import as_socket


def test_the_duplicate_of_a_pipe_does_not_keep_its_reader_waiting() -> None:
    read_end, write_end = os.pipe2(os.O_NONBLOCK)
    with open(read_end, "rb", buffering=0) as reader:
        with open(write_end, "wb"), pytest.raises(OSError, match="non-socket"):
            as_socket(os.dup(write_end))
        assert reader.read() == b""


def test_the_duplicate_of_a_socket_is_a_socket_of_the_same_kind() -> None:
    with socket.socket(type=socket.SOCK_DGRAM) as sock, as_socket(os.dup(sock.fileno())) as duplicate:
        assert (duplicate.family, duplicate.type) == (socket.AF_INET, socket.SOCK_DGRAM)
