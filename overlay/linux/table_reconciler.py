"""Keeps one nftables table in its desired state. Changes are applied incrementally; the table is rewritten only if
its content is unknown or another program has changed it.
"""

import contextlib
from collections.abc import Mapping

from pyswarm.common.types import Finding
from pyswarm.overlay.errors import OverlayError
from pyswarm.overlay.linux.nft import Nft
from pyswarm.overlay.linux.rule_listings import HOST_LISTINGS
from pyswarm.overlay.types import nftables as tables
from pyswarm.overlay.types.findings import listing_findings
from pyswarm.overlay.types.nftables import NftTable


class TableReconciler:
    """Keeps one nftables table in its desired state, and detects and repairs changes by other programs. Not
    thread-safe.
    """

    def __init__(self, name: str, family: str = "ip") -> None:
        self._name = name
        self._family = family
        self._ref = f"{family} {name}"
        self._loaded: NftTable | None = None
        #: The table as it was loaded when it was last listed, and the text of each object in that listing.
        self._seen: tuple[NftTable, Mapping[str, str]] | None = None
        #: The changes by other programs that the last `keep` found. `change` empties the list.
        self.damage: list[Finding] = []

    def change(self, want: NftTable) -> int:
        """Changes the nftables table from the content that this object last wrote to ``want``. It does not list
        the table in the kernel, which is slow for a large table. The next `keep` still finds changes by other
        programs.

        Returns 1 if something was changed, and 0 otherwise. Raises OverlayError, also if the table's content is
        not known; nothing was changed then.
        """
        self.damage = []
        if (loaded := self._loaded) is None:
            raise OverlayError(f"the content of {self._name} is not known")
        want = tables.renumbered(want, loaded)
        commands = tables.changes(loaded, want)
        if commands:
            with Nft() as nft:
                nft.run(commands)
        self._loaded = want
        return int(bool(commands))

    def assume(self, loaded: NftTable) -> None:
        """Records that the nftables table in the kernel now has the content ``loaded``, because the caller has
        changed the table without this object. Later updates start from that content.
        """
        if loaded != self._loaded:  # the same object needs no second listing
            self._loaded = loaded

    def keep(self, want: NftTable | None) -> int:
        """Compares the table in the kernel with ``want``, and creates, changes or repairs it in one transaction.
        None removes the table.

        Returns 1 if something was changed, and 0 otherwise. Raises OverlayError.
        """
        with Nft() as nft:
            loaded, self._loaded = self._loaded, None
            self.damage = []
            if want is None:
                # A failure to list this table would not prove that the table is gone.
                exists = (self._family, self._name) in nft.tables()
                if exists:
                    nft.run(f"delete table {self._ref}")
                return int(exists)
            listing = self._listed(nft)
            if loaded is not None:
                want = tables.renumbered(want, loaded)
                self.damage = self._compare(nft, loaded, listing)
            intact = loaded is not None and not self.damage
            if intact and loaded == want:
                self._loaded = loaded
                return 0
            if intact and loaded is not None:
                nft.run(tables.changes(loaded, want))
            elif listing is None:
                nft.run(tables.rewrite(want))
            else:
                self._write_over(nft, want)
            self._loaded, self._seen = want, (want, tables.listed(self._listed(nft) or ""))
            return 1

    def _compare(self, nft: Nft, loaded: NftTable, listing: str | None) -> list[Finding]:
        """Returns descriptions of differences between ``listing``, the nftables table as the kernel lists it now,
        and ``loaded``, the content that was last written. The list is empty if nothing differs. If ``listing`` is
        None, or there is no previous listing to compare with, the table is reported as missing.

        Chains and sets that were changed since the previous listing may be written to the kernel again, to learn
        how nftables lists them.
        """
        if self._seen is None or listing is None:
            return listing_findings(self._name, "", None)
        found = tables.listed(listing)
        before, expected = self._seen
        if loaded is not before:
            known, wanted = tables.objects(before), tables.objects(loaded)
            changed = {name for name, content in wanted.items() if known.get(name) != content}
            kept = {name: expected.get(name, "") for name in wanted if name not in changed}
            expected = kept | self._as_listed(nft, loaded, changed, found)
            self._seen = loaded, expected
        if found == expected:
            return []
        return listing_findings(self._name, "\n".join(expected.values()), "\n".join(found.values()))

    def _as_listed(
        self, nft: Nft, loaded: NftTable, changed: set[str], found: Mapping[str, str]
    ) -> dict[str, str]:
        """Returns the text that nft should list for each of the ``changed`` chains and sets, which were changed
        since the last listing.

        How nftables lists a rule is known only once the rule is in the kernel. So these objects are filled once
        more and listed again, except for sets that are listed as they were given, which can be large.
        """
        contents = tables.objects(loaded)
        plain = {
            name: found[name] for name in changed if tables.lists_as_given(contents[name], found.get(name, ""))
        }
        rest, again = changed - plain.keys(), dict[str, str]()
        with contextlib.suppress(OverlayError):  # one of them is missing
            nft.run(tables.refill(loaded, rest))
            again = tables.listed(self._listed(nft) or "")
        return plain | {name: again.get(name, f"{name} {{\nall of it") for name in rest}

    def _write_over(self, nft: Nft, want: NftTable) -> None:
        """Overwrites the existing table with ``want``. It is used when another program has changed the table, or
        when its content is not known, for example because an earlier process made it or the last `keep` failed.
        """
        present = [
            (kind, str(entry[kind]["name"]))
            for entry in nft.listing("table", self._family, self._name)
            for kind in ("chain", "set", "map")
            if kind in entry
        ]
        try:
            nft.run(tables.rewrite(want, present))
        except OverlayError:
            # The table has a chain of that name with another hook, or a set with another type.
            nft.run(tables.replace(want))

    def _listed(self, nft: Nft) -> str | None:
        """Returns the table as ``nft list table`` prints it, or None if listing fails, as when the table does not
        exist.
        """
        command = f"list table {self._ref}"
        with contextlib.suppress(OverlayError):
            return HOST_LISTINGS.listed((command,), lambda: nft.run(command))
        return None
