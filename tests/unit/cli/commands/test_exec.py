"""The parts of ``service exec``, ``stats`` and ``cp`` that need no daemon."""

import io
import itertools
import os
import tarfile
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from pyswarm.cli.commands.service import exec as service_exec
from pyswarm.cli.commands.service.cp import parse_place
from pyswarm.cli.commands.service.stats import StatsSample, cpu_percent, used_memory
from pyswarm.cli.shared.errors import CliError, DaemonError, NoDaemon, UsageError
from pyswarm.cli.tasks.container import archives as files
from pyswarm.cli.tasks.container import terminal
from pyswarm.cli.tasks.container.archives import Target, TmpfsMounts
from pyswarm.cli.tasks.container.terminal import OutputSplitter
from pyswarm.common.docker.log_frames import STDERR, STDOUT, frame


@given(st.lists(st.integers(0, 1000), max_size=8))
def test_output_is_told_apart_however_its_bytes_are_split(cuts: list[int]) -> None:
    data = frame(STDOUT, b"one\x00") + frame(STDERR, b"two") + frame(STDOUT, b"") + frame(STDOUT, b"\xff" * 300)
    edges = [0, *sorted(c % (len(data) + 1) for c in cuts), len(data)]
    parser, said = OutputSplitter(), {STDOUT: b"", STDERR: b""}
    for a, b in itertools.pairwise(edges):
        for stream, text in parser.feed(data[a:b]):
            said[stream] += text
    assert said == {STDOUT: b"one\x00" + b"\xff" * 300, STDERR: b"two"}


def test_processor_time_is_shown_in_percent_of_a_core() -> None:
    def sample(at_s: float, used_s: float) -> StatsSample:
        return StatsSample(at_s, {"cpu_stats": {"cpu_usage": {"total_usage": int(used_s * 1e9)}}})

    assert cpu_percent(sample(10.0, 1.0), sample(12.0, 4.0)) == pytest.approx(150.0)
    # The container was restarted.
    assert cpu_percent(sample(10.0, 4.0), sample(12.0, 0.1)) == 0.0


@pytest.mark.parametrize(
    ("memory", "used"),
    [
        ({}, 0),
        ({"usage": 100, "stats": {"inactive_file": 30}}, 70),
        ({"usage": 100, "stats": {"total_inactive_file": 40, "inactive_file": 30}}, 60),
        ({"usage": 100, "stats": {"inactive_file": 300}}, 100),
    ],
)
def test_files_that_the_kernel_may_drop_are_not_memory_in_use(memory: Any, used: int) -> None:
    assert used_memory(memory) == used


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("web.1:/etc/hosts", ("web.1", "/etc/hosts")),
        ("web:logs", ("web", "logs")),
        ("./a:b", ("", "./a:b")),
        ("/a:b", ("", "/a:b")),
        ("file", ("", "file")),
        ("-", ("", "-")),
    ],
)
def test_a_task_and_its_path_are_told_from_a_file_of_this_host(text: str, expected: tuple[str, str]) -> None:
    assert parse_place(text) == expected


def test_a_task_without_a_path_is_refused() -> None:
    with pytest.raises(UsageError, match=r"the path after 'web\.1:' is missing"):
        parse_place("web.1:")


FOUND = {"/": True, "/dir": True, "/file": False}


@pytest.mark.parametrize(
    ("path", "folder", "content_only", "expected"),
    [
        ("/dir", False, False, Target("/dir", "")),
        ("/dir", True, False, Target("/dir", "")),
        ("/dir", True, True, Target("/dir", ".")),
        ("/new", False, False, Target("/", "new")),
        ("/new", True, False, Target("/", "new")),
        ("/new/", True, False, Target("/", "new")),
        ("/new", True, True, Target("/", "new")),
        ("/file", False, False, Target("/", "file")),
        ("/file", True, False, "cannot copy a directory onto the file /file"),
        ("/file/", False, False, "not a directory: /file/"),
        ("/new/", False, False, "no such directory: /new/"),
        ("/no/new", False, False, "no such directory: /no"),
    ],
)
def test_copies_go_where_cp_puts_them(path: str, folder: bool, content_only: bool, expected: Target | str) -> None:
    def is_folder(asked: str) -> bool | None:
        return FOUND.get(asked.rstrip("/") or "/")

    if isinstance(expected, Target):
        assert files.target_of(path, is_folder, folder, content_only) == expected
        return
    with pytest.raises(CliError) as caught:
        files.target_of(path, is_folder, folder, content_only)
    assert str(caught.value) == expected


