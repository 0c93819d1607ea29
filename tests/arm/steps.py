"""The steps of the test. Each removes its services, and can be taken without the others. Only ``loss`` leaves the
Arm host off, and ``update`` switches it on again.
"""

import json
import secrets
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from arm.swarm import ARM_IMAGE, EARLY_SERVICE, X86_IMAGE, MixedSwarm
from failover.guest_swarm import wait
from support.capture import capture, read_until
from support.image_registry import ADDRESS, PASSWORD, client_folder, image_registries

_ARM, _X86 = "g1", {"h1", "h2"}
_GLOBAL = "--mode=global"
_ON_ARM, _ON_X86 = "--constraint=node.platform.arch==arm64", "--constraint=node.platform.arch==x86_64"
_VXLAN_PORT, _WIREGUARD_PORT = 4789, 4790
#: The size of an answer that takes many packets.
_LARGE_BYTES = 200_000
_COMPOSE_FILE = """
services:
  app:
    {image}
    network_mode: none
    command: sleep 1d
    stop_signal: SIGKILL
    volumes: [./data:/data]
    deploy: {{placement: {{constraints: [node.role==worker]}}}}
"""


def vxlan(swarm: MixedSwarm) -> None:
    """containers on Arm and x86 reach each other by name and virtual IP, and each host publishes both"""
    with swarm.clearing_services():
        _exchange(swarm, _VXLAN_PORT, publishes=True)
        for address in (swarm.arm.address, swarm.lab.ip("h2")):
            for port, machine in ((8001, "aarch64\n"), (8002, "x86_64\n")):
                _wait_for_page(swarm, f"http://{address}:{port}", machine)


def encrypted(swarm: MixedSwarm) -> None:
    """the same works on an encrypted network"""
    with swarm.clearing_services():
        _exchange(swarm, _WIREGUARD_PORT, "--opt=encrypted")


def _exchange(swarm: MixedSwarm, udp_port: int, *options: str, publishes: bool = False) -> None:
    """Has web servers on Arm and on x86 call each other on a new network, whose packets must use ``udp_port``."""
    network = _new_name("net")
    swarm.pyswarm("network", "create", "--driver=overlay", *options, network)
    serve = f"cd /tmp; uname -m >index.html; head -c {_LARGE_BYTES} /dev/zero >large; exec httpd -f"
    for name, where, port in (("aarch64", _ON_ARM, 8001), ("x86_64", _ON_X86, 8002)):
        published = [f"--publish={port}:80"] if publishes else []
        swarm.create(name, "busybox", where, f"--network={network}", *published, script=serve)
    _call(swarm, "aarch64", "x86_64", udp_port)
    _call(swarm, "x86_64", "aarch64", udp_port)

    def is_healthy() -> bool:
        # The emulated host may be too busy to answer within the command's timeout.
        done = swarm.command("network", "check", network, check=False)
        print(done.stdout, done.stderr)
        return done.returncode == 0

    wait(is_healthy, f"all hosts pass the check of {network}")


def _call(swarm: MixedSwarm, client: str, server: str, udp_port: int) -> None:
    (caller,), _ = swarm.running(client), swarm.running(server)
    virtual_ips = swarm.cluster.get(f"/services/{server}")["Endpoint"]["VirtualIPs"]
    both = f"timeout 20 wget -qO- {server}; timeout 20 wget -qO- tasks.{server}; true"
    wait(lambda: swarm.inside(caller, both).split() == [server] * 2, f"{client} reaches {server}")
    large_packets = f"udp port {udp_port} and greater 1000"
    with capture(swarm.lab.netns("sw"), "-i", swarm.arm.name, "-c", "20", large_packets) as packets:
        shown = swarm.inside(caller, f"wget -O /tmp/got {server}/large 2>&1; wc -c </tmp/got")
        read_until(packets, swarm.arm.address)
    assert any(f"({vip['Addr'].partition('/')[0]}:80)" in shown for vip in virtual_ips), shown
    assert int(shown.split()[-1]) == _LARGE_BYTES


def _wait_for_page(swarm: MixedSwarm, url: str, text: str) -> None:
    wait(lambda: swarm.lab.sh("h1", "curl", "-s", "-m", "10", url, check=False).stdout == text, f"{url} answers")


def images(swarm: MixedSwarm) -> None:
    """an image without a registry runs only where it can, and a task that has no such host says why"""
    swarm.assert_only_on(EARLY_SERVICE, _X86)
    with swarm.clearing_services():
        for name, image, hosts in (("x86", X86_IMAGE, _X86), ("arm", ARM_IMAGE, {_ARM})):
            swarm.create(name, image, _GLOBAL)
            swarm.assert_only_on(name, hosts)
        swarm.create("refused", X86_IMAGE, _ON_ARM)
        (task,) = wait(lambda: [task for task in swarm.cluster.tasks("refused") if task.err], "the task says why")
        assert (task.state, task.node) == ("pending", "")
        assert "unsupported platform on 1 node" in task.err
        print(swarm.pyswarm("service", "why", "refused", check=False))


