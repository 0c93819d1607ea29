"""What the doctor says about hosts that are broken in all known ways, and that it says nothing more."""

import sys

import pytest
from msgspec.structs import replace

from pyswarm.common.drbd.support import DrbdSupport
from pyswarm.common.types.conntrack import ConntrackUsage
from pyswarm.daemon.doctor import __main__ as program
from pyswarm.daemon.doctor.diagnosis import diagnose
from pyswarm.daemon.doctor.facts import DoctorFacts, EngineFacts, FileSystemSpace, ListeningProcess, ManagerFacts
from pyswarm.daemon.doctor.gather import daemon_arguments
from pyswarm.daemon.doctor.programs import listeners_in

GB = 1024**3
WELL = DoctorFacts()
MEMBER = DoctorFacts(role="manager", advertise_addr="192.0.2.1", own_addrs=("192.0.2.1",))


def test_a_healthy_host_has_no_problems() -> None:
    assert diagnose(WELL) == diagnose(MEMBER) == []


def without(**facts: object) -> DoctorFacts:
    """Returns a host in no swarm that differs in these facts."""
    return replace(WELL, **facts)


def member(**facts: object) -> DoctorFacts:
    """Returns a manager that differs in these facts."""
    return replace(MEMBER, **facts)


ETCD = ListeningProcess("tcp", "0.0.0.0", 2379, "etcd", 81)
BROKEN = {
    "configuration": (without(config_error="/etc/f, line 3: no"), "/etc/f, line 3: no; pyswarmd does not start"),
    "program": (without(missing_programs=(("nft", "nftables"),)), "run 'apt-get install nftables'"),
    "kernel": (without(missing_features=("VXLAN",)), "this kernel has no VXLAN"),
    "engine away": (without(engine=EngineFacts(error="cannot connect to the engine")), "cannot connect"),
    "Docker's own swarm": (
        without(
            engine=EngineFacts(error="the engine is part of Docker's own swarm: leave it"),
            taken_ports={"2377/tcp": "cluster management"},
            listeners=(ListeningProcess("tcp", "*", 2377, "dockerd", 9),),
        ),
        "part of Docker's own swarm: leave it",
    ),
    "engine too old": (without(engine=EngineFacts(version="19.03.15")), "has version 19.03.15: upgrade it"),
    "another etcd": (
        without(taken_ports={"2379/tcp": "etcd clients"}, listeners=(ETCD,)),
        "is held by another etcd (pid 81): if nobody needs it, 'systemctl disable --now etcd'",
    ),
    "a port": (
        without(taken_ports={"2377/tcp": "x"}, listeners=(ListeningProcess("tcp", "*", 2377, "java", 5),)),
        "is held by java (pid 5): stop it",
    ),
    "a VXLAN device": (without(taken_ports={"4789/udp": "VXLAN"}), "is held by the kernel: 'ip -d link show"),
    "name server": (
        without(listeners=(ListeningProcess("udp", "0.0.0.0", 253, "named", 7),)),
        "named (pid 7) listens on port 253",
    ),
    "membership": (without(membership_error="node.msgpack is corrupt"), "node.msgpack is corrupt"),
    "daemon ended": (member(daemon_runs=False), "its daemon does not run: start it"),
    "daemon hangs": (member(daemon_answers=False), "pyswarmd runs, but does not answer"),
    "what the daemon knows": (member(node_error="no manager accepts this node's session"), "no manager accepts"),
    "address": (member(own_addrs=("192.0.2.9",)), "run 'pyswarm swarm advertise'"),
    "certificate": (member(certificate_left_s=0.0), "this node's certificate is not valid now"),
    "data-path address": (
        member(data_path_addr="198.51.100.1", overlay_mtu=0),
        "no interface of this host has its data-path address, 198.51.100.1",
    ),
    "narrow data path": (
        member(data_path_addr="198.51.100.1", narrow_peers={"198.51.100.2": 1400}),
        "more than 1400 bytes do not reach 198.51.100.2: set mtu = 1350",
    ),
    "narrow interface": (without(overlay_mtu=500), "leaves containers an MTU of only 500"),
    "manager": (
        member(managers=(ManagerFacts(addr="192.0.2.2:2377", error="nothing within 5 s"),)),
        "does not answer (nothing within 5 s): is it up, and do firewalls",
    ),
    "locked manager": (
        member(managers=(ManagerFacts(addr="192.0.2.2:2377", error="refused", is_refused=True),)),
        "if it is locked, run 'pyswarm swarm unlock'",
    ),
    "names behind a VPN": (
        member(failed_lookups=("web.1 cannot",), diverting_device="tailscale0"),
        "web.1 cannot: a route through tailscale0, such as a VPN's default route",
    ),
    "names": (member(failed_lookups=("web.1 cannot",)), "web.1 cannot: the host's firewall must accept"),
    "conntrack, not the firewall": (
        member(conntrack=ConntrackUsage(990, 1000), failed_lookups=("web.1 cannot",)),
        "table is full (990 of 1000 entries)",
    ),
    "address of a peer": (member(addrs_of_peers=("192.0.2.2",)), "has 192.0.2.2, the address of another node"),
    "address in use": (member(rival_mac="02:00:00:00:00:09"), "02:00:00:00:00:09 has this host's address too"),
    "clocks": (member(managers=(ManagerFacts(addr="m", clock_ahead_s=-7200.0),)), "are 7200 s apart"),
    "narrow way": (member(managers=(ManagerFacts(addr="m", room_bytes=1400),)), "set mtu = 1350"),
    "disk": (without(disks=(FileSystemSpace("/var", 10**6, 100 * GB),)), "the disk with /var has room for 0 MB"),
    "files": (
        without(disks=(FileSystemSpace("/var", 50 * GB, 100 * GB, 3, 10**6),)),
        "has room for no more files",
    ),
}
DOUBTFUL = {
    "packages": (without(missing_volume_packages=("xfsprogs", "restic")), "apt-get install xfsprogs restic"),
    "daemon never started": (without(daemon_runs=False), "pyswarmd does not run: start it"),
    "live-restore": (without(engine=EngineFacts(live_restore=False)), '"live-restore": true'),
    "snap": (without(engine=EngineFacts(data_dirs=("/var/snap/docker/common/var-lib-docker",))), "from a snap"),
    "metrics": (
        without(listeners=(ListeningProcess("tcp", "127.0.0.1", 9323, "dockerd", 9),), own_pids=(1,)),
        "dockerd (pid 9) holds port 9323/tcp, so pyswarm serves no metrics: set metrics-addr",
    ),
    "several addresses": (without(address_error="could not choose an IP address"), "could not choose"),
    "conntrack soon": (without(conntrack=ConntrackUsage(800, 1000)), "nf_conntrack_max=2000"),
    "pools": (without(pool_error="all of it overlaps"), "all of it overlaps"),
    "host name": (without(hostname="localhost.localdomain"), "hostnamectl hostname NAME"),
    "useless MTU": (without(configured_mtu=9000), "mtu = 9000 in the configuration has no effect"),
    "clock": (without(clock_is_kept=False), "nothing keeps this host's clock right"),
    "clocks a little": (member(managers=(ManagerFacts(addr="m", clock_ahead_s=30.0),)), "are 30 s apart"),
    "saved ruleset": (without(unloadable_ruleset="/etc/nftables.conf"), "nft refuses the whole file at boot"),
    "no bridge filter": (without(can_filter_bridges=False), "CONFIG_NF_TABLES_BRIDGE"),
    "unreadable firewall": (without(firewall_error="nft failed"), "the firewall was not checked: nft failed"),
    "firewalld": (
        member(role="worker", firewalld_ports=()),
        "run 'firewall-cmd --permanent --add-port=4789/udp; firewall-cmd --reload'",
    ),
    "disk in the status": (without(disks=(FileSystemSpace("/var", 9 * GB, 100 * GB),)), "/var has 9216 MB left"),
    "disk soon": (without(disks=(FileSystemSpace("/var", GB, 100 * GB),)), "has 1024 MB left"),
}


