"""Distinguishing misspelt keys from keys that are merely unknown."""

import pytest

from weaveipam.integrations.migration.entries import FormatError
from weaveipam.integrations.migration.fields import unknown_keys


@pytest.mark.parametrize("key", ["BLOCKSIZE", "block_size", "blokSize"])
def test_a_key_that_is_almost_one_that_is_read_is_refused(key: str) -> None:
    """A misspelling of a key that is read is rejected with a message that has the right spelling."""
    with pytest.raises(FormatError, match=f"no key '{key}'. Did you mean blockSize"):
        unknown_keys(["cidr", key], ("cidr", "blockSize"))


def test_other_keys_are_returned() -> None:
    """Other keys are returned, because misspelling a key that is never read changes no result."""
    keys = ["cidr", "natOutgoing", "natoutgoing", "zone"]
    assert ["natoutgoing", "zone"] == unknown_keys(keys, ("cidr",), ("natOutgoing",))
