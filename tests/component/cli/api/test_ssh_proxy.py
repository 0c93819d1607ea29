"""The failures of the real ssh behind a ProxyCommand, which reaches no host."""

import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from support.env import require_binary

from pyswarm.cli.api.http import ConnectionFailed
from pyswarm.cli.api.remote.ssh import LoginFailed, SshTransport


@pytest.mark.parametrize(
    ("proxy", "timeout_s", "kind", "words"),
    [
        # A prompt for the password of a jump host may overcome these failures.
        ("false", 60, LoginFailed, "the jump host or ProxyCommand failed"),
        ("sh -c 'echo SSH-x; cat >/dev/null'", 60, LoginFailed, "the jump host or ProxyCommand failed"),
        ("sh -c 'cat >/dev/null'", 1, ConnectionFailed, "through the jump host or ProxyCommand timed out"),
    ],
)
def test_a_failed_proxy_is_named_and_only_a_refusal_leads_to_a_prompt(
    proxy: str, timeout_s: int, kind: type[Exception], words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require_binary("ssh")
    (tmp_path / "config").write_text(f"ProxyCommand {proxy}\nConnectTimeout {timeout_s}\n")
    # ssh finds the user's configuration by the password database, and not by HOME.
    (tmp_path / "ssh").write_text(f'#!/bin/sh\nexec {shutil.which("ssh")} -F {tmp_path}/config "$@"\n')
    (tmp_path / "ssh").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setattr(SshTransport, "_pauses", {})
    with closing(SshTransport("ssh://root@127.0.0.1")) as transport:
        transport.may_prompt = False
        with pytest.raises(ConnectionFailed, match=words) as raised:
            transport.open(60).makefile("rb").read(1)
    assert raised.type is kind
