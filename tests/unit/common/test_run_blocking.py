"""Running a program from a thread."""

import pytest

from pyswarm.common.system.programs import run_blocking


def test_a_program_speaks_english_whatever_the_locale_is(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LC_ALL", "de_DE.UTF-8")
    done = run_blocking("sh", "-c", "echo $LC_ALL; cat >&2; exit 3", timeout_s=None, stdin="größer")
    assert (done.returncode, done.stdout, done.stderr) == (3, "C\n", "größer")


def test_bytes_that_are_not_utf_8_are_replaced_or_kept() -> None:
    assert run_blocking("printf", r"\377", timeout_s=None).stdout == "\ufffd"
    kept = run_blocking("printf", r"\377", timeout_s=None, keeps_bytes=True).stdout
    assert run_blocking("od", "-An", "-tx1", timeout_s=None, stdin=kept, keeps_bytes=True).stdout.split() == ["ff"]


def test_every_failure_is_an_os_error() -> None:
    with pytest.raises(FileNotFoundError):
        run_blocking("/no/such/program", timeout_s=None)
    with pytest.raises(OSError, match="timed out"):
        run_blocking("sleep", "600", timeout_s=0.01)
    with pytest.raises(OSError, match="exit status 1"):
        run_blocking("false", timeout_s=None, check=True)
