"""Which objects the garbage collector checks."""

from __future__ import annotations

import gc

from weaveipam.daemon.lazy_imports import long_lived_objects


def test_what_lasts_is_not_looked_at() -> None:
    """Objects that are created inside the block are never checked. Later ones are."""
    try:
        with long_lived_objects():
            assert not gc.isenabled()
            made = [list[int]()]
        later = [made]

        looked_at = [id(item) for item in gc.get_objects()]
        assert gc.isenabled()
        assert id(made) not in looked_at
        assert id(later) in looked_at
    finally:
        gc.unfreeze()
