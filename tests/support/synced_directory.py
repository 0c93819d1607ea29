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
    """A local directory and a volume, between which edits are sent as ``compose up`` does. ``local`` and
    ``volume`` begin with the same files. Needs root.
    """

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
        """Returns the decision on which local edits to send to the volume, and stores the decision's baseline."""
        local = scan(self._directory).entries
        if self.baseline.data or (not resend and rules.is_unchanged(self.baseline, local, self.epoch)):
            return rules.EditDecision(self.baseline)
        found = self._compare(Expected(rules.to_compare(self.baseline, local, resend=resend)))
        decision = rules.decide(self.baseline, local, found.digests, self.epoch, resend=resend)
        self.baseline = unpacked(packed(decision.baseline), rules.DirectoryBaseline)
        return decision

    def send(self, decision: rules.EditDecision) -> bool:
        """Sends the decision's files to the volume, and returns whether they were written. The baseline is not
        updated.
        """
        found = scan(self._directory).found
        expected = packed(Expected(decision.expected, decision.sent))
        return self.receive(
            b"".join(changes_archive(self._directory, expected, [found[n] for n in decision.sent]))
        )

    def receive(self, archive: bytes) -> bool:
        """Unpacks an archive of changes and writes it into the volume, as the node does. Returns whether the files
        were written.
        """

        async def pieces() -> AsyncIterator[bytes]:
            yield archive

        shutil.rmtree(self._received, ignore_errors=True)
        self._received.mkdir()
        asyncio.run(unpack(pieces(), self._received))
        return asyncio.run(write(Files(self.volume), self._received))

    def up(self, contents: dict[str, str], *, resend: bool = False) -> rules.EditDecision:
        """Writes these files into the local directory, sends the edits to the volume, and returns the decision."""
        files(self.local, contents)
        decision = self.plan(resend=resend)
        if decision.sent:
            assert self.send(decision)
            self.baseline = rules.written(self.baseline)
        return decision

    def held(self) -> dict[str, str]:
        """Returns the text of each regular file in the volume, by its relative path."""
        found = (path for path in self.volume.rglob("*") if path.is_file() and not path.is_symlink())
        return {str(path.relative_to(self.volume)): path.read_text() for path in found}

    def _compare(self, expected: Expected) -> Differences:
        return unpacked(asyncio.run(compare(Files(self.volume), packed(expected))), Differences)