@pytest.mark.parametrize("name", BROKEN)
def test_each_broken_condition_is_reported_with_a_remedy(name: str) -> None:
    facts, said = BROKEN[name]
    (problem,) = diagnose(facts)
    assert problem.broken
    assert said in problem.text
    assert "\n" not in problem.text


@pytest.mark.parametrize("name", DOUBTFUL)
def test_each_doubtful_condition_is_reported_as_a_warning(name: str) -> None:
    facts, said = DOUBTFUL[name]
    (problem,) = diagnose(facts)
    assert not problem.broken
    assert said in problem.text


def test_broken_conditions_are_listed_before_warnings() -> None:
    several = without(clock_is_kept=False, hostname="localhost", missing_features=("VXLAN",))
    assert [problem.broken for problem in diagnose(several)] == [True, False, False]


def test_listening_sockets_are_parsed_with_their_processes() -> None:
    assert listeners_in(
        "udp UNCONN 0 0 0.0.0.0:4789 0.0.0.0:* \n"
        'udp UNCONN 0 0 127.0.0.53%lo:53 0.0.0.0:* users:(("systemd-resolve",pid=6,fd=12))\n'
        'tcp LISTEN 0 512 *:9323 *:* users:(("dockerd",pid=81,fd=3),("dockerd",pid=81,fd=4))\n'
        'tcp LISTEN 0 128 [::]:22 [::]:* users:(("sshd",pid=4,fd=3))\nnonsense\n'
    ) == (
        ListeningProcess("udp", "0.0.0.0", 4789),
        ListeningProcess("udp", "127.0.0.53", 53, "systemd-resolve", 6),
        ListeningProcess("tcp", "*", 9323, "dockerd", 81),
        ListeningProcess("tcp", "[::]", 22, "sshd", 4),
    )