class Archive:
    """Stands for both the client and its answer with an archive."""

    def __init__(self, data: bytes) -> None:
        self.read_some = io.BytesIO(data).read

    @staticmethod
    def received(read: Any) -> bytes:
        return bytes(read())


def packed(source: Path | str, target: Target) -> Any:
    data = io.BytesIO()
    files.pack(str(source), target, data.write, keep_owner=False)  # type: ignore[arg-type]
    return Archive(data.getvalue())


@pytest.mark.parametrize(
    ("name", "content_only", "at"), [("", False, "to/site"), (".", True, "to"), ("new", False, "to/new")]
)
def test_folders_are_copied_with_all_that_is_in_them(
    tmp_path: Path, name: str, content_only: bool, at: str
) -> None:
    site, to = tmp_path / "site", tmp_path / "to"
    (site / "sub").mkdir(parents=True)
    to.mkdir()
    (site / "sub" / "big").write_bytes(os.urandom(300_000))
    (site / "sub" / "run.sh").write_text("echo")
    (site / "sub" / "run.sh").chmod(0o750)
    (site / "link").symlink_to("/etc/hosts")
    (site / "sub").chmod(0o500)
    archive = packed(site, Target("", ""))
    target = str(to / name) if name == "new" else str(to)
    files.unpack(archive, archive, target, content_only=content_only, keep_owner=False)
    made = tmp_path / at
    assert (made / "sub" / "big").read_bytes() == (site / "sub" / "big").read_bytes()
    assert (made / "sub" / "run.sh").stat().st_mode & 0o777 == 0o750
    assert (made / "link").readlink() == Path("/etc/hosts")
    for folder in (site, made):
        (folder / "sub").chmod(0o700)


def entry(name: str, kind: bytes = tarfile.REGTYPE, link: str = "") -> tarfile.TarInfo:
    info = tarfile.TarInfo(name)
    info.type, info.linkname = kind, link
    return info


def test_a_copy_keeps_modes_and_can_be_repeated(tmp_path: Path) -> None:
    site, to, other = tmp_path / "site", tmp_path / "to", tmp_path / "other"
    (site / "uploads").mkdir(parents=True)
    to.mkdir()
    other.write_text("untouched")
    for name in ("shared", "program"):
        (site / name).write_text(name)
    for name, mode in (("shared", 0o664), ("uploads", 0o3777), ("program", 0o4755)):
        (site / name).chmod(mode)
    (site / "link").symlink_to(other)
    (site / "twin").hardlink_to(site / "shared")
    os.mkfifo(site / "pipe")

    def copy(source: Path, target: Path, *, keep_owner: bool = False) -> None:
        archive = packed(source, Target("", ""))
        files.unpack(archive, archive, str(target), content_only=False, keep_owner=keep_owner)

    for keep_owner, program_mode in ((False, 0o755), (True, 0o4755)):
        copy(site, to, keep_owner=keep_owner)
        modes = [(to / "site" / name).stat().st_mode & 0o7777 for name in ("shared", "uploads", "program")]
        assert modes == [0o664, 0o3777, program_mode]
        assert (to / "site/twin").samefile(to / "site/shared")
    (site / "link").unlink()
    (site / "link").write_text("a file now")
    copy(site, to)
    assert ((to / "site/link").read_text(), other.read_text()) == ("a file now", "untouched")

    (tmp_path / "current").symlink_to(site)
    for _ in range(2):
        copy(tmp_path / "current", to / "current")
    assert not (site / "current").exists()

    (site / "uploads").rmdir()
    (site / "uploads").touch()
    with pytest.raises(CliError, match=r"cannot overwrite the directory .*/uploads with a file"):
        copy(site, to)


MOUNTS = TmpfsMounts(
    "web.1", [{"Type": "tmpfs", "Destination": "/run"}, {"Type": "volume", "Destination": "/run/data"}]
)


@pytest.mark.parametrize(
    ("path", "mount"),
    [("/run/a", "/run"), ("/run/a/b", "/run"), ("/dev/shm/a", "/dev"), ("/run/data/a", ""), ("/runs/a", "")],
)
def test_copies_from_and_to_a_tmpfs_are_refused(path: str, mount: str) -> None:
    for check in (MOUNTS.check_read, MOUNTS.check_write):
        with pytest.raises(CliError, match=f"^{mount} is a file system in memory") if mount else nullcontext():
            check(path)
    assert (MOUNTS.below("/"), MOUNTS.below("/run")) == (["/run"], [])


