"""A directory and its volume, with the client's real decisions and archives and the node's real programs."""

import asyncio
import shutil
from collections.abc import AsyncIterator
from pathlib import Path

from pyswarm.agent.volumes.backups.jobs import unpack
from pyswarm.agent.volumes.paths.files import Files
from pyswarm.agent.volumes.sync.jobs import compare, write
from pyswarm.cli.composefile.cluster.mounts.storage import Directory
from pyswarm.cli.deploy.storage.directories import baseline as rules
from pyswarm.cli.deploy.storage.directories.scan import scan
from pyswarm.cli.deploy.storage.directories.seeding import changes_archive
from pyswarm.common.volumes.file_digests import DIRECTORY, Differences, Expected, packed, unpacked
from support.mounted_project import files


class SyncedDirectory:
    """``local`` and ``volume`` begin with the same files. Needs root."""

    def __init__(self, top: Path, contents: dict[str, str]) -> None:
        self.local, self.volume, self._received = top / "local", top / "volume", top / "received"
        self.local.mkdir()
        files(self.local, contents)
        shutil.copytree(self.local, self.volume)
        self._directory = Directory(str(self.local), "./dir", "p_dir", (), None)
        self.epoch = 0
        self.baseline = rules.first(scan(self._directory).entries, Differences(), 0, is_original=True)

    def adopt(self, since_s: float, *, is_original: bool = True) -> rules.DirectoryBaseline:
        """Records the baseline of a volume that was made at that time without one."""
        local = scan(self._directory).entries
        digests = {b"": DIRECTORY, **{name: entry.digest for name, entry in local.items()}}
        found = self._compare(Expected(digests, since_s=since_s))
        self.baseline = rules.first(local, found, 0, is_original=is_original)
        return self.baseline

    def plan(self, *, resend: bool = False) -> rules.EditDecision:
        """Decides, and stores the baseline."""
        local = scan(self._directory).entries
        if self.baseline.data or (not resend and rules.is_unchanged(self.baseline, local, self.epoch)):
            return rules.EditDecision(self.baseline)
        found = self._compare(Expected(rules.to_compare(self.baseline, local, resend=resend)))
        decision = rules.decide(self.baseline, local, found.digests, self.epoch, resend=resend)
        self.baseline = unpacked(packed(decision.baseline), rules.DirectoryBaseline)
        return decision

    def send(self, decision: rules.EditDecision) -> bool:
        """Whether the files were written. The baseline does not learn of it."""
        found = scan(self._directory).found
        expected = packed(Expected(decision.expected, decision.sent))
        return self.receive(
            b"".join(changes_archive(self._directory, expected, [found[n] for n in decision.sent]))
        )

    def receive(self, archive: bytes) -> bool:
        """What the node does with an archive."""

        async def pieces() -> AsyncIterator[bytes]:
            yield archive

        shutil.rmtree(self._received, ignore_errors=True)
        self._received.mkdir()
        asyncio.run(unpack(pieces(), self._received))
        return asyncio.run(write(Files(self.volume), self._received))

    def up(self, contents: dict[str, str], *, resend: bool = False) -> rules.EditDecision:
        """Writes these files on the client, and does all steps."""
        files(self.local, contents)
        decision = self.plan(resend=resend)
        if decision.sent:
            assert self.send(decision)
            self.baseline = rules.written(self.baseline)
        return decision

    def held(self) -> dict[str, str]:
        """The volume's regular files."""
        found = (path for path in self.volume.rglob("*") if path.is_file() and not path.is_symlink())
        return {str(path.relative_to(self.volume)): path.read_text() for path in found}

    def _compare(self, expected: Expected) -> Differences:
        return unpacked(asyncio.run(compare(Files(self.volume), packed(expected))), Differences)
