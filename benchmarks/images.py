"""Measures how an image that one host has gets to three others, beside ``docker save | docker load`` over TLS."""

import os
import statistics
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from support.cluster import Cluster
from support.env import wait_until

SIZE = 200_000_000
PORT = 5998

#: Either end of a TLS connection; what the first one reads, the second one writes.
_PIPE = """
import shutil, socket, ssl, sys
where, port, certificate = sys.argv[1], int(sys.argv[2]), sys.argv[3]
if where:
    context = ssl.create_default_context(cafile=certificate); context.check_hostname = False
    with context.wrap_socket(socket.create_connection((where, port))) as sock, sock.makefile("wb") as out:
        shutil.copyfileobj(sys.stdin.buffer, out, 1 << 20); out.flush(); sock.unwrap()
else:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER); context.load_cert_chain(certificate)
    with context.wrap_socket(socket.create_server(("", port)).accept()[0], server_side=True) as sock:
        shutil.copyfileobj(sock.makefile("rb"), sys.stdout.buffer, 1 << 20); sock.unwrap()
"""


def bench_images(cluster: Cluster, repeat: int) -> dict[str, Any]:
    """Times copying a worker's new image to the other hosts, by ``docker save | docker load`` and by ``pyswarm
    image push``, in turn.
    """
    source, others = cluster.hosts[-1], cluster.hosts[:-1]
    certificate = _certificate(cluster.lab.datadir)
    took: dict[str, list[float]] = {"by_hand": [], "push": []}
    copies = []
    for number in range(repeat):
        for way, samples in took.items():
            name = f"large:{way}{number}"
            _make(cluster, source, name)
            before, began_s = _received(cluster), time.monotonic()
            if way == "push":
                cluster.lab.sh("h1", "pyswarm", "image", "push", "-q", name)
            else:
                _copy_by_hand(cluster, source, others, name, certificate)
            samples.append(time.monotonic() - began_s)
            if way == "push":
                copies.append((_received(cluster) - before) / SIZE / len(others))
            for host in cluster.hosts:
                cluster.lab.docker(host, "rmi", name)
    medians = {way: statistics.median(samples) for way, samples in took.items()}
    return {
        "by_hand_s": round(medians["by_hand"], 2),
        "push_s": round(medians["push"], 2),
        "ratio": round(medians["push"] / medians["by_hand"], 2),
        "copies_per_host": round(statistics.median(copies), 2),
    }


def _make(cluster: Cluster, host: str, name: str) -> None:
    """Gives a host an image whose content cannot be compressed."""
    file = cluster.lab.datadir / "large"
    file.write_bytes(os.urandom(SIZE))
    lab = cluster.lab
    lab.docker(host, "create", "--name", "making", "busybox:latest", "true")
    lab.docker(host, "cp", str(file), "making:/large")
    lab.docker(host, "commit", "making", name)
    lab.docker(host, "rm", "making")
    file.unlink()


def _received(cluster: Cluster) -> int:
    """Returns the total bytes that the hosts have received on eth0."""
    return sum(
        int(line.split()[1])
        for host in cluster.hosts
        for line in cluster.lab.sh(host, "cat", "/proc/net/dev").stdout.splitlines()
        if line.lstrip().startswith("eth0:")
    )


def _certificate(folder: Path) -> str:
    """Writes a self-signed certificate and its key into one file, and returns the file's path."""
    path = str(folder / "pipe.pem")
    request = ("openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=pipe")
    subprocess.run((*request, "-keyout", path, "-out", f"{path}.crt"), capture_output=True, check=True)
    with open(path, "a") as file:
        file.write(Path(f"{path}.crt").read_text())
    return path


def _copy_by_hand(cluster: Cluster, source: str, others: Sequence[str], name: str, certificate: str) -> None:
    """Copies an image to all hosts at the same time."""
    pipe = (sys.executable, "-c", _PIPE)

    def started(host: str, *argv: str) -> "subprocess.Popen[str]":
        docker = f"docker -H unix://{cluster.lab.engine(host)}"
        return cluster.lab.popen(host, "sh", "-ec", argv[0].format(docker=docker), *argv[1:])

    loading = [started(host, '"$@" | {docker} load', "sh", *pipe, "", str(PORT), certificate) for host in others]
    for host in others:
        wait_until(lambda host=host: f":{PORT} " in cluster.lab.sh(host, "ss", "-ltn").stdout, 20, "it listens")
    saving = [
        started(
            source, f'{{docker}} save {name} | "$@"', "sh", *pipe, cluster.lab.ip(host), str(PORT), certificate
        )
        for host in others
    ]
    for process in (*saving, *loading):
        output, _ = process.communicate(timeout=300)
        if process.returncode:
            raise SystemExit(output)