@pytest.mark.parametrize("mode", ["w", "w:gz"])
def test_an_archive_from_stdin_is_sent_unchanged_and_its_names_are_checked(mode: Any) -> None:
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode=mode) as made:
        made.addfile(entry("/run/a"))
    for given_bytes, expected in ((data.getvalue(), ["run/a"]), (b"unknown format" * 10_000, [])):
        sent: list[bytes] = []
        names: list[str] = []
        files.relay(io.BytesIO(given_bytes).read, sent.append, names.append)
        assert (b"".join(sent), names) == (given_bytes, expected)


@pytest.mark.parametrize(
    "entries",
    [
        [entry("x/../../out")],
        [entry("x", tarfile.DIRTYPE), entry("x/up", tarfile.SYMTYPE, "../.."), entry("x/up/out")],
        [entry("x", tarfile.DIRTYPE), entry("x/same", tarfile.LNKTYPE, "x/../../there"), entry("x/same")],
    ],
    ids=["its name", "a link to a folder", "a second name of a file"],
)
def test_an_archive_cannot_write_outside_its_folder(tmp_path: Path, entries: list[tarfile.TarInfo]) -> None:
    (tmp_path / "in").mkdir()
    (tmp_path / "there").write_text("whole")
    data = io.BytesIO()
    with tarfile.open(fileobj=data, mode="w") as evil:
        for one in entries:
            evil.addfile(one)
    archive: Any = Archive(data.getvalue())
    with pytest.raises(CliError, match="cannot copy to"):
        files.unpack(archive, archive, str(tmp_path / "in"), content_only=False, keep_owner=False)
    assert not (tmp_path / "out").exists()
    assert (tmp_path / "there").read_text() == "whole"


@pytest.mark.parametrize(
    ("answers", "asked", "told"),
    [
        ([NoDaemon("nothing answers"), DaemonError(503, "nobody leads"), None], 3, ""),
        ([DaemonError(404, "No such exec instance: 1"), None], 1, ""),
        ([DaemonError(503, "nobody leads")] * 9, 3, "SIGTERM did not reach the command: nobody leads\n"),
    ],
    ids=["later", "it has ended", "never"],
)
def test_a_signal_is_passed_on_until_it_arrives(
    answers: list[CliError | None],
    asked: int,
    told: str,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    posted: list[str] = []

    class Daemon:
        def __init__(self, _host: str) -> None:
            pass

        def close(self) -> None:
            pass

        def post(self, path: str, **query: str) -> None:
            posted.append(f"{path}?signal={query['signal']}")
            if (error := answers.pop(0)) is not None:
                raise error

    monkeypatch.setattr(terminal, "Client", Daemon)
    monkeypatch.setattr(terminal, "rounds", lambda *_times_s: range(3))
    terminal.send_signal("unix:///run/pyswarm.sock", "1", "SIGTERM")
    assert posted == ["/pyswarm/exec/1/kill?signal=SIGTERM"] * asked
    assert capsys.readouterr().err == told


@pytest.mark.parametrize(
    ("state", "restarted", "may_detach", "error"),
    [
        ({"Running": False, "ExitCode": 0}, False, False, None),
        ({"Running": False, "ExitCode": 3}, False, False, "^$"),
        ({"Running": True, "ExitCode": None}, False, True, None),
        ({"Running": True, "ExitCode": None}, False, False, "broke, which may still run: the end of its output"),
        ({"Running": False, "ExitCode": 0}, True, False, "broke: the end of its output is missing"),
        (None, True, True, "broke, which may still run: the end of its output"),
        (None, False, False, "No such exec instance"),
    ],
)
def test_output_that_broke_off_is_not_taken_for_a_success(
    state: Any, restarted: bool, may_detach: bool, error: str | None
) -> None:
    class Daemon:
        server_pid = 10

        def get(self, _path: str) -> Any:
            self.server_pid += restarted
            if state is None:
                raise DaemonError(404, "No such exec instance: 1")
            return state

    daemon: Any = Daemon()
    with nullcontext() if error is None else pytest.raises(CliError, match=error):
        service_exec._check_exit(daemon, "1", may_detach=may_detach)


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    """And not taken for a daemon that cannot be reached, which is an OSError as well."""
    site = tmp_path / "site"
    site.mkdir()
    (site / "a").write_bytes(os.urandom(300_000))
    (site / "b").write_text("gone when it is its turn")

    def send(_data: bytes) -> None:
        (site / "b").unlink(missing_ok=True)

    with pytest.raises(CliError, match=r"cannot read .*/site/b: No such file"):
        files.pack(str(site), Target("", ""), send, keep_owner=False)

    def refuse(_data: bytes) -> None:
        raise BrokenPipeError

    with pytest.raises(BrokenPipeError):
        files.pack(str(site), Target("", ""), refuse, keep_owner=False)