@pytest.mark.parametrize(
    "argv",
    [
        ["/usr/bin/python3", "/usr/local/bin/pyswarmd", "--mtu", "1400"],
        ["python", "-m", "pyswarm.daemon", "--mtu", "1400"],
    ],
)
def test_the_options_of_a_running_daemon_are_read_from_its_command_line(argv: list[str]) -> None:
    assert daemon_arguments(argv) == ["--mtu", "1400"]
    assert daemon_arguments(["sleep", "9"]) == []


@pytest.mark.parametrize(("end", "code"), [(KeyboardInterrupt, 130), (BrokenPipeError, 141)])
def test_an_end_by_the_user_is_no_traceback(
    monkeypatch: pytest.MonkeyPatch, end: type[BaseException], code: int
) -> None:
    def main() -> int:
        raise end

    monkeypatch.setattr(sys, "stdout", sys.stdout)  # put back at the end
    monkeypatch.setattr(program, "main", main)
    assert program.run() == code


@pytest.mark.parametrize(
    ("wireguard", "holder", "says"),
    [
        ("wireguard-go", None, []),
        ("kernel", "", ["in on 5001/udp: run"]),
        ("wireguard-go", "wireguard-go", ["are slow here", "in on 5001/udp: run"]),
        ("kernel", "openvpn", ["5001/udp, which encrypted networks need, is held by openvpn (pid 7)"]),
        ("wireguard-go", "", ["is held by a device of the kernel"]),
    ],
)
def test_wireguards_port_follows_the_data_path_port(wireguard: str, holder: str | None, says: list[str]) -> None:
    facts = DoctorFacts(
        role="worker",
        wireguard=wireguard,
        data_path_port=5000,
        listeners=() if holder is None else (ListeningProcess("udp", "0.0.0.0", 5001, holder, 7),),
        firewalld_ports=("4000-5000/udp",),
    )
    problems = diagnose(facts)
    assert len(problems) == len(says)
    assert all(text in problem.text for text, problem in zip(says, problems, strict=True))


def test_the_proxy_needs_its_ports_only_while_it_runs() -> None:
    opened = ("4789/udp", "80/tcp")
    assert diagnose(DoctorFacts(role="worker", firewalld_ports=opened)) == []
    (closed,) = diagnose(DoctorFacts(role="worker", firewalld_ports=opened, runs_proxy=True))
    assert "in on 443/tcp: run" in closed.text


def test_a_host_with_the_forwarder_is_not_offered_wireguard() -> None:
    assert "WireGuard" in program._summary(WELL)[-2]
    said = "\n".join(program._summary(without(uses_forwarder=True)))
    assert "UDP forwarder" in said
    assert "WireGuard" not in said


@pytest.mark.parametrize(
    ("facts", "says"),
    [
        (member(drbd=DrbdSupport("8.4.11")), "apt-get install --no-install-recommends drbd-utils"),
        (member(drbd=DrbdSupport("9.2.12", has_tools=True)), "has version 9.2.12"),
        (member(next_kernel_without_drbd="6.8.0-52-generic"), "install linux-modules-extra-6.8.0-52-generic"),
        (
            member(listeners=(ListeningProcess("tcp", "0.0.0.0", 62001, "java", 7),)),
            "java listens on port 62001/tcp",
        ),
    ],
)
def test_drbd_is_a_problem_only_in_a_swarm_with_synchronous_volumes(facts: DoctorFacts, says: str) -> None:
    assert diagnose(facts) == []
    (problem,) = diagnose(replace(facts, replicates=True))
    assert (says in problem.text, problem.broken) == (True, False)


@pytest.mark.parametrize("release", ["7.0.0-31-generic", "6.8.0-1010-raspi"])
def test_no_package_of_extra_modules_is_advised_for_a_kernel_that_has_none(release: str) -> None:
    (problem,) = diagnose(member(next_kernel_without_drbd=release, replicates=True))
    assert problem.text.endswith("install a kernel that has it")


def test_the_summary_says_what_drbd_needs() -> None:
    assert program._summary(WELL)[-1] == "DRBD for synchronous standbys: 8.4.11"
    assert "install --no-install-recommends drbd-utils" in program._summary(without(drbd=DrbdSupport()))[-1]