def registry(swarm: MixedSwarm) -> None:
    """a registry's image for x86 stays off the Arm host, whichever client deploys it"""
    with (
        TemporaryDirectory() as folder,
        image_registries(swarm.lab, sorted(_X86), Path(folder)),
        swarm.clearing_services(),
    ):
        logged_in = ("env", f"DOCKER_CONFIG={client_folder(Path(folder, 'client'), PASSWORD)}")
        for client, *options in (["pyswarm"], ["docker"], ["docker", "--no-resolve-image"]):
            name = _new_name("pulled")
            image = f"{ADDRESS}/{name}:1"
            for command in (["tag", "busybox"], ["push"], ["rmi"]):
                swarm.lab.sh("h1", *logged_in, "docker", *command, image)
            options += ["--detach", "--with-registry-auth", "--stop-signal=KILL", f"--name={name}", _GLOBAL]
            swarm.lab.sh("h1", *logged_in, client, "service", "create", *options, image, "sleep", "1d")
            swarm.assert_only_on(name, _X86)


def compose(swarm: MixedSwarm) -> None:
    """a project's data goes to a host that runs its image or its build, also with `platform`"""
    # The second project with an x86 image would go to the Arm host if only the number of volumes counted.
    for image, host in (
        (f"image: {X86_IMAGE}", "h2"),
        ("build: .", "h2"),
        (f"image: {ARM_IMAGE}", _ARM),
        (f"image: {ARM_IMAGE}\n    platform: linux/arm64/v8", _ARM),
    ):
        project = _new_name("project")
        with TemporaryDirectory() as folder, swarm.clearing_services():
            Path(folder, "compose.yaml").write_text(_COMPOSE_FILE.format(image=image))
            Path(folder, "Dockerfile").write_text(f"FROM busybox\nENV PROJECT={project}\n")
            Path(folder, "data").mkdir()
            Path(folder, "data/file").write_text(project)
            command = ("compose", "--project-name", project, "--file", f"{folder}/compose.yaml")
            swarm.pyswarm(*command, "up", "--detach")
            swarm.assert_only_on(f"{project}_app", {host})
            assert swarm.inside(*swarm.running(f"{project}_app"), "cat /data/file") == project


def backup(swarm: MixedSwarm) -> None:
    """a btrfs volume is backed up on Arm and restored on x86, and the other way round"""
    with swarm.clearing_services():
        for source, image, target in ((_ARM, ARM_IMAGE, "h2"), ("h2", X86_IMAGE, _ARM)):
            volume, restored = _new_name("data"), _new_name("restored")
            labels = "volume-label=pyswarm.size=256M,volume-label=pyswarm.fs=btrfs"
            swarm.create(
                volume, image, f"--mount=src={volume},dst=/data,{labels}", "--constraint=node.role==worker"
            )
            swarm.assert_only_on(volume, {source})
            checksum = _write(swarm, volume)
            backup_id = swarm.pyswarm("volume", "backup", volume).split()[-1]
            swarm.pyswarm("volume", "restore", "--node", target, backup_id, restored)
            swarm.create(restored, "busybox", f"--mount=src={restored},dst=/data")
            swarm.assert_only_on(restored, {target})
            assert _checksum(swarm, restored) == checksum
            refusal = swarm.command("volume", "move", volume, target, check=False).stderr
            assert f"{target} has another platform than the image of {volume}" in refusal, refusal


def etcd(swarm: MixedSwarm) -> None:
    """the release of Debian's etcd for Arm is found, which a manager needs to start it"""
    script = (
        "import asyncio; from pyswarm.overlay.etcd.installed import InstalledEtcd;"
        "print(list(asyncio.run(InstalledEtcd().release())))"
    )
    assert json.loads(swarm.arm.sh(f"/opt/pyswarm/current/bin/python -c '{script}'")) == [3, 4]


def loss(swarm: MixedSwarm) -> None:
    """the plan for the loss of the Arm host says what cannot run elsewhere, and the failover follows it"""
    with swarm.clearing_services():
        volume = _new_name("data")
        swarm.create("native", ARM_IMAGE)
        swarm.create("portable", "busybox", _ON_ARM, f"--mount=src={volume},dst=/data")
        swarm.running("native")
        checksum = _write(swarm, "portable")
        swarm.pyswarm("service", "update", "--detach", _ON_ARM.replace("=", "-rm=", 1), "portable")
        swarm.pyswarm("volume", "backup", volume)
        plan = swarm.command("node", "failover", "--dry-run", _ARM, check=False)
        print(plan.stdout, plan.stderr)
        assert plan.returncode == 1
        assert plan.stdout.count("no other host has the platform of its image") == 1

        swarm.arm.cut_power()
        swarm.wait_for_node(swarm.arm, "down")
        failover = swarm.command("node", "failover", "--force", _ARM, check=False)
        print(failover.stdout, failover.stderr)
        assert "no other host has the platform of its image" in failover.stdout
        assert swarm.running("portable")[0].node in _X86
        assert _checksum(swarm, "portable") == checksum
        assert {task.node for task in swarm.cluster.tasks("native")} == {_ARM, ""}


def _write(swarm: MixedSwarm, service: str) -> str:
    """Writes a random file into the service's volume, and returns its checksum."""
    return swarm.inside(*swarm.running(service), "head -c 1000000 /dev/urandom >/data/file && md5sum /data/file")


def _checksum(swarm: MixedSwarm, service: str) -> str:
    return swarm.inside(*swarm.running(service), "md5sum /data/file")


def _new_name(kind: str) -> str:
    """Returns a name that no earlier run of a step has used."""
    return f"{kind}-{secrets.token_hex(3)}"


STEPS: dict[str, Callable[[MixedSwarm], None]] = {
    step.__name__: step for step in (vxlan, encrypted, images, registry, compose, backup, etcd, loss)
}
