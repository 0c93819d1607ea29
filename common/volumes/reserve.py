"""The words with which messages name the disk space that a host keeps free."""

#: Follows an amount of free space that a node has reported. That amount lacks the reserve, so ``df`` shows more.
BESIDE_RESERVE = "beside the reserve that volume-min-free sets"
