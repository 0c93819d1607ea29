"""What lies on a disk can be neither read nor changed without its key, and unlock keys have Docker's form."""

import pytest

from pyswarm.common.errors import InvalidArgument
from pyswarm.common.security.cipher import OVERHEAD_BYTES, FileCipher, WrongKeyError
from pyswarm.common.security.unlock_key import new_unlock_key, parse_unlock_key, unlock_key_text

KEY, SALT = b"k" * 32, b"s" * 16


def test_only_the_same_key_file_purpose_and_place_decrypt() -> None:
    stored = FileCipher(KEY, SALT, "journal 1").encrypt(b"data", b"7")
    assert b"data" not in stored
    assert len(stored) == len(b"data") + OVERHEAD_BYTES
    assert FileCipher(KEY, SALT, "journal 1").decrypt(stored, b"7") == b"data"
    for key, salt, purpose, place in (
        (b"x" * 32, SALT, "journal 1", b"7"),
        (KEY, b"x" * 16, "journal 1", b"7"),
        (KEY, SALT, "journal 2", b"7"),
        (KEY, SALT, "journal 1", b"8"),
    ):
        with pytest.raises(WrongKeyError):
            FileCipher(key, salt, purpose).decrypt(stored, place)
    for position in range(len(stored)):
        changed = stored[:position] + bytes([stored[position] ^ 1]) + stored[position + 1 :]
        with pytest.raises(WrongKeyError):
            FileCipher(KEY, SALT, "journal 1").decrypt(changed, b"7")
    for size in range(len(stored)):
        with pytest.raises(WrongKeyError):
            FileCipher(KEY, SALT, "journal 1").decrypt(stored[:size], b"7")


def test_no_nonce_is_used_twice_also_by_processes_that_follow_one_another() -> None:
    nonces = {
        cipher.encrypt(b"", b"")[:12]
        for cipher in (FileCipher(KEY, SALT, "x") for _ in range(20))
        for _ in range(50)
    }
    assert len(nonces) == 1000


def test_unlock_keys_have_dockers_form() -> None:
    assert unlock_key_text(bytes(32)) == "SWMKEY-1-" + "A" * 43
    assert unlock_key_text(b"") == ""
    key = new_unlock_key()
    assert parse_unlock_key(unlock_key_text(key)) == key


@pytest.mark.parametrize(
    "text", ["", "SWMKEY-1-", "SWMKEY-2-" + "A" * 43, "SWMKEY-1-" + "A" * 42, "SWMKEY-1-" + "é" * 43, "A" * 43]
)
def test_any_other_unlock_key_is_refused_in_dockers_words(text: str) -> None:
    with pytest.raises(InvalidArgument, match=r"^invalid key string$"):
        parse_unlock_key(text)
